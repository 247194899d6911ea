use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::brokers::RuntimeStats;
use crate::snapshot::{BrokerState, Count, GroupState, GroupTopic, QueueState, TopicOnBroker, TopicState};

/// A group with one queue, and its topic. `delivered` is the broker's counter.
fn snapshot(second: i64, end: u64, consumed: u64, delivered: u64) -> Snapshot {
    let (broker, lag) = ("a".to_owned(), end.saturating_sub(consumed));
    let queue =
        QueueState { broker: broker.clone(), max_offset: end, consumer_offset: consumed, lag, ..QueueState::default() };
    let delivered = vec![(broker.clone(), delivered)];
    let topics = vec![GroupTopic { name: "T".into(), queues: vec![queue], delivered, ..GroupTopic::default() }];
    let brokers = vec![TopicOnBroker { broker, end: Some(end), ..TopicOnBroker::default() }];
    Snapshot {
        timestamp: second * 1000,
        complete: true,
        groups: vec![GroupState { name: "G".into(), lag: Count::Exact(lag), topics, ..GroupState::default() }],
        topics: vec![TopicState { name: "T".into(), brokers, ..TopicState::default() }],
        ..Snapshot::default()
    }
}

fn values(history: &History, series: Series<'_>) -> Vec<Option<f64>> {
    history.series(series).iter().map(|point| point.value.map(f64::round)).collect()
}

#[test]
fn rates_ignore_jumps_of_offsets() {
    let cases = [
        ("steady", (1200, 1100, 1100), Some(10.0), Some(10.0)),
        ("a restart clears the counters only", (1200, 1100, 30), Some(10.0), Some(10.0)),
        ("a crash loses commits", (1200, 950, 0), Some(10.0), None),
        ("a reset to the start", (1200, 0, 1000), Some(10.0), None),
        ("a reset to the end", (1200, 1200, 1000), Some(10.0), None),
        ("the topic is deleted and created again", (5, 0, 0), None, None),
    ];
    for (case, (end, consumed, delivered), input, output) in cases {
        let mut history = History::new(1 << 20);
        history.record(snapshot(0, 1000, 900, 900));
        history.record(snapshot(10, 1100, 1000, 1000));
        history.record(snapshot(20, end, consumed, delivered));
        for series in [Series::GroupInput("G"), Series::TopicInput("T"), Series::ClusterInput] {
            assert_eq!(values(&history, series), [None, Some(10.0), input], "{case}: {series:?}");
        }
        assert_eq!(values(&history, Series::GroupOutput("G")), [None, Some(10.0), output], "{case}");
    }
}

#[test]
fn a_small_reset_of_an_idle_group_is_no_consumption() {
    for (idle_seconds, output_rate) in [(None, None), (Some(60), None), (Some(1), Some(2.0))] {
        let mut history = History::new(0);
        let [_, after] = [(0, 0), (10, 20)].map(|(second, consumed)| {
            let mut snapshot = snapshot(second, 23, consumed, 0);
            snapshot.groups[0].members = Some(Vec::new());
            snapshot.groups[0].topics[0].idle_time = idle_seconds.map(Duration::from_secs);
            history.record(snapshot).groups[0].clone()
        });
        assert_eq!(after.output_rate, output_rate, "idle for {idle_seconds:?} s");
        assert_eq!(after.catch_up_time.is_some(), output_rate.is_some());
    }
}

#[test]
fn only_waiting_messages_make_a_stall() {
    let mut history = History::new(0);
    let steps = [(0, 5, 5), (60, 5, 5), (120, 6, 5), (130, 9, 5), (140, 9, 6)];
    let stalls = steps.map(|(second, end, consumed)| {
        let recorded = history.record(snapshot(second, end, consumed, consumed));
        recorded.groups[0].topics[0].queues[0].stalled_time.map(|time| time.as_secs())
    });
    assert_eq!(stalls, [None, Some(0), Some(0), Some(10), Some(0)]);
}

#[test]
fn a_stuck_queue_stays_so_when_another_moves_and_never_catches_up() {
    let mut history = History::new(0);
    let steps = [(0, 0), (5, 1), (10, 1), (15, 1), (20, 2)];
    let groups = steps.map(|(second, consumed)| {
        let mut snapshot = snapshot(second, 9, consumed, consumed);
        let queues = &mut snapshot.groups[0].topics[0].queues;
        queues[0].wait_time = Some(Duration::from_secs(60));
        queues.push(QueueState { queue_id: 1, consumer_offset: 0, ..queues[0].clone() });
        history.record(snapshot).groups[0].clone()
    });
    let marks = |group: &GroupState| Vec::from_iter(group.queues().map(|(_, queue)| queue.has_stalled_with_all));
    assert_eq!(groups.each_ref().map(marks)[2..], [[false, false], [true, true], [false, true]]);
    assert_eq!(groups.map(|group| group.catch_up_time.is_some()), [false, true, true, false, false]);
}

