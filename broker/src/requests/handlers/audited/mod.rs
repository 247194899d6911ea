//! Writes an audit record for each object that a request changes, and for each export of passwords.
//!
//! The broker that carries a request out writes the records, so a forwarded request has them only once. They go to the
//! server log. With authorization a master also appends them to the audit topic.

mod objects;
mod topic;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use program::audit;
use remoting::header::FieldSpec;
use remoting::server::{AnyHandler, Cx, Outcome};
use remoting::{RequestCode, ResponseCode};
use serde_json::{Value, json};

use self::objects::{Object, States};
use self::topic::AuditTopic;
use super::access::Access;
use super::route::Route;
use crate::access::users::Users;
use crate::base::identity::Identity;
use crate::roles::failover::forwarded_for;
use crate::wiring::parts::Parts;

/// Servers send these requests to each other, and no person is behind them.
const SERVER_REQUESTS: [RequestCode; 3] = [
    RequestCode::NOTIFY_MIN_BROKER_ID_CHANGE,
    RequestCode::EXCHANGE_BROKER_HA_INFO,
    RequestCode::NOTIFY_BROKER_ROLE_CHANGED,
];
/// The responses to these requests can have passwords.
const SECRET_READS: [RequestCode; 3] =
    [RequestCode::AUTH_GET_USER, RequestCode::AUTH_LIST_USER, RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG];
/// Only the body says what these requests change. It has no secret.
const REQUESTS_WITH_ARGUMENTS_IN_BODY: [RequestCode; 5] = [
    RequestCode::SET_TOPIC_MOVE,
    RequestCode::SET_MESSAGE_REQUEST_MODE,
    RequestCode::UPDATE_COLD_DATA_FLOW_CTR_CONFIG,
    RequestCode::REMOVE_COLD_DATA_FLOW_CTR_CONFIG,
    RequestCode::UPDATE_AND_CREATE_STATIC_TOPIC,
];
/// Slaves and proxies fetch users all the time. A connection that signs as the brokers' own user gets one record in this time.
const SERVER_READ_INTERVAL: Duration = Duration::from_secs(3600);

/// `mqadmin -c` sends a change of a user to every replica at once. Only the first one must see a difference.
static ACCOUNT_CHANGES: Mutex<()> = Mutex::new(());

/// Whether the requests of a route get audit records.
pub(super) fn applies_to(route: &Route) -> bool {
    route.access.iter().any(Access::is_change) && !SERVER_REQUESTS.contains(&route.code)
        || SECRET_READS.contains(&route.code)
}

/// Returns the handler itself if its requests get no records.
pub(super) fn wrap(route: &'static Route, parts: &Parts, handler: Arc<dyn AnyHandler>) -> Arc<dyn AnyHandler> {
    if !applies_to(route) {
        return handler;
    }
    Arc::new(Audited {
        route,
        handler,
        identity: parts.tables.identity.clone(),
        users: parts.users.clone(),
        states: Arc::new(States::new(parts)),
        topic: parts.users.checks.needs_rights(RequestCode::PULL_MESSAGE.0).then(|| Arc::new(AuditTopic::new(parts))),
        server_reads: Mutex::default(),
    })
}

struct Audited {
    route: &'static Route,
    handler: Arc<dyn AnyHandler>,
    identity: Arc<Identity>,
    users: Arc<Users>,
    states: Arc<States>,
    /// Without authorization every client could read the topic, so there is none.
    topic: Option<Arc<AuditTopic>>,
    /// The time of the last record, by the id of the connection.
    server_reads: Mutex<HashMap<u64, Instant>>,
}

impl AnyHandler for Audited {
    fn fields(&self) -> &'static [FieldSpec] {
        self.handler.fields()
    }

    fn serve(&self, cx: &mut Cx<'_>) -> Outcome {
        let is_read = SECRET_READS.contains(&self.route.code);
        let objects = Object::all_of(self.route, cx.request(), &self.identity);
        if objects.is_empty() || is_read && self.is_repeated_by_server(cx) {
            return self.handler.serve(cx);
        }
        let _turn = matches!(objects[..], [Object::User(_)] if !is_read).then(|| ACCOUNT_CHANGES.lock());
        let before = Vec::from_iter(objects.into_iter().map(|object| (self.states.read(&object), object)));
        let (head, states, topic) = (self.describe_request(cx), self.states.clone(), self.topic.clone());
        let is_idempotent = objects::is_idempotent(self.route);
        audit::observe(cx, &*self.handler, move |reply| {
            // A read that has failed has exported nothing.
            if is_read && reply.code != ResponseCode::SUCCESS.0 {
                return;
            }
            for (old, object) in before {
                let mut record = head.clone();
                record["object"] = object.to_string().into();
                record["result"] = audit::result(reply).into();
                if let Some((old, new)) = old.zip(states.read(&object)).filter(|_| !is_read) {
                    if old == new && reply.code == ResponseCode::SUCCESS.0 && is_idempotent {
                        continue;
                    }
                    (record["old"], record["new"]) = (old.shown_after(None), new.shown_after(Some(&old)));
                }
                audit::log(&record);
                topic.iter().for_each(|topic| topic.append(&record, object.keys()));
            }
        })
    }
}

impl Audited {
    /// Returns the members that all records of a request share.
    fn describe_request(&self, cx: &Cx<'_>) -> Value {
        let (request, peer) = (cx.request(), cx.conn().peer().ip());
        let principal = self.users.principal(cx.conn(), request);
        let is_replica = || self.users.replica_logins.contains(peer) || !self.users.checks.are_on();
        let address = forwarded_for(request).filter(|_| is_replica()).unwrap_or(principal.address);
        let mut head = json!({
            "time": config::time_zone::now().to_rfc3339(),
            "broker": self.identity.addr,
            "user": principal.user(),
            "address": address,
            "request": audit::request_name(self.route.code),
            "parameters": audit::parameters(request),
        });
        if REQUESTS_WITH_ARGUMENTS_IN_BODY.contains(&self.route.code) {
            head["body"] = audit::truncated(&String::from_utf8_lossy(request.body)).into();
        }
        if address != peer {
            head["via"] = json!(peer);
        }
        head
    }

    fn is_repeated_by_server(&self, cx: &Cx<'_>) -> bool {
        let own_user = self.identity.signer.as_ref().map(auth::Signer::access_key);
        if self.users.sender(cx.request()).as_deref() != own_user {
            return false;
        }
        let mut reads = self.server_reads.lock();
        reads.retain(|_, time| time.elapsed() < SERVER_READ_INTERVAL);
        let is_repeated = reads.contains_key(&cx.conn().id());
        reads.entry(cx.conn().id()).or_insert_with(Instant::now);
        is_repeated
    }
}
