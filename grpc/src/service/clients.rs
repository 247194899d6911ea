//! Heartbeat and NotifyClientTermination: registers clients with brokers, and unregisters them.
//!
//! A client is registered with the broker in this process, or without one with the brokers of its topics, and with any
//! other broker from its first use on. Each of its heartbeats is forwarded to all of them. Only few of a topic's brokers
//! list a producer that cannot have transactions there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use auth::{Action, Need, ResourceKind};
use config::member_groups::MemberId;
use futures_util::future::join_all;
use remoting::body::fastjson;
use remoting::body::heartbeat::HeartbeatData;
use remoting::{Command, RequestCode};
use tokio::time::{Instant, timeout};

use super::relay::Relay;
use super::sessions::{Link, Membership, Profile, Session};
use super::{Service, lite, millis, sdk_workarounds, validate};
use crate::backend::{Access, Broker, MissingStream, TopicRoute, TopicType};
use crate::proto::{ClientType, Code, Resource, Status};
use crate::remote::brokers_that_list;
use crate::remote::pop::confirming;
use crate::{Caller, Error, proto};

/// Together with [`REGISTRATION_TIMEOUT`] at most the 3 s that SDKs wait.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(800);
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);

impl Service {
    pub(crate) async fn heartbeat(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::HeartbeatRequest,
    ) -> Result<proto::HeartbeatResponse, Error> {
        caller.client_id()?;
        let known = self.sessions.find(caller).map(|session| session.profile()).unwrap_or_default();
        let group = match request.client_type() {
            ClientType::Producer => None,
            ClientType::Unspecified => optional_group(&request.group)?,
            _ => Some(validate::group(&request.group)?),
        };
        let new_group = group.filter(|group| known.membership(group).is_none());
        // The heartbeat renews all of the registration, so it must not outlive a permission.
        let mut needs = known.needs();
        needs.extend(new_group.map(group_need));
        self.backend.authorize(caller, Access { needs: &needs, traffic: None }).await?;

        let session = self.sessions.open(caller)?;
        if session.is_terminated() {
            return Err(unknown_client());
        }
        if let Some(group) = new_group {
            session.update(|profile| join_if_new(profile, group, request.client_type()))?;
        }
        session.keep_alive();
        self.register_everywhere(caller, &session).await?;
        Ok(proto::HeartbeatResponse { status: Some(Status::ok()) })
    }

    pub(crate) async fn notify_client_termination(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::NotifyClientTerminationRequest,
    ) -> Result<proto::NotifyClientTerminationResponse, Error> {
        caller.client_id()?;
        let need = optional_group(&request.group)?.map(group_need);
        self.backend.authorize(caller, Access { needs: need.as_slice(), traffic: None }).await?;
        let session = self.sessions.find(caller).filter(|session| !session.is_terminated());
        let session = session.ok_or_else(unknown_client)?;
        let (profile, links) = session.terminate();
        // An expiry leaves lite subscriptions alone, because the client may have moved to another proxy.
        for membership in profile.groups.iter().filter(|membership| membership.is_lite()) {
            if let Some(subscription) = membership.subscriptions.iter().flatten().next() {
                call_all(caller, &links, lite::remove_all(&session.id, &membership.group, &subscription.topic)?).await;
            }
        }
        unregister(caller, &session.id, &profile, &links).await;
        Ok(proto::NotifyClientTerminationResponse { status: Some(Status::ok()) })
    }

    /// Ends the sessions that have had no heartbeat for `timeout`.
    pub(super) fn expire_sessions(&self, timeout: Duration) {
        for session in self.sessions.take_expired(Instant::now(), timeout) {
            tracing::debug!(client = &*session.id, "a gRPC session has ended");
            let (profile, links) = session.close();
            tokio::spawn(async move { unregister(&session.owner(), &session.id, &profile, &links).await });
        }
    }

    /// Lets a broker reach the caller with the transaction checks of a topic. The caller has `Pub` on it.
    pub(super) async fn register_producer(
        &self,
        caller: &Caller,
        topic: &str,
        broker: &Arc<dyn Broker>,
    ) -> Result<(), Error> {
        let session = self.sessions.open(caller)?;
        if session.is_terminated() {
            return Ok(());
        }
        if !session.profile().topics.contains(topic) {
            session.update(|profile| profile.topics.extend([topic.to_owned()]))?;
        }
        self.register_with(caller, &session, broker).await.map(drop)
    }

    /// Makes the caller a member of a group on a broker. The caller has `Sub` on the group.
    pub(super) async fn register_consumer(
        &self,
        caller: &Caller,
        session: &Arc<Session>,
        group: &str,
        member: Option<MemberId>,
        client_type: ClientType,
        broker: &Arc<dyn Broker>,
    ) -> Result<Link, Error> {
        if session.profile().membership(group).is_none_or(|known| known.member != member) {
            session.update(|profile| {
                let known = profile.membership(group).cloned();
                let membership = known.unwrap_or_else(|| Membership::new(group, client_type));
                profile.join(Membership { member, version: store::clock::now_millis(), ..membership });
            })?;
        }
        self.register_with(caller, session, broker).await
    }

