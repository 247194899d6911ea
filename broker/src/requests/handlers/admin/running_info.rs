//! GET_CONSUMER_RUNNING_INFO (307): the state of a consumer.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::GetConsumerRunningInfo;
use remoting::server::{Cx, Handler, Lane, Outcome};

use super::ask_consumer;
use crate::access::clients::Consumers;
use crate::access::push;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_CONSUMER_RUNNING_INFO,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Field("consumerGroup"), &[Action::Get])],
    create: |parts| Arc::new(RunningInfo { consumers: parts.clients.consumers.clone() }),
};

/// Forwards the request to the consumer, and returns its answer.
struct RunningInfo {
    consumers: Arc<Consumers>,
}

impl Handler for RunningInfo {
    type Request<'a> = GetConsumerRunningInfo<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let fields = ask_consumer::fields(cx.request());
        let target = match ask_consumer::Target::find(&self.consumers, &request.consumer_group, &request.client_id) {
            Ok(target) => target,
            Err(refusal) => return refusal.into(),
        };
        Outcome::Later(Box::pin(async move {
            let answer = push::running_info::call(&target.client.conn, fields).await;
            target.reply(answer)
        }))
    }
}
