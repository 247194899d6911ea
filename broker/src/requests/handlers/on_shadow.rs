//! A shadow rejects the admin requests that would make its copy differ from its source. Trial groups may change.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{AnyHandler, Cx, Handler, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

const REJECTED: [RequestCode; 8] = [
    RequestCode::UPDATE_AND_CREATE_TOPIC,
    RequestCode::UPDATE_AND_CREATE_TOPIC_LIST,
    RequestCode::UPDATE_AND_CREATE_STATIC_TOPIC,
    RequestCode::DELETE_TOPIC_IN_BROKER,
    RequestCode::DELETE_TOPIC_IN_BROKER_LIST,
    RequestCode::CLEAN_UNUSED_TOPIC,
    RequestCode::SET_MESSAGE_REQUEST_MODE,
    RequestCode::EXCHANGE_BROKER_HA_INFO,
];

/// Returns the handler that replaces the usual one on a shadow.
pub(super) fn handler(code: RequestCode) -> Option<Arc<dyn AnyHandler>> {
    REJECTED.contains(&code).then(|| Arc::new(Reject) as _)
}

struct Reject;

impl Handler for Reject {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        Reply::error(ResponseCode::SYSTEM_ERROR, "this broker is a read-only shadow, which follows its source").into()
    }
}
