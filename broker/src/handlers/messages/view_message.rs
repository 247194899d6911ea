//! VIEW_MESSAGE_BY_ID (33): the record at a position of the commitlog; the position is part of a message id.

use std::sync::Arc;

use remoting::header::{self, Header};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};
use store::Store;

use crate::handlers::access::{Access, Action, Names};
use crate::handlers::route::Route;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::VIEW_MESSAGE_BY_ID,
    lane: Lane::Blocking,
    access: &[Access::Topic(Names::OfMessage(position), &[Action::Sub, Action::Get])],
    create: |parts| Arc::new(ViewMessage { store: parts.store.clone() }),
};

fn position(request: &Request<'_>) -> Option<u64> {
    let header = header::ViewMessage::read(&request.fields).ok()?;
    u64::try_from(header.offset).ok()
}

/// Reads one record.
struct ViewMessage {
    store: Arc<Store>,
}

impl Handler for ViewMessage {
    type Request<'a> = header::ViewMessage<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let record = u64::try_from(request.offset).ok().and_then(|offset| self.store.record_at(offset));
        match record {
            Some(record) => Reply::ok().body(record.to_vec()).into(),
            None => {
                let remark = format!("can not find message by the offset, {}", request.offset);
                Reply::error(ResponseCode::SYSTEM_ERROR, remark).into()
            }
        }
    }
}
