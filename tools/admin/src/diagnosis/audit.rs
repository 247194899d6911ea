//! The findings of an [`Audit`]: producers can send, every subscription gets its messages, and the servers agree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use remoting::attributes::{CONSUME_MODE, SHARED};
use remoting::body::backlog::{Backlog, Blocked, Obstacle, Undelivered};

use super::cluster::{self, panicked_jobs};
use super::listeners::unreachable_group;
use super::units::{counted, duration};
use super::{Cause, Finding, REPEAT_PROMOTE, Severity, Subject, Thresholds, deletions, disk};
use crate::audit::{Audit, Disagreement};
use crate::drain::DrainStatus;
use crate::metadata::{Kind, Record};
use crate::snapshot::Snapshot;
use crate::{Broker, CommandLine};

/// Undelivered messages are a warning for this time, and are only listed afterwards.
const WARNING_PERIOD: Duration = Duration::from_secs(3600);

pub(super) fn findings(audit: &Audit, snapshot: &Snapshot, thresholds: &Thresholds) -> Vec<Finding> {
    let mut findings = Vec::from_iter(unwritable_topics(audit, snapshot));
    findings.extend(audit.routes.rejected_keys.iter().map(|(topic, brokers)| rejected_keys(topic, brokers)));
    findings.extend(closed_masters(audit, snapshot));
    findings.extend(read_only_topics(&audit.routes.read_only));
    findings.extend(excess_write_queues(audit));
    // The topic may be on a broker that does not respond.
    let missing = audit.missing_topics.iter().filter(|(group, _)| snapshot.complete && snapshot.group(group).is_some());
    findings.extend(missing.map(|(group, topics)| missing_topics(group, topics)));
    for (broker, backlog) in &audit.backlogs {
        findings.extend(backlog.blocked.iter().filter_map(|it| blocked(broker, it, thresholds)));
        findings.extend(overdue(broker, backlog, thresholds));
        findings.extend(backlog.expired.iter().map(|it| disk::explain_loss(expired(broker, it), it, backlog)));
        findings.extend(backlog.deleted_early.iter().map(|it| deletions::deleted_early(broker, backlog, it)));
        findings.extend(disk::findings(broker, backlog, snapshot));
        findings.extend(backlog.abandoned.iter().map(|it| abandoned(broker, it)));
    }
    let mut by_record = BTreeMap::<_, Vec<_>>::new();
    audit.disagreements.iter().for_each(|it| by_record.entry(&it.record).or_default().push(it));
    findings.extend(by_record.into_iter().map(|(record, settings)| disagreement(record, &settings)));
    findings.extend(audit.routes.unlisted.iter().map(|(address, brokers)| unlisted_brokers(address, brokers)));
    findings.extend(audit.routes.unreachable_groups.iter().map(|(group, error)| unreachable_group(group, error)));
    findings.extend(audit.routes.shared_names.iter().map(|(name, clusters)| shared_name(name, clusters)));
    findings.extend(audit.drains.iter().map(draining));
    findings.extend(audit.moves.iter().flat_map(|it| super::topic_move::findings(it, snapshot)));
    findings.extend(audit.conflicts.iter().map(|conflict| {
        Finding::new(Cause::DuplicateBroker, Severity::Critical, Subject::Cluster, conflict).advice(
            "Both brokers accept messages into different stores. Stop one of them, and give it another brokerName. \
             The other one returns to the routes within 30 s. After `promote`, stop the old master or region \
             instead; see docs/shadow.md or docs/disaster-recovery.md.",
        )
    }));
    for (address, jobs) in &audit.name_server_panics {
        findings.push(panicked_jobs(Subject::NameServer { address: address.clone() }, jobs));
    }
    findings.extend(super::certificates::of_other_servers(&audit.tls, snapshot.timestamp));
    findings
}

/// Adds shared queues as a remedy to the finding of a group that could use them.
pub(super) fn recommend_shared_queues(finding: &mut Finding, audit: &Audit, snapshot: &Snapshot) {
    let Subject::Group { name } = &finding.subject else { return };
    let is_cured = matches!(finding.cause, Cause::StuckQueue | Cause::MoreMembersThanQueues);
    let Some(group) = snapshot.group(name).filter(|_| is_cured && audit.shareable_groups.contains(name)) else {
        return;
    };
    let brokers = snapshot.brokers.iter().filter(|broker| group.queues().any(|(_, queue)| queue.broker == broker.name));
    for cluster in BTreeSet::from_iter(brokers.map(|broker| &broker.cluster)) {
        let command = CommandLine::new("alterSubGroup").option("-c", cluster).option("-g", &group.name);
        finding.commands.push(command.option("--attributes", format!("+{CONSUME_MODE}={SHARED}")));
    }
    finding.advice.push_str(
        " If the order within a queue does not matter, let the members share the queues with alterSubGroup. That needs \
         no change to the application. A member that hangs then holds only a few messages, until you restart it.",
    );
}

