//! Whether the broker is draining: an attribute of the system topic that stands for its replica group.
//!
//! So the state is saved and replicated with the topics, and a change of it invalidates all that is cached about them.

use std::time::Duration;

use remoting::body::topic::TopicConfig;
use store::StoreError;
use store::clock::now_millis;

use super::{PERM_INHERIT, TopicTable};
use crate::metadata::tables::replicated::Replicated;

const SINCE: &str = "drain.since";
/// For so many milliseconds the broker still accepts the sends of producers that have not refreshed their routes.
const GRACE: &str = "drain.grace";

/// The broker is in no producer's route, with all topics or with one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Drain {
    /// When it began, in ms since the epoch.
    pub(crate) since: i64,
    grace: Duration,
    /// Whether only one topic moves to another broker.
    pub(crate) is_move: bool,
}

impl Drain {
    /// For how long it has rejected sends; `None` during its grace period.
    pub(crate) fn time_since_grace(self) -> Option<Duration> {
        Duration::from_millis(now_millis().abs_diff(self.since)).checked_sub(self.grace)
    }
}

impl TopicTable {
    /// When the drain of all topics began, in ms since the epoch; `None` if the broker is not draining.
    pub(crate) fn draining_since(&self) -> Option<i64> {
        self.drain_of(None).map(|drain| drain.since)
    }

    /// Returns the move of a topic from this broker, or else the drain of the broker.
    pub(crate) fn drain_of(&self, topic: Option<&str>) -> Option<Drain> {
        let topics = self.topics.read();
        if let Some(source) = topic.and_then(|topic| topics.get(topic)?.move_source()) {
            let grace = Duration::from_millis(source.grace_millis);
            return Some(Drain { since: source.since, grace, is_move: true });
        }
        let attributes = &topics.get(&self.drain_topic)?.attributes;
        let grace = attributes.get(GRACE).and_then(|grace| grace.parse().ok()).unwrap_or(0);
        Some(Drain { since: attributes.get(SINCE)?.parse().ok()?, grace: Duration::from_millis(grace), is_move: false })
    }

    /// Starts a drain unless one runs, or with `None` cancels it. The caller registers all topics.
    ///
    /// # Errors
    /// The table cannot be saved. The change holds until a restart.
    pub(crate) fn set_draining_since(&self, since: Option<i64>, grace: Duration) -> Result<(), StoreError> {
        let mut topics = self.topics.write();
        let current = topics.get(&self.drain_topic).map(|topic| topic.config.clone());
        let mut config = current.unwrap_or_else(|| TopicConfig::new(&self.drain_topic, 1, PERM_INHERIT));
        if config.attributes.contains_key(SINCE) != since.is_some() {
            config.attributes.remove(SINCE);
            config.attributes.extend(since.map(|since| (SINCE.to_owned(), since.to_string())));
            config.attributes.remove(GRACE);
            config.attributes.extend(since.map(|_| (GRACE.to_owned(), grace.as_millis().to_string())));
            self.put(&mut topics, config);
        }
        drop(topics);
        self.save()
    }
}
