//! The tier of a Java 5.5.0 broker, with the right responses in `tiered_posix.json`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;
use store::deletions::Targets;
use store::index::KeyKind;
use store::queue::Bound;
use store::record::RecordView;
use store::{All, ReadError, TopicPolicy};
use test_support::wait_for;
use tier::failpoint::MemoryBucket;

use crate::rig::{HOUR, Rig, hours, own_clock};

const QUEUES: &str = "212d6b50_DefaultCluster/broker-a";
/// After the last message.
const NOW: i64 = 1_798_184_200_000;

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat-tests/golden/stores").join(name)
}

fn expected() -> Value {
    serde_json::from_slice(&std::fs::read(golden("tiered_posix.json")).unwrap()).unwrap()
}

/// `edit` gets the directory of the queues.
fn migrate(edit: impl FnOnce(&Path)) -> Rig {
    store::clock::manual::set(NOW);
    let dir = tempfile::tempdir().unwrap();
    test_support::unpack_store(&golden("tiered_posix.tar.gz"), dir.path());
    std::fs::rename(dir.path().join("tier/212d6b50_DefaultCluster"), dir.path().join("212d6b50_DefaultCluster"))
        .unwrap();
    edit(&dir.path().join(QUEUES));
    Rig::open(MemoryBucket::mount(dir.path(), 0), dir, Some(tier::Mastership::fixed())).serve()
}

fn offsets(rig: &Rig, topic: &str, id: i32) -> Vec<i64> {
    // A consumer that is told a higher minimum continues there.
    rig.read(topic, id, &All).into_iter().map(|(offset, _)| offset).collect()
}

fn with_key(rig: &Rig, topic: &str, key: &str) -> Vec<(i64, i64)> {
    let found = rig.retry(|| rig.store.search_key(topic, key, KeyKind::Key, 64, 0..i64::MAX)).unwrap();
    let views = found.records.iter().map(|record| RecordView::parse(record).unwrap());
    let mut found: Vec<_> = views.map(|view| (i64::from(view.queue_id()), view.queue_offset())).collect();
    found.sort_unstable();
    found
}

fn check_all(rig: &Rig) {
    let golden = expected();
    let list = |value: &Value| value.as_array().unwrap().clone();
    let number = |value: &Value, name: &str| value[name].as_i64().unwrap();
    let queue_of =
        |value: &Value| rig.queue(value["topic"].as_str().unwrap(), number(value, "queueId") as i32).unwrap();
    for expected in list(&golden["queues"]) {
        let (queue, range) = (queue_of(&expected), number(&expected, "min")..number(&expected, "max"));
        assert_eq!(offsets(rig, queue.topic(), queue.id()), range.clone().collect::<Vec<_>>());
        wait_for("the minimum offset", || queue.min_offset() == range.start);
        assert_eq!(rig.store.store_time_now(&queue, range.start).unwrap(), number(&expected, "earliest_store_time"));
    }
    for message in list(&golden["messages"]).iter().filter(|message| message["where"] != "gone") {
        let record = rig.retry(|| rig.store.queue_record(&queue_of(message), number(message, "queueOffset"))).unwrap();
        let view = RecordView::parse(&record).unwrap();
        let log_offset = if message["where"] == "tier" { -1 } else { number(message, "physicalOffset") };
        assert_eq!((view.phys_offset(), view.size() as i64), (log_offset, number(message, "size")));
        assert_eq!(view.uniq_key(), message["properties"]["UNIQ_KEY"].as_str());
    }
    for case in list(&golden["reopened_by_java"]["by_time"]) {
        let found = rig.retry(|| rig.store.search_offset(&queue_of(&case), number(&case, "timestamp"), Bound::Lower));
        assert_eq!(found, Ok(number(&case, "right")), "{case}");
    }
    for case in list(&golden["reopened_by_java"]["by_key"]) {
        let right: BTreeSet<(i64, i64)> = serde_json::from_value(case["right"].clone()).unwrap();
        let found = with_key(rig, case["topic"].as_str().unwrap(), case["key"].as_str().unwrap());
        assert_eq!(found, Vec::from_iter(right), "{case}");
    }
}

