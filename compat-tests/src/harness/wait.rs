//! Waits for a condition, with a time limit.

use std::time::Duration;

/// A busy machine takes many times longer than usual, and a wait that ends costs nothing.
const LIMIT: Duration = Duration::from_secs(300);

/// Polls `condition` until it holds.
///
/// # Panics
/// The condition does not hold within five minutes.
#[track_caller]
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    test_support::wait_for_within(LIMIT, what, condition);
}
