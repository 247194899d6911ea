//! Requests and results of consumers.

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use store::RecordSlice;

use super::ReceiptHandle;

/// A request for messages from any queue of a broker. A new group starts at the end.
#[derive(Clone, Copy, Debug)]
pub struct Receive<'a> {
    /// The consumer group.
    pub group: &'a str,
    /// The topic; for lite topics their parent.
    pub topic: &'a str,
    /// The id of the client.
    pub client_id: &'a str,
    /// At most 32.
    pub max_messages: usize,
    /// How long the messages are hidden from other consumers.
    pub invisible_time: Duration,
    /// Who extends that time.
    pub renewal: Renewal,
    /// Earlier receives of the client in this group whose responses have arrived.
    pub confirmed: &'a [ReceiveId],
    /// How long to wait if there are no messages.
    pub timeout: Duration,
    /// Selects messages. Brokers compare only the hash of a tag.
    pub filter: Filter<'a>,
    /// How consumers share queues.
    pub mode: ReceiveMode<'a>,
}

/// Who extends the invisible time of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The client.
    Manual,
    /// The back end, once the receive is confirmed and while the client is a member of its group. The first receipt
    /// handle stays valid.
    Automatic {
        /// Renewal ends this long after the receive.
        limit: Duration,
        /// A later receive or a heartbeat confirms it.
        id: ReceiveId,
    },
}

/// Identifies a receive with automatic renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReceiveId(pub u64);

/// A filter expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filter<'a> {
    /// Its language.
    pub kind: FilterKind,
    /// Its text.
    pub expression: &'a str,
}

impl<'a> Filter<'a> {
    /// The tags of which a message must have one; none if the filter does not select by tag.
    pub(crate) fn tags(self) -> impl Iterator<Item = &'a str> {
        let list = if self.kind == FilterKind::Tag && self.expression != "*" { self.expression } else { "" };
        list.split("||").map(|tag| tag.trim_matches(|c| c <= ' ')).filter(|tag| !tag.is_empty())
    }
}

/// The language of a filter expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterKind {
    /// Tags separated by `||`, or `*`.
    Tag,
    /// SQL92.
    Sql,
}

impl FilterKind {
    /// The name in remoting headers.
    pub fn name(self) -> &'static str {
        match self {
            FilterKind::Tag => "TAG",
            FilterKind::Sql => "SQL92",
        }
    }
}

/// How the consumers of a group share queues. A request that repeats a non-empty `attempt_id` gets the same messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiveMode<'a> {
    /// Any number of batches is in flight.
    Concurrent,
    /// One batch per queue.
    Ordered {
        /// See above.
        attempt_id: &'a str,
    },
    /// One batch per lite topic that the client has subscribed to.
    Lite {
        /// See above.
        attempt_id: &'a str,
    },
}

/// A received message.
pub struct Delivery {
    /// The stored record. That of a retry may name the retry topic.
    pub record: Record,
    /// Acknowledges it.
    pub handle: ReceiptHandle,
    /// How often ordered receives have delivered it before. Other retries are counted in the record.
    pub redeliveries: i32,
}

/// One record in the layout of the commit log.
#[derive(Clone)]
pub enum Record {
    /// In the commit log of this process.
    Mapped(RecordSlice),
    /// From a response.
    Received(Bytes),
}

impl Deref for Record {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Record::Mapped(slice) => slice,
            Record::Received(bytes) => bytes,
        }
    }
}

/// A message that a consumer holds.
#[derive(Clone, Copy, Debug)]
pub struct Lease<'a> {
    /// The consumer group.
    pub group: &'a str,
    /// The subscribed topic, also for a retry.
    pub topic: &'a str,
    /// The lite topic below `topic`.
    pub lite_topic: Option<&'a str>,
    /// The handle of the delivery.
    pub handle: &'a ReceiptHandle,
}

/// How the next delivery of a message counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redelivery {
    /// As a retry.
    Retry,
    /// Not at all.
    Suspended,
}
