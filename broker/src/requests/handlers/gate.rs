//! Translates a remoting request for the [`Authorizer`]: its signature, its resources and its traffic.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use auth::{Account, Directory, FieldValue, Need, SIGNATURE, Signed, Snapshot};
use config::Addresses;
use remoting::body::heartbeat::HeartbeatData;
use remoting::server::ConnHandle;
use remoting::{Request, RequestCode, Text};
use store::Store;

use super::access::{Access, Action, Resource, ResourceKind, Resources, Unreadable, needs};
use super::message_rights::MessageRights;
use super::router::routes;
use super::topic_route;
use crate::access::authorization::{
    Authorizer, Operation, Principal, Rejection, Scope, Traffic, is_shared_retry_topic, topic_of_message,
};
use crate::access::clients::Consumers;
use crate::access::quotas::Quotas;
use crate::access::users::Users;
use crate::base::limits::decode_body;
use crate::base::names;
use crate::metadata::stats::RejectionReason;
use crate::metadata::tables::topics::TopicTable;
use crate::roles::failover::is_passed_on;
use crate::wiring::parts::Parts;

/// The requests that are [`Traffic::Receive`].
pub(super) const RECEIVES: [RequestCode; 4] = [
    RequestCode::PULL_MESSAGE,
    RequestCode::LITE_PULL_MESSAGE,
    RequestCode::POP_MESSAGE,
    RequestCode::POP_LITE_MESSAGE,
];

/// Requests that reach every message of a shared retry topic, and so need the permission on all topics. A pull hides
/// the messages of other owners.
const UNFILTERED_READS: [RequestCode; 6] = [
    RequestCode::QUERY_MESSAGE,
    RequestCode::LOCATE_MESSAGE,
    RequestCode::LIST_PENDING_MESSAGES,
    RequestCode::PEEK_MESSAGE,
    RequestCode::POP_MESSAGE,
    RequestCode::CHANGE_MESSAGE_INVISIBLETIME,
];

pub(super) struct Gate {
    authorizer: Authorizer,
    cluster: String,
    users: Arc<Users>,
    quotas: Arc<Quotas>,
    store: Arc<Store>,
    topics: Arc<TopicTable>,
    consumers: Arc<Consumers>,
    brokers: Addresses,
    /// The rights for each code. A code without them is left to super users.
    rights: HashMap<i32, Box<[Access]>>,
}

impl Gate {
    pub(super) fn new(parts: &Parts) -> Gate {
        let has_light_queues = parts.tables.store_config.load().enable_lmq;
        let is_needed = |access: &&Access| has_light_queues || !matches!(access, Access::LightQueues(_));
        Gate {
            authorizer: Authorizer::new(
                &parts.tables.identity.cluster,
                parts.quotas.clone(),
                parts.tables.topics.clone(),
            ),
            cluster: parts.tables.identity.cluster.clone(),
            users: parts.users.clone(),
            quotas: parts.quotas.clone(),
            store: parts.store.clone(),
            topics: parts.tables.topics.clone(),
            consumers: parts.clients.consumers.clone(),
            brokers: parts.protection.ha_addresses.clone(),
            rights: routes()
                .chain([&topic_route::ROUTE])
                .map(|route| {
                    let access = route.access.iter().filter(|access| !MessageRights::covers(route, access, parts));
                    (route.code.0, access.filter(is_needed).copied().collect())
                })
                .collect(),
        }
    }

    /// Checks a request. Only the parts of it that a check needs are read.
    pub(super) fn check(&self, conn: &ConnHandle, request: &Request<'_>) -> Result<(), Rejection> {
        if !self.users.checks.are_on() && !self.quotas.are_on() {
            return Ok(());
        }
        self.authorize_and_count(conn, request).inspect_err(|rejection| {
            if let (Rejection::Denied(_), Some((topic, _))) = (rejection, fields_of_send(request)) {
                self.topics.count_rejected_send(&field(request, topic), RejectionReason::NoPermission);
            }
        })
    }

