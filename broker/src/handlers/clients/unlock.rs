//! UNLOCK_BATCH_MQ (42): an ordered consumer unlocks queues.

use std::sync::Arc;

use remoting::body::lock::LockBatch;
use remoting::header::UnlockBatchMq;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use super::lock;
use crate::clients::QueueLocks;
use crate::handlers::access::{Access, Action, Names};
use crate::handlers::answers::bad_body;
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::limits::decode_body;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::UNLOCK_BATCH_MQ,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[
        Access::Group(Names::Read(lock::group), &[Action::Sub]),
        Access::Topic(Names::Read(lock::topics), &[Action::Sub]),
    ],
    create: |parts| Arc::new(Unlock { locks: parts.clients.locks.clone() }),
};

/// Releases the client's locks on the named queues.
struct Unlock {
    locks: Arc<QueueLocks>,
}

impl Handler for Unlock {
    type Request<'a> = UnlockBatchMq<'a>;

    fn handle(&self, cx: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        let (body, _memory) = match decode_body::<LockBatch>(cx.body()) {
            Ok(body) => body,
            Err(error) => return bad_body(&error).into(),
        };
        let (group, client) = (body.consumer_group.unwrap_or_default(), body.client_id.unwrap_or_default());
        self.locks.unlock(&group, &client, &body.mq_set);
        Reply::ok().into()
    }
}
