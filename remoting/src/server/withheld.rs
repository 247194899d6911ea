//! Decides which failures a client must not see.
//!
//! A client of RocketMQ 4 reads every error of QUERY_CONSUMER_OFFSET as "the group has no offset". It then starts at the
//! end of the queue or at its first message, and commits that. After a timeout it repeats the query instead. So no server
//! responds to such a client when the query has failed for a reason that may pass.
//!
//! Go's client has a version of RocketMQ 4 too, but treats an error like a timeout. It would only lose 3 s for each queue.

use crate::Language;
use crate::body::register::V5_0_0;
use crate::code::{RequestCode, ResponseCode};
use crate::wire::Request;

/// What a server does with a transient failure of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnTransientFailure {
    Respond,
    Withhold,
}

impl OnTransientFailure {
    #[inline]
    pub(super) fn of(request: &Request<'_>) -> OnTransientFailure {
        let is_query = request.code == RequestCode::QUERY_CONSUMER_OFFSET.0;
        match is_query && request.version < V5_0_0 && request.language != Language::GO {
            true => OnTransientFailure::Withhold,
            false => OnTransientFailure::Respond,
        }
    }

    /// Whether the response with this code is dropped.
    #[inline]
    pub(super) fn withholds(self, code: i32) -> bool {
        self == OnTransientFailure::Withhold && ResponseCode(code).is_transient_failure()
    }
}
