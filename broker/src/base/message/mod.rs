//! The parts of messages, and the refusals of invalid ones.

pub mod append_error;
pub mod delay_levels;
mod id;
mod message_type;
pub mod properties;
pub mod refusal;
pub(crate) mod rewrite;

pub(crate) use id::has_id;
pub use message_type::MessageType;
