//! The names under which the store has run before. Checkpoints name their broker and go to a topic named after its
//! cluster, and `brokerName` defaults to the host name, which a new container changes.
//!
//! Every broker, also Java's, saves a system topic for each of the two names, and nothing deletes them.

use crate::identity::Identity;
use crate::names::{REVIVE_PREFIX, SYNC_MEMBER_PREFIX};
use crate::tables::topics::TopicTable;

#[derive(Debug, Default)]
pub(super) struct FormerNames {
    pub(super) brokers: Vec<String>,
    pub(super) revive_topics: Vec<String>,
}

impl FormerNames {
    pub(super) fn find(topics: &TopicTable, identity: &Identity) -> FormerNames {
        let mut former = FormerNames::default();
        for topic in topics.snapshot() {
            let name = topic.topic_name.as_str();
            if let Some(broker) = name.strip_prefix(SYNC_MEMBER_PREFIX).filter(|broker| *broker != identity.name) {
                former.brokers.push(broker.to_owned());
            } else if name.strip_prefix(REVIVE_PREFIX).is_some_and(|cluster| cluster != identity.cluster) {
                former.revive_topics.push(name.to_owned());
            }
        }
        former
    }
}
