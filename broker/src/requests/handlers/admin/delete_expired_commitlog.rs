//! DELETE_EXPIRED_COMMITLOG (329): deletes expired log files now, not at `deleteWhen`.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};
use store::Store;

use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::DELETE_EXPIRED_COMMITLOG,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(DeleteExpiredCommitlog { store: parts.store.clone() }),
};

/// Lets the store delete log files older than `fileReservedTime`. The answer does not wait for it.
struct DeleteExpiredCommitlog {
    store: Arc<Store>,
}

impl Handler for DeleteExpiredCommitlog {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        tracing::info!(peer = %cx.conn().client(), "an administrator deletes expired log files");
        self.store.delete_expired_files();
        Reply::ok().into()
    }
}
