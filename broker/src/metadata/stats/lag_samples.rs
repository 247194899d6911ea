//! Keeps the samples with which the lag of groups without members is estimated.
//!
//! The offsets of such a group do not move, so each scrape would read the same messages again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use store::Queue;

use crate::metadata::filter_text::FilterText;
use crate::metadata::group_topics::GroupTopics;

/// Samples are dropped if nobody has asked for them for so long.
const MAX_IDLE_TIME: Duration = Duration::from_secs(600);

/// The matching messages among the queue offsets from `start` to `next`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LagSample {
    pub(crate) start: i64,
    pub(crate) next: i64,
    pub(crate) matches: i64,
    pub(crate) first_match: Option<i64>,
}

impl LagSample {
    pub(crate) fn empty(start: i64) -> LagSample {
        LagSample { start, next: start, matches: 0, first_match: None }
    }
}

/// The samples of a group in a topic.
#[derive(Debug, Default)]
pub(crate) struct TopicSamples {
    filters: BTreeSet<FilterText>,
    epoch: i32,
    used_at: Option<Instant>,
    queues: BTreeMap<i32, (Weak<Queue>, LagSample)>,
}

impl TopicSamples {
    /// Returns the sample of a queue for the offsets from `start` to `end`. It is empty unless an earlier one still applies.
    pub(crate) fn of_queue(&mut self, queue: &Arc<Queue>, start: i64, end: i64) -> &mut LagSample {
        let empty = || (Arc::downgrade(queue), LagSample::empty(start));
        let entry = self.queues.entry(queue.id()).or_insert_with(empty);
        if entry.0.as_ptr() != Arc::as_ptr(queue) || entry.1.start != start || entry.1.next > end {
            *entry = empty();
        }
        &mut entry.1
    }
}

/// The samples of all groups.
#[derive(Debug)]
pub(crate) struct LagSamples(GroupTopics<Mutex<TopicSamples>>);

impl Default for LagSamples {
    fn default() -> LagSamples {
        LagSamples(GroupTopics::new(usize::MAX))
    }
}

impl LagSamples {
    /// Calls `count` with the samples of a group in a topic. They are valid for one set of filters, and for one epoch of a
    /// master, because a replica may truncate its queues.
    pub(crate) fn with<T>(
        &self,
        (group, topic): (&str, &str),
        filters: &BTreeSet<FilterText>,
        epoch: i32,
        count: impl FnOnce(&mut TopicSamples) -> T,
    ) -> T {
        let entry = self.0.entry(group, topic);
        // No lock is held while `count` reads from the disk. A concurrent caller takes its own samples.
        let mut samples = std::mem::take(&mut *entry.lock());
        if samples.filters != *filters || samples.epoch != epoch {
            samples = TopicSamples { filters: filters.clone(), epoch, ..TopicSamples::default() };
        }
        let result = count(&mut samples);
        samples.used_at = Some(Instant::now());
        *entry.lock() = samples;
        result
    }

    pub(crate) fn remove_idle(&self) {
        self.0.remove_unused(|samples| samples.lock().used_at.is_none_or(|time| time.elapsed() > MAX_IDLE_TIME));
    }
}
