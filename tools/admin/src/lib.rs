//! Administers FerroMQ and Java clusters over remoting, with typed results.
//!
//! [`Admin`] sends the requests. Each area (topics, brokers, messages and so on) is a module with an `impl Admin` block
//! of its own. The crate prints nothing and knows no flags: `mqadmin` and the web console are views of its results.

mod absent_brokers;
pub mod access;
pub mod audit;
mod backlog;
pub mod brokers;
mod client;
pub mod clients;
mod cluster;
mod command_line;
pub mod compare;
pub mod configuration;
pub mod controllers;
mod credentials;
pub mod diagnosis;
pub mod drain;
mod entries;
mod error;
pub mod export;
pub mod groups;
pub mod history;
pub mod lite;
pub mod load;
pub mod messages;
pub mod metadata;
pub mod migration;
mod name_servers;
pub mod offsets;
mod outcomes;
mod paging;
mod partial;
pub mod producer;
pub mod production;
pub mod promotion;
pub mod purge;
pub mod redrive;
mod replication;
mod restriction;
mod settings;
pub mod snapshot;
pub mod static_topics;
pub mod text;
pub mod time;
pub mod topic_move;
pub mod topic_sizes;
pub mod topics;
pub mod trace;

pub use client::Admin;
pub(crate) use client::{json_body, read_json};
pub(crate) use cluster::MASTER_ID;
pub use cluster::{Broker, Replicas, Target};
pub use command_line::CommandLine;
pub use credentials::{Credentials, signing_hook};
pub use entries::Entries;
pub use error::Error;
pub use name_servers::PerNameServer;
pub use outcomes::{Outcomes, PerBroker};
pub use partial::Partial;
pub use settings::{Settings, split_addresses};
