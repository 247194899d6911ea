//! GET_NAMED_METADATA (900020), which only FerroMQ has: the settings of some topics and groups, for a user who may not list
//! all of them. Unlike the request for one group, it creates nothing.
//!
//! The body of the request is [`MetadataNames`], and that of the response is [`NamedMetadata`], both in plain JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::request_mode::MessageRequestModes;
use super::subscription_group::SubscriptionGroupTable;
use super::topic::TopicConfig;

/// The topics and groups that a request asks for. The sender needs Get on each of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MetadataNames {
    /// The names of the topics.
    pub topics: BTreeSet<String>,
    /// The names of the consumer groups.
    pub groups: BTreeSet<String>,
}

/// What a broker has of the named topics and groups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NamedMetadata {
    /// The topics, by name.
    pub topics: BTreeMap<String, TopicConfig>,
    /// The groups with their bans.
    pub groups: SubscriptionGroupTable,
    /// The request modes of the groups.
    pub modes: MessageRequestModes,
    /// Where the groups have offsets, and which groups have offsets in the topics.
    pub offsets: Vec<QueuesWithOffsets>,
}

/// The queues of a topic in which a group has an offset.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueuesWithOffsets {
    pub topic: String,
    pub group: String,
    /// The ids of the queues.
    pub queue_ids: BTreeSet<i32>,
}
