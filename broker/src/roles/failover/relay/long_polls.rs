//! Ends forwarded long polls before the broker stops.
//!
//! A poll may outlive its client's route. After an empty response the client polls again at once, at the new master;
//! after a closed connection it pauses for seconds.

use std::time::Duration;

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
