//! Translates a gRPC call for the [`Authorizer`].

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use auth::{Action, Level, Need, Refusal, ResourceKind};
use config::ProxyConfig;
use config::network_policy::{self, Activity, NetworkPolicy};
use grpc::backend::Lease;
use grpc::proto::Code;
use grpc::{Caller, Credentials, Error, Rpc};
use remoting::header::SendRequest;
use store::record::RecordView;
use tokio::time::Instant;

use crate::access::authorization::{
    Authorizer, Operation, Principal, Rejection, Scope, Traffic, is_shared_retry_topic,
};
use crate::access::quotas::Quotas;
use crate::access::users::Users;
use crate::base::message::properties::Known;
use crate::base::names;
use crate::metadata::tables::topics::TopicTable;
use crate::requests::handlers::light_queues;
use crate::wiring::parts::Parts;

/// A delayed rejection leaves this long before the deadline of its call.
const DEADLINE_MARGIN: Duration = Duration::from_millis(100);

/// Authenticates and authorizes calls, and counts them against the quotas.
pub(super) struct Guard {
    authorizer: Authorizer,
    network_policy: NetworkPolicy,
    users: Arc<Users>,
    quotas: Arc<Quotas>,
    topics: Arc<TopicTable>,
    /// `None` accepts any signed time.
    max_signature_age: Option<Duration>,
}

impl Guard {
    pub(super) fn new(parts: &Parts, config: &ProxyConfig) -> Guard {
        let max_age = u64::try_from(config.grpc_signature_max_age_millis).ok().filter(|millis| *millis > 0);
        Guard {
            authorizer: Authorizer::new(
                &parts.tables.identity.cluster,
                parts.quotas.clone(),
                parts.tables.topics.clone(),
            ),
            network_policy: parts.tables.identity.network_policy.clone(),
            users: parts.users.clone(),
            quotas: parts.quotas.clone(),
            topics: parts.tables.topics.clone(),
            max_signature_age: max_age.map(Duration::from_millis),
        }
    }

    /// Applies the network policy to a new connection.
    pub(super) fn admit(&self, peer: grpc::Peer) -> Result<(), Error> {
        let ends = network_policy::Peer::new(peer.socket, peer.local);
        self.network_policy.check(ends, Activity::Messaging, network_policy::Credentials::NotRequired).map_err(|denial| {
            tracing::info!(target: "audit::denied", address = %peer.socket.ip(), %denial, "a gRPC connection was refused");
            Error::new(Code::Forbidden, denial.to_string())
        })
    }

    /// How calls of a method are checked.
    pub(super) fn level(&self, rpc: Rpc) -> Level {
        self.users.checks.of_method(rpc.full_name())
    }

    /// Whether the permissions of any call are checked.
    pub(super) fn checks_permissions(&self) -> bool {
        Rpc::ALL.iter().any(|rpc| self.level(*rpc) == Level::Permissions)
    }

    /// Whether the permissions of every call are checked, or nothing is. Otherwise some requests for other brokers are
    /// unsigned, although those probably check their clients too.
    pub(super) fn checks_all_calls_or_none(&self) -> bool {
        !self.users.checks.are_on() || Rpc::ALL.iter().all(|rpc| self.level(*rpc) == Level::Permissions)
    }

    /// Whether a call that the service has accepted was authenticated and authorized.
    pub(super) fn vouches_for(&self, caller: &Caller) -> bool {
        self.level(caller.rpc) == Level::Permissions && !self.principal(caller).has_failed()
    }

    /// The sender of a call, with its signature verified against the current password.
    pub(super) fn principal(&self, caller: &Caller) -> Principal {
        let level = self.level(caller.rpc);
        let credentials = if level == Level::Open { Credentials::default() } else { caller.credentials() };
        let (Credentials { user, signature, content }, address) = (credentials, caller.peer.socket.ip());
        self.users.authenticate(level, user, address, caller.rpc.request_code(), |current| {
            let account = current.authenticate_text(user, signature, content)?;
            // A stream is signed once, when it begins.
            let is_recent = |max_age| auth::is_recent(content, SystemTime::now() - caller.started.elapsed(), max_age);
            if self.max_signature_age.is_none_or(is_recent) { Ok(account) } else { Err(Refusal::WrongSignature) }
        })
    }

