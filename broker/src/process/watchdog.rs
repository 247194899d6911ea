//! Keeps the broker serving while a worker of the runtime is blocked, as in an append to a disk that hangs.
//!
//! Only one idle worker polls sockets and timers. If it finds a single task and blocks in it, the others stay asleep.
//! A task from another thread wakes one of them, which then takes over the polling.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The longest time for which a blocked worker stalls the others.
const WAKE_INTERVAL: Duration = Duration::from_millis(500);
const STACK_BYTES: usize = 128 << 10;

/// Wakes a worker periodically, until `stop`.
pub(crate) async fn run(stop: CancellationToken) {
    let (_running, stopped) = mpsc::channel::<()>();
    let runtime = Handle::current();
    let wake = move || {
        while stopped.recv_timeout(WAKE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            runtime.spawn(async {});
        }
    };
    match std::thread::Builder::new().name("watchdog".to_owned()).stack_size(STACK_BYTES).spawn(wake) {
        Ok(_) => stop.cancelled().await,
        Err(error) => tracing::warn!(%error, "cannot start the watchdog: a disk that hangs can stall reads, too"),
    }
}
