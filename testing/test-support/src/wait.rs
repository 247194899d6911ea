//! Waits for a condition, with a limit. A failure names the caller's line.

use std::panic::Location;
use std::time::{Duration, Instant};

/// Limit of each wait, long enough for a loaded machine.
pub const LIMIT: Duration = Duration::from_secs(60);
/// Time between two looks at a condition.
const PAUSE: Duration = Duration::from_millis(5);

/// Waits in a task until a condition holds.
///
/// # Panics
/// It does not hold within [`LIMIT`].
#[track_caller]
pub fn until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    eventually(async move || condition())
}

/// Like [`until`], for a condition that asks a server.
#[track_caller]
pub fn eventually(mut condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move {
        let start = Instant::now();
        while !condition().await {
            assert!(start.elapsed() < LIMIT, "the condition at {caller} does not hold within {LIMIT:?}");
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Waits in a thread of its own until a condition holds.
///
/// # Panics
/// It does not hold within [`LIMIT`].
#[track_caller]
pub fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < LIMIT, "not within {LIMIT:?}: {what}");
        std::thread::sleep(PAUSE);
    }
}
