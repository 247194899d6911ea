//! The move of a topic from one replica group to another, which only FerroMQ has. SET_TOPIC_MOVE (900024) sets a broker's role.
//!
//! A route must change from the source to the target in one step, because a producer keeps it for 30 s. With both brokers
//! in it a key would get a third queue, and with neither its sends would fail. So the target first registers its queues as
//! read-only, with [`FLAG_AWAITS_MOVE`]. The source's next registration has [`FLAG_MOVED`] and no write permission, and the
//! name server shows the target as writable from that moment on. The target then opens, and registers that itself.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::attributes::Attributes;

/// The topic attribute with the [`MoveRole`] as JSON. It is the broker's state, so no tool shows or sets it.
pub const MOVE_ATTRIBUTE: &str = "move";
/// This bit of a registered topic's system flags marks a source. One that registers no queues leaves the route.
pub const FLAG_MOVED: i32 = 1 << 29;
/// This bit marks a target that has not opened yet.
pub const FLAG_AWAITS_MOVE: i32 = 1 << 30;
/// The source's remark about a rejected send begins with this. The message was not stored.
pub const MOVED_REMARK: &str = "[MOVED]";

/// The part of one broker in the move of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MoveRole {
    Source(MoveSource),
    /// A broker has this role only if it takes over all sends. A move to a broker beside others needs no order.
    Target(MoveTarget),
}

/// The broker is in no producer's route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MoveSource {
    /// The name of the target.
    pub target: String,
    /// When the move began, in ms since the epoch. The source sets it by its own clock.
    pub since: i64,
    /// For this time the source accepts the sends of producers that have an old route.
    pub grace_millis: u64,
}

/// The broker holds ordered groups back until they have finished the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MoveTarget {
    /// The name of the source.
    pub source: String,
    /// Whether the target knows that the source has left the producers' routes.
    pub is_open: bool,
    /// The groups that have locked queues. A restart loses the locks, but must not end the wait.
    pub locking_groups: BTreeSet<String>,
    /// The groups that wait no more.
    pub released_groups: BTreeSet<String>,
    /// Whether the source is closed and has no message left, so that no group waits.
    pub is_source_empty: bool,
}

/// A broker's role, with what it knows about the groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MoveStatus {
    pub role: MoveRole,
    /// On a source that accepts no more sends, these groups have consumed all its messages.
    #[serde(default)]
    pub finished_groups: BTreeSet<String>,
    /// Whether a source accepts no more sends and has no message.
    #[serde(default)]
    pub is_empty: bool,
    /// On a target, these groups wait for the source. Each has the number of its unread messages on the target.
    #[serde(default)]
    pub waiting_groups: BTreeMap<String, u64>,
}

/// The body of SET_TOPIC_MOVE, in plain JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MoveChange {
    /// The broker takes a role, unless it has that role towards the same broker already.
    Begin(MoveRole),
    /// A target lets these groups read, although they have not finished the source.
    Release(BTreeSet<String>),
    /// The broker gives its role up.
    End,
}

impl MoveRole {
    /// Reads the role in a topic's attributes.
    pub fn of(attributes: &Attributes) -> Option<MoveRole> {
        serde_json::from_str(attributes.get(MOVE_ATTRIBUTE)?).ok()
    }

    /// Returns the role if it is that of a source.
    pub fn source(&self) -> Option<&MoveSource> {
        if let MoveRole::Source(source) = self { Some(source) } else { None }
    }

    /// Returns the role if it is that of a target.
    pub fn target(&self) -> Option<&MoveTarget> {
        if let MoveRole::Target(target) = self { Some(target) } else { None }
    }
}
