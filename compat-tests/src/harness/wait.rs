//! Waits for a condition, with a time limit.

use std::time::Duration;

/// A busy machine takes many times longer than usual, and a wait that ends costs nothing.
const LIMIT: Duration = Duration::from_secs(300);

/// Polls `condition` until it holds.
///
/// # Panics
/// The condition does not hold within five minutes.
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_some(what, || condition().then_some(()));
}

/// Like [`until`], and returns the first value of `attempt`.
#[track_caller]
pub fn until_some<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    let Some(value) = test_support::poll(LIMIT, attempt) else { panic!("{what}: not within {LIMIT:?}") };
    value
}
