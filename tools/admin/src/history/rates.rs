//! Follows the offsets of consecutive snapshots, and derives rates, stalls and forecasts.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use crate::diagnosis::{LONG_STALL, OBSERVATION_TIME};
use crate::snapshot::{BrokerState, GroupState, GroupTopic, QueueState, Snapshot, TopicKind};

/// The weight of an interval falls to a third in this time.
const TRAFFIC_SMOOTHING: Duration = Duration::from_secs(20);
const DISK_SMOOTHING: Duration = Duration::from_secs(600);
/// Dead letters have a rate once they have arrived in so many intervals, without a longer pause than the following one.
const MIN_RECURRENCES: u32 = 3;
const MAX_RECURRENCE_PAUSE: Duration = Duration::from_secs(60);
/// A broker does not read offsets and counters at one instant. While a group consumes, they can differ by so many messages.
const JUMP_TOLERANCE: u64 = 32;

/// The offsets of the latest snapshot.
#[derive(Debug, Default)]
pub(super) struct Rates {
    timestamp: Option<i64>,
    /// By the hash of the [`Key`].
    meters: HashMap<u64, Meter>,
    hasher: RandomState,
}

/// An offset or a counter. `broker` is the name of a replica group, so that a failover changes nothing.
#[derive(Clone, Copy, Hash)]
enum Key<'a> {
    CommitLog { address: &'a str },
    Topic { broker: &'a str, topic: &'a str },
    QueueEnd { broker: &'a str, group: &'a str, topic: &'a str, id: i32 },
    Consumed { broker: &'a str, group: &'a str, topic: &'a str, id: i32 },
    Pulled { broker: &'a str, group: &'a str, topic: &'a str, id: i32 },
    Held { broker: &'a str, group: &'a str, topic: &'a str, id: i32 },
    StalledWithAll { broker: &'a str, group: &'a str, topic: &'a str, id: i32 },
    InFlight { broker: &'a str, group: &'a str, topic: &'a str },
    ConsumedSum { broker: &'a str, group: &'a str, topic: &'a str },
    Delivered { broker: &'a str, group: &'a str, topic: &'a str },
    DeadLetters { broker: &'a str, group: &'a str },
    Redriven { broker: &'a str, group: &'a str },
}

/// A growing value with the exponentially weighted sums of its increments and their intervals.
#[derive(Clone, Copy, Debug, Default)]
struct Meter {
    value: u64,
    increments: f64,
    seconds: f64,
    /// The time since it was first seen or went back.
    observed: Duration,
    /// The time since it changed.
    unchanged: Duration,
    /// The number of intervals with a change, since the last pause of [`MAX_RECURRENCE_PAUSE`].
    changes: u32,
}

impl Meter {
    fn rate(self) -> Option<f64> {
        (self.seconds > 0.0).then(|| self.increments / self.seconds)
    }

    /// As [`Meter::rate`], but a single event has none.
    fn recurring_rate(self) -> Option<f64> {
        match self.changes {
            0 => self.rate().map(|_| 0.0),
            1..MIN_RECURRENCES => None,
            _ => self.rate(),
        }
    }
}

/// The step from one snapshot to the next.
struct Step<'a> {
    before: HashMap<u64, Meter>,
    rates: &'a mut Rates,
    interval: Duration,
}

impl Rates {
    pub(super) fn update(&mut self, snapshot: &mut Snapshot) {
        let since = self.timestamp.replace(snapshot.timestamp);
        let millis = since.and_then(|since| u64::try_from(snapshot.timestamp - since).ok()).unwrap_or(0);
        let before = std::mem::take(&mut self.meters);
        self.meters.reserve(before.len());
        let mut step = Step { before, rates: self, interval: Duration::from_millis(millis) };
        for broker in &mut snapshot.brokers {
            broker.time_until_disk_full = step.time_until_disk_full(broker);
        }
        for topic in &mut snapshot.topics {
            let mut rate =
                |broker, end: Option<u64>| step.advance(Key::Topic { broker, topic: &topic.name }, end?).rate();
            let rate = sum(topic.brokers.iter().map(|part| rate(&part.broker, part.end)));
            topic.input_rate = rate.filter(|_| snapshot.complete);
        }
        for group in &mut snapshot.groups {
            step.group(group);
        }
        if snapshot.complete && millis > 0 {
            snapshot.input_rate = cluster_input(snapshot);
            let rates = snapshot.groups.iter().map(|group| group.output_rate);
            snapshot.output_rate = sum_of_known(rates.collect());
        }
    }
}

impl Step<'_> {
    fn previous(&self, key: Key<'_>) -> Option<Meter> {
        self.before.get(&self.rates.hasher.hash_one(key)).copied()
    }

    fn advance(&mut self, key: Key<'_>, value: u64) -> Meter {
        let Some(before) = self.previous(key).filter(|before| before.value <= value) else {
            return self.restart(key, value);
        };
        let smoothing = if matches!(key, Key::CommitLog { .. }) { DISK_SMOOTHING } else { TRAFFIC_SMOOTHING };
        let weight = (-self.interval.div_duration_f64(smoothing)).exp();
        let earlier_changes = if before.unchanged < MAX_RECURRENCE_PAUSE { before.changes } else { 0 };
        let meter = Meter {
            value,
            changes: earlier_changes.saturating_add(u32::from(value != before.value)),
            increments: before.increments * weight + (value - before.value) as f64,
            seconds: before.seconds * weight + self.interval.as_secs_f64(),
            observed: before.observed + self.interval,
            unchanged: if value == before.value { before.unchanged + self.interval } else { Duration::ZERO },
        };
        self.store(key, meter)
    }

    fn restart(&mut self, key: Key<'_>, value: u64) -> Meter {
        self.store(key, Meter { value, ..Meter::default() })
    }

    fn store(&mut self, key: Key<'_>, meter: Meter) -> Meter {
        self.rates.meters.insert(self.rates.hasher.hash_one(key), meter);
        meter
    }

    fn time_until_disk_full(&mut self, broker: &BrokerState) -> Option<Duration> {
        let runtime = broker.runtime.as_ref()?;
        let growth =
            self.advance(Key::CommitLog { address: &broker.address }, runtime.commit_log_max_offset?).rate()?;
        let left = (BrokerState::FULL_DISK_USAGE - broker.disk_usage()?).max(0.0) * runtime.disk_total_bytes? as f64;
        forecast(left, growth)
    }

    fn group(&mut self, state: &mut GroupState) {
        let group = state.name.as_str();
        let mut observed = None::<Duration>;
        let is_throttled = state.throttles.as_ref().is_some_and(|throttles| !throttles.is_empty());
        let has_no_members = state.members.as_ref().is_some_and(Vec::is_empty);
        for topic in &mut state.topics {
            let is_idle = has_no_members && topic.idle_time.is_none_or(|time| time > self.interval);
            let jumped = self.jumped_brokers(group, topic, if is_idle { 0 } else { JUMP_TOLERANCE });
            let is_retry = topic.is_retry();
            let pops = topic.pops;
            // The sum of lite topics has no offsets.
            for queue in topic.queues.iter_mut().filter(|queue| queue.queue_id >= 0) {
                let (broker, topic, id) = (queue.broker.as_str(), topic.name.as_str(), queue.queue_id);
                let (end_key, key) =
                    (Key::QueueEnd { broker, group, topic, id }, Key::Consumed { broker, group, topic, id });
                let end_before = self.previous(end_key).map_or(0, |end| end.value);
                let end = self.advance(end_key, queue.max_offset);
                let mut consumed = match jumped.contains(&queue.broker) || queue.max_offset < end_before {
                    true => self.restart(key, queue.consumer_offset),
                    false => self.advance(key, queue.consumer_offset),
                };
                let has_waited_for_turn =
                    is_throttled && !self.has_held(Key::Held { broker, group, topic, id }, queue.in_flight);
                // An idle queue is not stalled, and neither is one from which a limit lets no member fetch.
                if queue.lag == 0 || end_before <= queue.consumer_offset || has_waited_for_turn {
                    consumed = self.store(key, Meter { unchanged: Duration::ZERO, ..consumed });
                }
                (queue.input_rate, queue.output_rate) = (end.rate(), consumed.rate());
                queue.stalled_time = consumed.rate().map(|_| consumed.unchanged);
                if queue.awaits_commit(pops) {
                    let pull_offset = queue.consumer_offset.saturating_add(queue.in_flight.unwrap_or(0));
                    let pulled = self.advance(Key::Pulled { broker, group, topic, id }, pull_offset);
                    queue.output_rate = pull_consumer_rate(consumed, pulled);
                }
                if !is_retry {
                    observed = observed.into_iter().chain([consumed.observed]).min();
                }
            }
            self.mark_common_stall(group, topic);
        }
        let redriven = state.redriven.iter();
        state.redrive_rate =
            sum(redriven.map(|(broker, count)| self.advance(Key::Redriven { broker, group }, (*count)?).rate()));
        let dead_letters = state.dead_letter_ends.iter();
        let rates =
            dead_letters.map(|(broker, end)| self.advance(Key::DeadLetters { broker, group }, *end).recurring_rate());
        state.dead_letter_rate = sum(rates).filter(|_| state.dead_letters.exact().is_some());
        state.observed_time = observed;
        if state.lag.exact().is_none() || self.interval.is_zero() {
            return;
        }
        let queues =
            |retries: bool| state.queues().filter(move |(topic, _)| topic.is_retry() == retries).map(|it| it.1);
        let input = sum(queues(false).map(|queue| queue.input_rate));
        let output = sum(queues(false).map(|queue| queue.output_rate));
        let retries = sum(queues(true).map(|queue| queue.input_rate));
        let net = sum(state.queues().map(|(_, queue)| Some(queue.output_rate? - queue.input_rate?)));
        // Rates count offsets, also those of messages that the filter skips.
        let behind: f64 = state.queues().map(|(_, it)| it.max_offset.saturating_sub(it.consumer_offset) as f64).sum();
        // The rates of a stuck queue are what smoothing leaves of the past.
        let is_stuck =
            state.queues().any(|(topic, queue)| queue.has_stalled_with_all || has_stopped(topic, queue, LONG_STALL));
        (state.input_rate, state.output_rate, state.retry_rate) = (input, output, retries);
        state.catch_up_time = match state.lag.exact() {
            Some(0) => Some(Duration::ZERO),
            _ => forecast(behind, net.unwrap_or(0.0)).filter(|_| !is_stuck),
        };
    }

    /// Whether members have held messages of a queue at both ends of the interval.
    fn has_held(&mut self, key: Key<'_>, in_flight: Option<u64>) -> bool {
        let before = self.previous(key);
        self.restart(key, in_flight.unwrap_or(0)).value > 0 && before.is_none_or(|before| before.value > 0)
    }

    /// Sets [`QueueState::has_stalled_with_all`]. The mark stays until the queue moves.
    fn mark_common_stall(&mut self, group: &str, topic: &mut GroupTopic) {
        let waits = |queue: &QueueState| queue.lag > 0 && queue.wait_time.is_some_and(|time| time >= OBSERVATION_TIME);
        let stopped = Vec::from_iter(topic.queues.iter().map(|queue| has_stopped(topic, queue, OBSERVATION_TIME)));
        let have_all_stopped = topic.queues.iter().zip(&stopped).all(|(queue, stopped)| *stopped || !waits(queue));
        for (queue, _) in topic.queues.iter_mut().zip(stopped).filter(|(queue, stopped)| *stopped && waits(queue)) {
            let key = Key::StalledWithAll { broker: &queue.broker, group, topic: &topic.name, id: queue.queue_id };
            if have_all_stopped || self.previous(key).is_some() {
                self.restart(key, 0);
                queue.has_stalled_with_all = true;
            }
        }
    }

    /// The brokers on which the offsets have advanced much further than messages were delivered: by a reset, or because
    /// messages have expired.
    fn jumped_brokers(&mut self, group: &str, state: &GroupTopic, tolerance: u64) -> Vec<String> {
        let topic = state.name.as_str();
        let mut jumped = Vec::new();
        for (broker, delivered) in &state.delivered {
            let queues = || state.queues.iter().filter(|queue| queue.broker == *broker);
            let consumed = queues().map(|queue| queue.consumer_offset).fold(0, u64::saturating_add);
            let in_flight = queues().filter_map(|queue| queue.in_flight).fold(0, u64::saturating_add);
            let mut swap = |key, value| self.previous(key).map(|it| it.value).zip(Some(self.restart(key, value).value));
            let increase = |(before, now): (u64, u64)| now.checked_sub(before);
            let advanced = swap(Key::ConsumedSum { broker, group, topic }, consumed).and_then(increase);
            let delivered = swap(Key::Delivered { broker, group, topic }, *delivered).and_then(increase);
            let in_flight = swap(Key::InFlight { broker, group, topic }, in_flight).map(|(before, _)| before);
            if let (Some(advanced), Some(delivered), Some(in_flight)) = (advanced, delivered, in_flight)
                && advanced.saturating_sub(tolerance) / 2 > delivered.saturating_add(in_flight)
            {
                jumped.push(broker.clone());
            }
        }
        jumped
    }
}

/// Whether a queue has stalled for a time, and no pull consumer reads on in it.
fn has_stopped(topic: &GroupTopic, queue: &QueueState, time: Duration) -> bool {
    let is_being_read = queue.awaits_commit(topic.pops) && queue.output_rate.is_some_and(|rate| rate > 0.0);
    queue.stalled_time.is_some_and(|stalled| stalled >= time) && !is_being_read
}

/// The output of pull consumers, which may commit rarely, or pull in rare batches. Smoothing must not hide that both stop.
fn pull_consumer_rate(committed: Meter, pulled: Meter) -> Option<f64> {
    let has_stopped = committed.unchanged.min(pulled.unchanged) >= OBSERVATION_TIME;
    let rate = committed.rate()?.max(pulled.rate().unwrap_or(0.0));
    Some(if has_stopped { 0.0 } else { rate })
}

fn cluster_input(snapshot: &Snapshot) -> Option<f64> {
    let topics = || snapshot.topics.iter().filter(|topic| topic.kind == TopicKind::Application);
    if topics().flat_map(|topic| &topic.brokers).all(|part| part.end.is_some()) {
        return sum_of_known(topics().map(|topic| topic.input_rate).collect());
    }
    let masters = snapshot.brokers.iter().filter(|broker| broker.is_master());
    sum(masters.map(|broker| broker.runtime.as_ref()?.in_rate))
}

/// `None` if a part is unknown. It takes all parts even then, because taking one advances its meter.
fn sum(parts: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    let mut total = Some(0.0);
    for part in parts {
        total = total.zip(part).map(|(total, part)| total + part);
    }
    total
}

/// A new topic or group has no rate yet, which does not make that of the cluster unknown.
fn sum_of_known(parts: Vec<Option<f64>>) -> Option<f64> {
    let is_known = parts.is_empty() || parts.iter().any(Option::is_some);
    is_known.then(|| parts.into_iter().flatten().fold(0.0, |total, part| total + part))
}

/// The time for an amount at a rate; `None` if it is more than a year.
fn forecast(amount: f64, per_second: f64) -> Option<Duration> {
    const YEAR: Duration = Duration::from_secs(365 * 86_400);
    Duration::try_from_secs_f64(amount / per_second).ok().filter(|time| per_second > 0.0 && *time < YEAR)
}
