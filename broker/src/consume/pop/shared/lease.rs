//! Says whether the memory of this broker knows the messages of a shared queue's checkpoints.
//!
//! All checkpoints of a queue have one lease. The [revival](super::revival) leaves them alone until that lease is released. A
//! lease lives in memory only, so a checkpoint with an unknown one dates from before a restart or a failover.

use std::sync::OnceLock;
use std::time::Instant;

/// The part of a [renewal](crate::consume::pop::renewal) that only shared queues have.
pub(in crate::consume::pop) enum Lease {
    /// The lease ends at this time, which is set when it is released.
    Granted(OnceLock<Instant>),
    /// The lease was read from a checkpoint.
    Unknown,
}
