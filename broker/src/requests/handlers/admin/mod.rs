//! Requests of administrators and tools, with one file for each request code.

mod all_groups;
mod all_topics;
mod ask_consumer;
mod backlog;
mod broker_consume_stats;
mod check_permissions;
mod clean_expired_consume_queue;
mod clean_unused_topic;
mod clone_group_offset;
mod cold_data;
mod compacted_log;
mod connections;
mod consume_directly;
mod consume_queue;
mod consume_stats;
mod consumer_offsets;
mod consumer_status;
mod correction_offset;
mod create_static_topic;
mod create_topic;
mod delay_offsets;
mod delete_acl;
mod delete_expired_commitlog;
mod delete_group;
mod delete_route;
mod delete_topic;
mod delete_user;
mod diagnostics;
mod draining;
mod group_config;
mod group_forbidden;
mod group_topics;
mod ha_status;
mod list_acls;
mod list_users;
mod log_copy;
mod min_broker_id_change;
mod named_metadata;
mod page;
mod plain_acl;
mod pop_rollback;
mod promote_shadow;
mod purge_topic;
mod read_ahead;
mod replica_state;
mod request_mode;
mod reset_offset;
mod rocksdb;
mod role_change;
mod running_info;
mod runtime_info;
mod settings;
mod skip_message;
mod subscription;
mod system_topics;
mod time_span;
mod timer_check_point;
mod timer_engine;
mod timer_metrics;
mod topic_config;
mod topic_groups;
mod topic_move;
mod topic_stats;
mod update_acl;
mod update_group;
mod update_user;
mod user_requests;
mod view_stats;

pub(super) use self::create_topic::requested_topic;
use super::route::Route;

/// The requests of this folder.
pub(super) const ROUTES: &[Route] = &[
    create_topic::ROUTE,
    create_topic::LIST,
    create_static_topic::ROUTE,
    delete_topic::ROUTE,
    delete_topic::LIST,
    all_topics::ROUTE,
    topic_config::ROUTE,
    topic_stats::ROUTE,
    topic_groups::ROUTE,
    system_topics::ROUTE,
    clean_expired_consume_queue::ROUTE,
    clean_unused_topic::ROUTE,
    delete_expired_commitlog::ROUTE,
    update_group::ROUTE,
    update_group::LIST,
    delete_group::ROUTE,
    delete_group::LIST,
    all_groups::ROUTE,
    group_config::ROUTE,
    consume_stats::ROUTE,
    time_span::ROUTE,
    group_topics::ROUTE,
    subscription::ROUTE,
    reset_offset::ROUTE,
    skip_message::ROUTE,
    consumer_status::ROUTE,
    clone_group_offset::ROUTE,
    correction_offset::ROUTE,
    group_forbidden::ROUTE,
    consumer_offsets::ROUTE,
    connections::CONSUMERS,
    connections::PRODUCERS,
    connections::ALL_PRODUCERS,
    running_info::ROUTE,
    consume_directly::ROUTE,
    cold_data::SET,
    cold_data::REMOVE,
    cold_data::GET,
    pop_rollback::ROUTE,
    read_ahead::ROUTE,
    delay_offsets::ROUTE,
    rocksdb::CHECK_QUEUES,
    rocksdb::EXPORT,
    request_mode::SET,
    request_mode::GET_ALL,
    ha_status::EXCHANGE,
    ha_status::STATUS,
    ha_status::RESET_FLUSH_OFFSET,
    ha_status::EPOCHS,
    min_broker_id_change::ROUTE,
    role_change::ROUTE,
    view_stats::ROUTE,
    broker_consume_stats::ROUTE,
    consume_queue::ROUTE,
    runtime_info::ROUTE,
    diagnostics::ROUTE,
    backlog::ROUTE,
    draining::ROUTE,
    promote_shadow::ROUTE,
    log_copy::ROUTE,
    compacted_log::ROUTE,
    replica_state::ROUTE,
    timer_check_point::ROUTE,
    timer_metrics::ROUTE,
    timer_engine::ROUTE,
    settings::GET,
    settings::UPDATE,
    update_user::CREATE,
    update_user::UPDATE,
    delete_user::ROUTE,
    list_users::GET,
    list_users::LIST,
    update_acl::CREATE,
    update_acl::UPDATE,
    delete_acl::ROUTE,
    list_acls::GET,
    list_acls::LIST,
    check_permissions::ROUTE,
    named_metadata::ROUTE,
    delete_route::ROUTE,
    purge_topic::ROUTE,
    purge_topic::LIST,
    topic_move::ROUTE,
    plain_acl::UPDATE_ACCOUNT,
    plain_acl::DELETE_ACCOUNT,
    plain_acl::VERSIONS,
    plain_acl::UPDATE_ALLOWLIST,
    plain_acl::LIST,
];
