//! Random sends, evictions, deletions, restarts and expiry, with every kind of read compared to a list of messages.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::time::Instant;

use store::deletions::Targets;
use store::index::{KeyKind, tags_code};
use store::queue::Bound;
use store::{All, ReadError, ReadFilter, TopicPolicy};
use test_support::{LIMIT, by_level, wait_for};
use tier::failpoint::Fault;

use crate::rig::{HOUR, Rig, START_TIME, body, hours, own_clock};

/// With their retention in hours. `Batch` has batch queues, and `Parent` lite topics.
const TOPICS: [(&str, i64); 5] = [("Plain", 100), ("Short", 10), ("Long", 1000), ("Batch", 100), ("Parent", 100)];
const TAGS: [&str; 2] = ["red", "blue"];

struct Message {
    body: String,
    tag: &'static str,
    key: String,
    time: i64,
    log_offset: u64,
}

struct Tag(&'static str);

impl ReadFilter for Tag {
    fn by_tags_code(&self, code: i64) -> bool {
        code == tags_code(self.0.as_bytes())
    }
}

struct Model {
    random: fastrand::Rng,
    now: i64,
    /// By topic and queue id, with the expired ones. A lite topic's have the parent's queue too.
    queues: BTreeMap<(String, i32), Vec<Message>>,
    /// What was stored before the last jump of the clock expires at these times.
    expired_at: i64,
    sent: usize,
}

fn configure(rig: Rig) -> Rig {
    // During this pause the queues still have the entries of a deleted file.
    rig.config.update(&[("deleteCommitLogFilesInterval", "200")]).unwrap();
    for (topic, retention) in [TOPICS[1], TOPICS[2]] {
        rig.store.set_topic_policy(topic, TopicPolicy { compaction: false, keep: Some(hours(retention)) }).unwrap();
    }
    rig.store.set_queue_kind("Batch", true).unwrap();
    rig.serve()
}

fn commits(rig: &Rig) -> usize {
    rig.objects("").iter().filter(|name| name.contains("/commits/")).count()
}

fn retention_of(topic: &str) -> i64 {
    TOPICS.iter().find(|(name, _)| *name == topic).map_or(100, |(_, hours)| *hours) * HOUR
}

impl Model {
    fn advance(&mut self, millis: i64) {
        self.now += millis;
        store::clock::manual::set(self.now);
    }

    fn send(&mut self, rig: &Rig) {
        let ((topic, _), id) = (TOPICS[self.random.usize(..TOPICS.len())], self.random.i32(0..2));
        let lite = (topic == "Parent").then(|| format!("%LMQ%$Parent${}", self.random.u8(..4)));
        for _ in 0..self.random.usize(1..20) {
            self.sent += 1;
            let step = self.random.i64(0..3) * 2000;
            self.advance(step);
            let (tag, key) = (TAGS[self.random.usize(..2)], format!("k{}", self.random.u8(..40)));
            let body = format!("{}{}", self.sent, " ".repeat(self.random.usize(..300)));
            let dispatch = lite.as_ref().map_or_else(String::new, |lite| format!("INNER_MULTI_DISPATCH={lite};"));
            let log_offset = rig.send(topic, id, &format!("TAGS={tag};KEYS={key} other;{dispatch}"), &body);
            for queue in [(topic.to_owned(), id)].into_iter().chain(lite.clone().map(|lite| (lite, 0))) {
                let message = Message { body: body.clone(), tag, key: key.clone(), time: self.now, log_offset };
                self.queues.entry(queue).or_default().push(message);
            }
        }
    }

    /// The number of a queue's expired messages.
    fn expired(&self, topic: &str, messages: &[Message]) -> usize {
        messages.partition_point(|message| message.time < self.expired_at - retention_of(topic))
    }

    /// Retention goes by whole spans, so no span has messages from both sides of a jump.
    fn expire(&mut self, rig: &Rig) {
        rig.evict();
        let jump = [11, 11, 101][self.random.usize(..3)] * HOUR;
        self.advance(jump);
        self.expired_at = self.now;
        for ((topic, id), messages) in &self.queues {
            let (expired, queue) = (self.expired(topic, messages), rig.store.queue(topic, *id).unwrap());
            wait_for(&format!("the expiry of {topic}:{id}"), || queue.min_offset() == expired as i64);
        }
    }

    fn check(&mut self, rig: &Rig) {
        for ((topic, id), messages) in &self.queues {
            let expired = self.expired(topic, messages);
            let retained = || (0..).zip(messages).skip(expired);
            let expected = |tag: Option<&str>| -> Vec<_> {
                let wanted = retained().filter(|(_, message)| tag.is_none_or(|tag| tag == message.tag));
                wanted.map(|(offset, message)| (offset, message.body.clone())).collect()
            };
            assert_eq!(rig.read(topic, *id, &All), expected(None), "{topic}:{id}");
            assert_eq!(rig.read(topic, *id, &Tag(TAGS[0])), expected(Some(TAGS[0])), "{topic}:{id}");
            if let Some(last) = expired.checked_sub(1) {
                assert_eq!(rig.retry(|| rig.store.record(messages[last].log_offset)).err(), Some(ReadError::Expired));
            }
            if expired == messages.len() {
                continue;
            }
            let (queue, offset) = (rig.store.queue(topic, *id).unwrap(), self.random.usize(expired..messages.len()));
            let message = &messages[offset];
            wait_for(&format!("the minimum offset {expired} of {topic}:{id}"), || queue.min_offset() == expired as i64);
            assert_eq!(body(&rig.retry(|| rig.store.record(message.log_offset)).unwrap()), message.body);
            assert_eq!(body(&rig.retry(|| rig.store.queue_record(&queue, offset as i64)).unwrap()), message.body);
            assert_eq!(rig.store.store_time_now(&queue, offset as i64).unwrap(), message.time);
            for time in [message.time - 1, message.time, message.time + 1, 0, i64::MAX] {
                let lower = messages.partition_point(|message| message.time < time).max(expired);
                let lower = if topic == "Batch" { lower.min(messages.len() - 1) } else { lower };
                let upper = messages.partition_point(|message| message.time <= time).saturating_sub(1).max(expired);
                let search = |bound| rig.retry(|| rig.store.search_offset(&queue, time, bound)).unwrap() as usize;
                assert_eq!([Bound::Lower, Bound::Upper].map(search), [lower, upper], "{topic}:{id} at {time}");
            }
            if !topic.starts_with('%') {
                self.check_query(rig, topic, &message.key);
            }
        }
    }

    fn check_query(&self, rig: &Rig, topic: &str, key: &str) {
        let queues = self.queues.iter().filter(|((name, _), _)| name == topic);
        let retained = queues.flat_map(|(_, messages)| &messages[self.expired(topic, messages)..]);
        let expected: BTreeMap<_, _> =
            retained.filter(|it| it.key == key).map(|it| (it.log_offset, &*it.body)).collect();
        for max in [2, 64] {
            let newest = expected.values().copied().skip(expected.len().saturating_sub(max));
            // A query leaves out an object until the backoff after an injected fault has ended.
            wait_for(&format!("the messages of {topic} with {key}"), || {
                let found = rig.store.search_key(topic, key, KeyKind::Key, max, 0..i64::MAX);
                found.is_ok_and(|found| found.records.iter().map(|record| body(record)).eq(newest.clone()))
            });
        }
    }
}

#[test]
fn every_read_matches_the_model() {
    let _clock = own_clock();
    for seed in 0..by_level(2, 16) {
        println!("seed {seed}");
        let random = fastrand::Rng::with_seed(seed);
        let mut model = Model { random, now: START_TIME, queues: BTreeMap::new(), expired_at: 0, sent: 0 };
        model.advance(0);
        let mut rig = configure(Rig::new(seed));
        for _ in 0..120 {
            match model.random.u8(..40) {
                0..=2 => rig.evict(),
                3 => {
                    rig.bucket.set_fault(Fault::Flaky(0.2));
                    (0..5).for_each(|_| model.send(&rig));
                    rig.evict();
                    rig.bucket.set_fault(Fault::None);
                }
                4 => rig = configure(rig.restart(|_| {})),
                5 => {
                    let lose_queues = |store: &std::path::Path| {
                        for dir in ["consumequeue", "batchconsumequeue"] {
                            let _ = std::fs::remove_dir_all(store.join(dir));
                        }
                    };
                    rig.evict();
                    rig = configure(rig.restart(lose_queues));
                    assert!(rig.queue("Unused", 0).is_none());
                    model.check(&rig);
                    model.queues.retain(|(topic, id), _| rig.store.queue(topic, *id).is_some());
                }
                6 => {
                    // The local index would still find the deleted messages.
                    rig.store.delete(&Targets { topics: ["Plain".to_owned()].into(), ..Targets::default() }, model.now);
                    rig.store.deletions().save().unwrap();
                    model.queues.retain(|(topic, _), _| topic != "Plain");
                    (0..4).for_each(|_| model.send(&rig));
                    rig.evict();
                }
                7 => model.expire(&rig),
                8 | 9 => model.check(&rig),
                10..=25 => {
                    model.send(&rig);
                    rig.await_upload();
                }
                _ => model.send(&rig),
            }
        }
        model.check(&rig);

        rig.evict();
        model.advance(1001 * HOUR);
        wait_for("the deletion of all objects", || rig.objects(".data").is_empty());
        wait_for("the deletion of the indexes", || rig.objects("").len() < 40);
    }
}

#[test]
fn summaries_of_summaries_keep_every_message_and_few_commits() {
    let _clock = own_clock();
    let rig = Rig::new(0).serve();
    let bodies: Vec<_> = (0..275).map(|number| number.to_string()).collect();
    for (number, body) in bodies.iter().enumerate() {
        // The first half is too far apart to be merged.
        store::clock::manual::set(START_TIME + number.min(140) as i64 * HOUR / 10);
        rig.send("T", 0, &format!("KEYS=key{body};"), body);
        if number % 100 == 3 {
            rig.send("Rare", 0, "", body);
        }
        while rig.tier.status().lag_bytes > 0 {
            std::thread::yield_now();
        }
    }
    rig.evict();
    let rig = rig.restart(|_| {}).serve();
    let gets = || rig.tier.status().requests[1].1;
    let before = gets();
    let found = rig.store.search_key("T", "key5", KeyKind::Key, 1, 0..i64::MAX).unwrap();
    assert_eq!(body(&found.records[0]), "5");
    assert!(gets() - before < 40, "{} requests", gets() - before);
    assert_eq!(rig.bodies("Rare"), ["3", "103", "203"]);
    assert_eq!(rig.bodies("T"), bodies);
    assert!(commits(&rig) <= 32);
}

/// The writer cannot know whether the failure has interrupted a deletion.
#[test]
fn old_commits_are_deleted_after_a_failure() {
    let _clock = own_clock();
    let rig = Rig::new(0).serve();
    while commits(&rig) < 24 {
        rig.send("T", 0, "", "before");
        rig.await_upload();
    }
    rig.bucket.set_fault(Fault::Outage);
    rig.send("T", 0, "", "during");
    rig.await_problem("an injected fault");
    rig.bucket.set_fault(Fault::None);
    wait_for("the deletion of old commits", || commits(&rig) < 24);
}

#[test]
fn the_minimum_offset_passes_messages_that_have_expired_before_their_eviction() {
    let _clock = own_clock();
    let rig = Rig::new(0).serve();
    rig.send("T", 0, "", "evicted");
    rig.send("Other", 0, "", "evicted");
    rig.evict();
    rig.send("T", 0, "", "local");
    rig.await_upload();
    store::clock::manual::set(START_TIME + 101 * HOUR);
    let min_offsets = || ["T", "Other"].map(|topic| rig.store.min_offset(topic, 0));
    wait_for("the expiry", || min_offsets() == [1, 1]);
    rig.evict();
    wait_for("the expiry of the local message", || min_offsets() == [2, 1]);
}

#[test]
fn a_longer_retention_keeps_what_has_not_expired_and_pins_no_other_objects() {
    let _clock = own_clock();
    let rig = Rig::new(0).serve();
    let keep =
        |count| rig.store.set_topic_policy("T", TopicPolicy { compaction: false, keep: Some(hours(count)) }).unwrap();
    rig.send("T", 0, "", "expired");
    rig.evict();
    store::clock::manual::set(START_TIME + 101 * HOUR);
    wait_for("the expiry", || rig.objects(".data").is_empty());
    rig.send("T", 0, "", "kept");
    rig.await_upload();
    keep(10_000);
    rig.send("Other", 0, "", "other");
    rig.evict();
    store::clock::manual::set(START_TIME + 500 * HOUR);
    wait_for("the expiry", || rig.objects(".data").len() == 1);
    assert_eq!((rig.bodies("T"), rig.bodies("Other")), (vec!["kept".to_owned()], vec![]));

    // The setting is lost with the store, until an operator sets it again.
    let rig = rig.restart(|_| {}).serve();
    rig.send("Other", 0, "", "other");
    rig.evict();
    store::clock::manual::set(START_TIME + 900 * HOUR);
    wait_for("the expiry", || rig.objects(".data").len() == 1);
    assert_eq!(rig.bodies("T"), ["kept"]);
    rig.store.set_topic_policy("T", TopicPolicy { compaction: false, keep: Some(hours(200)) }).unwrap();
    wait_for("the expiry", || rig.objects(".data").is_empty());
}

#[test]
fn small_spans_are_merged_unless_the_log_has_lost_a_record() {
    let _clock = own_clock();
    let rig = Rig::new(0).serve();
    let bodies: Vec<_> = (0..48).map(|number| format!("message {number}")).collect();
    for (number, body) in bodies.iter().enumerate() {
        let offset = rig.send("T", 0, "", body);
        rig.await_upload();
        if number == 40 {
            let file =
                std::fs::File::options().write(true).open(rig.dir.path().join(format!("store/commitlog/{:020}", 0)));
            file.unwrap().write_all_at(b"?", offset + 90).unwrap();
        }
    }
    wait_for("the deletion of the replaced spans", || rig.objects(".data").len() == 2 + 16);
    rig.evict();
    let rig = rig.restart(|_| {}).serve();
    assert_eq!(rig.bodies("T"), bodies);
}

#[test]
fn a_search_finds_the_last_batch_while_its_local_entry_is_deleted() {
    let _clock = own_clock();
    let rig = configure(Rig::new(0));
    for last in (1..20).step_by(2) {
        rig.send("Batch", 0, "", "previous");
        rig.send("Batch", 0, "", "last");
        rig.evict();
        let queue = rig.store.queue("Batch", 0).unwrap();
        // This read fills the cache. A search that needs a download starts again.
        rig.read("Batch", 0, &All);
        let deadline = Instant::now() + LIMIT;
        while queue.local_min_offset() <= last {
            assert_eq!(rig.retry(|| rig.store.search_offset(&queue, i64::MAX, Bound::Upper)), Ok(last));
            assert!(Instant::now() < deadline, "the local entry was not deleted");
        }
    }
}
