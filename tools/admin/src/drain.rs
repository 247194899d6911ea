//! Retires a replica group, or its part of one topic: no new messages reach it, and consumers finish those that it has.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use remoting::body::backlog::{DRAINING, Part};
pub use remoting::body::backlog::{Pending, State};
use remoting::body::topic::PERM_WRITE;
use remoting::sharding::{LayoutResponse, QueueLayout};
use remoting::{Command, RequestCode, ResponseCode};
use serde::Serialize;

use crate::backlog::BacklogQuery;
use crate::partial::MAX_CONCURRENT_REQUESTS;
use crate::topics::unless_missing;
use crate::{Admin, Broker, Error, Replicas, Target, time};

/// What a drain means for the topics that the broker accepts messages for.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainImpact {
    /// Those that no other broker accepts messages for.
    pub unwritable_topics: Vec<String>,
    /// Those whose keys move to other brokers.
    pub ordered_topics: Vec<String>,
    /// Those whose routes have a fixed list of queues with the broker, which remoting producers keep using.
    pub listed_topics: Vec<String>,
}

/// Says what a drain is about.
#[derive(Clone, Copy, Debug)]
pub struct DrainScope<'a> {
    /// The name of the replica group.
    pub broker: &'a str,
    /// The topic that [moves](crate::topic_move) away from it. Without one, the drain is about all topics.
    pub topic: Option<&'a str>,
}

/// Describes an entry, such as `12 unread: group billing, topic orders`.
pub fn describe(Pending { state, group, topic, messages }: &Pending) -> String {
    let names = [("group", group), ("topic", topic)].into_iter();
    let names: Vec<_> = names.filter_map(|(kind, name)| Some(format!("{kind} {}", name.as_ref()?))).collect();
    format!("{messages} {state}{}{}", if names.is_empty() { "" } else { ": " }, names.join(", "))
}

/// What a replica group still holds.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainStatus {
    /// Its master.
    pub broker: Broker,
    /// The topic, if the status is about one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// When the drain began, in ms since the epoch; `None` if it is not draining.
    pub draining_since: Option<i64>,
    /// The messages that would be stranded without it.
    pub pending: Vec<Pending>,
    /// Those of the ignored groups, which are given up.
    pub ignored: Vec<Pending>,
    /// Whether messages have moved during the count, or the grace period has not ended.
    pub is_changing: bool,
    /// The topics that have messages there and no consumer group. The drain waits until their messages have expired.
    pub unconsumed_topics: Vec<String>,
    /// The topics for which another broker has not yet stored that the keys have moved.
    pub unconfirmed_layouts: Vec<String>,
}

impl DrainStatus {
    /// The number of pending messages. One that several groups wait for counts for each.
    pub fn messages(&self) -> u64 {
        self.pending.iter().map(|pending| pending.messages).sum()
    }

    /// Whether the replica group can be killed, or the topic can be deleted there.
    pub fn is_drained(&self) -> bool {
        self.has_no_pending_messages() && self.unconsumed_topics.is_empty() && self.unconfirmed_layouts.is_empty()
    }

    /// Whether it accepts no more sends, and its groups have consumed all.
    pub(crate) fn has_no_pending_messages(&self) -> bool {
        self.draining_since.is_some() && self.pending.is_empty() && !self.is_changing
    }

    /// One line for each entry of [`DrainStatus::pending`], and for each topic without a group.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let unconsumed = self.unconsumed_topics.iter().map(|topic| format!("messages without a group: topic {topic}"));
        self.pending.iter().map(describe).chain(unconsumed)
    }
}

impl Admin {
    /// What a drain of the replica group `name` would do; `None` if it is draining already.
    ///
    /// # Errors
    /// Its master is unknown, does not respond or cannot drain.
    pub async fn drain_impact(&self, name: &str) -> Result<Option<DrainImpact>, Error> {
        let master = self.master_of(name).await?;
        let backlog = self.backlog(&master.address, BacklogQuery::of(Part::Subscriptions)).await?;
        if backlog.ok_or_else(|| unsupported(name))?.draining_since.is_some() {
            return Ok(None);
        }
        self.impact_without(&master).await.map(Some)
    }

    /// Returns what producers would notice if `master` accepted no messages.
    pub(crate) async fn impact_without(&self, master: &Broker) -> Result<DrainImpact, Error> {
        let name = master.name.as_str();
        let topics = self.topic_records(master).await?.into_iter().filter(|(_, settings)| settings.is_writable());
        let routes = stream::iter(topics).map(|(record, settings)| async move {
            let route = unless_missing(self.route(&record.name).await)?.unwrap_or_default();
            Ok::<_, Error>((record.name, settings, route))
        });
        let (mut routes, mut impact) = (routes.buffered(MAX_CONCURRENT_REQUESTS), DrainImpact::default());
        while let Some((topic, settings, route)) = routes.try_next().await? {
            let has_master = |name: &str| {
                route
                    .broker_datas
                    .iter()
                    .any(|it| it.broker_name.as_deref() == Some(name) && it.broker_addrs.contains_key(&0))
            };
            let mut others =
                route.queue_datas.iter().filter(|it| it.broker_name != name && has_master(&it.broker_name));
            if !others.any(|it| it.perm & PERM_WRITE != 0 && it.write_queue_nums > 0) {
                impact.unwritable_topics.push(topic.clone());
            }
            if route
                .order_topic_conf
                .iter()
                .flat_map(|list| list.split(';'))
                .any(|it| it.split(':').next() == Some(name))
            {
                impact.listed_topics.push(topic.clone());
            }
            impact.ordered_topics.extend(settings.has_ordered_messages().then_some(topic));
        }
        Ok(impact)
    }

