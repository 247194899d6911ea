//! Each test plants one kind of bug, and shows that the nearest correct behaviour passes.

use store::record::MessageId;

use super::audit::FoundMessage;
use super::*;
use crate::workload::flows::{Consumer, FlowKind, Producer, all, tags};

const FLOWS: &[Flow] = &[
    Flow::new("Normal", Producer::Remoting, FlowKind::Normal, &[all(Consumer::Pull), tags(Consumer::Pop)]).queues(2),
    Flow::new("Transaction", Producer::Remoting, FlowKind::Transaction, &[all(Consumer::Pull)]),
    Flow::new("Scheduled", Producer::Remoting, FlowKind::Scheduled, &[all(Consumer::Pull)]),
];
const PULL: GroupId = GroupId { flow: 0, index: 0 };
const POP: GroupId = GroupId { flow: 0, index: 1 };
const TRANSACTIONS: GroupId = GroupId { flow: 1, index: 0 };
const SCHEDULED: GroupId = GroupId { flow: 2, index: 0 };
const SECOND: Duration = Duration::from_secs(1);
const INVISIBLE_TIME: Duration = Duration::from_secs(10);

struct Fixture {
    checker: Checker,
    now: Instant,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture { checker: Checker::new(FLOWS), now: Instant::now() }
    }

    fn send(&mut self, group: GroupId, outcome: SendOutcome) -> SendId {
        let id = self.checker.begin(group.flow, self.now);
        self.checker.sent(id, outcome);
        id
    }

    fn deliver(&mut self, group: GroupId, body: &str, offset: u64) {
        let (requested_at, received_at, position) = (self.now, self.now, Some((0, offset as i64)));
        let delivery = Delivery { requested_at, received_at, position, invisible_time: INVISIBLE_TIME };
        self.checker.delivered(group, body.as_bytes(), delivery);
    }

    fn receive(&mut self, group: GroupId, id: SendId) {
        self.deliver(group, &id.body(100), id.number);
    }

    fn consume(&mut self, group: GroupId, id: SendId) {
        self.receive(group, id);
        self.checker.consumed(group, id);
        self.checker.confirmed(group, id, self.now);
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.checker.advance(time);
    }

    /// Asserts the violations since the last call.
    #[track_caller]
    fn expect(&mut self, expected: &[(Violation, u64)]) {
        assert_eq!(std::mem::take(&mut self.checker.violations).counts(), expected);
    }
}

#[test]
fn a_message_is_lost_if_one_group_does_not_consume_it() {
    let mut it = Fixture::new();
    let [whole, unacked, filtered] = [(); 3].map(|()| it.send(PULL, SendOutcome::Acked));
    [whole, unacked, filtered].into_iter().for_each(|id| it.consume(PULL, id));
    it.consume(POP, whole);
    it.receive(POP, unacked);
    it.wait(DELIVERY_TIMEOUT);
    it.expect(&[]);
    assert_eq!(it.checker.open(0).collect::<Vec<_>>(), [unacked.number]);
    assert!(it.checker.is_backlogged(0) && !it.checker.is_backlogged(1));
    it.wait(SECOND);
    it.expect(&[(Violation::Lost, 1)]);
    assert_eq!(it.checker.oldest_open(), None);
}

#[test]
fn a_send_without_a_response_must_reach_all_groups_or_none() {
    let mut it = Fixture::new();
    let [stored, _dropped] = [(); 2].map(|()| it.send(PULL, SendOutcome::Unknown));
    it.wait(SECOND);
    it.consume(PULL, stored);
    it.wait(DELIVERY_TIMEOUT);
    it.expect(&[(Violation::Lost, 1)]);
}

#[test]
fn order_holds_for_each_key_of_an_ordered_group() {
    let mut it = Fixture::new();
    let ids = [(); 5].map(|()| it.send(PULL, SendOutcome::Acked));
    [4, 0].into_iter().for_each(|at| it.consume(POP, ids[at]));
    [1, 0, 4].into_iter().for_each(|at| it.consume(PULL, ids[at]));
    it.expect(&[]);
    it.consume(PULL, ids[2]);
    it.expect(&[(Violation::Reordered, 1)]);
}

