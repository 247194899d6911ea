//! POP_ROLLBACK (200056): popped messages that Java keeps in RocksDB are moved to the log (`exportPopRecord`).

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::consume::pop::Popper;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::answers::NOT_SET;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::POP_ROLLBACK,
    lane: Lane::Blocking,
    replica: OnReplica::Reject,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(MoveRecords { popper: parts.popper.clone() }),
};

/// Also succeeds when there is nothing to move.
struct MoveRecords {
    popper: Arc<Popper>,
}

impl Handler for MoveRecords {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        match self.popper.take_over_kv_store() {
            Ok(_) => Reply::ok().remark(NOT_SET).into(),
            Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()).into(),
        }
    }
}
