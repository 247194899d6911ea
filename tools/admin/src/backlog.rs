//! The client of GET_BACKLOG, which Java brokers do not have.

use std::collections::{BTreeMap, BTreeSet};

use remoting::body::backlog::{Backlog, Part, Subscription};
use remoting::{Command, RequestCode, ResponseCode};

use crate::topics::is_group_topic;
use crate::{Admin, Broker, Error, Replicas, Target};

pub(crate) type SubscriptionsByMaster = BTreeMap<Broker, Vec<Subscription>>;

impl Admin {
    /// `None` if the broker does not have the request. `others` are the subscriptions of [`elsewhere`].
    pub(crate) async fn backlog(
        &self,
        address: &str,
        part: Part,
        group: Option<&str>,
        others: &[Subscription],
    ) -> Result<Option<Backlog>, Error> {
        let body = serde_json::to_vec(others).map_err(|error| Error::InvalidInput(error.to_string()))?;
        let request = Command::request(RequestCode::GET_BACKLOG).field("part", part.name()).body(body);
        let request = group.into_iter().fold(request, |request, group| request.field("consumerGroup", group));
        match self.call(address, request).await {
            Ok(response) => {
                serde_json::from_slice(&response.body).map_err(|error| Error::invalid_response(address, error))
            }
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns all that a master has yet to deliver, also to the groups that have never reached it.
    pub(crate) async fn pending_backlog(
        &self,
        master: &Broker,
        all: &SubscriptionsByMaster,
    ) -> Result<Option<Backlog>, Error> {
        let others = elsewhere(all.get(master).map_or(&[], Vec::as_slice), all.values().flatten());
        self.backlog(&master.address, Part::Pending, None, &others).await
    }

    /// Fails unless all masters respond, because their groups may have messages on any broker.
    pub(crate) async fn all_subscriptions(&self) -> Result<SubscriptionsByMaster, Error> {
        let masters = self.brokers(&Target::All, Replicas::Masters).await?;
        let outcomes = self.each(masters, |master| async move { self.subscriptions(&master.address).await }).await;
        outcomes.into_iter().map(|(master, subscriptions)| Ok((master, subscriptions?))).collect()
    }

    /// A Java broker tells only where groups have offsets.
    async fn subscriptions(&self, address: &str) -> Result<Vec<Subscription>, Error> {
        if let Some(backlog) = self.backlog(address, Part::Subscriptions, None, &[]).await? {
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
