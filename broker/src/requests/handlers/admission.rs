//! The checks before every handler: the network policy and the [`Gate`], and the responses to rejected requests.

use std::sync::Arc;

use config::network_policy::{Activity, Credentials};
use program::senders;
use remoting::header::{CreateTopic, Header};
use remoting::server::{ConnHandle, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use super::access::Access;
use super::admin;
use super::gate::{Gate, RECEIVES};
use super::route::Route;
use super::router::routes;
use crate::access::authorization::Rejection;
use crate::access::quotas::Exceeded;
use crate::access::users::Users;
use crate::base::identity::Identity;
use crate::metadata::tables::topics::TopicTable;
use crate::wiring::parts::Parts;

const CONTROLLER_REQUESTS: [RequestCode; 2] = [RequestCode::NOTIFY_BROKER_ROLE_CHANGED, RequestCode::GET_REPLICA_STATE];

/// Decides which requests reach their handlers.
pub(super) struct Admission {
    identity: Arc<Identity>,
    users: Arc<Users>,
    topics: Arc<TopicTable>,
    /// The admin requests, sorted by code.
    activities: Vec<(i32, Activity)>,
    gate: Gate,
}

impl Admission {
    pub(super) fn new(parts: &Parts) -> Admission {
        let changes = routes().filter(|route| route.access.iter().any(Access::is_change));
        let admin_routes = admin::ROUTES.iter().chain(changes);
        let mut activities = Vec::from_iter(admin_routes.map(|route| (route.code.0, activity_of(route))));
        activities.sort_unstable_by_key(|(code, _)| *code);
        Admission {
            identity: parts.tables.identity.clone(),
            users: parts.users.clone(),
            topics: parts.tables.topics.clone(),
            activities,
            gate: Gate::new(parts),
        }
    }

    /// Returns the answer to a request that is refused.
    pub(super) fn check(&self, conn: &ConnHandle, request: &Request<'_>) -> Option<Outcome> {
        let code = RequestCode(request.code);
        // Controllers have no users. The handlers read nothing of these requests.
        let is_from_controller = CONTROLLER_REQUESTS.contains(&code) && self.identity.brokers.allow(conn.peer().ip());
        let found = self.activities.binary_search_by_key(&request.code, |(code, _)| *code);
        let (activity, credentials) = match found {
            Ok(at) if !is_from_controller => (self.activities[at].1, self.credentials(conn, request)),
            _ => (Activity::Messaging, Credentials::NotRequired),
        };
        let check = |activity| self.identity.network_policy.check(senders::peer_of(conn), activity, credentials);
        if let Err(denial) = check(activity)
            && !(self.creates_topic_like_a_send(request) && check(Activity::Inspection).is_ok())
        {
            return Some(senders::reject(conn, code, denial.to_string()).into());
        }
        if is_from_controller {
            return None;
        }
        self.gate.check(conn, request).err().map(|rejection| respond_to_rejection(conn, request, rejection))
    }

    /// Applications create their topics at each start. A replica decides this too, because its master sees only the replica.
    #[cold]
    fn creates_topic_like_a_send(&self, request: &Request<'_>) -> bool {
        let topic = || admin::requested_topic(CreateTopic::read(&request.fields).ok()?).ok();
        request.code == RequestCode::UPDATE_AND_CREATE_TOPIC.0
            && topic().is_some_and(|topic| self.topics.is_within_reach_of_send(&topic))
    }

    /// The gate verifies the signature afterwards.
    fn credentials(&self, conn: &ConnHandle, request: &Request<'_>) -> Credentials {
        let has_certificate = || self.identity.authenticates_peers() && conn.has_certificate();
        match self.users.checks.needs_login(request.code) || has_certificate() {
            true => Credentials::Verified,
            false => Credentials::NotRequired,
        }
    }
}

fn activity_of(route: &Route) -> Activity {
    let is_privileged = |access: &Access| access.is_change() || matches!(access, Access::Super(_));
    match route.access.iter().any(is_privileged) || route.code.is_about_accounts() {
        true => Activity::Administration,
        false => Activity::Inspection,
    }
}

pub(super) fn respond_to_rejection(conn: &ConnHandle, request: &Request<'_>, rejection: Rejection) -> Outcome {
    match rejection {
        // The gRPC back end passes the service's own code on.
        rejection @ Rejection::Denied(_) if conn.is_in_process() => {
            let grpc::Error { code, message, .. } = rejection.into();
            Reply::error(ResponseCode(code.into()), message).into()
        }
        Rejection::Denied(refusal) => Reply::error(ResponseCode::NO_PERMISSION, refusal.to_string()).into(),
        Rejection::Throttled(exceeded) => throttle(RequestCode(request.code), exceeded),
    }
}

/// Java's clients from 4.9 on retry after these codes.
fn throttle(request: RequestCode, exceeded: Exceeded) -> Outcome {
    let code =
        if RECEIVES.contains(&request) { ResponseCode::FLOW_CONTROL } else { ResponseCode::SERVICE_NOT_AVAILABLE };
    Outcome::Later(Box::pin(async move {
        tokio::time::sleep(exceeded.rejection_delay()).await;
        Reply::error(code, exceeded.to_string())
    }))
}
