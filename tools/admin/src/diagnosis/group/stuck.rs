//! Finds the queues and the members of a group that make no progress.

use std::collections::BTreeSet;
use std::time::Duration;

use remoting::body::diagnostics::TopicReset;

use super::{Case, LONG_STALL, name, stalled, wait_time};
use crate::CommandLine;
use crate::diagnosis::corruption::may_await_repair;
use crate::diagnosis::units::{counted, duration};
use crate::diagnosis::{Cause, Finding, MAX_LIST_LINES, OBSERVATION_TIME, Severity};
use crate::offsets::MessageSkip;
use crate::snapshot::{GroupTopic, MemberStall, Mode, QueueState, Receipt};

/// A reset reaches a consumer that pulls within this time.
const MAX_RESET_DELAY: Duration = Duration::from_secs(60);
const REPAIR_ADVICE: &str = "The broker has corrupt data, and consumers wait for its repair for up to 2 minutes. Follow the \
                             advice of that finding first, and the rest of this one only if the queue stays stuck.";

/// The oldest message of a stuck queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockingMessage {
    pub topic: String,
    /// The broker's name.
    pub broker: String,
    pub queue_id: i32,
    pub offset: u64,
    /// The skip of the message, if the finding advises it.
    pub skip: Option<MessageSkip>,
}

/// Says why a skip of a queue's oldest message would not help, if its listener may never have got that message.
pub fn skip_objection(queue: &QueueState) -> Option<String> {
    let member = queue.listener.as_ref().and_then(|listener| listener.member.as_ref());
    let member = member.map_or_else(|| "A member".to_owned(), |id| format!("The member {id}"));
    let (skipped, offset) = (queue.consumer_offset.saturating_sub(1), queue.head_offset());
    Some(match (queue.receipt(), queue.follows_dead_letter) {
        (Some(Receipt::Received), _) | (None, false) => return None,
        (Some(Receipt::NotReceived), true) => format!(
            "{member} still hangs in the skipped message at offset {skipped}, and must be restarted. Its listener has \
             not got offset {offset}, so do not skip that message."
        ),
        (Some(Receipt::NotReceived), false) => format!(
            "{member} has not passed offset {offset} to its listener, which hangs in another message. Look at the \
             member's stack and restart it, but do not skip this message."
        ),
        (_, true) => format!(
            "{member} may still hang in the message at offset {skipped}, which is a dead letter. Restart the member. \
             Skip offset {offset} only if the queue is still stuck afterwards."
        ),
        (Some(Receipt::Doubtful), false) => format!(
            "{member} has fetched offset {offset}, but its listener may not have got it. Look at the member's stack, \
             and fix or restart the member."
        ),
    })
}

