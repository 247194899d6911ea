//! Creates `%RETRY%GROUP` for a client. The tools of RocketMQ 4 find a group's brokers by the route of that topic.

use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::body::topic::{PERM_READ, PERM_WRITE, TopicConfig};

use crate::access::authorization::{Authorizer, Principal};
use crate::base::names;

/// Returns the settings of a group's retry topic. `None`: the sender's quota has no room, so a later request creates it.
pub(super) fn admit(
    authorizer: &Authorizer,
    sender: &Principal,
    group: &SubscriptionGroupConfig,
) -> Option<TopicConfig> {
    let name = names::retry_topic(group.name());
    authorizer.admit_topic(sender, &name).ok()?;
    Some(TopicConfig::new(name, group.retry_queue_nums, PERM_READ | PERM_WRITE))
}
