//! How long a member keeps the messages of one response.
//!
//! A lease lives in memory only. A checkpoint whose lease is unknown dates from before a restart or a failover, so its
//! messages return at once.

use std::sync::OnceLock;
use std::time::Instant;

/// The part of a [renewal](crate::consume::pop::renewal) that only shared pulls have.
pub(in crate::consume::pop) enum Lease {
    /// A member holds the messages until the release is set.
    Granted(OnceLock<Release>),
    /// The lease was read from a checkpoint.
    Unknown,
}

/// The end of a lease.
#[derive(Clone, Copy)]
pub(in crate::consume::pop) struct Release {
    pub(in crate::consume::pop) at: Instant,
    /// The message at this offset has timed out, which counts as an attempt. The others have only waited behind it.
    pub(in crate::consume::pop) timed_out: Option<i64>,
}

impl Lease {
    pub(in crate::consume::pop) fn release(&self) -> Option<Release> {
        match self {
            Lease::Granted(release) => release.get().copied(),
            Lease::Unknown => None,
        }
    }
}