#[test]
fn a_crash_excuses_a_redelivery_but_no_second_copy() {
    let mut it = Fixture::new();
    let id = it.send(TRANSACTIONS, SendOutcome::Acked);
    it.consume(TRANSACTIONS, id);
    it.checker.crashed();
    it.consume(TRANSACTIONS, id);
    it.expect(&[]);
    it.deliver(TRANSACTIONS, &id.body(100), 7);
    it.expect(&[(Violation::StoredTwice, 1)]);
}

#[test]
fn only_a_crash_soon_after_an_ack_excuses_a_redelivery() {
    let mut it = Fixture::new();
    let [old, recent] = [(); 2].map(|()| it.send(PULL, SendOutcome::Acked));
    it.consume(POP, old);
    it.wait(MAX_SAVE_DELAY + SECOND);
    it.consume(POP, recent);
    it.receive(POP, recent);
    it.expect(&[(Violation::Redelivered, 1)]);
    it.checker.crashed();
    it.receive(POP, recent);
    it.expect(&[]);
    it.receive(POP, old);
    it.expect(&[(Violation::Redelivered, 1)]);
}

#[test]
fn a_message_may_come_again_after_its_invisible_time_or_a_failed_ack() {
    let mut it = Fixture::new();
    let id = it.send(PULL, SendOutcome::Acked);
    it.receive(POP, id);
    // The broker rounds the pop time down.
    it.wait(INVISIBLE_TIME - Duration::from_millis(1));
    it.receive(POP, id);
    it.expect(&[]);
    it.wait(INVISIBLE_TIME - SECOND);
    it.receive(POP, id);
    it.expect(&[(Violation::Redelivered, 1)]);
    it.checker.consumed(POP, id);
    it.receive(POP, id);
    it.expect(&[(Violation::Redelivered, 1)]);
    it.wait(INVISIBLE_TIME);
    it.consume(POP, id);
    it.expect(&[]);
    it.wait(INVISIBLE_TIME);
    it.receive(POP, id);
    it.expect(&[(Violation::Redelivered, 1)]);
}

#[test]
fn rejected_filtered_corrupt_foreign_and_deleted_messages_are_phantoms() {
    let mut it = Fixture::new();
    let [rejected, deleted, filtered] =
        [SendOutcome::Void, SendOutcome::Acked, SendOutcome::Acked].map(|outcome| it.send(PULL, outcome));
    it.receive(PULL, rejected);
    it.receive(POP, filtered);
    it.deliver(PULL, &deleted.body(100).replace("bb", "bc"), 1);
    it.receive(TRANSACTIONS, deleted);
    it.receive(PULL, SendId { flow: 0, number: 99 });
    it.checker.deleted(0);
    it.receive(PULL, deleted);
    it.expect(&[(Violation::Phantom, 6)]);
}

#[test]
fn a_scheduled_message_must_not_be_early() {
    let mut it = Fixture::new();
    let [after_one, after_two] = [(); 2].map(|()| it.send(SCHEDULED, SendOutcome::Acked));
    it.wait(SECOND);
    it.consume(SCHEDULED, after_one);
    it.expect(&[]);
    it.consume(SCHEDULED, after_two);
    it.expect(&[(Violation::Early, 1)]);
}

#[test]
fn a_long_run_takes_bounded_memory_and_idle_producers_are_reported() {
    let mut it = Fixture::new();
    for _ in 0..1000 {
        let id = it.send(TRANSACTIONS, SendOutcome::Acked);
        it.consume(TRANSACTIONS, id);
        it.checker.crashed();
        it.wait(HISTORY_RETENTION / 10);
    }
    assert_eq!((it.checker.flows[1].messages.len(), it.checker.crashes.len()), (10, 10));
    it.checker.check_producers();
    it.expect(&[(Violation::Stalled, 2)]);
}

