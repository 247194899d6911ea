//! Applies what a [`Route`] declares for controller mode: who serves a request, and what its response waits for.

use std::sync::Arc;

use program::off_worker;
use remoting::header::FieldSpec;
use remoting::server::{AnyHandler, Cx, Lane, Outcome};
use remoting::{Reply, ResponseCode};
use store::Store;

use super::route::{Commit, Condition, OnReplica, Route};
use crate::failover::{LocalHandler, Relay};
use crate::message::refusal::Refusal;
use crate::parts::Parts;
use crate::role::WritePermit;
use crate::send;
use crate::state_log::StateLog;

/// Creates the handler of a route. Outside controller mode it is the route's own.
pub(super) fn create(route: &'static Route, parts: &Parts) -> Arc<dyn AnyHandler> {
    let handler = (route.create)(parts);
    let Some(relay) = parts.send_relay.clone() else { return handler };
    let condition = match route.replica {
        OnReplica::Serve => return handler,
        OnReplica::ForwardIf(condition) | OnReplica::PreferMasterIf(condition) => Some(condition(parts)),
        OnReplica::Mirror | OnReplica::Forward | OnReplica::PreferMaster | OnReplica::Reject => None,
    };
    let state_log = parts.state_log().filter(|_| route.commit == Commit::Wait).cloned();
    Arc::new(ByRole {
        relay,
        condition,
        local: Arc::new(Local { route, handler, state_log, store: parts.store.clone() }),
    })
}

struct ByRole {
    relay: Arc<Relay>,
    condition: Option<Condition>,
    local: Arc<Local>,
}

impl AnyHandler for ByRole {
    fn fields(&self) -> &'static [FieldSpec] {
        self.local.handler.fields()
    }

    fn serve(&self, cx: &mut Cx<'_>) -> Outcome {
        let Local { route, handler, .. } = &*self.local;
        self.relay.track(cx.conn());
        if matches!(route.replica, OnReplica::Mirror) {
            self.relay.mirror(cx);
            return handler.serve(cx);
        }
        if let Some(_permit) = self.relay.gate().enter() {
            return self.local.serve_and_commit(cx);
        }
        if matches!(route.replica, OnReplica::Reject) {
            return Reply::error(ResponseCode::SLAVE_NOT_AVAILABLE, "only the master serves this request").into();
        }
        if self.condition.as_ref().is_some_and(|is_for_master| !is_for_master(cx.request())) {
            return handler.serve(cx);
        }
        self.relay.defer(cx, Some(self.local.clone()))
    }
}

/// The route's own handler.
struct Local {
    route: &'static Route,
    handler: Arc<dyn AnyHandler>,
    /// `None` if the response waits for no commit.
    state_log: Option<Arc<StateLog>>,
    store: Arc<Store>,
}

impl Local {
    /// The caller holds a permit.
    fn serve_and_commit(&self, cx: &mut Cx<'_>) -> Outcome {
        let Some(state_log) = self.state_log.as_ref().filter(|_| !cx.request().is_oneway()) else {
            return self.handler.serve(cx);
        };
        match cx.capture(&*self.handler) {
            Outcome::Reply(reply) if reply.code == ResponseCode::SUCCESS.0 => {
                Outcome::Later(Box::pin(commit(state_log, reply)))
            }
            Outcome::Later(reply) => {
                let state_log = state_log.clone();
                Outcome::Later(Box::pin(async move {
                    match reply.await {
                        reply if reply.code == ResponseCode::SUCCESS.0 => commit(&state_log, reply).await,
                        reply => reply,
                    }
                }))
            }
            outcome => outcome,
        }
    }

    /// Does for a held request what the server does around a handler.
    fn serve_held(&self, serve: impl FnOnce() -> Outcome) -> Outcome {
        let outcome = if self.route.lane == Lane::Blocking { off_worker(serve) } else { serve() };
        send::flush_stats();
        self.store.dispatch();
        outcome
    }
}

/// Appends the changed state at once. The future ends with `reply` when the replicas have it.
fn commit(state_log: &Arc<StateLog>, reply: Reply) -> impl Future<Output = Reply> + use<> {
    let committed = state_log.commit();
    async move {
        match committed.await {
            Ok(()) => reply,
            Err(error) => {
                let remark = format!("the change is not replicated, and a failover may undo it: {error}");
                Reply::error(ResponseCode::SYSTEM_ERROR, remark)
            }
        }
    }
}

impl LocalHandler for Local {
    fn serve_as_master(&self, cx: &mut Cx<'_>, _permit: WritePermit<'_>) -> Outcome {
        self.serve_held(|| self.serve_and_commit(cx))
    }

    fn serve_without_master(&self, cx: &mut Cx<'_>) -> Outcome {
        if self.is_repeatable() { self.serve_held(|| self.handler.serve(cx)) } else { Refusal::busy().into() }
    }

    fn is_repeatable(&self) -> bool {
        matches!(self.route.replica, OnReplica::PreferMaster | OnReplica::PreferMasterIf(_))
    }
}
