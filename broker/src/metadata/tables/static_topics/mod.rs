//! The mappings of static topics, see [`crate::static_topics`].

pub mod items;
mod mapping;
mod rules;
mod table;

pub use mapping::{Led, Mapping, WriteQueue};
pub use rules::MappingError;
pub use table::StaticTopics;
