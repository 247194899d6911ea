//! Tests of a whole broker. One program holds all of them, so that it links only once and waiting tests leave
//! the processors to others. Each file is a module. Tests that change the state of the process have their own
//! programs.

#[path = "../common/mod.rs"]
mod common;

mod admin;
mod assignment;
mod authorization;
mod changes;
mod clean;
mod clients;
mod config_files;
mod controlled;
mod controlled_ha;
mod delay;
mod deletion;
mod encryption;
mod forward;
mod golden_stores;
mod ha;
mod lag;
mod lists;
mod load_order;
mod namesrv_link;
mod optional_fields;
mod pop;
mod pop_complaints;
mod pop_core;
mod pop_look;
mod pop_order;
mod pop_queue_kinds;
mod pop_recovery;
mod pop_state;
mod pop_turns;
mod pull;
mod query;
mod queue_kinds;
mod reply;
mod reset;
mod rights;
mod role;
mod send;
mod slave;
mod sql;
mod sql_expressions;
mod static_topics;
mod stats;
mod strangers;
mod succession;
mod tables;
mod timer;
mod tools;
mod topic_policy;
mod transaction;
mod unknown_queues;
mod users;
