//! The findings about a topic that moves to another replica group.

use super::units::counted;
use super::{Cause, Finding, Severity, Subject};
use crate::CommandLine;
use crate::snapshot::Snapshot;
use crate::topic_move::TopicMove;

/// Returns one finding for the move, and one for each group that waits for the source.
pub(super) fn findings(moving: &TopicMove, snapshot: &Snapshot) -> Vec<Finding> {
    let TopicMove { topic, source, target, waiting_groups } = moving;
    let status = || CommandLine::new("drain").option("-b", source).option("-t", topic).flag("--status");
    let summary = format!("The topic {topic} moves from {source} to {target}.");
    let of_topic = Finding::new(Cause::Draining, Severity::Info, Subject::Cluster, summary)
        .advice(format!("When it is drained, delete it on {source} with deleteTopic -b."))
        .commands([status()]);
    let waiting = waiting_groups.iter().filter(|(group, _)| snapshot.group(group).is_some());
    let of_groups = waiting.map(|(group, unread)| {
        let summary =
            format!("It reads {topic} on {target} only after it has finished {source}, which keeps its order.");
        Finding::new(Cause::Draining, Severity::Info, Subject::Group { name: group.clone() }, summary)
            .evidence([format!("{target} has {} for it", counted(*unread, "message"))])
            .advice(format!(
                "It continues when {source} accepts no more sends and the group has consumed all there. If it never \
                 will, add --ignore-group {group} to the command, which gives its order up."
            ))
            .commands([status()])
    });
    std::iter::once(of_topic).chain(of_groups).collect()
}