/// Rewrites the finding about different subscriptions for a group with shared queues, whose members may differ.
pub(super) fn allow_mixed_shared_group(
    finding: &mut Finding,
    audit: &Audit,
    snapshot: &Snapshot,
    thresholds: &Thresholds,
) {
    let Subject::Group { name } = &finding.subject else { return };
    if finding.cause != Cause::SubscriptionMismatch || !audit.mixed_shared_groups.contains(name) {
        return;
    }
    if snapshot.group(name).and_then(|group| group.lag_time) < Some(thresholds.max_lag) {
        finding.severity = Severity::Warning;
    }
    finding.summary =
        "Its members have different subscriptions, so each message waits for one that wants it.".to_owned();
    finding.advice =
        "Shared queues allow that during a deployment. Finish it, because the group skips a tag while none of \
                      its connected members wants it."
            .to_owned();
}

fn list(names: &BTreeSet<String>) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join(", ")
}

fn unwritable_topics(audit: &Audit, snapshot: &Snapshot) -> Option<Finding> {
    let topics = Some(&audit.routes.unwritable).filter(|topics| !topics.is_empty())?;
    let names: BTreeSet<_> = topics.values().flatten().cloned().collect();
    let (count, brokers) = (counted(topics.len() as u64, "topic"), list(&names));
    let summary = format!("Producers find no writable queue for {count} of {brokers}.");
    let masters = snapshot.brokers.iter().filter(|it| it.is_master() && names.contains(&it.name));
    Some(
        Finding::new(Cause::NoWritableRoute, Severity::Critical, Subject::Cluster, summary)
            .evidence(
                topics
                    .iter()
                    .map(|(topic, brokers)| format!("{topic} is writable on {}, but not in its route", list(brokers))),
            )
            .advice(format!(
                "wipeWritePerm or a drain has taken the brokers out of the routes. Put one back, or create the topics \
                 on another broker. {REPEAT_PROMOTE}"
            ))
            .commands(masters.filter(|it| !is_draining(audit, &it.name)).map(|it| reopen(&it.address))),
    )
}

fn is_draining(audit: &Audit, name: &str) -> bool {
    audit.backlogs.iter().any(|(broker, backlog)| broker.name == name && backlog.draining_since.is_some())
}

/// `addWritePerm` would also open the read-only topics. After this change a broker registers its own permissions.
fn reopen(address: &str) -> CommandLine {
    CommandLine::new("updateBrokerConfig").option("-k", "brokerPermission").option("-v", 6).option("-b", address)
}

fn closed_masters<'a>(audit: &'a Audit, snapshot: &'a Snapshot) -> impl Iterator<Item = Finding> + 'a {
    // A user who cannot read the backlog cannot tell a drain from a mistake.
    let is_known = |name: &str| audit.gaps.is_empty() && snapshot.gaps.is_empty() && !is_draining(audit, name);
    snapshot.brokers.iter().filter(move |it| it.is_master() && is_known(&it.name)).filter_map(|master| {
        let topics = audit.routes.closed_masters.get(&master.name).filter(|topics| !topics.is_empty())?;
        let count = counted(topics.len() as u64, "topic");
        let summary = format!("It accepts messages, but the routes of {count} list it as read-only.");
        Some(
            cluster::about(master, Cause::NoWritableRoute, Severity::Warning, summary)
                .evidence(topics.iter().map(|topic| format!("producers of {topic} use only other brokers")))
                .advice(format!(
                    "wipeWritePerm has removed it. Finish that procedure, or put it back. {REPEAT_PROMOTE}"
                ))
                .commands([reopen(&master.address)]),
        )
    })
}

fn read_only_topics(topics: &BTreeSet<String>) -> Option<Finding> {
    let summary = format!("Producers cannot send to {}.", counted(topics.len() as u64, "read-only topic"));
    let finding = Finding::new(Cause::NoWritableRoute, Severity::Info, Subject::Cluster, summary)
        .evidence(topics.iter().map(|topic| format!("{topic} is read-only on all its brokers")))
        .advice("Unless that is intended, allow sends with alterTopic -p 6.");
    (!topics.is_empty()).then_some(finding)
}

