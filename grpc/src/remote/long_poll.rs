//! The cancellation of a long poll at its broker. Java's brokers let it run.

use std::time::Duration;

use remoting::server::POLL_ID;
use remoting::{Command, RequestCode};

use crate::Caller;
use crate::backend::Connection;

/// This exceeds the timeout of the poll, because a timeout closes a silent connection and would lose the poll's response.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(120);

/// Identifies a long poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct PollId(u64);

impl PollId {
    pub(super) fn random() -> PollId {
        PollId(fastrand::u64(..))
    }

    pub(super) fn add_to(self, request: Command) -> Command {
        request.field(POLL_ID, self.0)
    }

    /// Ends the wait. The poll still gets its response, which has messages if they came first.
    pub(super) async fn cancel(self, connection: &dyn Connection, caller: &Caller, group: &str) {
        let request = self.add_to(Command::request(RequestCode::CANCEL_LONG_POLL)).field("consumerGroup", group);
        // After a failure the poll ends at its timeout.
        let _ = connection.call(caller, request, CANCEL_TIMEOUT).await;
    }
}
