//! UNLOCK_BATCH_MQ (42): an ordered consumer unlocks queues.

use std::sync::Arc;

use remoting::body::lock::LockBatch;
use remoting::header::UnlockBatchMq;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use super::lock;
use crate::access::clients::Clients;
use crate::base::limits::decode_body;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::bad_body;
use crate::requests::handlers::route::{Commit, Route};
use crate::roles::failover::LockQuorum;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::UNLOCK_BATCH_MQ,
    lane: Lane::Inline,
    replica: lock::ON_REPLICA,
    commit: Commit::Wait,
    access: &[
        Access::Group(Names::Read(lock::group), &[Action::Sub]),
        Access::Topic(Names::Read(lock::topics), &[Action::Sub]),
    ],
    create: |parts| Arc::new(Unlock { clients: parts.clients.clone(), quorum: lock::quorum(parts) }),
};

/// Releases the client's locks on the named queues.
struct Unlock {
    clients: Clients,
    quorum: Option<Arc<LockQuorum>>,
}

impl Handler for Unlock {
    type Request<'a> = UnlockBatchMq<'a>;

    fn handle(&self, cx: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        let (body, memory) = match decode_body::<LockBatch>(cx.body()) {
            Ok(body) => body,
            Err(error) => return bad_body(&error).into(),
        };
        let group = body.consumer_group.as_deref().unwrap_or_default();
        self.clients.unlock(group, body.client_id.as_deref().unwrap_or_default(), &body.mq_set);
        let Some(quorum) = self.quorum.clone().filter(|quorum| quorum.is_needed_for(&body)) else {
            return Reply::ok().into();
        };
        Outcome::Later(Box::pin(async move {
            let _memory = memory;
            quorum.unlock(body).await;
            Reply::ok()
        }))
    }
}