/// Once such queues have unread messages, the finding is about their groups.
fn excess_write_queues(audit: &Audit) -> impl Iterator<Item = Finding> {
    let has_messages = |topic: &str, broker: &Broker| {
        let mut blocked = audit.backlogs.iter().filter(|(it, _)| it == broker).flat_map(|(_, it)| &it.blocked);
        blocked.any(|it| it.topic == topic && it.obstacle == Obstacle::UnreadableQueues)
    };
    let topics =
        audit.routes.excess_write_queues.iter().filter(move |((topic, broker), _)| !has_messages(topic, broker));
    topics.map(|((topic, broker), count)| {
        let summary = format!("Producers send to queues of {topic} that no consumer reads.");
        let raise = CommandLine::new("alterTopic").option("-t", topic).option("-r", count);
        Finding::new(Cause::UnreadableQueues, Severity::Warning, Subject::of_broker(broker), summary)
            .evidence([format!("writeQueueNums is {count}, and readQueueNums is lower")])
            .advice("Raise the number of read queues.")
            .commands([raise.option("-b", &broker.address)])
    })
}

fn rejected_keys(topic: &str, brokers: &BTreeSet<String>) -> Finding {
    let summary = format!("Sends to the topic {topic} fail for the keys of {}.", list(brokers));
    Finding::new(Cause::NoWritableRoute, Severity::Critical, Subject::Cluster, summary)
        .evidence(brokers.iter().map(|broker| format!("{broker} is in the topic's queue layout, and is down or read-only")))
        .advice(
            "Bring the broker back. If it is gone for good, name it in the topic attribute order.failover.brokers, which \
             moves its keys.",
        )
}

fn missing_topics(group: &str, topics: &BTreeSet<String>) -> Finding {
    let summary = format!("It subscribes to {}, which no broker has.", list(topics));
    Finding::new(Cause::MissingTopic, Severity::Warning, Subject::Group { name: group.to_owned() }, summary)
        .advice("Create the topic with updateTopic, or correct the subscription.")
        .commands([CommandLine::new("consumerConnection").option("-g", group)])
}

fn blocked(broker: &Broker, blocked: &Blocked, thresholds: &Thresholds) -> Option<Finding> {
    let Blocked { group, topic, .. } = blocked;
    let (name, age, messages) =
        (&broker.name, Duration::from_millis(blocked.age), counted(blocked.messages, "message"));
    let finding = |cause, severity, summary: String| {
        let wait = format!("{messages} of {topic} on {name}, of which the oldest has waited for {}", duration(age));
        Finding::new(cause, severity, Subject::Group { name: group.clone() }, summary)
            .evidence((blocked.messages > 0).then_some(wait))
    };
    Some(match blocked.obstacle {
        Obstacle::UnknownGroup => {
            let severity = if blocked.messages > 0 { Severity::Critical } else { Severity::Warning };
            finding(Cause::MissingGroup, severity, format!("{name} has its topic {topic}, but does not have the group."))
                .advice("Give the broker the cluster's metadata with export and apply, which also sets the group's first offsets.")
        }
        Obstacle::UnreadableQueues => {
            let raise = CommandLine::new("alterTopic").option("-t", topic).option("-r", blocked.last_queue + 1);
            let summary =
                format!("It cannot read {messages} of {topic} on {name}: their queues are beyond readQueueNums.");
            finding(Cause::UnreadableQueues, Severity::Critical, summary)
                .advice("Raise the number of read queues. To shrink a topic, lower -w, let the groups finish, then lower -r.")
                .commands([raise.option("-b", &broker.address)])
        }
        Obstacle::NotStarted if age >= thresholds.max_lag => finding(
            Cause::NotStarted,
            Severity::Warning,
            format!("It has never fetched {topic} from {name}, which has {messages} for it."),
        )
        .advice("Check that the consumers run, can reach this broker, and have a user there. Read their logs.")
        .commands([CommandLine::new("consumerConnection").option("-g", group)]),
        _ => return None,
    })
}

fn overdue(broker: &Broker, backlog: &Backlog, thresholds: &Thresholds) -> Option<Finding> {
    let overdue = backlog.overdue.as_ref().filter(|it| Duration::from_millis(it.age) >= thresholds.max_lag)?;
    let (messages, age) =
        (counted(overdue.messages, "scheduled or delayed message"), duration(Duration::from_millis(overdue.age)));
    let finding = |severity| {
        Finding::new(
            Cause::OverdueMessages,
            severity,
            Subject::of_broker(broker),
            format!("It is {age} behind with {messages}."),
        )
    };
    let resume = CommandLine::new("updateBrokerConfig").option("-k", "timerStopEnqueue").option("-v", false);
    Some(match overdue.is_timer_stopped {
        true => finding(Severity::Critical)
            .evidence(["timerStopEnqueue is true".to_owned()])
            .advice("Let the timer continue.")
            .commands([resume.option("-b", &broker.address)]),
        false => finding(Severity::Warning).advice("Check the broker's disk and replicas, and read its log."),
    })
}

