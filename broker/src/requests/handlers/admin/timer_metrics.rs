//! GET_TIMER_METRICS (61): the numbers of waiting timed messages by topic.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::produce::timer::Timer;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_TIMER_METRICS,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::All, &[Action::List])],
    create: |parts| Arc::new(TimerMetrics { timer: parts.timer.clone() }),
};

/// Answers with the current content of `config/timermetrics`.
struct TimerMetrics {
    timer: Option<Arc<Timer>>,
}

impl Handler for TimerMetrics {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        match &self.timer {
            Some(timer) => Reply::ok().body(timer.counts().encode()).into(),
            None => Reply::error(ResponseCode::SYSTEM_ERROR, "The timer message store is null").into(),
        }
    }
}
