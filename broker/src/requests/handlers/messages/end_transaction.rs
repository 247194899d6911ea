//! END_TRANSACTION (37): a producer commits or rolls back a transaction.

use std::sync::Arc;

use remoting::header::Header;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Request, RequestCode, header};

use crate::produce::transaction::Ending;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::END_TRANSACTION,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Topic(Names::OfMessage(position), &[Action::Pub])],
    create: |parts| Arc::new(EndTransaction { ending: parts.ending.clone() }),
};

fn position(request: &Request<'_>) -> Option<u64> {
    let header = header::EndTransaction::read(&request.fields).ok()?;
    u64::try_from(header.commit_log_offset).ok()
}

/// Ends a transaction.
struct EndTransaction {
    ending: Arc<Ending>,
}

impl Handler for EndTransaction {
    type Request<'a> = header::EndTransaction<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        match self.ending.end(&request) {
            Some((code, remark)) => cx.write(code, remark.as_deref(), &header::Empty {}, &[]),
            None => Outcome::Done,
        }
    }
}
