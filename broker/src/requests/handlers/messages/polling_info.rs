//! POLLING_INFO (200055): how many pops of a group wait for messages.

use std::sync::Arc;

use remoting::header::{PollingInfo, PollingInfoResponse};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{RequestCode, ResponseCode};

use crate::consume::pop::{ALL_QUEUES, Popper};
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::NOT_SET;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::POLLING_INFO,
    lane: Lane::Inline,
    replica: OnReplica::PreferMaster,
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Field("consumerGroup"), &[Action::Get]),
        Access::Topic(Names::Field("topic"), &[Action::Get]),
    ],
    create: |parts| Arc::new(CountWaiting { popper: parts.popper.clone() }),
};

struct CountWaiting {
    popper: Arc<Popper>,
}

impl Handler for CountWaiting {
    type Request<'a> = PollingInfo<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let (topic, group) = (request.topic.as_ref(), request.consumer_group.as_ref());
        if let Err(refusal) = self.popper.check_look(topic, group, request.queue_id, cx.conn()) {
            return cx.write(refusal.code, Some(&refusal.remark), &PollingInfoResponse::default(), &[]);
        }
        let waiting = self.popper.waiting(topic, group, request.queue_id.max(ALL_QUEUES));
        let header = PollingInfoResponse { polling_num: i32::try_from(waiting).unwrap_or(i32::MAX) };
        cx.write(ResponseCode::SUCCESS, Some(NOT_SET), &header, &[])
    }
}
