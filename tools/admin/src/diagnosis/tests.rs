use proptest::prelude::*;
use remoting::body::diagnostics::{Block, MemberReport, SubscriptionSummary, Throttle};
use remoting::body::ha::{HaConnectionInfo, HaStatus};

use super::Cause::*;
use super::*;
use crate::brokers::RuntimeStats;
use crate::history::History;
use crate::snapshot::{BrokerState, Count, Gap, GroupTopic, Missing, Mode, NameServer, QueueState};

const MINUTE: Option<Duration> = Some(Duration::from_secs(60));

fn member(id: usize) -> MemberReport {
    let subscriptions = Some(SubscriptionSummary { checksum: 1, text: "orders (*)".into() });
    MemberReport { client_id: format!("host-{id}"), subscriptions, ..MemberReport::default() }
}

/// Two members keep up with 4,000 messages per second in four queues.
fn busy() -> GroupState {
    let queue = |queue_id| QueueState {
        queue_id,
        lag: 5000,
        in_flight: Some(1000),
        wait_time: Some(Duration::from_secs(5)),
        stalled_time: Some(Duration::ZERO),
        input_rate: Some(1000.0),
        output_rate: Some(1000.0),
        ..QueueState::default()
    };
    let queues = (0..4).map(queue).collect();
    GroupState {
        name: "billing".into(),
        lag: Count::Exact(20_000),
        members: Some(vec![member(0), member(1)]),
        topics: vec![GroupTopic { name: "orders".into(), read_queues: 4, queues, ..GroupTopic::default() }],
        input_rate: Some(4000.0),
        output_rate: Some(4000.0),
        retry_rate: Some(2.0),
        observed_time: MINUTE,
        ..GroupState::default()
    }
}

fn lag(group: &mut GroupState, queues: usize) -> &mut [QueueState] {
    let queues = &mut group.topics[0].queues[..queues];
    queues.iter_mut().for_each(|queue| queue.wait_time = MINUTE);
    queues
}

fn stall(group: &mut GroupState, queues: usize) {
    for queue in lag(group, queues) {
        (queue.stalled_time, queue.output_rate) = (MINUTE, Some(0.0));
    }
}

fn members(group: &mut GroupState) -> &mut Vec<MemberReport> {
    group.members.as_mut().unwrap()
}

fn causes(findings: &[Finding]) -> Vec<Cause> {
    findings.iter().map(|finding| finding.cause).collect()
}

/// A description, the numbers of lagging and of stalled queues, a further change, and the findings.
type Case = (&'static str, usize, usize, fn(&mut GroupState), &'static [Cause]);

