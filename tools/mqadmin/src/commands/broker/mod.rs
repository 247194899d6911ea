//! Commands for the configuration, state and storage of brokers.

mod cold_data;
pub(super) mod config;
mod container;
mod drain;
mod headings;
mod old_master_file;
mod promote;
mod queues;
mod status;
mod storage;
mod topic_move;

use crate::{Command, Opt};

pub(super) const COMMANDS: &[Command] = &[
    status::BROKER_STATUS,
    status::BROKER_CONSUME_STATS,
    config::GET_BROKER_CONFIG,
    config::UPDATE_BROKER_CONFIG,
    drain::DRAIN,
    promote::PROMOTE,
    queues::QUERY_CQ,
    queues::CHECK_ROCKSDB_CQ_WRITE_PROGRESS,
    storage::CLEAN_EXPIRED_CQ,
    storage::CLEAN_UNUSED_TOPIC,
    storage::DELETE_EXPIRED_COMMIT_LOG,
    storage::SET_COMMIT_LOG_READ_AHEAD_MODE,
    storage::SWITCH_TIMER_ENGINE,
    cold_data::GET_COLD_DATA_FLOW_CTR_INFO,
    cold_data::UPDATE_COLD_DATA_FLOW_CTR_GROUP_CONFIG,
    cold_data::REMOVE_COLD_DATA_FLOW_CTR_GROUP_CONFIG,
    container::ADD_BROKER,
    container::REMOVE_BROKER,
];

pub(super) const BROKER: Opt = Opt::value("b", "brokerAddr", "one broker, as HOST:PORT");
pub(super) const MASTERS: Opt = Opt::value("c", "clusterName", "the masters of this cluster");
pub(super) const MASTERS_AND_SLAVES: Opt = Opt::value("c", "clusterName", "the masters and slaves of this cluster");
