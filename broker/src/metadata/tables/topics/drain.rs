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

impl TopicTable {
    /// When the drain began, in ms since the epoch; `None` if the broker is not draining.
    pub(crate) fn draining_since(&self) -> Option<i64> {
        self.topics.read().get(&self.drain_topic)?.attributes.get(SINCE)?.parse().ok()
    }

    /// For how long a drain has rejected sends; `None` without a drain, and during its grace period.
    pub(crate) fn time_since_drain_grace(&self) -> Option<Duration> {
        let topics = self.topics.read();
        let attributes = &topics.get(&self.drain_topic)?.attributes;
        let since: i64 = attributes.get(SINCE)?.parse().ok()?;
        let grace = attributes.get(GRACE).and_then(|grace| grace.parse().ok()).unwrap_or(0);
        now_millis().abs_diff(since).checked_sub(grace).map(Duration::from_millis)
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
