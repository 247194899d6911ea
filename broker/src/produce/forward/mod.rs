//! Appends stored messages again: delayed messages to their topics, checked transactions to the half topic, and
//! messages that a consumer returned.
//!
//! There are three results: *done*; *later*, for a temporary obstacle such as a full disk; *never*, which is
//! reported with the place of the message, so that the caller can go on with the next one. An accepted message
//! is not refused because a limit was lowered, or because the broker's own properties take too much room.

mod local;
mod recovery;
mod remote;
mod retry_topics;

pub use local::copy_of;
pub(crate) use local::{Destination, Forwarded, Forwarder, NoDestination, append, existing_queue};
pub(crate) use local::{destination_was_deleted, final_destination, is_deleted_message};
pub(crate) use recovery::{JavaPosition, MAX_SCAN_BYTES, TIME_MARGIN, file_before, is_copy_of};
pub(crate) use remote::BROKER_PRODUCER_GROUP_PREFIX;
pub(crate) use remote::EscapeBridge;
pub(crate) use retry_topics::{RetryTopics, SharedRetryFilter, add_origin, marks_pop_retry};