    /// Sends a heartbeat to every broker of a session. It fails only if none accepts it.
    pub(super) async fn register_everywhere(&self, caller: &Caller, session: &Arc<Session>) -> Result<(), Error> {
        let profile = session.profile();
        let has_unknown_topics =
            sdk_workarounds::missing_stream(caller, session, &profile) == Some(MissingStream::UnknownTopics);
        if profile.is_empty() && !has_unknown_topics {
            return Ok(());
        }
        if let Some(local) = self.backend.local() {
            self.link(caller, session, &local)?;
        }
        // A broker that is not found now is linked by a later heartbeat or on first use.
        let _ = match has_unknown_topics {
            true => timeout(ROUTE_TIMEOUT, self.link_to_all_brokers(caller, session)).await,
            false => timeout(ROUTE_TIMEOUT, self.link_by_routes(caller, session, &profile)).await,
        };
        let links = session.live_links(millis(self.config.channel_expired_timeout));
        let results = join_all(links.iter().map(|link| register(caller, session, &profile, link))).await;
        for (link, result) in links.iter().zip(&results) {
            if result.as_ref().is_err_and(|error| error.code == Code::ProxyTimeout) {
                // A send to this broker would use up the client's timeout.
                self.queue_selector.avoid(&link.broker);
            }
        }
        results.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Links a session to those brokers of its topics that the client does not call itself.
    async fn link_by_routes(&self, caller: &Caller, session: &Arc<Session>, profile: &Profile) {
        let is_member = profile.groups.iter().any(|membership| membership.member.is_some());
        let mut seen = BTreeSet::new();
        for topic in profile.all_topics() {
            let serves_all_brokers = self.direct_broker().is_none() || self.relays(caller, topic);
            if !serves_all_brokers && !is_member {
                continue;
            }
            // A member group starts at its first heartbeat. A client calls the brokers of a route itself, unless the route
            // has only one.
            let is_linked = |route: &Arc<TopicRoute>| serves_all_brokers || route.brokers.len() == 1;
            let Some(route) = self.backend.route(topic).await.ok().filter(is_linked) else { continue };
            let names = route.brokers.iter().map(|broker| &broker.name);
            let may_be_called =
                profile.subscribes_to(topic) || self.check_message_type(&route, TopicType::Transaction).is_ok();
            for name in if may_be_called { names.collect() } else { brokers_that_list(&session.id, names) } {
                if seen.insert(name.clone())
                    && let Ok(broker) = self.backend.broker(name, topic).await
                    && self.link(caller, session, &broker).is_err()
                {
                    return;
                }
            }
        }
    }

    /// Sends a heartbeat to a broker unless it knows the current profile.
    async fn register_with(
        &self,
        caller: &Caller,
        session: &Arc<Session>,
        broker: &Arc<dyn Broker>,
    ) -> Result<Link, Error> {
        let (link, profile) = (self.link(caller, session, broker)?, session.profile());
        if link.revision != profile.revision {
            Box::pin(register(caller, session, &profile, &link)).await?;
        }
        Ok(link)
    }

    pub(super) fn link(
        &self,
        caller: &Caller,
        session: &Arc<Session>,
        broker: &Arc<dyn Broker>,
    ) -> Result<Link, Error> {
        session
            .link(broker.name(), || broker.connect(caller, Arc::new(Relay::new(session, caller, self.config.clone()))))
    }
}

async fn register(caller: &Caller, session: &Session, profile: &Profile, link: &Link) -> Result<(), Error> {
    let receipts = session.receipts_for_heartbeat(&link.broker);
    let confirmed: Vec<_> = receipts.iter().map(|receipt| receipt.id).collect();
    let missing_stream = sdk_workarounds::missing_stream(caller, session, profile);
    let mut heartbeats = profile.heartbeats(&session.id);
    if heartbeats.is_empty() && missing_stream.is_some() {
        heartbeats.push(HeartbeatData { client_id: Some(session.id.to_string()), ..HeartbeatData::default() });
    }
    for heartbeat in heartbeats {
        let body =
            fastjson::to_vec(&heartbeat).map_err(|error| Error::new(Code::InternalServerError, error.to_string()))?;
        let request = Command { language: caller.language(), ..Command::request(RequestCode::HEART_BEAT) };
        let mut request = confirming(request.field("protocol", "grpc").body(body), &confirmed);
        if let Some(missing) = missing_stream {
            request = request.field(MissingStream::FIELD, missing.name());
        }
        if let Err(error) = link.connection.call(caller, request, REGISTRATION_TIMEOUT).await.and_then(Error::check) {
            tracing::debug!(client = &*session.id, broker = &*link.broker, %error, "a gRPC client was not registered");
            receipts.into_iter().for_each(|receipt| session.add_receipt(receipt));
            return Err(error);
        }
    }
    session.confirm(link, profile.revision);
    Ok(())
}

/// Lets brokers redeliver a consumer's messages at once. After a failure they notice the closed connection.
async fn unregister(caller: &Caller, client_id: &str, profile: &Profile, links: &[Link]) {
    for group in profile.groups.iter().flat_map(Membership::groups) {
        let request = Command::request(RequestCode::UNREGISTER_CLIENT).field("clientID", client_id);
        call_all(caller, links, request.field("consumerGroup", group)).await;
    }
}

async fn call_all(caller: &Caller, links: &[Link], request: Command) {
    join_all(links.iter().map(|link| link.connection.call(caller, request.clone(), REGISTRATION_TIMEOUT))).await;
}

fn join_if_new(profile: &mut Profile, group: &str, client_type: ClientType) {
    if profile.membership(group).is_none() {
        profile.join(Membership::new(group, client_type));
    }
}

fn optional_group(group: &Option<Resource>) -> Result<Option<&str>, Error> {
    let is_given = group.as_ref().is_some_and(|group| !validate::is_blank(&group.name));
    is_given.then(|| validate::group(group)).transpose()
}

fn group_need(group: &str) -> Need<'_> {
    Need { kind: ResourceKind::Group, name: Some(group), actions: &[Action::Sub] }
}

pub(super) fn unknown_client() -> Error {
    Error::new(Code::UnrecognizedClientType, "cannot find client settings for this client")
}
