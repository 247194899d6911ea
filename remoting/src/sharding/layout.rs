//! What brokers remember of each other, and the request for it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::body::route::TopicRouteData;
use crate::body::topic::PERM_WRITE;
use crate::{Command, RequestCode, ResponseCode};

/// The topic attribute with the brokers whose keys move while they are unavailable: names separated by `;`, or `*`.
pub const FAILOVER_BROKERS: &str = "order.failover.brokers";

/// How long a broker may take to report its layout. It may ask the other brokers first.
pub const LAYOUT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The number of write queues of a topic on each of its brokers, whether or not that broker is up.
///
/// A broker joins the layout when it is first seen to accept writes, and leaves it when it reports no write queues.
/// A drained broker keeps its place, also after it is gone, so that only its own keys move. Copies converge, because the
/// later of two entries wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueLayout {
    brokers: BTreeMap<String, Entry>,
    /// The value of [`FAILOVER_BROKERS`]. Only a response has it.
    #[serde(skip_serializing_if = "String::is_empty")]
    failover_brokers: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    /// In ms since the epoch.
    changed_at: i64,
    queues: i32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    drained: bool,
}

/// A broker's response to GET_QUEUE_LAYOUT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutResponse {
    /// What it remembers.
    Layout(QueueLayout),
    /// It does not have the topic.
    NoTopic,
    /// It keeps no layouts: it is a Java broker or an earlier release.
    Unsupported,
    /// It cannot tell now.
    Unavailable,
}

impl QueueLayout {
    /// The writable brokers of a route.
    pub fn of_route(route: &TopicRouteData) -> QueueLayout {
        let writable = route.queue_datas.iter().filter(|data| data.perm & PERM_WRITE != 0);
        writable.map(|data| (data.broker_name.as_str(), data.write_queue_nums)).collect()
    }

    /// The brokers that have write queues, with their number. Drained ones are among them.
    pub fn brokers(&self) -> impl Iterator<Item = (&str, i32)> {
        self.brokers.iter().filter(|(_, entry)| entry.queues > 0).map(|(name, entry)| (name.as_str(), entry.queues))
    }

    /// The number of write queues of a broker; 0 if it is unknown.
    pub fn queues(&self, broker: &str) -> i32 {
        self.brokers.get(broker).map_or(0, |entry| entry.queues)
    }

    /// Whether a broker has given its keys to the others.
    pub fn is_drained(&self, broker: &str) -> bool {
        self.brokers.get(broker).is_some_and(|entry| entry.drained)
    }

    /// Whether this has every broker of `seen` with the same number of queues, and agrees on whether it is drained.
    pub fn covers(&self, seen: &QueueLayout) -> bool {
        seen.brokers()
            .all(|(name, queues)| self.queues(name) == queues && self.is_drained(name) == seen.is_drained(name))
    }

    /// Whether both layouts have the same brokers in the same state, whenever they have learned of them.
    pub fn agrees_with(&self, other: &QueueLayout) -> bool {
        self.covers(other) && other.covers(self)
    }

    /// Whether `seen` has every broker that should accept writes.
    pub fn is_within(&self, seen: &QueueLayout) -> bool {
        self.brokers().all(|(name, _)| self.is_drained(name) || seen.queues(name) > 0)
    }

    /// Records what a broker that is not draining has said about itself.
    pub fn set(&mut self, broker: &str, queues: i32) {
        self.set_entry(broker, Entry { queues, ..Entry::default() });
    }

    /// Records what a draining broker has said about itself.
    pub fn set_drained(&mut self, broker: &str, queues: i32) {
        self.set_entry(broker, Entry { queues, drained: queues > 0, ..Entry::default() });
    }

    /// Records what a broker's own layout has about it.
    pub fn adopt(&mut self, broker: &str, own: &QueueLayout) {
        self.set_entry(broker, own.brokers.get(broker).copied().unwrap_or_default());
    }

    fn set_entry(&mut self, broker: &str, new: Entry) {
        if (new.queues, new.drained) != (self.queues(broker), self.is_drained(broker)) {
            let entry = self.brokers.entry(broker.to_owned()).or_default();
            *entry = Entry { changed_at: workers::clock::host_millis().max(entry.changed_at.saturating_add(1)), ..new };
        }
    }

    /// Adds what another broker remembers.
    pub fn merge(&mut self, other: &QueueLayout) {
        for (name, theirs) in &other.brokers {
            let own = self.brokers.entry(name.clone()).or_insert(*theirs);
            *own = (*own).max(*theirs);
        }
        if !other.failover_brokers.is_empty() {
            self.failover_brokers = format!("{};{}", self.failover_brokers, other.failover_brokers);
        }
    }

    /// Sets the value of [`FAILOVER_BROKERS`].
    #[must_use]
    pub fn with_failover_brokers(self, value: Option<&String>) -> QueueLayout {
        QueueLayout { failover_brokers: value.cloned().unwrap_or_default(), ..self }
    }

    pub(super) fn may_fail_over(&self, broker: &str) -> bool {
        self.is_drained(broker)
            || self.failover_brokers.split(';').map(str::trim).any(|name| name == "*" || name == broker)
    }

    /// Asks a broker for its layout. If that differs from `seen`, the broker asks the others first.
    pub fn request(topic: &str, seen: Option<&QueueLayout>) -> Command {
        let body = seen.and_then(|seen| serde_json::to_vec(seen).ok()).unwrap_or_default();
        Command::request(RequestCode::GET_QUEUE_LAYOUT).field("topic", topic).body(body)
    }

    /// Merges the responses of a topic's brokers; `None` if none of them can tell.
    pub fn of_responses(responses: impl IntoIterator<Item = Command>) -> Option<QueueLayout> {
        let mut merged = None::<QueueLayout>;
        for response in responses {
            match LayoutResponse::of(&response) {
                LayoutResponse::Layout(layout) => merged.get_or_insert_default().merge(&layout),
                LayoutResponse::NoTopic | LayoutResponse::Unsupported => _ = merged.get_or_insert_default(),
                LayoutResponse::Unavailable => {}
            }
        }
        merged
    }
}

/// Entries that any word of the broker itself replaces.
impl<'a> FromIterator<(&'a str, i32)> for QueueLayout {
    fn from_iter<I: IntoIterator<Item = (&'a str, i32)>>(brokers: I) -> QueueLayout {
        let brokers = brokers.into_iter().map(|(name, queues)| (name.to_owned(), Entry { queues, ..Entry::default() }));
        QueueLayout { brokers: brokers.collect(), ..QueueLayout::default() }
    }
}

impl LayoutResponse {
    /// Reads a response, whatever its code.
    pub fn of(response: &Command) -> LayoutResponse {
        match ResponseCode(response.code) {
            ResponseCode::SUCCESS => {
                serde_json::from_slice(&response.body).map_or(LayoutResponse::Unavailable, LayoutResponse::Layout)
            }
            ResponseCode::TOPIC_NOT_EXIST => LayoutResponse::NoTopic,
            // An earlier release leaves unknown codes to super users.
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED | ResponseCode::NO_PERMISSION => LayoutResponse::Unsupported,
            _ => LayoutResponse::Unavailable,
        }
    }
}
