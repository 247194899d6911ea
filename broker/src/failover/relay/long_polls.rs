//! Ends forwarded long polls before the broker stops.
//!
//! A poll may outlive its client's route. After an empty response the client polls again at once, at the new master;
//! after a closed connection it pauses for seconds.

use std::time::Duration;

use remoting::{Command, Reply, RequestCode, ResponseCode};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long the end waits until the polls have responded.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The long polls that wait at the master.
#[derive(Clone, Default)]
pub(crate) struct LongPolls {
    ended: CancellationToken,
    running: TaskTracker,
}

impl LongPolls {
    /// Runs a poll. `None`: the broker is stopping, and the caller responds at once.
    pub(crate) async fn run<F: Future>(&self, poll: F) -> Option<F::Output> {
        self.ended.run_until_cancelled(poll).await
    }

    /// [`LongPolls::end`] waits until the result is dropped. A stopping server does not wait for long polls.
    pub(super) fn track(&self) -> TaskTrackerToken {
        self.running.token()
    }

    /// Ends all polls, also later ones.
    pub(crate) async fn end(&self) {
        self.ended.cancel();
        self.running.close();
        let _ = tokio::time::timeout(END_TIMEOUT, self.running.wait()).await;
    }
}

/// The response to a long poll that has found nothing.
pub(super) fn empty_response(request: &Command) -> Reply {
    match RequestCode(request.code) {
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => {
            let offset = request.get("queueOffset").unwrap_or("0");
            let reply = Reply::code(ResponseCode::PULL_NOT_FOUND).field("nextBeginOffset", offset);
            reply.field("minOffset", 0).field("maxOffset", offset).field("suggestWhichBrokerId", 0)
        }
        RequestCode::NOTIFICATION => Reply::ok().field("hasMsg", false),
        _ => {
            let reply = Reply::code(ResponseCode::POLLING_TIMEOUT).field("popTime", 0).field("invisibleTime", 0);
            reply.field("reviveQid", 0).field("restNum", 0)
        }
    }
}
