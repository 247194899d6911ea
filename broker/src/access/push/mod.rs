//! Requests from the broker to clients, with one file for each request code.

pub mod check_transaction;
pub mod consume_directly;
pub mod consumer_status;
pub mod ids_changed;
pub mod reply_message;
pub mod reset_offset;
pub mod running_info;
pub(crate) mod unsubscribe_lite;
