//! The sections of the state log that are not implemented beside their tables.

pub(crate) mod deletions;
pub(crate) mod settings;
