//! Counts the bytes that each topic has in the commit log.
//!
//! A background job visits all topics in *passes*, and publishes each result in the topic's
//! [`TopicUsage`](crate::metadata::stats::TopicUsage). Nothing is saved, so the first pass after a startup reads all consume
//! queues. Replicas count too, so that quotas hold after a failover.

mod dead_letters;
mod early_deletions;
mod forecast;
mod outdated;
mod pending;

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use remoting::body::topic_sizes::TopicSize;
use store::Store;
use workers::{Job, NextRun, Now};

use self::dead_letters::DeadLetterExpiry;
pub(crate) use self::dead_letters::first_unread_dead_letter;
use self::early_deletions::QueueStarts;
pub(crate) use self::early_deletions::{EarlyDeletionCheck, early_deletions};
pub(crate) use self::forecast::predict_disk_limit;
use self::outdated::OutdatedBytes;
use self::pending::{PendingBytes, SizeAdjustments};
use crate::metadata::stats::{Stats, UsageCount};
use crate::metadata::tables::topics::{Topic, TopicTable};
use crate::wiring::parts::Parts;

/// The job looks for work so often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A step blocks its thread for about this time.
const STEP_TIME: Duration = Duration::from_millis(20);
/// The job pauses so long between the steps of a pass, unless a quota waits for the result.
const STEP_PAUSE: Duration = Duration::from_millis(60);
/// The pause after a pass is so many times as long as its work, up to the following limit.
const IDLE_FACTOR: u32 = 200;
const MAX_PASS_INTERVAL: Duration = Duration::from_secs(60);
/// The weight of an append in a topic's rate falls to a third in this time.
const RATE_SMOOTHING: Duration = Duration::from_secs(20);

/// Returns what tools show of a topic.
pub(crate) fn size_of_topic(topic: &Topic) -> TopicSize {
    TopicSize {
        topic: topic.topic_name.clone(),
        bytes: topic.usage.bytes(),
        bytes_per_second: topic.usage.bytes_per_second().round() as u64,
        quota_bytes: topic.quota_bytes().map(Into::into),
    }
}

/// The job; see the module documentation.
pub(crate) struct UsageCounter {
    store: Arc<Store>,
    topics: Arc<TopicTable>,
    stats: Arc<Stats>,
    pending: PendingBytes,
    outdated: OutdatedBytes,
    dead_letters: DeadLetterExpiry,
    early_deletions: EarlyDeletionCheck,
    current: Option<Pass>,
    last: Option<FinishedPass>,
    /// The time of the newest purge when the last pass began.
    last_purge_time: i64,
}

/// One visit of all topics.
struct Pass {
    began: Instant,
    /// The pass counts the records in this part of the commit log.
    log: Range<u64>,
    /// The topics that are not counted yet, each with its settled bytes at the beginning. The last one is next.
    remaining: Vec<(Arc<Topic>, u64)>,
    has_quotas: bool,
    /// This is `None` until the pending messages are counted.
    adjustments: Option<SizeAdjustments>,
    /// The sums of the next topic's queues that are counted already.
    partial: PartialCount,
    /// The bytes of the topics that are counted already.
    owned_bytes: u64,
    work_time: Duration,
    has_traffic: bool,
    /// Whether the queues still had entries of deleted commit log files when the pass began.
    has_expired_entries: bool,
}

#[derive(Default)]
struct PartialCount {
    queues: usize,
    bytes: u64,
    added_bytes: u64,
    starts: QueueStarts,
}

struct FinishedPass {
    began: Instant,
    log: Range<u64>,
    next_due: Instant,
    has_quotas: bool,
    /// Whether the results may change although the commit log does not.
    needs_repetition: bool,
}

impl Job for UsageCounter {
    fn step(&mut self, now: Now) -> NextRun {
        if self.current.is_none() && !self.is_pass_due(now.monotonic) && self.pending.has_counted_old_records() {
            return NextRun::After(CHECK_INTERVAL);
        }
        NextRun::After(program::off_worker(|| self.work(now.monotonic)))
    }
}

