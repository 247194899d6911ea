//! GET_BROKER_TIME (900011): a replica or a proxy asks for the clock that the broker's deadlines refer to.

use std::borrow::Cow;
use std::sync::Arc;

use remoting::body::diagnostics::CLOCK_ENTRY;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, header};
use workers::clock::{host_millis, now_millis, skipped_millis_since};

use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_BROKER_TIME,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Optional("topic"), &[Action::Sub])],
    create: |_| Arc::new(BrokerTime),
};

header! {
    /// A proxy names the topic and the pop time of a receipt handle. Without a topic, every user may ask.
    pub struct BrokerTimeRequest<'a> {
        "topic" topic: Option<Cow<'a, str>>,
        "sinceMillis" since_millis: Option<i64>,
    }
}

struct BrokerTime;

impl Handler for BrokerTime {
    type Request<'a> = BrokerTimeRequest<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let since = request.since_millis;
        Reply::ok()
            .field(CLOCK_ENTRY, since.map_or_else(host_millis, |since| now_millis() - skipped_millis_since(since)))
            .into()
    }
}
