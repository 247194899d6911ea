//! Commands for topics.

mod allocate;
mod delete;
mod list;
mod purge;
mod route;
mod static_topic;
mod status;
mod update;

use crate::{Command, Opt};

pub(super) const COMMANDS: &[Command] = &[
    update::UPDATE_TOPIC,
    update::ALTER_TOPIC,
    update::UPDATE_TOPIC_LIST,
    update::UPDATE_TOPIC_PERM,
    delete::DELETE_TOPIC,
    purge::PURGE,
    list::TOPIC_LIST,
    list::TOPIC_CLUSTER_LIST,
    route::TOPIC_ROUTE,
    status::TOPIC_STATUS,
    allocate::ALLOCATE_MQ,
    static_topic::UPDATE_STATIC_TOPIC,
    static_topic::REMAPPING_STATIC_TOPIC,
];

const TOPIC: Opt = Opt::value("t", "topic", "the topic").required();