#[test]
fn a_loss_window_excuses_only_the_messages_that_it_overlaps() {
    let mut it = Fixture::new();
    it.checker.loss_windows.open(it.now + SECOND);
    it.checker.loss_windows.close(it.now + SECOND);
    for expected in [&[(Violation::Redelivered, 1)][..], &[], &[(Violation::Redelivered, 1)]] {
        let id = it.send(PULL, SendOutcome::Acked);
        it.consume(PULL, id);
        it.wait(SECOND);
        it.receive(PULL, id);
        it.expect(expected);
    }
}

#[test]
fn an_audit_finds_a_dropped_message_and_each_other_change_of_a_queue() {
    use SendOutcome::{Acked, Unknown, Void};
    let mut it = Fixture::new();
    let ids = [Acked, Unknown, Acked, Void].map(|outcome| it.send(PULL, outcome));
    let message_id = MessageId { host: ([127, 0, 0, 1], 1).into(), phys_offset: 0 };
    let at = |queue_offset| Some(StorePosition { queue_id: 0, queue_offset, message_id });
    it.checker.flows[0].messages[0].acked_position = at(0);
    let audit = |queue: &[(usize, i64)], required: Range<u64>| {
        let found =
            queue.iter().map(|(number, offset)| FoundMessage { id: ids.get(*number).copied(), position: at(*offset) });
        let report = it.checker.audit(0, &Vec::from_iter(found), |number| required.contains(&number));
        Vec::from_iter(report.findings.into_iter().map(|(violation, _)| violation))
    };
    assert_eq!(audit(&[(0, 0), (2, 1), (1, 2)], 0..4), []);
    assert_eq!(audit(&[(0, 0)], 0..2), []);
    assert_eq!(audit(&[(0, 0)], 0..4), [Violation::Lost]);
    assert_eq!(audit(&[(0, 0), (2, 2)], 0..4), [Violation::Gap]);
    assert_eq!(audit(&[(2, 0), (0, 1)], 0..4), [Violation::Misplaced, Violation::Reordered]);
    for (number, violation) in [(2, Violation::StoredTwice), (3, Violation::Phantom), (4, Violation::Corrupt)] {
        assert_eq!(audit(&[(0, 0), (2, 1), (number, 2)], 0..4), [violation]);
    }
}

/// Start positions and pauses, for one orderly group on two queues.
mod deployments {
    use super::*;
    use crate::workload::Start;

    const FLOWS: &[Flow] =
        &[Flow::new("Orders", Producer::Remoting, FlowKind::Normal, &[all(Consumer::JavaOrderly)]).queues(2)];
    const GROUP: GroupId = GroupId::new(0, 0);

    impl Fixture {
        fn deployment() -> Fixture {
            let mut it = Fixture { checker: Checker::new(FLOWS), now: Instant::now() };
            it.checker.event_begins("start", it.now);
            it
        }

        /// Stores a message, with a second before and after it.
        fn store(&mut self) -> SendId {
            self.wait(SECOND);
            let id = self.checker.begin(0, self.now);
            self.checker.stored(id, self.now);
            self.wait(SECOND);
            id
        }

        fn process(&mut self, id: SendId) {
            self.checker.processed(GROUP, id.body(0).as_bytes(), self.now);
        }

        /// Returns the skipped and the replayed messages.
        fn check_start(&mut self) -> (Vec<u64>, Vec<u64>) {
            let report = self.checker.check_start(GROUP);
            (report.skipped, report.replayed)
        }

        /// Returns each event's pauses in seconds, by queue.
        fn pauses(&self) -> Vec<Vec<u64>> {
            let seconds = |pause: &Range<Instant>| (pause.end - pause.start).as_secs();
            let impacts = self.checker.events().iter().map(|event| event.impacts.get(&GROUP));
            impacts.map(|impact| impact.iter().flat_map(|it| it.pauses.values()).map(seconds).collect()).collect()
        }
    }

