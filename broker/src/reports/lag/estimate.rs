//! The lag of a group in a topic: the number and the age of the messages that match its filter.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use store::clock::now_millis;
use store::{Queue, ReadFilter};

use super::ConsumerLag;
use crate::access::filter::{BatchFilter, Filter};
use crate::base::queue_search::min_age;
use crate::metadata::tables::topics::Topic;

/// The sample for an SQL92 filter, which has to read each message.
const MAX_SAMPLED_RECORDS: i32 = 1000;

/// The lag of a group in a topic.
pub(crate) struct TopicLag {
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<Topic>,
    /// Messages that are ready or in flight.
    pub(crate) total: Messages,
    pub(crate) ready: Messages,
}

/// The lag of a group in a queue.
pub(super) struct QueueLag {
    pub(super) queue: Arc<Queue>,
    pub(super) consumed: i64,
    pub(super) end: i64,
    /// The offset of the oldest message of `total`.
    pub(super) oldest: Option<i64>,
    pub(super) total: Messages,
    pub(super) ready: Messages,
}

/// A number of messages, and the age of the oldest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Messages {
    pub(crate) count: i64,
    /// Zero without messages; `None` if there was no time left to read it.
    pub(crate) age: Option<Duration>,
}

impl Messages {
    const NONE: Messages = Messages { count: 0, age: Some(Duration::ZERO) };

    fn add(&mut self, other: Messages) {
        self.count += other.count;
        self.age = self.age.zip(other.age).map(|(own, other)| own.max(other));
    }
}

/// Matching messages of one queue.
struct Matches {
    count: i64,
    first_offset: i64,
}

impl ConsumerLag {
    /// The lag of a lite group in all lite topics of its parent. `None` on a replica.
    pub(crate) fn of_lite_group(&self, group: &Arc<str>, parent: Arc<Topic>) -> Option<TopicLag> {
        let lag = self.lite.lag(group)?;
        let age = lag.oldest.map_or(0, |stored| u64::try_from(now_millis().saturating_sub(stored)).unwrap_or(0));
        let total = Messages { count: lag.total, age: Some(Duration::from_millis(age)) };
        let ready = Messages { count: lag.total - lag.in_flight, age: total.age.filter(|_| lag.in_flight == 0) };
        Some(TopicLag { group: group.clone(), topic: parent, total, ready })
    }

    /// Ages and samples may be read from disk. After `deadline` ages are left out, and all messages count as matching.
    pub(crate) fn of_topic(&self, group: &Arc<str>, topic: Arc<Topic>, deadline: Instant) -> TopicLag {
        let (mut total, mut ready) = (Messages::NONE, Messages::NONE);
        for lag in self.of_queues(group, &topic, deadline) {
            ready.add(lag.ready);
            total.add(lag.total);
        }
        TopicLag { group: group.clone(), topic, total, ready }
    }

    /// As [`ConsumerLag::of_topic`], for each queue in which the group has begun.
    pub(super) fn of_queues(&self, group: &str, topic: &Topic, deadline: Instant) -> Vec<QueueLag> {
        let name = topic.topic_name.as_str();
        let filter = self.filter(group, name);
        // The next member pulls again what the last one had not consumed when it left.
        let has_members = self.consumers.find(group, name).is_some();
        let mut lags = Vec::new();
        for queue in self.store.queues_of(name).into_iter().filter(|queue| queue.id() < topic.read_queue_nums) {
            let Some(progress) = self.progress(group, &queue) else { continue };
            let (has_time, end) = (Instant::now() < deadline, queue.max_offset());
            let matches = |offsets| self.count(&queue, offsets, filter.as_ref().filter(|_| has_time));
            let (in_flight, fetched) = match progress.oldest_popped {
                Some(first_offset) => {
                    (Matches { count: progress.fetched - progress.consumed, first_offset }, progress.fetched)
                }
                None => {
                    let fetched = if has_members { progress.fetched } else { progress.consumed };
                    (matches(progress.consumed..fetched.min(end)), fetched)
                }
            };
            let parts = [in_flight, matches(fetched..end)];
            let oldest = parts.iter().find(|matches| matches.count > 0).map(|matches| matches.first_offset);
            let [mut total, ready] = parts.map(|matches| match matches.count {
                0 => Messages::NONE,
                count => Messages { count, age: has_time.then(|| self.age(&queue, matches.first_offset)) },
            });
            total.add(ready);
            lags.push(QueueLag { queue, consumed: progress.consumed, end, oldest, total, ready });
        }
        lags
    }

    fn age(&self, queue: &Queue, offset: i64) -> Duration {
        min_age(&self.store, queue, offset.max(queue.min_offset()))
    }

    /// Counts the matching messages. A long range is extrapolated from its beginning (`maxConsumeQueueScan`,
    /// `sampleCountThreshold`).
    fn count(&self, queue: &Queue, offsets: Range<i64>, filter: Option<&Filter>) -> Matches {
        let all = Matches { count: (offsets.end - offsets.start).max(0), first_offset: offsets.start };
        let Some(filter) = filter.filter(|_| !queue.is_compacted()) else { return all };
        let of_batches = BatchFilter::of(filter).filter(|_| queue.is_batch());
        let filter = of_batches.as_ref().map_or(filter as &dyn ReadFilter, |it| it);
        let config = self.store_config.load();
        let limit =
            config.max_consume_queue_scan.min(if filter.reads_records() { MAX_SAMPLED_RECORDS } else { i32::MAX });
        let sample_end = offsets.end.min(offsets.start.saturating_add(i64::from(limit)));
        let is_sampling = |next, matched| next < sample_end && matched < i64::from(config.sample_count_threshold);
        let (mut next, mut matched, mut first) = (offsets.start, 0, None);
        while is_sampling(next, matched)
            && let Some(mut entries) = queue.entries(next)
        {
            let before = next;
            while is_sampling(next, matched)
                && let Some(entry) = entries.next()
            {
                let record = || self.store.queue_record(queue, entry.offset).ok();
                let is_match = match filter.reads_records() {
                    true => record().is_some_and(|record| filter.by_record(&record)),
                    false => filter.by_tags_code(entries.ext().map_or(entry.unit.tags_code, |ext| ext.tags_code)),
                };
                let end = entry.next_offset().clamp(next, offsets.end);
                if is_match {
                    matched += end - next;
                    first.get_or_insert(next);
                }
                next = end;
            }
            if next == before {
                break;
            }
        }
        match matched.saturating_mul(all.count).checked_div(next - offsets.start) {
            Some(count) => Matches { count, first_offset: first.unwrap_or(offsets.start) },
            None => all,
        }
    }
}