const CASES: &[Case] = &[
    ("busy", 0, 0, |_| {}, &[]),
    ("offline for a moment", 0, 0, |group| members(group).clear(), &[]),
    ("offline", 0, 4, |group| members(group).clear(), &[NoMembers]),
    ("members unknown", 4, 0, |group| group.members = None, &[InputAboveOutput]),
    (
        "consuming without membership",
        4,
        0,
        |it| (it.members, it.topics[0].idle_time) = (Some(vec![]), Some(Duration::ZERO)),
        &[InputAboveOutput],
    ),
    (
        "consuming without membership on Java",
        4,
        0,
        |group| {
            members(group).clear();
            lag(group, 4).iter_mut().for_each(|queue| queue.in_flight = None);
        },
        &[InputAboveOutput],
    ),
    ("offline, and moved by a reset", 4, 0, |group| members(group).clear(), &[NoMembers]),
    ("broadcasting", 0, 4, |group| group.mode = Mode::Broadcast, &[]),
    ("disabled", 0, 4, |group| group.disabled_by.push(("b:1".into(), Block::Group)), &[ConsumptionDisabled]),
    ("other filters", 0, 0, |it| members(it)[0].subscriptions.as_mut().unwrap().checksum = 2, &[SubscriptionMismatch]),
    ("a member names no topic", 0, 0, |group| members(group)[0].subscriptions = None, &[]),
    ("one id twice", 0, 2, |group| members(group)[1] = member(0), &[DuplicateClientId]),
    ("a stale connection", 0, 0, |it| members(it)[1] = MemberReport { heartbeat_age: Some(90_000), ..member(0) }, &[]),
    ("gRPC through two proxies", 0, 0, |it| *members(it) = vec![MemberReport { grpc: true, ..member(0) }; 2], &[]),
    ("one queue stalls", 0, 1, |_| {}, &[StuckQueue]),
    ("all queues stall", 0, 4, |_| {}, &[StuckQueue]),
    ("slow queues take turns", 4, 1, |_| {}, &[InputAboveOutput]),
    ("a hot queue", 1, 0, |group| group.topics[0].queues[0].input_rate = Some(9000.0), &[Skew]),
    ("a slow member", 2, 0, |_| {}, &[InputAboveOutput]),
    ("standby members", 0, 0, |group| *members(group) = (0..6).map(member).collect(), &[]),
    ("idle members", 4, 0, |group| *members(group) = (0..6).map(member).collect(), &[MoreMembersThanQueues]),
    (
        "popping",
        4,
        0,
        |it| (it.mode, it.members) = (Mode::Pop, Some((0..6).map(member).collect())),
        &[InputAboveOutput],
    ),
    ("half fail", 0, 0, |group| group.retry_rate = Some(2000.0), &[RetryStorm]),
    ("a harmless quota", 0, 0, |group| group.throttles = Some(vec![("b:1".into(), Throttle::default())]), &[]),
    ("a quota", 4, 0, |group| group.throttles = Some(vec![("b:1".into(), Throttle::default())]), &[Throttled]),
    ("a quota and a held message", 4, 1, |it| it.throttles = Some(vec![Default::default()]), &[StuckQueue, Throttled]),
    (
        "a quota that starves a queue",
        4,
        1,
        |it| (it.throttles, it.topics[0].queues[0].in_flight) = (Some(vec![Default::default()]), Some(0)),
        &[Throttled],
    ),
    (
        "one of the stuck queues moves again",
        2,
        1,
        |it| it.topics[0].queues[0].has_stalled_with_all = true,
        &[StuckQueue],
    ),
    ("a redrive", 0, 0, |group| (group.retry_rate, group.redrive_rate) = (Some(2000.0), Some(1900.0)), &[]),
    (
        "a storm during a redrive",
        0,
        0,
        |it| (it.retry_rate, it.redrive_rate) = (Some(2000.0), Some(100.0)),
        &[RetryStorm],
    ),
    ("none pending", 0, 0, |it| (it.dead_letters, it.pending_dead_letters) = (Count::Exact(3), Count::Exact(0)), &[]),
    ("too slow", 4, 0, |_| {}, &[InputAboveOutput]),
    ("recovering", 4, 0, |group| group.catch_up_time = MINUTE, &[CatchingUp]),
    ("just seen", 4, 0, |group| group.observed_time = Some(Duration::ZERO), &[Lagging]),
    (
        "expired",
        0,
        4,
        |it| (it.topics[0].queues[0].expired, it.members) = (9, Some(vec![])),
        &[OffsetPastRetention, NoMembers],
    ),
    ("dead letters", 0, 0, |group| group.dead_letters = Count::AtLeast(3), &[DeadLetters]),
];

#[test]
fn each_state_of_a_group_has_its_cause() {
    for (case, lagging, stalled, change, expected) in CASES {
        let mut group = busy();
        lag(&mut group, *lagging);
        stall(&mut group, *stalled);
        change(&mut group);
        let findings = diagnose_group(&group, &Thresholds::default());
        assert_eq!(causes(&findings), *expected, "{case}");
        let is_explained = |it: &Finding| !it.evidence.is_empty() && !it.advice.is_empty() && !it.commands.is_empty();
        assert!(findings.iter().all(is_explained), "{case}: {findings:?}");
    }
}

/// Returns the committed offset and the pull offset at a second.
type Offsets = fn(u64) -> (u64, u64);

/// A pull consumer of a queue in which the message with the offset N arrives at second N.
fn pull_consumer(second: u64, offsets: Offsets) -> Snapshot {
    let (committed, pulled) = offsets(second);
    let queue = QueueState {
        max_offset: second,
        consumer_offset: committed,
        lag: second - committed,
        in_flight: Some(pulled - committed),
        lag_time: Some(Duration::from_secs(second - committed)),
        wait_time: Some(Duration::from_secs(second - pulled)),
        ..QueueState::default()
    };
    let mut group = GroupState { lag: Count::Exact(queue.lag), members: Some(vec![member(0)]), ..busy() };
    group.topics[0].queues = vec![queue];
    Snapshot { timestamp: second as i64 * 1000, groups: vec![group], ..Snapshot::default() }
}