impl UsageCounter {
    pub(crate) fn new(parts: &Parts) -> UsageCounter {
        UsageCounter {
            store: parts.store.clone(),
            topics: parts.tables.topics.clone(),
            stats: parts.tables.stats.clone(),
            pending: PendingBytes::new(parts.store.clone(), parts.tables.topics.clone()),
            outdated: OutdatedBytes::new(parts),
            dead_letters: DeadLetterExpiry::new(parts),
            early_deletions: EarlyDeletionCheck::new(parts),
            current: None,
            last: None,
            last_purge_time: 0,
        }
    }

    /// Does the first step at once if a topic has a quota, so that the first sends do not pass a full topic. The step is short,
    /// so on a large store the count continues in the background.
    pub(crate) fn begin_with_quotas(&mut self) {
        if self.topics.snapshot().iter().any(|topic| topic.quota_bytes().is_some()) {
            self.work(Instant::now());
        }
    }

    fn is_pass_due(&self, now: Instant) -> bool {
        self.last.as_ref().is_none_or(|last| {
            let may_change = last.needs_repetition || last.log != self.store.log_range();
            now >= last.next_due && (may_change || now - last.began >= MAX_PASS_INTERVAL)
                || self.last_purge_time != self.store.deletions().last_purge_time()
        })
    }

    /// Returns the pause before the next step.
    fn work(&mut self, now: Instant) -> Duration {
        let pass = self.current.take();
        let is_between_passes = pass.is_none();
        let pass = pass.or_else(|| self.is_pass_due(now).then(|| self.begin_pass(now)));
        if is_between_passes {
            let has_quotas = pass.as_ref().map(|it| it.has_quotas).or(self.last.as_ref().map(|it| it.has_quotas));
            // Old records are read from the commit log, which takes long. Only a quota justifies more than one step a second.
            self.pending.count_old_records(now + if has_quotas == Some(true) { 10 * STEP_TIME } else { STEP_TIME });
        }
        let Some(mut pass) = pass else { return CHECK_INTERVAL };
        let step_began = Instant::now();
        let progress = self.continue_pass(&mut pass, step_began + STEP_TIME);
        pass.work_time += step_began.elapsed();
        if let ControlFlow::Break(pause) = progress {
            self.current = Some(pass);
            return pause;
        }
        self.dead_letters.forget_deleted_topics(&self.topics);
        self.stats.is_counting_topic_bytes.store(false, Ordering::Release);
        // After a deletion during the pass, the topics lack bytes that the pass's range still has.
        if pass.log.start == self.store.log_range().start {
            let log_bytes = pass.log.end.saturating_sub(pass.log.start);
            self.stats.unowned_log_bytes.store(log_bytes.saturating_sub(pass.owned_bytes), Ordering::Relaxed);
        }
        let Pass { began, log, has_quotas, work_time, has_traffic, has_expired_entries, .. } = pass;
        // The first pass says nothing about the work of later ones.
        let pause = if self.last.is_some() { (work_time * IDLE_FACTOR).min(MAX_PASS_INTERVAL) } else { Duration::ZERO };
        // The queues follow a deletion of commit log files some time later, and a rate has yet to fall to zero.
        let needs_repetition = has_traffic || has_expired_entries || !self.pending.has_counted_old_records();
        self.last = Some(FinishedPass { began, log, next_due: Instant::now() + pause, has_quotas, needs_repetition });
        CHECK_INTERVAL
    }

