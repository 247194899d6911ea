//! The sections of the state log that are not implemented beside their tables.

pub(crate) mod delay_offsets;
pub(crate) mod deletions;
pub(crate) mod locks;
pub(crate) mod offsets;
pub(crate) mod purges;
pub(crate) mod queue_ends;
pub(crate) mod settings;
pub(crate) mod timer;
pub(crate) mod transactions;