#[test]
fn a_pull_consumer_is_judged_by_its_reads_until_a_commit_is_overdue() {
    // The observation begins at second 1000, and has the given length.
    let cases: &[(&str, u64, Offsets, &[Cause])] = &[
        ("committed 35 s ago", 10, |now| (975, now), &[]),
        ("committed almost 5 min ago", 290, |now| (1000, now), &[]),
        ("committed over 5 min ago", 10, |now| (700, now), &[NotCommitting]),
        ("committed over 5 min ago, and just seen", 0, |now| (600, now), &[Lagging]),
        ("reads nothing", 10, |_| (900, 900), &[StuckQueue]),
        ("has stopped reading", 10, |_| (900, 950), &[StuckQueue]),
        ("stops reading while it is observed", 40, |now| (900, now.min(1004)), &[StuckQueue]),
        ("works off old messages between two commits", 10, |now| (0, 5 * (now - 990)), &[CatchingUp]),
        ("works off old messages, and never commits", 300, |now| (0, 2 * (now - 990)), &[NotCommitting]),
        ("commits slowly what it has pulled at once", 10, |now| (now / 2, 700), &[InputAboveOutput]),
    ];
    for (case, seconds, offsets, expected) in cases {
        let mut history = History::new(0);
        let snapshots = (1000..=1000 + seconds).step_by(2).map(|now| history.record(pull_consumer(now, *offsets)));
        let findings = diagnose_group(&snapshots.last().unwrap().groups[0], &Thresholds::default());
        assert_eq!(causes(&findings), *expected, "{case}");
    }
}