    fn begin_pass(&mut self, began: Instant) -> Pass {
        self.early_deletions.begin_pass();
        self.last_purge_time = self.store.deletions().last_purge_time();
        let with_settled_bytes = |topic: Arc<Topic>| {
            let settled_bytes = topic.usage.settled_bytes();
            (topic, settled_bytes)
        };
        let mut remaining: Vec<_> = self.topics.snapshot().into_iter().map(with_settled_bytes).collect();
        remaining.sort_by_key(|(topic, _)| topic.quota_bytes().is_some());
        // The end is read after the settled bytes, so that their records are before it. A send that is stored but not
        // settled yet counts twice until the next pass.
        let log = self.store.log_range().start..self.store.appended();
        Pass {
            began,
            has_expired_entries: self.store.queues_cleaned_before() < log.start,
            log,
            has_quotas: remaining.last().is_some_and(|(topic, _)| topic.quota_bytes().is_some()),
            remaining,
            adjustments: None,
            partial: PartialCount::default(),
            owned_bytes: 0,
            work_time: Duration::ZERO,
            has_traffic: false,
        }
    }

    /// Breaks with the pause before the next step, unless the pass is finished.
    fn continue_pass(&mut self, pass: &mut Pass, deadline: Instant) -> ControlFlow<Duration> {
        let dispatched = self.store.dispatched();
        if dispatched < pass.log.end {
            if pass.began.elapsed() < CHECK_INTERVAL {
                return ControlFlow::Break(STEP_TIME);
            }
            // The last records wait for a disk or a replica. They stay reserved until a later pass counts them.
            pass.log.end = dispatched;
            for (_, settled_bytes) in &mut pass.remaining {
                *settled_bytes = 0;
            }
        }
        if pass.adjustments.is_none() {
            self.pending.count_new_records(pass.log.end, deadline).map_break(|()| Duration::ZERO)?;
            if pass.has_quotas {
                self.outdated.update(deadline);
            }
            pass.adjustments = Some(self.pending.take_adjustments());
        }
        while let Some((topic, settled_bytes)) = pass.remaining.last().cloned() {
            let pause = if topic.quota_bytes().is_some() { Duration::ZERO } else { STEP_PAUSE };
            self.count_queues(&topic, pass, deadline).map_break(|()| pause)?;
            self.publish(&topic, settled_bytes, pass);
            pass.remaining.pop();
            if !pass.remaining.is_empty() && Instant::now() >= deadline {
                return ControlFlow::Break(pause);
            }
        }
        ControlFlow::Continue(())
    }

    /// Breaks at the deadline.
    fn count_queues(&mut self, topic: &Topic, pass: &mut Pass, deadline: Instant) -> ControlFlow<()> {
        for queue in self.store.queues_of(&topic.topic_name).iter().skip(pass.partial.queues) {
            let counted = queue.count_log_bytes(pass.log.end, deadline);
            pass.partial.added_bytes += counted.added;
            let Some(bytes) = counted.total else { return ControlFlow::Break(()) };
            pass.partial.bytes += bytes;
            pass.partial.queues += 1;
            pass.partial.starts.add(queue);
            self.dead_letters.observe(queue);
        }
        ControlFlow::Continue(())
    }

    fn publish(&self, topic: &Topic, settled_bytes: u64, pass: &mut Pass) {
        let (name, counted) = (topic.topic_name.as_str(), std::mem::take(&mut pass.partial));
        let adjustment = pass.adjustments.as_ref().and_then(|all| all.get(name)).copied().unwrap_or_default();
        // All that the first pass counts is old.
        let bytes_per_second = self.last.as_ref().map_or(0.0, |last| {
            let (interval, added) =
                (pass.began - last.began, counted.added_bytes.saturating_add_signed(adjustment.added_bytes));
            let weight = (-interval.div_duration_f64(RATE_SMOOTHING)).exp();
            topic.usage.bytes_per_second() * weight + added as f64 / interval.as_secs_f64() * (1.0 - weight)
        });
        let bytes_per_second = if bytes_per_second >= 0.01 { bytes_per_second } else { 0.0 };
        pass.has_traffic |= bytes_per_second > 0.0;
        let bytes = counted.bytes.saturating_add_signed(adjustment.bytes);
        pass.owned_bytes += bytes;
        self.early_deletions.observe(topic, counted.starts);
        topic.usage.publish(UsageCount {
            bytes,
            outdated_bytes: self.outdated.of_topic(name),
            settled_bytes,
            bytes_per_second,
        });
    }
}
