//! CHECK_PERMISSIONS (900019): see [`remoting::body::permissions`].

use std::sync::Arc;

use auth::{Level, Need};
use remoting::body::permissions::IntendedRequest;
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::access::authorization::Principal;
use crate::access::users::Users;
use crate::requests::handlers::access::{Access, Names, Resource, ResourceKind};
use crate::requests::handlers::answers::json;
use crate::requests::handlers::gate::prefer_javas_action;
use crate::requests::handlers::route::Route;
use crate::requests::handlers::routes;

/// Senders learn only about their own permissions, so every user may ask.
pub(super) const ROUTE: Route = Route::new(RequestCode::CHECK_PERMISSIONS, Lane::Blocking, &[], |parts| {
    Arc::new(CheckPermissions { users: parts.users.clone(), cluster: parts.tables.identity.cluster.clone() })
});

const MAX_BODY_BYTES: usize = 256 << 10;

struct CheckPermissions {
    users: Arc<Users>,
    cluster: String,
}

impl Handler for CheckPermissions {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let body = Some(cx.body()).filter(|body| body.len() <= MAX_BODY_BYTES);
        let Some(requests) = body.and_then(|body| serde_json::from_slice::<Vec<IntendedRequest>>(body).ok()) else {
            let remark = format!("the body is not a list of requests, or has more than {MAX_BODY_BYTES} bytes");
            return Reply::error(ResponseCode::INVALID_PARAMETER, remark).into();
        };
        let principal = self.users.principal(cx.conn(), cx.request());
        json(&Vec::from_iter(requests.iter().map(|request| self.allows(&principal, request)))).into()
    }
}

impl CheckPermissions {
    /// Compares the permissions in the request's route with those of the sender. The audit log gets no entry.
    fn allows(&self, principal: &Principal, request: &IntendedRequest) -> bool {
        if self.users.checks.of_code(request.code) != Level::Permissions {
            return true;
        }
        let Some(route) = routes().find(|route| route.code.0 == request.code) else { return false };
        route.access.iter().all(|access| {
            let (kind, name, actions) = match *access {
                Access::Cluster(actions) => (ResourceKind::Cluster, Some(&self.cluster), actions),
                Access::Topic(Names::All, actions) => (ResourceKind::Topic, None, actions),
                Access::Group(Names::All, actions) => (ResourceKind::Group, None, actions),
                Access::Topic(_, actions) if request.topic.is_none() => {
                    return principal.may_access_some(ResourceKind::Topic, actions);
                }
                Access::Group(_, actions) if request.group.is_none() => {
                    return principal.may_access_some(ResourceKind::Group, actions);
                }
                Access::Topic(_, actions) => (ResourceKind::Topic, request.topic.as_ref(), actions),
                Access::Group(_, actions) => (ResourceKind::Group, request.group.as_ref(), actions),
                // These permissions depend on the contents of the request.
                Access::LightQueues(_) | Access::Super(_) => return true,
            };
            let mut resources = [Resource { kind, name: name.map(Into::into), actions }];
            prefer_javas_action(principal, route.code, &mut resources);
            principal.authorize([Need { kind, name: name.map(String::as_str), actions: resources[0].actions }]).is_ok()
        })
    }
}