#[test]
fn a_stuck_queue_names_a_repair_on_its_own_broker() {
    for (name, report, is_named) in [
        ("a", r#"{"unrepaired":1}"#, true),
        ("b", r#"{"unrepaired":1}"#, false),
        ("a", r#"{"repaired":1}"#, false),
        ("a", r#"{"unrepaired":1,"missingFiles":1}"#, false),
    ] {
        let mut group = busy();
        stall(&mut group, 1);
        group.topics[0].queues[0].broker = "a".into();
        let mut broker = BrokerState { name: name.into(), ..BrokerState::default() };
        broker.runtime.get_or_insert_default().table.insert("corruptData".into(), report.into());
        let snapshot = Snapshot { brokers: vec![broker], groups: vec![group], ..Snapshot::default() };
        let findings = diagnose(&snapshot, &Thresholds::default());
        let stuck = findings.iter().find(|finding| finding.cause == StuckQueue).unwrap();
        assert_eq!(stuck.advice.starts_with("The broker has corrupt data"), is_named, "{name} {report}");
    }
}

#[test]
fn each_state_of_a_cluster_has_its_cause() {
    fn runtime(snapshot: &mut Snapshot) -> &mut RuntimeStats {
        snapshot.brokers[0].runtime.get_or_insert_default()
    }
    fn slaves(snapshot: &mut Snapshot) -> &mut Vec<HaConnectionInfo> {
        &mut snapshot.brokers[0].replication.as_mut().unwrap().ha_connection_info
    }
    fn denied(what: Missing) -> Gap {
        Gap { address: "b:0".into(), what, denied: true, error: "denied".into() }
    }
    fn corrupt(snapshot: &mut Snapshot, unrepaired: u64) {
        let report = format!(r#"{{"repaired":1,"unrepaired":{unrepaired},"findings":["commitlog"]}}"#);
        runtime(snapshot).table.insert("corruptData".into(), report);
    }
    use Severity::{Critical, Info, Warning};
    type Case = (fn(&mut Snapshot), &'static [(Cause, Severity)]);
    let cases: &[Case] = &[
        (|_| {}, &[]),
        (|it| it.name_servers[0].error = Some("refused".into()), &[(NameServerUnreachable, Critical)]),
        (|it| it.brokers.clear(), &[(MissingBrokers, Critical)]),
        (|it| it.brokers[0].unreachable = Some("timeout".into()), &[(BrokerUnreachable, Critical)]),
        (|it| it.brokers[1].unreachable = Some("timeout".into()), &[(BrokerUnreachable, Warning)]),
        (|it| drop(it.brokers.remove(0)), &[(NoMaster, Critical)]),
        (|it| slaves(it).clear(), &[(ReplicaOutOfSync, Warning)]),
        (|it| slaves(it)[0].in_sync = false, &[(ReplicaOutOfSync, Warning)]),
        (|it| runtime(it).commit_log_disk_ratio = Some(0.84), &[]),
        (|it| runtime(it).consume_queue_disk_ratio = Some(0.85), &[(DiskNearlyFull, Warning)]),
        (|it| runtime(it).commit_log_disk_ratio = Some(0.95), &[(DiskNearlyFull, Critical)]),
        (|it| runtime(it).write_rejection = Some("the disk is full".into()), &[(NotWritable, Critical)]),
        (|it| it.brokers[0].min_in_sync_replicas = Some(2), &[]),
        (|it| it.brokers[0].min_in_sync_replicas = Some(3), &[(NotWritable, Critical)]),
        (|it| it.brokers[0].replication.as_mut().unwrap().in_sync_slave_nums = 2, &[(ReplicaOutOfSync, Warning)]),
        (|it| it.brokers[0].writable = Some(false), &[(NotWritable, Warning)]),
        (|it| drop(runtime(it).table.insert("deadReplicas".into(), "3@b:3".into())), &[(DeadReplica, Warning)]),
        (|it| corrupt(it, 0), &[(Cause::CorruptData, Warning)]),
        (|it| corrupt(it, 1), &[(Cause::CorruptData, Critical)]),
        (|it| it.gaps.push(denied(Missing::BrokerStatus)), &[(Incomplete, Info)]),
        (|it| it.gaps.push(denied(Missing::Groups)), &[(Incomplete, Warning)]),
    ];
    for (index, (change, expected)) in cases.iter().enumerate() {
        let ha_connection_info = vec![HaConnectionInfo { in_sync: true, ..HaConnectionInfo::default() }];
        let replication = Some(HaStatus { ha_connection_info, ..HaStatus::default() });
        let broker =
            |id| BrokerState { id, address: format!("b:{id}"), replication: replication.clone(), ..Default::default() };
        let name_servers = vec![NameServer { address: "n:1".into(), error: None }];
        let mut snapshot = Snapshot { name_servers, brokers: vec![broker(0), broker(1)], ..Snapshot::default() };
        change(&mut snapshot);
        let findings = diagnose(&snapshot, &Thresholds::default());
        assert_eq!(findings.iter().map(|it| (it.cause, it.severity)).collect::<Vec<_>>(), *expected, "case {index}");
    }
}

fn any_queue(max_wait: u64) -> impl Strategy<Value = QueueState> {
    let rate = || prop::option::of(prop_oneof![Just(0.0), 0.0..1e6]);
    let seconds = |max| prop::option::of((0..max).prop_map(Duration::from_secs));
    (any::<u64>(), seconds(max_wait), seconds(600), rate(), rate()).prop_map(
        |(lag, wait_time, stalled_time, input_rate, output_rate)| QueueState {
            lag,
            wait_time,
            stalled_time,
            input_rate,
            output_rate,
            ..QueueState::default()
        },
    )
}

proptest! {
    #[test]
    fn a_group_has_a_finding_exactly_if_a_message_waits_too_long(
        queues in prop::collection::vec(any_queue(36), 0..20),
        member_count in prop::option::of(0..8usize),
        mode in prop::sample::select(&[Mode::Pull, Mode::Pop, Mode::Broadcast][..]),
    ) {
        let thresholds = Thresholds::default();
        let lags = mode != Mode::Broadcast && queues.iter().any(|it| it.lag > 0 && it.wait_time >= Some(thresholds.max_lag));
        let members = member_count.map(|count| (0..count).map(member).collect());
        let mut group = GroupState { mode, members, retry_rate: Some(0.0), ..busy() };
        group.topics[0].queues = queues;
        let findings = diagnose_group(&group, &thresholds);
        prop_assert_eq!(!findings.is_empty(), lags);
        for finding in findings {
            let text = format!("{} {:?}", finding.summary, finding.evidence);
            prop_assert!(!text.contains("NaN") && !text.contains("inf%") && finding.evidence.len() < 16, "{}", text);
        }
    }
}
