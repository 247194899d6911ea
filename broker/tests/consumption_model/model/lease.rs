//! One delivery of a message, from the pop to its ack or timeout.

use super::Message;
use super::position::Version;
use crate::operation::Millis;

/// Unique in a case, so a stale handle never names a newer lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseId(pub usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The message must come again.
    Open,
    /// It may come again: its ack was late, or a crash may have lost the ack or the pop.
    InDoubt,
    /// It must not come again, unless a crash loses the ack.
    Acked,
}

#[derive(Clone, Copy, Debug)]
pub struct Lease {
    pub id: LeaseId,
    pub offset: i64,
    pub message: Message,
    pub visible_at: Millis,
    pub state: State,
    /// The version of the position after the pop.
    pub version: Version,
    /// Whether the pop is certain to survive a crash.
    pub durable: bool,
    /// Whether a commit or reset has followed the pop, or the pop depends on an unsaved commit.
    pub repositioned: bool,
    /// Whether it counts as in flight, which a reset ends. `None`: either is right.
    pub counted: Option<bool>,
}

impl Lease {
    pub fn new(id: LeaseId, offset: i64, message: Message, visible_at: Millis) -> Lease {
        let (state, counted) = (State::Open, Some(true));
        Lease { id, offset, message, visible_at, state, version: 0, durable: false, repositioned: false, counted }
    }
}
