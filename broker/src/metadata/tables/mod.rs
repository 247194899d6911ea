//! The tables in the files of `config/`: topics, groups, offsets and others.
//!
//! Each table is in memory. Its `SavedTable` knows whether the file is stale, and merges concurrent saves. A producer's
//! first message to a topic waits until the topic is on disk.

pub mod attributes;
mod case_conflict;
pub(crate) mod deletions;
pub mod groups;
pub mod offsets;
pub mod queue_limit;
pub(crate) mod quoted_keys;
pub(crate) mod replicated;
pub mod request_modes;
pub mod saved_table;
pub mod static_topics;
pub mod timer_counts;
pub mod topics;
pub mod transaction_counts;
