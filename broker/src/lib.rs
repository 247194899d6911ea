//! The broker: takes messages from producers, keeps them in the store, and hands them to consumers.
//!
//! [`start`] runs one broker in this process. [`parts`] shows what it consists of, [`handlers`] what it answers.

pub mod args;
pub mod arrivals;
pub mod authorization;
mod backlog;
mod check;
pub mod cli;
pub mod clients;
pub mod controller_link;
mod deletion;
pub mod failover;
pub mod filter;
pub mod forward;
pub mod group_topics;
mod grpc;
pub mod handlers;
pub mod identity;
mod inherited_tail;
mod lag;
pub mod lifecycle;
pub mod limits;
mod lite;
pub mod long_polling;
pub mod message;
pub mod metrics;
mod monotonic_clock;
pub mod names;
pub mod namesrv_link;
pub mod parts;
mod periodic;
pub mod pop;
mod proxy_ports;
pub mod pull;
pub mod push;
mod queue_search;
pub mod quotas;
mod recent;
pub mod replication;
pub mod role;
pub mod schedule;
pub mod send;
pub mod start_error;
mod state_log;
pub mod static_topics;
pub mod stats;
pub mod tables;
pub mod timer;
pub mod transaction;
pub mod users;
pub mod warnings;
mod watchdog;

pub use check::{check, check_with_proxy};
pub use lifecycle::{Running, start, start_with_proxy};
pub use proxy_ports::ProxyAddresses;
pub use start_error::StartError;
