//! Delivers popped messages again that were not acknowledged in time.
//!
//! Check points and acknowledgements reach the revive topic through the timer, when the messages are due. A check point
//! whose acknowledgements cannot come any more gives its other messages to the group's retry topic. For that the timer
//! says how far it is, so nothing is delivered again that was acknowledged. The broker that has made a pop knows the
//! acknowledgements from memory, and does not wait for the timer.
//!
//! A checkpoint with an owner has the invisible time zero, so it and its acknowledgements reach the revive topic at once.
//! It stays open until its renewal ends. A broker that knows no owners delivers its messages again.

mod open;
mod owned;
mod queue;
mod reordering;
mod retry;
mod service;

pub(super) use open::Expired;
pub(super) use queue::Tools;
pub(super) use retry::Retried;
pub(crate) use retry::is_in_queue;
pub(crate) use service::ReviveService;
