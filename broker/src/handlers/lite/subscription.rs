//! LITE_SUBSCRIPTION_CTL (200071): clients subscribe to lite topics, or unsubscribe.

use std::sync::Arc;

use remoting::body::lite::{LiteSubscription, LiteSubscriptionCtlBody};
use remoting::header::LiteSubscriptionCtl;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use crate::handlers::access::{Access, Action, Names, Unreadable};
use crate::handlers::answers::bad_body;
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::limits::decode_body;
use crate::lite::LiteTopics;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::LITE_SUBSCRIPTION_CTL,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Read(|request| names(request, |entry| entry.group)), &[Action::Sub]),
        Access::Topic(Names::Read(|request| names(request, |entry| entry.topic)), &[Action::Sub]),
    ],
    create: |parts| Arc::new(Subscribe { lite: parts.lite().clone() }),
};

fn names(request: &Request<'_>, name: fn(LiteSubscription) -> String) -> Result<Vec<String>, Unreadable> {
    let (body, _memory) = decode_body::<LiteSubscriptionCtlBody>(request.body)?;
    Ok(body.subscription_set.into_iter().filter(is_complete).map(name).collect())
}

/// As in Java, other entries are skipped.
fn is_complete(entry: &LiteSubscription) -> bool {
    [&entry.client_id, &entry.group, &entry.topic].iter().all(|name| !name.trim().is_empty())
}

struct Subscribe {
    lite: Arc<LiteTopics>,
}

impl Handler for Subscribe {
    type Request<'a> = LiteSubscriptionCtl<'a>;

    fn handle(&self, cx: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        let empty = || Reply::error(ResponseCode::ILLEGAL_OPERATION, "the request has no subscriptions").into();
        let (body, memory) = match decode_body::<LiteSubscriptionCtlBody>(cx.body()) {
            Ok((body, _)) if body.subscription_set.is_empty() => return empty(),
            Ok(decoded) => decoded,
            Err(_) if cx.body().is_empty() => return empty(),
            Err(error) => return bad_body(&error).into(),
        };
        let (lite, conn) = (self.lite.clone(), cx.conn().clone());
        Outcome::Later(Box::pin(async move {
            let _memory = memory;
            for entry in body.subscription_set.into_iter().filter(is_complete) {
                if let Err(refusal) = lite.subscribe(&entry, &conn).await {
                    return refusal.into();
                }
            }
            Reply::ok()
        }))
    }
}