    fn authorize_and_count(&self, conn: &ConnHandle, request: &Request<'_>) -> Result<(), Rejection> {
        if self.repeats_own_change(conn, request) {
            return Ok(());
        }
        let principal = self.users.principal(conn, request);
        let mut operation = Operation::new(Scope::SuperUser, None);
        let (resources, mut name);
        let is_for_super = |access: &Access| matches!(access, Access::Super(is_meant) if is_meant(request));
        let (is_restricted, access) = (principal.is_restricted(), self.rights.get(&request.code));
        if let Some(access) = access.filter(|_| !principal.has_failed())
            && !(is_restricted && access.iter().any(is_for_super))
        {
            let is_change = access.iter().any(Access::is_change);
            if is_restricted || is_change {
                resources = self.resources(&principal, access, request);
                operation.scope = resources.as_deref().map_or(Scope::Malformed, Scope::Resources);
            }
            if self.quotas.are_on() {
                name = None;
                operation.traffic = Gate::traffic(request, &mut name);
                let is_from_broker = self.brokers.contains(conn.peer().ip());
                operation.is_forwarded = is_from_broker && is_passed_on(request);
                if is_from_broker && let Some(client) = principal.unchecked_origin(request) {
                    return self.authorizer.check(&client, &operation);
                }
            }
        }
        self.authorizer.check(&principal, &operation)
    }

    /// Whether a user repeats the request that has just invalidated its login, which then has no further effect.
    /// `mqadmin -c` does so with each member of a replica group.
    fn repeats_own_change(&self, conn: &ConnHandle, request: &Request<'_>) -> bool {
        let update = match RequestCode(request.code) {
            RequestCode::AUTH_UPDATE_USER => Some(request.body),
            RequestCode::AUTH_DELETE_USER => None,
            _ => return false,
        };
        let (Some(directory), Some(user)) = (&self.users.directory, self.users.sender(request)) else { return false };
        let was_allowed = |before: &Snapshot| {
            let need = Need { kind: ResourceKind::Cluster, name: Some(&self.cluster), actions: &[Action::Update] };
            verify(before, &user, request).and_then(|account| account.authorize(conn.peer().ip(), [need])).is_ok()
        };
        field(request, "username") == user && directory.is_repeated_own_change(&user, update, was_allowed)
    }

    fn resources<'a>(
        &self,
        principal: &Principal,
        access: &[Access],
        request: &Request<'a>,
    ) -> Result<Resources<'a>, Unreadable> {
        let mut resources = needs(access, request, &|position| topic_of_message(&self.store, &self.topics, position))?;
        let code = RequestCode(request.code);
        if code == RequestCode::HEART_BEAT {
            let topics = self.omitted_subscriptions(&decode_body::<HeartbeatData>(request.body)?.0).into_iter();
            let (kind, actions) = (ResourceKind::Topic, &[Action::Sub]);
            resources.extend(topics.map(|topic| Resource { kind, name: Some(topic.into()), actions }));
        } else if UNFILTERED_READS.contains(&code) {
            for topic in resources.iter_mut().filter(|resource| resource.kind == ResourceKind::Topic) {
                topic.name.take_if(|name| is_shared_retry_topic(&self.topics, name));
            }
        }
        prefer_javas_action(principal, code, &mut resources);
        if self.users.directory.as_ref().is_some_and(Directory::follows_plain_acl) {
            relax_for_plain_acl(principal, code, &self.cluster, &mut resources);
        }
        Ok(resources)
    }

    /// A heartbeat without subscriptions joins those that its groups have.
    fn omitted_subscriptions(&self, heartbeat: &HeartbeatData) -> HashSet<String> {
        let groups = heartbeat.consumer_data_set.iter().filter(|_| heartbeat.without_sub);
        let groups: HashSet<_> = groups.map(|data| &data.group_name).collect();
        let memberships = groups.into_iter().filter_map(|group| self.consumers.membership(group));
        memberships.flat_map(|membership| membership.subscriptions.into_keys()).collect()
    }

    /// The result borrows its topic from `name`.
    fn traffic<'n, 'a>(request: &Request<'a>, name: &'n mut Option<Cow<'a, str>>) -> Option<Traffic<'n>> {
        if RECEIVES.contains(&RequestCode(request.code)) {
            return Some(Traffic::Receive { topic: name.insert(field(request, "topic")) });
        }
        let (topic, properties) = fields_of_send(request)?;
        let bytes = request.body.len() + field(request, properties).len();
        Some(Traffic::Send { topic: name.insert(field(request, topic)), bytes })
    }
}