pub(super) fn undelivered(cause: Cause, broker: &Broker, messages: &Undelivered, summary: String) -> Finding {
    let age = Duration::from_millis(messages.age);
    let severity = if age < WARNING_PERIOD { Severity::Warning } else { Severity::Info };
    let subject = messages.group.clone().map_or_else(|| Subject::of_broker(broker), |name| Subject::Group { name });
    Finding::new(cause, severity, subject, summary).evidence([format!(
        "{} noticed the last one {} ago",
        broker.name,
        duration(age)
    )])
}

fn expired(broker: &Broker, lost: &Undelivered) -> Finding {
    undelivered(Cause::ExpiredMessages, broker, lost, format!("Retention has deleted {}.", disk::describe_loss(lost)))
}

fn abandoned(broker: &Broker, transactions: &Undelivered) -> Finding {
    let (count, topic) = (counted(transactions.messages, "transaction"), &transactions.topic);
    let summary = format!("The producers did not commit or roll back at least {count} of {topic}.");
    undelivered(Cause::AbandonedTransactions, broker, transactions, summary)
        .advice("Repair the producers' transaction check, and then run recheckTransaction for each message.")
        .commands([CommandLine::new("pending").option("-t", topic).option("--kind", "abandoned")])
}

fn disagreement(record: &Record, settings: &[&Disagreement]) -> Finding {
    let subject = record.group().map_or(Subject::Cluster, |group| Subject::Group { name: group.to_owned() });
    let line = |it: &&Disagreement| {
        let values: Vec<_> = it.values.iter().map(|(broker, value)| format!("{value} on {broker}")).collect();
        format!("{}{}", it.setting.as_ref().map(|name| format!("{name}: ")).unwrap_or_default(), values.join(", "))
    };
    let command = match record.kind {
        Kind::Topic => "alterTopic",
        Kind::Group => "alterSubGroup",
        Kind::Mode => "setConsumeMode",
        Kind::User => "updateUser or copyUser",
        Kind::Acl | Kind::DefaultAcl => "updateAcl or copyAcl",
        Kind::Ban => "a file's section bans",
    };
    let has_mixed_modes =
        settings.iter().any(|it| it.setting.as_ref().is_some_and(|name| name.ends_with(CONSUME_MODE)));
    let (severity, effect) = match has_mixed_modes {
        true => (Severity::Critical, ", so its members repeat each other's messages or miss some"),
        false => (Severity::Warning, ""),
    };
    Finding::new(Cause::BrokersDisagree, severity, subject, format!("The {record} differs between brokers{effect}."))
        .evidence(settings.iter().map(line))
        .advice(format!(
            "Decide which value is right, and set it on all brokers with {command}, or apply your metadata file."
        ))
}

fn unlisted_brokers(address: &str, brokers: &BTreeSet<Broker>) -> Finding {
    let summary = format!("It lacks {} that another name server has.", counted(brokers.len() as u64, "broker"));
    Finding::new(
        Cause::NameServersDisagree,
        Severity::Warning,
        Subject::NameServer { address: address.to_owned() },
        summary,
    )
    .evidence(brokers.iter().map(|broker| format!("{broker} with the id {}", broker.id)))
    .advice("Check that namesrvAddr of every broker has all name servers, and that the brokers reach them.")
}

/// This is only a warning, because the name servers also keep the entry after the second broker has left.
fn shared_name(name: &str, clusters: &BTreeSet<String>) -> Finding {
    let summary = format!("The name servers list the broker name {name} in the clusters {}.", list(clusters));
    Finding::new(Cause::DuplicateBroker, Severity::Warning, Subject::Cluster, summary).advice(
        "Clients and commands of one cluster can reach the other cluster's broker. Give each replica group its own \
         brokerName and one brokerClusterName. Then restart the name servers one at a time, which removes the old entry.",
    )
}

fn draining(status: &DrainStatus) -> Finding {
    let summary = match status.is_drained() {
        true => "It is drained, and can be stopped.".to_owned(),
        false if status.pending.is_empty() => "It is draining.".to_owned(),
        false => format!("It is draining, and still holds {}.", counted(status.messages(), "message")),
    };
    Finding::new(Cause::Draining, Severity::Info, Subject::of_broker(&status.broker), summary)
        .evidence(status.lines())
        .advice("Stop it when the drain is complete. drain --cancel lets it accept messages again.")
        .commands([CommandLine::new("drain").option("-b", &status.broker.name).flag("--status")])
}
