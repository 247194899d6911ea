//! The client of GET_BACKLOG, which Java brokers do not have.

use std::collections::{BTreeMap, BTreeSet};

use remoting::body::backlog::{Backlog, Part, Subscription};
use remoting::{Command, RequestCode, ResponseCode};

use crate::topics::is_group_topic;
use crate::{Admin, Broker, Error, Replicas, Target};

pub(crate) type SubscriptionsByMaster = BTreeMap<Broker, Vec<Subscription>>;

/// The fields and the body of a request.
#[derive(Clone, Copy)]
pub(crate) struct BacklogQuery<'a> {
    pub(crate) part: Part,
    pub(crate) group: Option<&'a str>,
    pub(crate) topic: Option<&'a str>,
    /// The subscriptions of [`elsewhere`].
    pub(crate) others: &'a [Subscription],
}

impl BacklogQuery<'_> {
    /// Asks for a part, about all groups and topics.
    pub(crate) fn of(part: Part) -> Self {
        BacklogQuery { part, group: None, topic: None, others: &[] }
    }
}

impl Admin {
    /// `None` if the broker does not have the request.
    pub(crate) async fn backlog(&self, address: &str, query: BacklogQuery<'_>) -> Result<Option<Backlog>, Error> {
        let body = serde_json::to_vec(query.others).map_err(|error| Error::InvalidInput(error.to_string()))?;
        let request = Command::request(RequestCode::GET_BACKLOG).field("part", query.part.name()).body(body);
        let request = query.group.into_iter().fold(request, |request, group| request.field("consumerGroup", group));
        let request = query.topic.into_iter().fold(request, |request, topic| request.field("topic", topic));
        match self.call(address, request).await {
            Ok(response) => {
                serde_json::from_slice(&response.body).map_err(|error| Error::invalid_response(address, error))
            }
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns all that a master has yet to deliver of one topic or of all, also to the groups that have never reached it.
    pub(crate) async fn pending_backlog(
        &self,
        master: &Broker,
        topic: Option<&str>,
        all: &SubscriptionsByMaster,
    ) -> Result<Option<Backlog>, Error> {
        let others = elsewhere(all.get(master).map_or(&[], Vec::as_slice), all.values().flatten());
        self.backlog(&master.address, BacklogQuery { topic, others: &others, ..BacklogQuery::of(Part::Pending) }).await
    }

    /// Fails unless all masters respond, because their groups may have messages on any broker.
    pub(crate) async fn all_subscriptions(&self) -> Result<SubscriptionsByMaster, Error> {
        let masters = self.brokers(&Target::All, Replicas::Masters).await?;
        let outcomes = self.each(masters, |master| async move { self.subscriptions(&master.address).await }).await;
        outcomes.into_iter().map(|(master, subscriptions)| Ok((master, subscriptions?))).collect()
    }

    /// A Java broker tells only where groups have offsets.
    async fn subscriptions(&self, address: &str) -> Result<Vec<Subscription>, Error> {
        if let Some(backlog) = self.backlog(address, BacklogQuery::of(Part::Subscriptions)).await? {
            return Ok(backlog.subscriptions);
        }
        let offsets = self.stored_offsets(address).await?;
        let pairs = offsets.keys().filter(|(topic, _)| !is_group_topic(topic));
        Ok(pairs.map(|(topic, group)| Subscription::new(group, topic, 0, true)).collect())
    }
}

/// Those of `all` that have not begun on the broker with the subscriptions `own`, each with its earliest time.
pub(crate) fn elsewhere<'a>(own: &[Subscription], all: impl Iterator<Item = &'a Subscription>) -> Vec<Subscription> {
    let begun: BTreeSet<_> = own.iter().filter(|it| it.has_offsets).map(|it| (&it.group, &it.topic)).collect();
    let mut earliest = BTreeMap::new();
    for subscription in all.filter(|it| !begun.contains(&(&it.group, &it.topic))) {
        let known: &mut &Subscription =
            earliest.entry((&subscription.group, &subscription.topic)).or_insert(subscription);
        if subscription.since < known.since {
            *known = subscription;
        }
    }
    earliest.into_values().cloned().collect()
}
