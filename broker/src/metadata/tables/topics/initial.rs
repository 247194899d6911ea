//! The topics that exist from the start.

use config::{BrokerConfig, MessageStoreConfig};
use remoting::body::topic::TopicConfig;

use super::{PERM_INHERIT, PERM_READ, PERM_WRITE, SCHEDULE_QUEUES};
use crate::base::names;

/// The topics that exist from the start.
pub(super) fn initial_topics(broker: &BrokerConfig, store: &MessageStoreConfig) -> Vec<TopicConfig> {
    const RW: i32 = PERM_READ | PERM_WRITE;
    let cluster = broker.broker_cluster_name.as_str();
    let open = |enabled: bool| if enabled { PERM_INHERIT | RW } else { PERM_INHERIT };
    let mut topics = vec![
        TopicConfig::new(names::SELF_TEST_TOPIC, 1, RW),
        TopicConfig::new(names::BENCHMARK_TOPIC, 1024, RW),
        TopicConfig::new(cluster, 16, open(broker.cluster_topic_enable)),
        TopicConfig::new(broker.broker_name.as_str(), 1, open(broker.broker_topic_enable)),
        TopicConfig::new(names::OFFSET_MOVED_TOPIC, 1, RW),
        TopicConfig::new(names::SCHEDULE_TOPIC, SCHEDULE_QUEUES, RW),
        TopicConfig::new(format!("{cluster}{}", names::REPLY_SUFFIX), 1, RW),
        TopicConfig::new(format!("{}{cluster}", names::REVIVE_PREFIX), broker.revive_queue_num, RW),
        TopicConfig::new(format!("{}{}", names::SYNC_MEMBER_PREFIX, broker.broker_name), 1, PERM_INHERIT),
        TopicConfig::new(names::HALF_TOPIC, 1, RW),
        TopicConfig::new(names::OP_HALF_TOPIC, 1, RW),
        TopicConfig::new(names::ROCKSDB_HALF_TOPIC, 1, RW),
        TopicConfig::new(names::ROCKSDB_OP_HALF_TOPIC, 1, RW),
    ];
    if broker.auto_create_topic_enable {
        topics.push(TopicConfig::new(names::AUTO_CREATE_TOPIC, broker.default_topic_queue_nums, PERM_INHERIT | RW));
    }
    if broker.trace_topic_enable {
        topics.push(TopicConfig::new(broker.msg_trace_topic_name.as_str(), 1, RW));
    }
    if store.timer_wheel_enable {
        topics.push(TopicConfig::new(names::TIMER_TOPIC, 1, RW));
    }
    topics
}