impl Case<'_> {
    /// `faults` are the group's other causes that stop queues.
    pub(super) fn stuck(&self, faults: &[Cause]) -> Option<Finding> {
        let stuck = self.stuck_queues(faults);
        let &(topic, queue) = stuck.first()?;
        let (place, wait) = (name(topic, queue), duration(wait_time(topic, queue).unwrap_or_default()));
        let offset = queue.head_offset();
        let summary = match stuck.len() {
            1 => format!("{place} is stuck at offset {offset}, with messages that have waited for {wait}."),
            count => format!("{count} queues are stuck, with messages that have waited for up to {wait}."),
        };
        let healthy =
            self.group.queues().filter(|(topic, _)| !topic.is_retry()).count().saturating_sub(self.lagging.len());
        let stall = format!("the consumer offset has not moved for at least {}", duration(stalled(queue)));
        let rejecting = self.group.send_backs_rejected_by.iter();
        let rejections =
            rejecting.map(|address| format!("{address} rejects the messages that members return for a retry"));
        let blocking = stuck.iter().filter(|(_, queue)| queue.queue_id >= 0).take(MAX_LIST_LINES);
        let blocking_messages = Vec::from_iter(blocking.map(|(topic, queue)| self.blocking_message(topic, queue)));
        let skips = blocking_messages.iter().filter_map(|message| message.skip.as_ref());
        let message = CommandLine::new("queryMsgByOffset").option("-t", &topic.name).option("-b", &queue.broker);
        let finding = self
            .finding(Cause::StuckQueue, Severity::Critical, summary)
            .evidence(self.queue_lines(&stuck))
            .evidence([stall])
            .evidence(rejections)
            .evidence(
                (healthy > 0).then(|| format!("the group keeps up in {}", counted(healthy as u64, "other queue"))),
            )
            .advice(self.stuck_advice(&stuck))
            .commands([message.option("-i", queue.queue_id).option("-o", offset)])
            .commands([self.command("consumerStatus").flag("-s")])
            .commands(skips.map(MessageSkip::command_line));
        Some(Finding { blocking_messages, ..finding })
    }

    /// Returns the lagging queues that have stalled, unless something else explains that.
    fn stuck_queues(&self, faults: &[Cause]) -> Vec<(&GroupTopic, &QueueState)> {
        let advancing = self.lagging.iter().filter(|(_, queue)| stalled(queue) < OBSERVATION_TIME);
        let advancing: BTreeSet<_> = advancing.map(|(topic, _)| &topic.name).collect();
        let is_throttled = faults.contains(&Cause::Throttled);
        let limit = |topic: &GroupTopic, queue: &QueueState| match () {
            // A popped message that is not acknowledged blocks nothing, unless the group pops in order.
            () if is_throttled && topic.pops => LONG_STALL,
            // The listeners of a throttled group wait for messages, so no queue lacks a thread.
            () if is_throttled || queue.has_stalled_with_all || !advancing.contains(&topic.name) => OBSERVATION_TIME,
            () => LONG_STALL,
        };
        let is_unexplained = |queue: &QueueState| match faults {
            [] => true,
            [Cause::Throttled] => is_held(queue),
            _ => matches!(queue.receipt(), Some(Receipt::Received | Receipt::NotReceived)),
        };
        let unread = self.lagging.iter().copied().filter(|(topic, queue)| !self.is_being_read(topic, queue));
        let unread = unread.filter(|(topic, queue)| !self.awaits_reset(topic, queue) && is_unexplained(queue));
        unread.filter(|(topic, queue)| stalled(queue) >= limit(topic, queue)).collect()
    }

    /// Returns the advice for each state that one of the queues is in.
    fn stuck_advice(&self, stuck: &[(&GroupTopic, &QueueState)]) -> String {
        let advise = |&(topic, queue): &(&GroupTopic, &QueueState)| match skip_objection(queue) {
            _ if queue.in_flight == Some(0) => {
                "No member fetches from the queue. Check the members' logs for failed rebalances and queue locks."
                    .to_owned()
            }
            _ if self.may_await_send_back(queue) => {
                "A member repeats a failed message, because the broker does not store its retry. Check that the broker \
                 and the retry topic accept writes, and that enough replicas are in sync."
                    .to_owned()
            }
            Some(objection) if stuck.len() > 1 => format!("In {}: {objection}", name(topic, queue)),
            Some(objection) => objection,
            None => "A member hangs in the oldest message, or retries it in order. Look at that message and at the \
                     member's stack. Fix or restart the member, or skip the message, which makes it a dead letter."
                .to_owned(),
        };
        let mut sentences = Vec::new();
        let mut brokers = self.snapshot.iter().flat_map(|snapshot| &snapshot.brokers);
        if brokers.any(|broker| stuck.iter().any(|(_, queue)| queue.broker == broker.name) && may_await_repair(broker))
        {
            sentences.push(REPAIR_ADVICE.to_owned());
        }
        for advice in stuck.iter().take(MAX_LIST_LINES).map(advise) {
            if !sentences.contains(&advice) {
                sentences.push(advice);
            }
        }
        sentences.join(" ")
    }

    fn blocking_message(&self, topic: &GroupTopic, queue: &QueueState) -> BlockingMessage {
        let offset = queue.head_offset();
        let is_advised = self.can_skip(queue) && !self.may_await_send_back(queue) && skip_objection(queue).is_none();
        let skip = is_advised.then(|| {
            MessageSkip::at_offset(&self.group.name, &topic.name, &queue.broker, queue.queue_id, offset.cast_signed())
        });
        BlockingMessage {
            topic: topic.name.clone(),
            broker: queue.broker.clone(),
            queue_id: queue.queue_id,
            offset,
            skip,
        }
    }

    /// Whether the broker of a queue rejects send-backs. A member then keeps each message that has failed.
    fn may_await_send_back(&self, queue: &QueueState) -> bool {
        let is_own = |address: &String| {
            self.snapshot.and_then(|snapshot| snapshot.broker(address)).is_none_or(|broker| broker.name == queue.broker)
        };
        self.group.send_backs_rejected_by.iter().any(is_own)
    }

    /// Java brokers report no messages in flight, and cannot skip. Lite topics have no queue id.
    fn can_skip(&self, queue: &QueueState) -> bool {
        self.group.mode != Mode::Broadcast && queue.queue_id >= 0 && is_held(queue)
    }

    pub(super) fn waiting_reset(&self) -> Option<Finding> {
        let resets = &self.group.waiting_resets;
        let longest = Duration::from_millis(resets.iter().map(|(_, reset)| reset.age).max()?);
        let queues = counted(resets.iter().map(|(_, reset)| reset.queues).sum(), "queue");
        let line = |(address, TopicReset { topic, queues, .. }): &(String, TopicReset)| {
            format!("on {address} no member has pulled {} of {topic} since the reset", counted(*queues, "queue"))
        };
        let severity = if longest < MAX_RESET_DELAY { Severity::Warning } else { self.critical_if_lagging() };
        let summary = format!("A reset of {queues} is waiting for the consumers, for {} so far.", duration(longest));
        Some(
            self.finding(Cause::StuckQueue, severity, summary)
                .evidence(resets.iter().map(line))
                .advice(
                    "A consumer follows a reset with its next pull. Resume the member that has the queue, or restart it \
                     if a message blocks its full cache.",
                )
                .commands([self.command("consumerStatus")]),
        )
    }

    /// Whether a waiting reset explains why no member fetches from a queue. Brokers report only the topic of a reset.
    fn awaits_reset(&self, topic: &GroupTopic, queue: &QueueState) -> bool {
        queue.in_flight == Some(0) && self.group.waiting_resets.iter().any(|(_, reset)| reset.topic == topic.name)
    }

    /// The other members of a shared queue continue, so the queue's offsets do not show a stuck one.
    pub(super) fn stuck_members(&self) -> Option<Finding> {
        let is_stuck = |stall: &&MemberStall| Duration::from_millis(stall.report.age) >= self.max_lag;
        let stuck = Vec::from_iter(self.group.stalled_members.iter().filter(is_stuck));
        let longest = duration(Duration::from_millis(stuck.iter().map(|stall| stall.report.age).max()?));
        let messages = counted(stuck.iter().map(|stall| stall.report.messages).sum(), "message");
        let line = |MemberStall { broker, client_id, report }: &MemberStall| {
            let name = client_id.as_ref().unwrap_or(&report.address);
            let held = counted(report.messages, "message");
            format!("on {broker} the member {name} holds {held} of a queue of {}", report.topic)
        };
        let summary = format!("Members hold {messages} of shared queues, and have committed none for up to {longest}.");
        Some(
            self.finding(Cause::StuckQueue, Severity::Warning, summary)
                .evidence(stuck.into_iter().map(line))
                .advice(
                    "A listener hangs or is slow in one of them, while other members and threads continue. Look at the \
                     member's stack, and fix or restart it. Its messages return when it stops, or after the group's \
                     consumeTimeoutMinute.",
                )
                .commands([self.command("consumerStatus").flag("-s")]),
        )
    }
}