    /// Takes the replica group `name` out of the producers' routes. Producers have the time `grace` to refresh their
    /// routes, and then the group rejects sends. A running drain keeps its own time.
    ///
    /// # Errors
    /// Its master is unknown, does not respond or cannot drain.
    pub async fn start_drain(&self, name: &str, grace: Duration) -> Result<(), Error> {
        self.set_draining(name, true, grace).await
    }

    /// Puts the replica group `name` back into the producers' routes.
    pub async fn cancel_drain(&self, name: &str) -> Result<(), Error> {
        self.set_draining(name, false, Duration::ZERO).await
    }

    async fn set_draining(&self, name: &str, is_draining: bool, grace: Duration) -> Result<(), Error> {
        let master = self.master_of(name).await?;
        let request = Command::request(RequestCode::SET_DRAINING).field(DRAINING, is_draining);
        match self.call(&master.address, request.field("graceMillis", time::millis(grace))).await {
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Err(unsupported(name)),
            result => result.map(drop),
        }
    }

    /// Counts what a replica group holds, without the messages for `ignored_groups`.
    ///
    /// # Errors
    /// A master does not respond: its groups may have messages there.
    pub async fn drain_status(&self, scope: DrainScope<'_>, ignored_groups: &[&str]) -> Result<DrainStatus, Error> {
        let DrainScope { broker: name, topic } = scope;
        let subscriptions = self.all_subscriptions().await?;
        let broker = subscriptions.keys().find(|it| it.name == name).cloned();
        let broker = broker.ok_or_else(|| Error::NotFound(format!("broker {name}")))?;
        if let Some(topic) = topic {
            let config = unless_missing(self.topic_config(&broker.address, topic).await)?;
            config.ok_or_else(|| Error::NotFound(format!("topic {topic} on {name}")))?;
        }
        let backlog = self.pending_backlog(&broker, topic, &subscriptions).await?.ok_or_else(|| unsupported(name))?;
        let is_ignored =
            |pending: &Pending| pending.group.as_deref().is_some_and(|group| ignored_groups.contains(&group));
        let (ignored, pending) = backlog.pending.into_iter().partition(is_ignored);
        let sharded = backlog.sharded_topics.into_iter().filter(|_| backlog.draining_since.is_some());
        let master = &broker;
        let checks = stream::iter(sharded).map(|topic| async move {
            let is_confirmed = self.spread_layout(master, &topic).await.unwrap_or(false);
            (!is_confirmed).then_some(topic)
        });
        let unconfirmed: Vec<_> = checks.buffered(MAX_CONCURRENT_REQUESTS).collect().await;
        Ok(DrainStatus {
            topic: topic.map(str::to_owned),
            draining_since: backlog.draining_since,
            pending,
            ignored,
            is_changing: backlog.is_changing,
            unconsumed_topics: backlog.unconsumed_topics,
            unconfirmed_layouts: unconfirmed.into_iter().flatten().collect(),
            broker,
        })
    }

    /// Shows the drained broker's layout of a topic to its other brokers. Returns whether they all have it now.
    async fn spread_layout(&self, drained: &Broker, topic: &str) -> Result<bool, Error> {
        let own = LayoutResponse::of(&self.call_any(&drained.address, QueueLayout::request(topic, None)).await?);
        let LayoutResponse::Layout(layout) = own else { return Ok(own == LayoutResponse::NoTopic) };
        let request = &QueueLayout::request(topic, Some(&layout));
        let mut others = self.brokers(&Target::Topic(topic.to_owned()), Replicas::Masters).await?;
        others.retain(|other| other.name != drained.name);
        let responses =
            self.each(others, |other| async move { self.call_any(&other.address, request.clone()).await }).await;
        Ok(responses.into_values()?.iter().all(|response| match LayoutResponse::of(response) {
            LayoutResponse::Layout(theirs) => theirs.is_drained(&drained.name) || layout.queues(&drained.name) == 0,
            response => response != LayoutResponse::Unavailable,
        }))
    }

    pub(crate) async fn master_of(&self, name: &str) -> Result<Broker, Error> {
        let master = self.brokers(&Target::BrokerName(name.to_owned()), Replicas::Masters).await?.remove(0);
        master.reachable_address()?;
        Ok(master)
    }
}

fn unsupported(name: &str) -> Error {
    Error::Failed(format!("broker {name} cannot drain: that needs FerroMQ 0.4.0 or later"))
}
