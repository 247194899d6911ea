//! GET_BROKER_TIME (900011): a replica or a proxy asks for the clock that the broker's deadlines refer to.

use std::sync::Arc;

use remoting::body::diagnostics::{CLOCK_ENTRY, CLOCK_SINCE_FIELD};
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};
use workers::clock::{now_millis, skipped_millis_since};

use crate::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_BROKER_TIME,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[],
    create: |_| Arc::new(BrokerTime),
};

struct BrokerTime;

impl Handler for BrokerTime {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let since = cx.request().fields.get(CLOCK_SINCE_FIELD).and_then(|time| time.to_cow().parse().ok());
        Reply::ok().field(CLOCK_ENTRY, now_millis() - since.map_or(0, skipped_millis_since)).into()
    }
}
