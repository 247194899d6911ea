//! What a client produces and consumes, and the heartbeats that tell a broker.

use std::collections::BTreeSet;
use std::time::Duration;

use auth::{Action, Need, ResourceKind};
use config::member_groups::MemberId;
use remoting::body::heartbeat::{
    ConsumeFromWhere, ConsumeType, ConsumerData, HeartbeatData, MessageModel, ProducerData, SubscriptionData,
};
use store::record::java_hash;

use crate::backend::{Filter, FilterKind};
use crate::proto::ClientType;

/// The limit for the topics, groups and filters of one client, in bytes.
pub(in crate::service) const MAX_PROFILE_SIZE: usize = 1 << 20;

/// The memory of an entry besides its strings.
const ENTRY_SIZE: usize = 96;

/// What a client has told about itself, in its settings or by its calls.
#[derive(Clone, Debug, Default)]
pub(in crate::service) struct Profile {
    /// The topics that it sends to. Each is also the name of a producer group.
    pub topics: BTreeSet<String>,
    /// Its consumer groups. SDKs have at most one.
    pub groups: Vec<Membership>,
    pub request_timeout: Option<Duration>,
    /// Counts the changes.
    pub revision: u64,
}

/// A client's part in a consumer group.
#[derive(Clone, Debug)]
pub(in crate::service) struct Membership {
    pub group: String,
    pub client_type: ClientType,
    /// The client's id in a group that broadcasts. It then also joins its member group.
    pub member: Option<MemberId>,
    /// `None` until the client sends its settings.
    pub subscriptions: Option<Vec<Subscription>>,
    /// When it was created (ms since the epoch). Brokers keep the newest subscriptions of a group, and a new
    /// member group starts at this time.
    pub version: i64,
}

#[derive(Clone, Debug)]
pub(in crate::service) struct Subscription {
    pub topic: String,
    pub kind: FilterKind,
    pub expression: String,
}

impl Profile {
    pub(crate) fn membership(&self, group: &str) -> Option<&Membership> {
        self.groups.iter().find(|membership| membership.group == group)
    }

    /// Adds or replaces a membership.
    pub(crate) fn join(&mut self, membership: Membership) {
        self.groups.retain(|other| other.group != membership.group);
        self.groups.push(membership);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.groups.is_empty()
    }

    /// The topics that the client sends or subscribes to.
    pub(crate) fn all_topics(&self) -> impl Iterator<Item = &str> {
        self.topics.iter().chain(self.subscriptions().map(|subscription| &subscription.topic)).map(String::as_str)
    }

    pub(crate) fn subscribes_to(&self, topic: &str) -> bool {
        self.subscriptions().any(|subscription| subscription.topic == topic)
    }

    /// The permissions for registering with this profile.
    pub(crate) fn needs(&self) -> Vec<Need<'_>> {
        let need = |kind, name, actions| Need { kind, name: Some(name), actions };
        let sent = self.topics.iter().map(|topic| need(ResourceKind::Topic, &topic[..], &[Action::Pub][..]));
        let groups = self.groups.iter().map(|member| need(ResourceKind::Group, &member.group, &[Action::Sub]));
        let subscribed = self.subscriptions().map(|entry| need(ResourceKind::Topic, &entry.topic, &[Action::Sub]));
        sent.chain(groups).chain(subscribed).collect()
    }

    /// The bodies of HEART_BEAT. Groups with unknown subscriptions get their own, which leaves those that the broker
    /// has unchanged.
    pub(crate) fn heartbeats(&self, client_id: &str) -> Vec<HeartbeatData> {
        let heartbeat = |without_sub: bool| {
            let groups = self.groups.iter().filter(|membership| membership.subscriptions.is_none() == without_sub);
            let topics = self.topics.iter().filter(|_| !without_sub);
            HeartbeatData {
                client_id: Some(client_id.to_owned()),
                consumer_data_set: groups
                    .flat_map(|it| it.groups().map(|group_name| ConsumerData { group_name, ..it.consumer_data() }))
                    .collect(),
                producer_data_set: topics.map(|topic| ProducerData { group_name: topic.clone() }).collect(),
                // Brokers ignore `without_sub` without a fingerprint.
                heartbeat_fingerprint: without_sub.into(),
                without_sub,
            }
        };
        let has_groups =
            |data: &HeartbeatData| !(data.consumer_data_set.is_empty() && data.producer_data_set.is_empty());
        [false, true].into_iter().map(heartbeat).filter(has_groups).collect()
    }

    /// The approximate memory in bytes.
    pub(super) fn size(&self) -> usize {
        let names = self.topics.iter().chain(self.groups.iter().map(|membership| &membership.group)).map(String::len);
        let subscriptions = self.subscriptions().map(|entry| entry.topic.len() + entry.expression.len());
        names.chain(subscriptions).map(|len| len + ENTRY_SIZE).sum()
    }

    fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.groups.iter().flat_map(|membership| membership.subscriptions.iter().flatten())
    }
}

impl Membership {
    /// A membership whose subscriptions are not known.
    pub(crate) fn new(group: &str, client_type: ClientType) -> Membership {
        let version = store::clock::now_millis();
        Membership { group: group.to_owned(), client_type, member: None, subscriptions: None, version }
    }

    /// Returns the groups that the client joins on brokers. Tools see the first, and a member consumes in the second.
    pub(crate) fn groups(&self) -> impl Iterator<Item = String> {
        std::iter::once(self.group.clone()).chain(self.member.map(|member| member.group_in(&self.group)))
    }

    pub(crate) fn is_lite(&self) -> bool {
        matches!(self.client_type, ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer)
    }

    pub(crate) fn consumer_data(&self) -> ConsumerData {
        let is_push = matches!(self.client_type, ClientType::PushConsumer | ClientType::LitePushConsumer);
        ConsumerData {
            consume_from_where: Some(ConsumeFromWhere::LastOffset),
            consume_type: Some(if is_push { ConsumeType::Passively } else { ConsumeType::Actively }),
            group_name: self.group.clone(),
            message_model: Some(if self.is_lite() { MessageModel::LiteSelective } else { MessageModel::Clustering }),
            subscription_data_set: self.subscriptions.iter().flatten().map(|entry| entry.data(self.version)).collect(),
            unit_mode: false,
        }
    }
}

impl Subscription {
    fn data(&self, version: i64) -> SubscriptionData {
        let tags = || Filter { kind: self.kind, expression: &self.expression }.tags();
        SubscriptionData {
            class_filter_mode: false,
            code_set: tags().map(java_hash).collect(),
            expression_type: Some(self.kind.name().to_owned()),
            sub_string: Some(self.expression.clone()),
            sub_version: version,
            tags_set: tags().map(str::to_owned).collect(),
            topic: self.topic.clone(),
        }
    }
}
