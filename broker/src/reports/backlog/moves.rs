//! Reports how far the groups are in the [move of a topic](remoting::body::topic_move).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use remoting::body::topic_move::MoveStatus;

use super::BacklogCounter;
use super::pending::SETTLE_TIME;
use crate::metadata::tables::topics::Topic;

impl BacklogCounter {
    /// Returns the status of each of these topics that is moving.
    pub(crate) fn moves(&self, topics: impl IntoIterator<Item = Arc<Topic>>) -> BTreeMap<String, MoveStatus> {
        topics.into_iter().filter_map(|topic| Some((topic.topic_name.clone(), self.move_status(&topic)?))).collect()
    }

    fn move_status(&self, topic: &Topic) -> Option<MoveStatus> {
        let name = topic.topic_name.as_str();
        let mut status = MoveStatus {
            role: topic.move_role()?.clone(),
            finished_groups: BTreeSet::new(),
            is_empty: false,
            waiting_groups: BTreeMap::new(),
        };
        let groups = self.tables.offsets.groups_of(name).into_iter().chain(self.consumers.groups_of(name));
        let groups = BTreeSet::from_iter(groups.filter(|group| self.tables.groups.contains(group)));
        let unread =
            |group: &str| self.lag.unread(group, topic, 0).iter().map(|it| it.ready + it.in_flight).sum::<u64>();
        if topic.move_target().is_some() {
            let waits = |group: &&String| topic.holds_back(group, self.tables.groups.get(group).as_deref(), || false);
            status.waiting_groups = groups.iter().filter(waits).map(|group| (group.clone(), unread(group))).collect();
        } else if self.is_closed(name) {
            status.is_empty = self.store.queues_of(name).iter().all(|queue| queue.min_offset() >= queue.max_offset());
            status.finished_groups = groups.into_iter().filter(|group| unread(group) == 0).collect();
        }
        Some(status)
    }

    /// Whether a source accepts no more sends, and all that it has accepted are readable.
    fn is_closed(&self, topic: &str) -> bool {
        let since_grace = self.tables.topics.drain_of(Some(topic)).and_then(|drain| drain.time_since_grace());
        since_grace.is_some_and(|time| time >= SETTLE_TIME) && self.end_of_topics([topic]).is_some()
    }
}
