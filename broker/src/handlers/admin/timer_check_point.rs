//! GET_TIMER_CHECK_POINT (60): the progress of the timer. Slaves ask for it every few seconds.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::handlers::access::{Access, Action};
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::timer::Timer;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_TIMER_CHECK_POINT,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(TimerCheckPoint { timer: parts.timer.clone() }),
};

/// Answers with the first bytes of the current `config/timercheck`.
struct TimerCheckPoint {
    timer: Option<Arc<Timer>>,
}

impl Handler for TimerCheckPoint {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        match &self.timer {
            Some(timer) => Reply::ok().body(timer.checkpoint().to_vec()).into(),
            None => Reply::error(ResponseCode::SYSTEM_ERROR, "The checkpoint is null").into(),
        }
    }
}