fn is_held(queue: &QueueState) -> bool {
    queue.in_flight.is_some_and(|count| count > 0)
}

#[cfg(test)]
mod tests {
    use remoting::body::diagnostics::MemberReport;

    use super::*;
    use crate::diagnosis::{Thresholds, diagnose_group};
    use crate::snapshot::{GroupState, ListenerReport};

    fn findings(in_flight: Option<u64>, reset_age: Option<Duration>) -> Vec<Finding> {
        diagnose_group(&group(in_flight, reset_age), &Thresholds::default())
    }

    fn group(in_flight: Option<u64>, reset_age: Option<Duration>) -> GroupState {
        let (wait_time, stalled_time) = (Some(LONG_STALL), Some(LONG_STALL));
        let queue = QueueState { broker: "b".into(), consumer_offset: 5, lag: 9, ..QueueState::default() };
        let queues = vec![QueueState { in_flight, wait_time, stalled_time, ..queue }];
        let reset = |age: Duration| TopicReset { age: age.as_secs() * 1000, queues: 1, topic: "T".into() };
        GroupState {
            name: "G".into(),
            members: Some(vec![MemberReport::default()]),
            topics: vec![GroupTopic { name: "T".into(), queues, ..GroupTopic::default() }],
            waiting_resets: Vec::from_iter(reset_age.map(|age| ("b:1".into(), reset(age)))),
            ..GroupState::default()
        }
    }