impl Users {
    /// The sender of a remoting request. Each call verifies the signature, so the principal is bound to the password
    /// that signed the request even if that changes between the gate and the handler. An in-process request carries
    /// the principal of its gRPC call. A super user may forward a request for a client.
    pub(crate) fn principal(self: &Arc<Self>, conn: &ConnHandle, request: &Request<'_>) -> Principal {
        if let Some(principal) = conn.attachment::<Principal>(request) {
            return Principal::clone(&principal);
        }
        let user = self.sender(request).unwrap_or_default();
        self.authenticate_request(&user, conn.peer().ip(), request, |current| verify(current, &user, request))
    }
}

/// Returns the names of the fields with a send's topic and properties; `None` for other requests.
fn fields_of_send(request: &Request<'_>) -> Option<(&'static str, &'static str)> {
    match RequestCode(request.code) {
        RequestCode::SEND_MESSAGE | RequestCode::SEND_REPLY_MESSAGE => Some(("topic", "properties")),
        RequestCode::SEND_MESSAGE_V2 | RequestCode::SEND_BATCH_MESSAGE | RequestCode::SEND_REPLY_MESSAGE_V2 => {
            Some(("b", "i"))
        }
        _ => None,
    }
}

/// Allows requests that RocketMQ 4 accepts from every account of ACL 1.0, and that no rule of those files can express.
fn relax_for_plain_acl(principal: &Principal, code: RequestCode, cluster: &str, resources: &mut Resources<'_>) {
    if matches!(code, RequestCode::SEND_REPLY_MESSAGE | RequestCode::SEND_REPLY_MESSAGE_V2) {
        // Java's clients reply only to the cluster's reply topic, which is the first resource. Other topics with the same
        // suffix, and light queues, still need their permission.
        let topic = resources.first().and_then(|topic| topic.name.as_deref());
        if topic.and_then(|topic| topic.strip_suffix(names::REPLY_SUFFIX)) == Some(cluster) {
            resources.remove(0);
        }
    } else if auth::monitoring_needs(code.0).is_some_and(|needs| principal.authorize(needs).is_ok()) {
        resources.clear();
    }
}

/// Some requests need Sub on their topic, or the action that Java requires. Where the sender has that other permission, this
/// leaves only it, so that a denial of Sub does not take the request away.
pub(super) fn prefer_javas_action(principal: &Principal, code: RequestCode, resources: &mut [Resource<'_>]) {
    let actions: &[Action] = match code {
        RequestCode::SEARCH_OFFSET_BY_TIMESTAMP
        | RequestCode::GET_MAX_OFFSET
        | RequestCode::GET_MIN_OFFSET
        | RequestCode::GET_EARLIEST_MSG_STORETIME
        | RequestCode::VIEW_MESSAGE_BY_ID => &[Action::Get],
        RequestCode::INVOKE_BROKER_TO_RESET_OFFSET | RequestCode::SKIP_MESSAGE => &[Action::Update],
        _ => return,
    };
    for resource in resources {
        if principal.authorize([Need { kind: resource.kind, name: resource.name.as_deref(), actions }]).is_ok() {
            resource.actions = actions;
        }
    }
}

/// Checks the signature of a request that claims to come from `user`.
fn verify<'s>(users: &'s Snapshot, user: &str, request: &Request<'_>) -> Result<&'s Arc<Account>, auth::Refusal> {
    let fields = || request.fields.iter().map(|field| (request.fields.name(field), Value(field.value)));
    users.authenticate(
        user,
        &field(request, SIGNATURE),
        fields,
        Signed { version: request.version, body: request.body },
    )
}

fn field<'a>(request: &Request<'a>, name: &str) -> Cow<'a, str> {
    request.fields.get(name).map(Text::to_cow).unwrap_or_default()
}

/// The value of a header field.
struct Value<'a>(Text<'a>);

impl FieldValue for Value<'_> {
    fn append_to(&self, out: &mut Vec<u8>) {
        self.0.write_to(out);
    }
}
