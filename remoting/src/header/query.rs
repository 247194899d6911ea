//! Queries for messages and for entries of queue files.

use std::borrow::Cow;

use crate::header;

header! {
    /// QUERY_MESSAGE (12): messages of a topic by key and time.
    pub struct QueryMessage<'a>: topic {
        "topic" topic: Cow<'a, str>,
        "key" key: Cow<'a, str>,
        "maxNum" max_num: i32,
        "beginTimestamp" begin_timestamp: i64,
        "endTimestamp" end_timestamp: i64,
        "indexType" index_type: Option<Cow<'a, str>>,
        "lastKey" last_key: Option<Cow<'a, str>>,
    }
}

header! {
    /// The progress of the index.
    pub struct QueryMessageResponse {
        "indexLastUpdateTimestamp" index_last_update_timestamp: i64,
        "indexLastUpdatePhyoffset" index_last_update_phy_offset: i64,
    }
}

header! {
    /// VIEW_MESSAGE_BY_ID (33): the message at an offset of the commit log.
    pub struct ViewMessage<'a> {
        "topic" topic: Option<Cow<'a, str>>,
        "offset" offset: i64,
    }
}

header! {
    /// The answer to [`ViewMessage`] has no fields; the message is in the body.
    pub struct ViewMessageResponse {}
}

header! {
    /// QUERY_CONSUME_QUEUE (321): entries of a consume queue, with the result of a group's filter.
    pub struct QueryConsumeQueue<'a>: topic {
        "topic" topic: Option<Cow<'a, str>>,
        "queueId" queue_id: i32 = 0,
        "index" index: i64 = 0,
        "count" count: i32 = 0,
        "consumerGroup" consumer_group: Option<Cow<'a, str>>,
    }
}

header! {
    /// CHECK_ROCKSDB_CQ_WRITE_PROGRESS (354): compares consume queues in files with those in RocksDB.
    pub struct CheckRocksdbCqWriteProgress<'a> {
        required "topic" topic: Option<Cow<'a, str>>,
        "checkStoreTime" check_store_time: i64 = 0,
    }
}

/// The response to [`ViewMessage`] has this field instead of a message that was deleted with its topic, or replaced by a
/// compaction. Its value is the topic. A request that names its topic also gets it for an expired message.
pub const DELETED_TOPIC: &str = "deletedTopic";