#[test]
fn it_is_read_below_the_local_log_and_below_our_tier() {
    let _clock = own_clock();
    let rig = migrate(|_| {});
    check_all(&rig);
    rig.evict();
    check_all(&rig);
    let rig = rig.restart(|store| std::fs::remove_dir_all(store.join("consumequeue")).unwrap()).serve();
    check_all(&rig);
}

#[test]
fn a_torn_upload_is_ignored_and_a_corrupt_record_is_never_skipped() {
    let _clock = own_clock();
    let rig = migrate(|queues| {
        let first = "COMMIT_LOG/cfcd208400000000000000000000";
        let (torn, corrupt) = (queues.join("TierCold/0").join(first), queues.join("TierB/0").join(first));
        let file = std::fs::File::options().write(true).open(torn).unwrap();
        file.set_len(file.metadata().unwrap().len() - 1).unwrap();
        let mut bytes = std::fs::read(&corrupt).unwrap();
        let second = RecordView::parse(&bytes).unwrap().size();
        bytes[second + 90] ^= 1;
        std::fs::write(corrupt, bytes).unwrap();
    });
    assert_eq!(offsets(&rig, "TierCold", 0), Vec::from_iter(0..19));
    let queue = rig.store.queue("TierB", 0).unwrap();
    for offset in [0, 2] {
        rig.retry(|| rig.store.queue_record(&queue, offset)).unwrap();
    }
    assert!(matches!(rig.store.queue_record(&queue, 1), Err(ReadError::Unavailable(_))));
    assert!(rig.tier.status().corrupt_reads > 0);
}

#[test]
fn segments_go_with_their_retention_and_their_topic_and_only_on_a_master() {
    let _clock = own_clock();
    let rig = migrate(|_| {});
    let queues = rig.dir.path().join(QUEUES);
    let files = |queue: &str| std::fs::read_dir(queues.join(queue)).map_or(0, Iterator::count);
    let keep_b = |rig: &Rig| {
        rig.store.set_topic_policy("TierB", TopicPolicy { compaction: false, keep: Some(hours(1000)) }).unwrap();
    };
    let check_replica = |rig: &Rig| {
        assert_eq!(with_key(rig, "TierA", "key-58"), []);
        assert_eq!(offsets(rig, "TierCold", 0).len(), 20);
        assert_eq!(files("TierA/0/COMMIT_LOG"), 4);
    };
    keep_b(&rig);
    rig.send("Evicted", 0, "", "body");
    rig.roll();
    rig.await_upload();
    let role = rig.role.lock().take();
    // A round of maintenance that has begun on the master may still delete files. It looks for evicted queues after that.
    rig.age_files();
    wait_for("the end of the master's maintenance", || rig.store.queue("Evicted", 0).unwrap().knows_remote_min());
    rig.store.delete(&Targets { topics: ["TierA".to_owned()].into(), ..Targets::default() }, NOW);
    rig.send("TierA", 0, "", "new");
    store::clock::manual::set(NOW + 101 * HOUR);
    // The new master deletes a segment of the last topic. The round that notices it has passed the other topics.
    std::fs::remove_file(queues.join("TierLate/0/COMMIT_LOG/cfcd208400000000000000000000")).unwrap();
    wait_for("the replica's maintenance", || rig.store.queue("TierLate", 0).unwrap().min_offset() > 30);
    check_replica(&rig);
    let rig = rig.restart(|_| {}).serve();
    keep_b(&rig);
    check_replica(&rig);

    *rig.role.lock() = role;
    let gone = ["TierA/0/COMMIT_LOG", "TierA/1/CONSUME_QUEUE", "TierCold/0/COMMIT_LOG", "TierLate/0/CONSUME_QUEUE"];
    wait_for("the deletion", || gone.map(files) == [0; 4]);
    wait_for("the expiry", || rig.store.queue("TierCold", 0).unwrap().min_offset() == 20);
    assert_eq!((offsets(&rig, "TierB", 0).len(), files("rmq_sys_INDEX/0/INDEX")), (120, 2));
    store::clock::manual::set(NOW + 1001 * HOUR);
    wait_for("the last deletion", || ["TierB/0/COMMIT_LOG", "rmq_sys_INDEX/0/INDEX"].map(files) == [0; 2]);
}
