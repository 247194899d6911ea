//! Writes checkpoints and acknowledgements. They pass through the timer into the revive topic, so they arrive there
//! when the messages are due.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use remoting::body::fastjson;

use super::ORDERED;
use super::record::{ACK, Ack, BATCH_ACK, CHECK_POINT, CheckPoint, DONE, visible_at};
use crate::identity::Identity;
use crate::message::properties::{Known, Properties};
use crate::message::refusal::Refusal;
use crate::names;
use crate::send::{Durable, Message, Sender};
use crate::stats::now_millis;

/// A checkpoint arrives so long before its messages are due (ms), and its acknowledgements arrive when they are due.
const AHEAD: i64 = 1000;

/// The group whose offsets are the progress of the revival.
pub const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";

/// The property of a checkpoint with the end of the commit log when it was written. The timer's copy keeps it.
pub(super) const LOG_END: &str = "POP_LOG_END";

/// The revive topic.
pub struct ReviveLog {
    topic: String,
    queues: i32,
    identity: Arc<Identity>,
    sender: Arc<Sender>,
    turn: AtomicU32,
}

impl ReviveLog {
    /// The revive topic of the broker's cluster, with so many queues (`reviveQueueNum`).
    pub fn new(identity: Arc<Identity>, sender: Arc<Sender>, queues: i32) -> ReviveLog {
        let topic = format!("{}{}", names::REVIVE_PREFIX, identity.cluster);
        ReviveLog { topic, queues: queues.max(1), identity, sender, turn: AtomicU32::new(0) }
    }

    /// The name of the topic.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Whether a checkpoint has the current name of this broker. Those of others come from slaves that act as master.
    pub fn is_own(&self, point: &CheckPoint<'_>) -> bool {
        point.broker.as_deref().is_none_or(|broker| broker == self.identity.name)
    }

    /// The number of its queues.
    pub fn queues(&self) -> i32 {
        self.queues
    }

    /// The queue for the checkpoints of the next pop.
    pub fn next_queue(&self) -> i32 {
        (self.turn.fetch_add(1, Ordering::Relaxed) % self.queues.unsigned_abs()) as i32
    }

    /// Stores a checkpoint. The caller dispatches afterwards.
    ///
    /// # Errors
    /// The store does not accept it now. The messages must not be handed out.
    pub fn put_check_point(&self, queue_id: i32, point: &CheckPoint<'_>) -> Result<Option<Durable>, Refusal> {
        let body = fastjson::to_vec(point).unwrap_or_default();
        self.put(
            &self.topic,
            queue_id,
            CHECK_POINT,
            &point.unique_key(),
            point.visible_at().saturating_sub(AHEAD),
            &body,
        )
    }

    /// Stores an acknowledgement of messages with this invisible time. One for a queue that does not exist has no check
    /// point, and is ignored.
    ///
    /// # Errors
    /// The store does not accept it now. The messages will be delivered again.
    pub fn put_ack(&self, queue_id: i32, ack: &Ack<'_>, invisible_time: i64) -> Result<Option<Durable>, Refusal> {
        self.put_ack_into(&self.topic, queue_id, ack, invisible_time)
    }

    /// As [`ReviveLog::put_ack`], for any revive topic.
    pub(super) fn put_ack_into(
        &self,
        topic: &str,
        queue_id: i32,
        ack: &Ack<'_>,
        invisible_time: i64,
    ) -> Result<Option<Durable>, Refusal> {
        if !self.has(queue_id) {
            return Ok(None);
        }
        let tag = if ack.offsets.is_some() { BATCH_ACK } else { ACK };
        let body = fastjson::to_vec(ack).unwrap_or_default();
        self.put(topic, queue_id, tag, &ack.unique_key(), visible_at(ack.pop_time, invisible_time), &body)
    }

    /// Stores a checkpoint without messages, for its offset of the group. It arrives at once.
    ///
    /// # Errors
    /// The store does not accept it now.
    pub fn put_position(&self, point: &CheckPoint<'_>) -> Result<Option<Durable>, Refusal> {
        let body = fastjson::to_vec(point).unwrap_or_default();
        self.put(&self.topic, self.next_queue(), CHECK_POINT, &point.unique_key(), now_millis(), &body)
    }

    /// Marks the checkpoint at an offset of a queue as done. Without the mark its messages may come twice after a
    /// crash.
    pub fn put_done(&self, queue_id: i32, offset: i64) {
        self.put_done_into(&self.topic, queue_id, offset);
    }

    /// As [`ReviveLog::put_done`], for any revive topic.
    pub(super) fn put_done_into(&self, topic: &str, queue_id: i32, offset: i64) {
        let offset = offset.to_string();
        let key = format!("{queue_id}@{offset}@{DONE}");
        if let Err(refusal) = self.put(topic, queue_id, DONE, &key, now_millis(), offset.as_bytes()) {
            tracing::warn!(queue_id, offset, reason = %refusal.remark, "a revived checkpoint was not marked as done");
        }
    }

    /// Whether a checkpoint can be in this queue. Handles can name any, and `reviveQueueNum` may have been higher.
    pub fn has(&self, queue_id: i32) -> bool {
        (0..self.queues.max(ORDERED)).contains(&queue_id)
    }

    fn put(
        &self,
        topic: &str,
        queue_id: i32,
        tag: &str,
        unique_key: &str,
        due: i64,
        body: &[u8],
    ) -> Result<Option<Durable>, Refusal> {
        let now = now_millis();
        // A forged handle can name any time.
        let due = due.min(visible_at(now, i64::MAX));
        let mut properties = Properties::default();
        properties.append(Known::Tags, tag.as_bytes());
        properties.append(Known::UniqueKey, unique_key.as_bytes());
        properties.append(Known::TimerDeliverMs, itoa::Buffer::new().format(due).as_bytes());
        if tag == CHECK_POINT {
            let mut log_end = itoa::Buffer::new();
            for part in [LOG_END, "\x01", log_end.format(self.sender.log_end()), "\x02"] {
                properties.append_encoded(part.as_bytes());
            }
        }
        let message = Message {
            flag: 0,
            sys_flag: 0,
            born_timestamp: now,
            born_host: self.identity.store_host,
            reconsume_times: 0,
            body,
        };
        self.sender.put_for_later(topic, queue_id, due, &message, &mut properties)
    }
}
