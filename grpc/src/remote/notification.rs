//! Waits for messages without taking them.

use std::sync::Arc;

use remoting::header::Notification;
use remoting::{Command, RequestCode};
use tokio::runtime::Handle;

use super::long_poll::PollId;
use super::pop::{POLL_GRACE, millis};
use crate::backend::{Connection, Receive, ReceiveMode};
use crate::{Caller, Error};

/// Waits until a broker has messages for a receive, or until its timeout. It takes none, and is cancelled if the future
/// is dropped.
pub(crate) async fn watch(
    connection: Arc<dyn Connection>,
    caller: &Caller,
    request: &Receive<'_>,
) -> Result<Availability, Error> {
    let attempt_id = if let ReceiveMode::Ordered { attempt_id } = request.mode { Some(attempt_id) } else { None };
    let header = Notification {
        consumer_group: request.group.into(),
        topic: request.topic.into(),
        queue_id: -1,
        poll_time: millis(request.timeout),
        born_time: store::clock::now_millis(),
        order: attempt_id.is_some(),
        attempt_id: attempt_id.filter(|id| !id.is_empty()).map(Into::into),
        exp_type: Some(request.filter.kind.name().into()),
        exp: Some(request.filter.expression.into()),
        ..Notification::default()
    };
    let id = PollId::random();
    let notification = id.add_to(Command::request(RequestCode::NOTIFICATION).header(&header));
    let mut watching = Watching { id, group: request.group, unfinished: Some((connection.clone(), caller.clone())) };
    let response = connection.call(caller, notification, request.timeout + POLL_GRACE).await;
    watching.unfinished = None;
    let has_messages = Error::check(response?)?.get("hasMsg") == Some("true");
    Ok(if has_messages { Availability::Messages } else { Availability::Nothing })
}

/// The result of [`watch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    Messages,
    Nothing,
}

/// Cancels a notification whose caller has gone.
struct Watching<'a> {
    id: PollId,
    group: &'a str,
    unfinished: Option<(Arc<dyn Connection>, Caller)>,
}

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        if let (Some((connection, caller)), Ok(runtime)) = (self.unfinished.take(), Handle::try_current()) {
            let (id, group) = (self.id, self.group.to_owned());
            runtime.spawn(async move { id.cancel(&*connection, &caller, &group).await });
        }
    }
}