    #[test]
    fn a_group_that_asks_for_the_first_message_is_owed_every_stored_one() {
        let mut it = Fixture::deployment();
        let [skipped, consumed] = [(); 2].map(|()| it.store());
        it.send(GROUP, SendOutcome::Unknown);
        it.process(consumed);
        assert_eq!(it.check_start(), (vec![skipped.number], vec![]));
        it.expect(&[(Violation::Lost, 1)]);
        it.process(skipped);
        it.check_start();
        it.expect(&[]);
    }

    #[test]
    fn a_timestamp_separates_excluded_messages_from_owed_ones() {
        let mut it = Fixture::deployment();
        let [replayed, _excluded] = [(); 2].map(|()| it.store());
        it.checker.starts_at(GROUP, Start::Timestamp(it.now));
        let [consumed, skipped] = [(); 2].map(|()| it.store());
        it.process(replayed);
        it.process(consumed);
        assert_eq!(it.check_start(), (vec![skipped.number], vec![replayed.number]));
        it.expect(&[(Violation::Lost, 1), (Violation::Replayed, 1)]);
    }

    #[test]
    fn a_group_that_asks_for_the_end_is_owed_messages_only_after_its_first_commit() {
        let mut it = Fixture::deployment();
        let old = it.store();
        it.checker.starts_at(GROUP, Start::Last(it.now));
        let [optional, _skipped_by_the_client] = [(); 2].map(|()| it.store());
        it.process(optional);
        it.checker.has_committed(GROUP, it.now);
        assert_eq!(it.check_start(), (vec![], vec![]));
        let owed = it.store();
        assert_eq!(it.checker.outstanding(0), [owed.number].into());
        it.process(old);
        assert_eq!(it.check_start(), (vec![owed.number], vec![old.number]));
    }

    #[test]
    fn an_orderly_group_may_repeat_messages_but_not_overtake_them() {
        let mut it = Fixture::deployment();
        let [first, overtaken, second, overtaking] = [(); 4].map(|()| it.store());
        [first, second, first, second].into_iter().for_each(|id| it.process(id));
        it.expect(&[]);
        assert_eq!(it.checker.events()[0].impacts[&GROUP].duplicates, 2);
        [overtaking, overtaken].into_iter().for_each(|id| it.process(id));
        it.expect(&[(Violation::Reordered, 1)]);
    }

    #[test]
    fn a_queue_pauses_only_while_a_message_waits() {
        let mut it = Fixture::deployment();
        for _ in 0..4 {
            it.wait(60 * SECOND);
            let id = it.store();
            it.process(id);
        }
        assert_eq!(it.pauses(), [[1, 1]]);
    }

    #[test]
    fn a_pause_belongs_to_the_event_in_which_it_ends_and_a_duplicate_does_not_end_it() {
        let mut it = Fixture::deployment();
        let [first, _, second] = [(); 3].map(|()| it.store());
        it.process(first);
        it.wait(10 * SECOND);
        it.checker.event_begins("crash", it.now);
        it.process(first);
        it.wait(20 * SECOND);
        it.process(second);
        assert_eq!(it.pauses(), [[5], [30]]);
    }

    #[test]
    fn old_messages_wait_only_from_the_event_that_starts_their_consumer() {
        let mut it = Fixture::deployment();
        let old = it.store();
        it.wait(60 * SECOND);
        let joined_at = it.now;
        it.checker.event_begins("join", joined_at);
        it.wait(3 * SECOND);
        it.process(old);
        assert_eq!(it.pauses(), [vec![], vec![3]]);
        assert!(!it.checker.has_reached(GROUP, 0, joined_at));
        let [_, new] = [(); 2].map(|()| it.store());
        it.process(new);
        assert!(it.checker.has_reached(GROUP, 0, joined_at) && !it.checker.has_reached(GROUP, 1, joined_at));
    }
}
