//! PURGE_TOPIC (900022), which only FerroMQ has: a master raises the first offsets of a topic's queues.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::backlog::Pending;
use crate::header;

header! {
    /// `before` is a store time in ms since the epoch. Without `force`, the broker rejects a purge of undelivered messages.
    pub struct PurgeTopic<'a> {
        "topic" topic: Cow<'a, str>,
        "before" before: Option<i64>,
        "dryRun" dry_run: bool,
        "force" force: bool,
    }
}

/// The body of the response, in plain JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PurgeReport {
    /// The number of offsets by which the first offsets rise.
    pub messages: u64,
    /// The messages that have not been delivered. The retries of a push consumer include those of its other topics.
    pub undelivered: Vec<Pending>,
}
