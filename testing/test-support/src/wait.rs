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
pub fn eventually(condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    eventually_within(LIMIT, condition)
}

/// Like [`eventually`], with another timeout.
#[track_caller]
pub fn eventually_within(timeout: Duration, mut condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move {
        let start = Instant::now();
        while !condition().await {
            assert!(start.elapsed() < timeout, "the condition at {caller} does not hold within {timeout:?}");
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
    assert!(poll(LIMIT, || condition().then_some(())).is_some(), "not within {LIMIT:?}: {what}");
}

/// Blocks until `attempt` returns a value, or returns `None` after the timeout.
pub fn poll<T>(timeout: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let value = attempt();
        if value.is_some() || start.elapsed() > timeout {
            return value;
        }
        // The first pauses are short, because benchmarks measure startups with this wait.
        std::thread::sleep((start.elapsed() / 100).clamp(Duration::from_millis(1), 2 * PAUSE));
    }
}

/// Runs a future from synchronous code. The connections and tasks that the future creates end with this call.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}
