//! Reads what a client says about its consumer in the response to GET_CONSUMER_RUNNING_INFO (307).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use remoting::body::fastjson::ObjectKey;
use remoting::body::heartbeat::{ConsumeType, SubscriptionData};
use remoting::body::message_queue::MessageQueue;
use remoting::{Command, ResponseCode};
use serde::{Deserialize, Deserializer};

use crate::access::clients::{SubscriptionList, subscription_size};
use crate::base::limits::{MEMBERS, Priority, Reservation, decode_body};

/// The response of a client to one question.
pub(crate) struct Report {
    /// The report describes a state after this time.
    pub(crate) asked_at: Instant,
    /// It is `None` if the client has no consumer of the group.
    pub(crate) info: Option<RunningInfo>,
    _memory: Reservation,
}

/// The parts of a response that the broker uses.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RunningInfo {
    #[serde(rename = "properties")]
    pub(crate) settings: Option<ConsumerSettings>,
    #[serde(rename = "subscriptionSet", deserialize_with = "read_subscriptions")]
    pub(crate) subscriptions: SubscriptionList,
    #[serde(rename = "mqTable")]
    pub(crate) caches: BTreeMap<ObjectKey<MessageQueue>, CacheState>,
}

/// Go's client reports only the names in capitals. So does Java's version 4 for a subclass of the push consumer.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsumerSettings {
    #[serde(rename = "PROP_CONSUME_TYPE")]
    pub(crate) consume_type: Option<String>,
    #[serde(rename = "PROP_CONSUMEORDERLY")]
    pub(crate) is_orderly: Option<String>,
    #[serde(rename = "PROP_CONSUMER_START_TIMESTAMP")]
    pub(crate) started_at: Option<String>,
    pub(crate) message_model: Option<String>,
    /// The unit is a minute.
    pub(crate) consume_timeout: Option<String>,
    /// This is the class and the identity hash of an object.
    pub(crate) offset_store: Option<String>,
    pub(crate) pull_threshold_for_queue: Option<String>,
    pub(crate) pull_threshold_size_for_queue: Option<String>,
    pub(crate) consume_concurrently_max_span: Option<String>,
}

/// The messages of one queue that a client has pulled and not yet finished.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CacheState {
    pub(crate) cached_msg_count: i64,
    pub(crate) cached_msg_min_offset: i64,
    pub(crate) cached_msg_max_offset: i64,
    #[serde(rename = "cachedMsgSizeInMiB")]
    pub(crate) cached_mebibytes: i64,
    /// An orderly listener is processing these messages.
    pub(crate) transaction_msg_count: i64,
    pub(crate) transaction_msg_min_offset: i64,
    #[serde(rename = "droped", alias = "dropped")]
    pub(crate) is_dropped: bool,
}

impl Report {
    /// Returns `None` if the body is unreadable, or if the memory limit has no room for it. Go's client sends no body while one of
    /// its statistics has a single sample.
    pub(super) fn read(response: &Command, asked_at: Instant) -> Option<Report> {
        let has_consumer = response.code == ResponseCode::SUCCESS.0;
        let decoded = has_consumer.then(|| decode_body::<RunningInfo>(&response.body)).transpose().ok()?;
        let (info, _body_memory) = decoded.unzip();
        let bytes = size_of::<Report>() + info.as_ref().map_or(0, RunningInfo::heap_size);
        Some(Report { asked_at, info, _memory: MEMBERS.try_reserve(bytes, Priority::of_size(bytes)).ok()? })
    }

    /// Returns the topic, the queue id and the state of each cache that the client still uses for a broker.
    pub(crate) fn caches_of(&self, broker_name: &str) -> impl Iterator<Item = (&str, i32, &CacheState)> {
        self.info.iter().flat_map(|info| &info.caches).filter_map(move |(ObjectKey(queue), cache)| {
            let is_used = queue.broker_name.as_deref() == Some(broker_name) && !cache.is_dropped;
            Some((queue.topic.as_deref().filter(|_| is_used)?, queue.queue_id, cache))
        })
    }
}

impl RunningInfo {
    fn heap_size(&self) -> usize {
        let subscriptions: usize = self.subscriptions.iter().map(|subscription| subscription_size(subscription)).sum();
        let names = self.caches.keys().flat_map(|ObjectKey(queue)| [&queue.topic, &queue.broker_name]);
        let settings = self.settings.iter().flat_map(ConsumerSettings::values);
        let texts: usize = names.chain(settings).flatten().map(String::len).sum();
        // The nodes of a tree can be half empty.
        subscriptions + texts + 2 * self.caches.len() * size_of::<(MessageQueue, CacheState)>()
    }
}

impl CacheState {
    /// Returns the first offset and the number of messages. An orderly listener that retries moves messages between both
    /// parts of the cache, which changes neither.
    pub(crate) fn extent(self) -> (i64, i64) {
        let is_processing = self.transaction_msg_count > 0;
        let first = if is_processing { self.transaction_msg_min_offset } else { self.cached_msg_min_offset };
        (first, self.cached_msg_count.saturating_add(self.transaction_msg_count))
    }
}

impl ConsumerSettings {
    pub(crate) fn is_push_consumer(&self) -> bool {
        self.consume_type.as_deref() == Some(ConsumeType::Passively.name())
    }

    fn values(&self) -> [&Option<String>; 9] {
        [
            &self.consume_type,
            &self.is_orderly,
            &self.started_at,
            &self.message_model,
            &self.consume_timeout,
            &self.offset_store,
            &self.pull_threshold_for_queue,
            &self.pull_threshold_size_for_queue,
            &self.consume_concurrently_max_span,
        ]
    }
}

fn read_subscriptions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SubscriptionList, D::Error> {
    Ok(Vec::<SubscriptionData>::deserialize(deserializer)?.into_iter().map(Arc::new).collect())
}
