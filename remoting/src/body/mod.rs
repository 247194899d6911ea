//! JSON bodies, one file each, and fastjson's dialect.

pub mod assignment;
pub mod backlog;
pub mod batch_ack;
pub mod broker_member;
pub mod broker_stats;
pub mod cluster;
pub mod connections;
pub mod consume_queue;
pub mod consume_stats;
pub mod consumer_list;
#[doc(hidden)]
pub mod controllers;
pub mod data_version;
pub mod diagnostics;
pub mod elect_master;
pub mod epochs;
pub mod fastjson;
pub mod group_list;
pub mod ha;
pub mod heartbeat;
pub mod kv;
pub mod lite;
pub mod location;
pub mod lock;
pub mod message_queue;
mod number;
pub mod offset_table;
pub mod register;
pub mod replica_report;
pub mod replicas_info;
pub mod request_mode;
pub mod route;
pub mod shadow;
#[doc(hidden)]
pub mod skip;
pub mod subscription_group;
pub mod sync_state;
pub mod topic;
pub mod topic_config_list;
pub mod topic_list;
pub mod topic_queue_mapping;
#[doc(hidden)]
pub mod topic_sizes;
pub mod topic_stats;
