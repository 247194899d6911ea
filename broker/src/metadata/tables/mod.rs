//! The tables in the files of `config/`: topics, groups, offsets and others.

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
