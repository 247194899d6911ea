//! Sending messages: SEND_MESSAGE, SEND_MESSAGE_V2, SEND_BATCH_MESSAGE and the replies of request-reply messaging.

use std::borrow::Cow;

use crate::fields::Text;
use crate::header;

header! {
    /// SEND_MESSAGE (10) and SEND_REPLY_MESSAGE (324).
    pub struct SendMessage<'a>: topic {
        required "producerGroup" producer_group: Option<Cow<'a, str>>,
        "topic" topic: Cow<'a, str>,
        required "defaultTopic" default_topic: Option<Cow<'a, str>>,
        required "defaultTopicQueueNums" default_topic_queue_nums: Option<i32>,
        "queueId" queue_id: i32,
        "sysFlag" sys_flag: i32,
        "bornTimestamp" born_timestamp: i64,
        "flag" flag: i32,
        "properties" properties: Option<Text<'a>>,
        "reconsumeTimes" reconsume_times: Option<i32>,
        "unitMode" unit_mode: Option<bool>,
        "batch" batch: Option<bool>,
        "maxReconsumeTimes" max_reconsume_times: Option<i32>,
    }
}

header! {
    /// SEND_MESSAGE_V2 (310), SEND_BATCH_MESSAGE (320), SEND_REPLY_MESSAGE_V2 (325): the fields of
    /// [`SendMessage`] with names of one letter.
    pub struct SendMessageV2<'a>: topic strict {
        required "a" producer_group: Option<Cow<'a, str>>,
        "b" topic: Cow<'a, str>,
        required "c" default_topic: Option<Cow<'a, str>>,
        required "d" default_topic_queue_nums: Option<i32>,
        "e" queue_id: i32,
        "f" sys_flag: i32,
        "g" born_timestamp: i64,
        "h" flag: i32,
        "i" properties: Option<Text<'a>>,
        "j" reconsume_times: Option<i32>,
        "k" unit_mode: Option<bool>,
        "l" max_reconsume_times: Option<i32>,
        "m" batch: Option<bool>,
        "n" broker_name: Option<Cow<'a, str>>,
    }
}

header! {
    /// The id, queue and offset of the stored message.
    pub struct SendMessageResponse<'a>: strict {
        "msgId" msg_id: Cow<'a, str>,
        "queueId" queue_id: i32,
        "queueOffset" queue_offset: i64,
        "transactionId" transaction_id: Option<Cow<'a, str>>,
        "batchUniqId" batch_uniq_id: Option<Cow<'a, str>>,
        "recallHandle" recall_handle: Option<Cow<'a, str>>,
    }
}

header! {
    /// PUSH_REPLY_MESSAGE_TO_CLIENT (326): the broker delivers a reply to the client that sent the request
    /// message.
    pub struct ReplyMessage<'a>: topic {
        "producerGroup" producer_group: Cow<'a, str>,
        "topic" topic: Cow<'a, str>,
        "defaultTopic" default_topic: Cow<'a, str>,
        "defaultTopicQueueNums" default_topic_queue_nums: i32,
        "queueId" queue_id: i32,
        "sysFlag" sys_flag: i32,
        "bornTimestamp" born_timestamp: i64,
        "flag" flag: i32,
        "properties" properties: Option<Text<'a>>,
        "reconsumeTimes" reconsume_times: Option<i32>,
        "unitMode" unit_mode: bool = false,
        "bornHost" born_host: Cow<'a, str>,
        "storeHost" store_host: Cow<'a, str>,
        required "storeTimestamp" store_timestamp: i64 = 0,
    }
}

/// A field of [`ConsumerSendMsgBack`] that Java does not have: with `true`, a group without retry queues gets an error
/// instead of a success without a copy.
pub const REQUIRE_COPY: &str = "requireCopy";

header! {
    /// CONSUMER_SEND_MSG_BACK (36): a consumer failed and asks for a retry.
    pub struct ConsumerSendMsgBack<'a>: rpc {
        "offset" offset: i64,
        "group" group: Cow<'a, str>,
        "delayLevel" delay_level: i32,
        "originMsgId" origin_msg_id: Option<Cow<'a, str>>,
        "originTopic" origin_topic: Option<Cow<'a, str>>,
        "unitMode" unit_mode: bool = false,
        "maxReconsumeTimes" max_reconsume_times: Option<i32>,
    }
}

header! {
    /// RECALL_MESSAGE (370): cancels a delayed message before its delivery.
    pub struct RecallMessage<'a>: topic {
        "producerGroup" producer_group: Option<Cow<'a, str>>,
        "topic" topic: Cow<'a, str>,
        "recallHandle" recall_handle: Cow<'a, str>,
    }
}

header! {
    /// The id of the cancelled message.
    pub struct RecallMessageResponse<'a> {
        "msgId" msg_id: Cow<'a, str>,
    }
}

header! {
    /// Counts the messages of a queue between two times.
    pub struct StatisticsMessages<'a>: topic {
        "consumerGroup" consumer_group: Cow<'a, str>,
        "topic" topic: Cow<'a, str>,
        required "queueId" queue_id: i32 = 0,
        "fromTime" from_time: i64 = 0,
        "toTime" to_time: i64 = 0,
    }
}