#[test]
fn a_queue_that_waits_for_a_limit_has_not_stalled() {
    let mut history = History::new(0);
    let stalls = [(0, 0), (10, 0), (20, 2), (30, 2)].map(|(second, in_flight)| {
        let mut snapshot = snapshot(second, 9, 0, 0);
        snapshot.groups[0].throttles = Some(vec![Default::default()]);
        snapshot.groups[0].topics[0].queues[0].in_flight = Some(in_flight);
        history.record(snapshot).groups[0].topics[0].queues[0].stalled_time.map(|time| time.as_secs())
    });
    assert_eq!(stalls, [None, Some(0), Some(0), Some(10)]);
}

#[test]
fn dead_letters_have_a_rate_only_if_they_recur() {
    let mut history = History::new(0);
    let rates = [(0, 0), (5, 0), (10, 1), (15, 1), (100, 1), (105, 2), (110, 3), (115, 4)].map(|(second, end)| {
        let mut snapshot = snapshot(second, 0, 0, 0);
        snapshot.groups[0].dead_letters = Count::Exact(end);
        snapshot.groups[0].dead_letter_ends = vec![("a".into(), end)];
        history.record(snapshot).groups[0].dead_letter_rate.map(|rate| rate > 0.0)
    });
    assert_eq!(rates, [None, Some(false), None, None, None, None, None, Some(true)]);
}

#[test]
fn forecasts_follow_the_rates() {
    let with_disk = |mut snapshot: Snapshot, written| {
        let runtime = RuntimeStats {
            commit_log_max_offset: Some(written),
            commit_log_disk_ratio: Some(0.4),
            disk_total_bytes: Some(1000),
            ..RuntimeStats::default()
        };
        snapshot.brokers.push(BrokerState { runtime: Some(runtime), ..BrokerState::default() });
        snapshot
    };
    let forecasts = |consumed, written| {
        let mut history = History::new(0);
        history.record(with_disk(snapshot(0, 1000, 0, 0), 0));
        let next = history.record(with_disk(snapshot(10, 1100, consumed, consumed), written));
        (next.groups[0].catch_up_time, next.brokers[0].time_until_disk_full)
    };
    assert_eq!(forecasts(300, 100), (Some(Duration::from_secs(40)), Some(Duration::from_secs(50))));
    assert_eq!(forecasts(100, 0), (None, None));
}

#[test]
fn unknown_values_are_gaps_and_a_deleted_group_starts_anew() {
    let mut history = History::new(1 << 20);
    history.record(snapshot(0, 7, 0, 0));
    let unknown = GroupState { name: "G".into(), ..GroupState::default() };
    history.record(Snapshot { timestamp: 1000, groups: vec![unknown], ..Snapshot::default() });
    history.record(snapshot(2, 7, 7, 7));
    assert_eq!(values(&history, Series::GroupLag("G")), [Some(7.0), None, Some(0.0)]);
    history.record(Snapshot { groups: Vec::new(), ..snapshot(3, 7, 0, 0) });
    history.record(snapshot(4, 7, 3, 3));
    assert_eq!(values(&history, Series::GroupLag("G")), [Some(4.0)]);
    history.record(snapshot(1, 7, 5, 5));
    assert_eq!(values(&history, Series::GroupLag("G")), [Some(2.0)], "the clock was set back");
}

proptest! {
    #[test]
    fn any_offsets_give_finite_rates_within_the_byte_limit(
        max_bytes in 0..1000usize,
        steps in prop::collection::vec((-1..20i64, prop::array::uniform3(prop_oneof![0..500u64, Just(u64::MAX)])), 1..12),
    ) {
        let (mut history, mut second) = (History::new(max_bytes), 0);
        for (interval, [end, consumed, delivered]) in steps {
            second += interval;
            let recorded = history.record(snapshot(second, end, consumed, delivered));
            let rates = [recorded.input_rate, recorded.output_rate, recorded.groups[0].retry_rate];
            prop_assert!(rates.into_iter().flatten().all(|rate| rate.is_finite() && rate >= 0.0));
            prop_assert!(history.frames.iter().map(Frame::bytes).sum::<usize>() <= max_bytes);
            let last = history.series(Series::GroupLag("G")).pop();
            prop_assert!(last.is_none_or(|point| point.value == Some(end.saturating_sub(consumed) as f64)));
        }
    }
}
