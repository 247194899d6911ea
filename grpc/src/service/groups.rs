//! What the service reads from the settings of a consumer group.

use std::sync::Arc;

use config::member_groups::MemberId;
use remoting::attributes::is_broadcast;
use remoting::body::subscription_group::SubscriptionGroupConfig;

use super::Service;
use crate::Error;
use crate::proto::Code;

const DEFAULT_LITE_SUBSCRIPTION_QUOTA: i32 = 2000;

/// The settings of a consumer group.
pub(super) struct Group(pub(super) Arc<SubscriptionGroupConfig>);

impl Service {
    /// The settings of a group, from a broker of `topic` if one is given.
    pub(super) async fn consumer_group(&self, name: &str, topic: Option<&str>) -> Result<Group, Error> {
        self.backend.group(name, topic).await.map(Group).map_err(|error| match error.code {
            Code::ConsumerGroupNotFound => Error::new(Code::IllegalConsumerGroup, format!("group not found: {name}")),
            _ => error,
        })
    }
}

impl Group {
    /// The number of deliveries after which a message goes to the dead letter topic.
    pub(super) fn max_attempts(&self) -> i32 {
        self.0.retry_max_times.saturating_add(1)
    }

    /// Brokers discard the dead letters of a group without retry queues.
    pub(super) fn stores_dead_letters(&self) -> bool {
        self.0.retry_queue_nums > 0
    }

    /// Returns the id under which a client consumes, if the group broadcasts.
    pub(super) fn member(&self, client_id: &str) -> Option<MemberId> {
        is_broadcast(&self.0).then(|| MemberId::of_client(client_id))
    }

    /// The parent of the lite topics that the group consumes; `None` for a regular group.
    pub(super) fn lite_parent(&self) -> Option<&str> {
        self.attribute("lite.bind.topic").filter(|topic| !topic.is_empty())
    }

    /// Checks that `topic` is the parent of the group's lite topics.
    pub(super) fn check_lite_parent(&self, topic: &str) -> Result<(), Error> {
        if self.lite_parent() == Some(topic) {
            return Ok(());
        }
        let (group, parent) = (self.0.name(), self.lite_parent().unwrap_or("null"));
        let reason = format!("lite group {group} is expected to bind topic {parent}, but actual is {topic}");
        Err(Error::new(Code::IllegalTopic, reason))
    }

    /// The number of lite topics that one client may subscribe to.
    pub(super) fn lite_subscription_quota(&self) -> i32 {
        let quota = self.attribute("lite.sub.client.quota").and_then(|quota| quota.parse::<i64>().ok());
        quota.map_or(DEFAULT_LITE_SUBSCRIPTION_QUOTA, |quota| i32::try_from(quota).unwrap_or(i32::MAX))
    }

    fn attribute(&self, name: &str) -> Option<&str> {
        self.0.attributes.as_ref()?.get(name).map(String::as_str)
    }
}