    /// See [`Backend::authorize`](grpc::backend::Backend::authorize).
    pub(super) fn check(&self, caller: &Caller, needs: &[Need<'_>]) -> Result<(), Error> {
        if !self.users.checks.are_on() {
            return Ok(());
        }
        Ok(self.principal(caller).require(needs.iter().copied())?)
    }

    pub(super) fn has_quotas(&self) -> bool {
        self.quotas.are_on()
    }

    /// Counts a call that this broker carries out. A rejection is delayed until a retry would pass.
    pub(super) async fn count(
        &self,
        caller: &Caller,
        principal: &Principal,
        traffic: Traffic<'_>,
    ) -> Result<(), Error> {
        let counted = self.authorizer.check(principal, &Operation::new(Scope::Resources(&[]), Some(traffic)));
        if let Err(Rejection::Throttled(exceeded)) = &counted {
            delay_rejection(caller, exceeded.rejection_delay()).await;
        }
        Ok(counted?)
    }

    /// Checks the light queues that the properties of a send name.
    pub(super) fn check_light_queues(
        &self,
        caller: &Caller,
        header: &SendRequest<'_>,
        body: &[u8],
    ) -> Result<(), Error> {
        if self.level(caller.rpc) != Level::Permissions {
            return Ok(());
        }
        let queues = light_queues::of_request(header, body);
        let need = |name| Need { kind: ResourceKind::Topic, name: Some(name), actions: &[Action::Pub] };
        match queues.is_empty() {
            true => Ok(()),
            false => Ok(self.principal(caller).require(queues.iter().map(String::as_str).map(need))?),
        }
    }

    /// Checks that a caller may consume a topic. A shared retry topic needs the permission on all topics.
    pub(super) fn check_consume(&self, principal: &Principal, group: &str, topic: &str) -> Result<(), Error> {
        if principal.is_unchecked() {
            return Ok(());
        }
        let topic = Some(topic).filter(|topic| !is_shared_retry_topic(&self.topics, topic));
        Ok(principal.require(consume_needs(group, topic))?)
    }

    /// Checks the topic of another broker's message. Without a message the caller needs the permission on all topics.
    pub(super) fn check_record(
        &self,
        principal: &Principal,
        record: Option<RecordView<'_>>,
        group: &str,
        actions: &[Action],
    ) -> Result<(), Error> {
        let need = |name| Need { kind: ResourceKind::Topic, name, actions };
        let Some(record) = record else { return Ok(principal.require([need(None)])?) };
        // The offset may lie inside a body that imitates a record, so every topic that it names counts.
        let real_topic = record.properties().get(Known::RealTopic.name());
        let topic = Some(record.topic()).filter(|topic| real_topic.is_none() || !names::is_internal_topic(topic));
        let topics = [topic, real_topic].into_iter().flatten().map(|topic| self.origin_if_unknown(topic, group));
        Ok(principal.require(topics.map(Some).map(need))?)
    }

    /// Checks the topic that a receipt handle names: the name of a retry topic may belong to another group.
    pub(super) fn check_lease(&self, caller: &Caller, lease: Lease<'_>) -> Result<(), Error> {
        if self.level(caller.rpc) != Level::Permissions {
            return Ok(());
        }
        let topic = lease.handle.real_topic(lease.topic, lease.group);
        let topic = self.origin_if_unknown(&topic, lease.group);
        Ok(self.principal(caller).require(consume_needs(lease.group, Some(topic)))?)
    }

    /// Only a broker that has a pop retry topic knows its owner. Elsewhere its name stands for the topic that `group`
    /// has subscribed to.
    fn origin_if_unknown<'a>(&self, topic: &'a str, group: &str) -> &'a str {
        let origin = || topic.strip_prefix(names::RETRY_PREFIX)?.strip_prefix(group)?.strip_prefix(['_', '+']);
        origin().filter(|_| !self.topics.contains(topic)).unwrap_or(topic)
    }
}

/// Waits before a quota rejects a call, but not until the deadline of that call.
pub(super) async fn delay_rejection(caller: &Caller, delay: Duration) {
    let remaining = caller.deadline.map_or(Duration::MAX, |deadline| deadline - Instant::now());
    tokio::time::sleep(delay.min(remaining.saturating_sub(DEADLINE_MARGIN))).await;
}

/// The permissions of a consumer. `None` stands for all topics.
pub(super) fn consume_needs<'a>(group: &'a str, topic: Option<&'a str>) -> [Need<'a>; 2] {
    let need = |kind, name| Need { kind, name, actions: &[Action::Sub] };
    [need(ResourceKind::Group, Some(group)), need(ResourceKind::Topic, topic)]
}

/// The error for a rejection that the audit log has already.
pub(super) fn unauthorized(refusal: Refusal) -> Error {
    Rejection::Denied(refusal).into()
}
