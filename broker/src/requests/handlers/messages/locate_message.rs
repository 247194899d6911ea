//! LOCATE_MESSAGE (900012) and LIST_PENDING_MESSAGES (900013): see [`remoting::body::location`].

use std::borrow::Cow;
use std::sync::Arc;

use remoting::body::location::{Locations, PendingKind};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode, header};
use store::ReadError;

use crate::base::identity::Identity;
use crate::base::message::refusal::Refusal;
use crate::produce::pending::Cursor;
use crate::reports::backlog::{BacklogCounter, parse_cursor};
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

const MAX_PAGE_MESSAGES: i32 = 100;

pub(super) const LOCATE: Route = Route {
    code: RequestCode::LOCATE_MESSAGE,
    lane: Lane::Blocking,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Get])],
    create: |parts| Arc::new(LocateMessage { identity: parts.identity.clone(), backlog: BacklogCounter::new(parts) }),
};

pub(super) const LIST: Route = Route {
    code: RequestCode::LIST_PENDING_MESSAGES,
    create: |parts| Arc::new(ListPending { identity: parts.identity.clone(), backlog: BacklogCounter::new(parts) }),
    ..LOCATE
};

header! {
    /// `key` is a message id, an offset id or a key.
    pub struct LocateRequest<'a> {
        "topic" topic: Cow<'a, str>,
        "key" key: Cow<'a, str>,
    }
}

header! {
    /// `cursor` comes from the previous page. With `countOnly`, the response has the fields `count` and `isLowerBound`.
    pub struct ListRequest<'a> {
        "topic" topic: Cow<'a, str>,
        "kind" kind: Cow<'a, str>,
        "maxNum" max_num: i32,
        "cursor" cursor: Option<Cow<'a, str>>,
        "countOnly" count_only: Option<bool>,
    }
}

struct LocateMessage {
    identity: Arc<Identity>,
    backlog: BacklogCounter,
}

impl Handler for LocateMessage {
    type Request<'a> = LocateRequest<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        respond(&self.identity, encode(self.backlog.locate(&request.topic, &request.key)))
    }
}

struct ListPending {
    identity: Arc<Identity>,
    backlog: BacklogCounter,
}

impl Handler for ListPending {
    type Request<'a> = ListRequest<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let cursor = request.cursor.as_deref().map_or(Some(Cursor::default()), parse_cursor);
        let Some((kind, cursor)) = PendingKind::from_name(&request.kind).zip(cursor) else {
            return Reply::error(ResponseCode::INVALID_PARAMETER, "the kind or the cursor is invalid").into();
        };
        if request.count_only != Some(true) {
            let limit = request.max_num.clamp(1, MAX_PAGE_MESSAGES) as usize;
            return respond(&self.identity, encode(self.backlog.list(&request.topic, kind, cursor, limit)));
        }
        let Some(count) = self.backlog.count_of_kind(&request.topic, kind) else {
            return Reply::error(ResponseCode::INVALID_PARAMETER, "this kind cannot be counted").into();
        };
        let reply = Reply::ok().field("count", count.messages.cast_signed());
        respond(&self.identity, reply.field("isLowerBound", count.is_lower_bound).into())
    }
}

fn respond(identity: &Identity, outcome: Outcome) -> Outcome {
    if identity.role.is_slave() {
        return Reply::error(ResponseCode::SERVICE_NOT_AVAILABLE, "only a master knows the state of a message").into();
    }
    outcome
}

fn encode(locations: Result<Locations, ReadError>) -> Outcome {
    match locations.map(|locations| serde_json::to_vec(&locations)) {
        Ok(Ok(body)) => Reply::ok().body(body).into(),
        Ok(Err(error)) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()).into(),
        Err(error) => Refusal::from(error).into(),
    }
}