    #[test]
    fn the_skip_is_advised_for_a_message_that_a_member_holds_at_a_ferromq_broker() {
        let last_command = |in_flight| findings(in_flight, None)[0].commands.last().unwrap().to_string();
        assert_eq!(last_command(Some(9)), "mqadmin skip -g G -t T -b b -q 0 -o 5");
        assert_eq!([Some(0), None].map(last_command), ["mqadmin consumerStatus -g G -s"; 2]);
    }

    #[test]
    fn no_skip_is_advised_for_a_message_that_the_listener_may_not_have_got() {
        for (receipt, follows_dead_letter, advice, is_advised) in [
            (Some(Receipt::NotReceived), true, "The member m still hangs in the skipped message at offset 4", false),
            (Some(Receipt::NotReceived), false, "The member m has not passed offset 5 to its listener", false),
            (Some(Receipt::Doubtful), false, "The member m has fetched offset 5", false),
            (None, true, "A member may still hang in the message at offset 4", false),
            (Some(Receipt::Received), true, "A member hangs in the oldest message", true),
        ] {
            let mut group = group(Some(9), None);
            let queue = &mut group.topics[0].queues[0];
            let report =
                |receipt| ListenerReport { receipt, member: Some("m".into()), last_take: 0, unchanged_since: 0 };
            (queue.listener, queue.follows_dead_letter) = (receipt.map(report), follows_dead_letter);
            let finding = diagnose_group(&group, &Thresholds::default()).remove(0);
            assert!(finding.advice.starts_with(advice), "{finding:?}");
            assert_eq!(finding.blocking_messages[0].skip.is_some(), is_advised, "{finding:?}");
            assert_eq!(finding.commands.iter().any(|it| it.to_string().contains(" skip ")), is_advised, "{finding:?}");
        }
    }

    #[test]
    fn a_rejected_send_back_is_not_blamed_on_the_member() {
        let group = GroupState { send_backs_rejected_by: vec!["b:1".into()], ..group(Some(9), None) };
        let finding = diagnose_group(&group, &Thresholds::default()).remove(0);
        assert!(finding.advice.contains("the broker does not store its retry"), "{finding:?}");
        assert_eq!(finding.blocking_messages[0].skip, None);
    }

    #[test]
    fn a_waiting_reset_replaces_the_stuck_queue() {
        for (age, severity) in [(Duration::ZERO, Severity::Warning), (MAX_RESET_DELAY, Severity::Critical)] {
            let found = findings(Some(0), Some(age));
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.severity)), [severity]);
            assert!(found[0].summary.starts_with("A reset of 1 queue is waiting"), "{found:?}");
        }
    }
}
