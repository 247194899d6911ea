//! The op topic: the ends of half messages, in Java's format.
//!
//! ```text
//! topic RMQ_SYS_TRANS_OP_HALF_TOPIC, queue as that of the half message, tag "d", body "123,124,"
//! ```
//!
//! The body lists queue offsets of half messages, each followed by a comma. Before 5.1, Java reads only a
//! single number without a comma; `transactionOpMsgMaxSize=0` writes that format.
//! Ends are buffered: a record is written when they fill `transactionOpMsgMaxSize` bytes, and every
//! `transactionOpBatchInterval`; in controller mode also with each flush of the state log. A crash loses the buffered
//! ends: commits are [recovered](super::recovery) from the commit log, and for rollbacks the producers are asked again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use store::{DiskSpace, NewMessage, Store};

use crate::base::message::MessageType;
use crate::base::names;
use crate::metadata::stats::now_millis;
use crate::metadata::tables::Tables;

/// The properties of an op record.
const PROPERTIES: &[u8] = b"TAGS\x01d\x02WAIT\x01true\x02";

/// The tag of records that list ended half messages.
const TAG: &[u8] = b"d";

/// The maximum size of a record, and of the buffer while the store refuses appends.
const MAX_RECORD: usize = 1 << 20;

/// Writes the op topic.
pub(crate) struct OpLog {
    tables: Arc<Tables>,
    store: Arc<Store>,
    /// Buffered ends of queue 0, the only queue that brokers write. Locked until they are in the log.
    buffer: Mutex<Vec<u8>>,
    /// Shared by the commits whose message may be in the log while their end is not buffered yet.
    committing: RwLock<()>,
    log_end: AtomicU64,
}

impl OpLog {
    /// Creates it with an empty buffer.
    pub(crate) fn new(tables: Arc<Tables>, store: Arc<Store>) -> OpLog {
        OpLog { tables, store, buffer: Mutex::default(), committing: RwLock::default(), log_end: AtomicU64::new(0) }
    }

    /// Records the end of a half message. The caller dispatches afterwards.
    pub(crate) fn add(&self, queue_id: i32, offset: i64) {
        let mut number = itoa::Buffer::new();
        let text = number.format(offset).as_bytes();
        if queue_id != 0 {
            let mut body = text.to_vec();
            body.push(b',');
            self.write(queue_id, &body);
            return;
        }
        let most = usize::try_from(self.tables.config.load().transaction_op_msg_max_size).unwrap_or(0).min(MAX_RECORD);
        let mut buffer = self.buffer.lock();
        buffer.extend_from_slice(text);
        buffer.push(b',');
        if buffer.len() > most {
            self.write_buffer(&mut buffer);
        }
    }

    /// Writes the buffered ends; false if there are none. The caller dispatches afterwards.
    pub(crate) fn flush(&self) -> bool {
        let mut buffer = self.buffer.lock();
        let has_ends = !buffer.is_empty();
        self.write_buffer(&mut buffer);
        has_ends
    }

    /// As [`OpLog::flush`]. Returns whether all ends so far are in the log.
    pub(super) fn try_flush(&self) -> bool {
        self.write_buffer(&mut self.buffer.lock())
    }

    /// To be held from before the append of a committed message until its end is added.
    pub(super) fn begin_commit(&self) -> RwLockReadGuard<'_, ()> {
        self.committing.read()
    }

    /// Writes the buffered ends, and returns an offset of the commit log before which every commit has its end recorded.
    pub(super) fn checkpoint(&self) -> Option<u64> {
        let log_offset = self.store.wrote().get();
        drop(self.committing.write());
        self.try_flush().then_some(log_offset)
    }

    /// The end of the last written record in the commit log.
    pub(super) fn log_end(&self) -> u64 {
        self.log_end.load(Ordering::Acquire)
    }

    fn write_buffer(&self, buffer: &mut Vec<u8>) -> bool {
        let is_written = if self.tables.config.load().transaction_op_msg_max_size > 0 {
            buffer.is_empty() || self.write(0, buffer)
        } else {
            buffer.split(|byte| *byte == b',').all(|number| number.is_empty() || self.write(0, number))
        };
        if is_written {
            buffer.clear();
        } else if buffer.len() > MAX_RECORD {
            tracing::error!(
                bytes = buffer.len(),
                "the ends of transactions cannot be recorded: their producers will be asked again"
            );
            buffer.clear();
        }
        is_written
    }

    fn write(&self, queue_id: i32, body: &[u8]) -> bool {
        let message = NewMessage {
            flag: 0,
            sys_flag: 0,
            born_timestamp: now_millis(),
            born_host: self.store.store_host(),
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            properties: PROPERTIES,
            body,
        };
        let queue = self.store.queue_or_create(names::OP_HALF_TOPIC, queue_id);
        match self.store.append_again(DiskSpace::All, &queue, &message) {
            Ok(appended) => {
                self.log_end.fetch_max(appended.end, Ordering::AcqRel);
                if let Some(topic) = self.tables.topics.get(names::OP_HALF_TOPIC) {
                    let bytes = appended.end - appended.phys_offset;
                    self.tables.stats.put(&topic.stats, MessageType::Normal, bytes, false);
                }
                true
            }
            Err(error) => {
                tracing::warn!(queue_id, %error, "cannot record the ends of transactions");
                false
            }
        }
    }
}

/// The offsets in an op record. Invalid offsets and records with another tag are skipped.
pub(super) fn offsets<'r>(view: &store::record::RecordView<'r>) -> impl Iterator<Item = i64> + use<'r> {
    let body = match view.properties().get_bytes("TAGS") {
        Some(TAG) => view.body(),
        tag => {
            tracing::warn!(
                offset = view.queue_offset(),
                ?tag,
                "the transaction log has a record of an unknown kind: it is ignored"
            );
            &[]
        }
    };
    body.split(|byte| *byte == b',').filter_map(number)
}

fn number(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok().filter(|offset| *offset >= 0)
}

#[cfg(test)]
mod tests {
    use store::record::{NewRecord, RecordView, Version};

    use super::*;

    fn listed(properties: &[u8], body: &[u8]) -> Vec<i64> {
        let host = "127.0.0.1:1".parse().unwrap();
        let record = NewRecord {
            version: Version::V1,
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            phys_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            topic: names::OP_HALF_TOPIC,
            properties,
            crc_property: false,
            hidden_checksum: None,
        };
        let mut bytes = vec![0; record.encoded_len()];
        record.encode(&mut bytes);
        offsets(&RecordView::parse(&bytes).unwrap()).collect()
    }

    #[test]
    fn op_records_of_all_ages_and_kinds() {
        assert_eq!(listed(PROPERTIES, b"123,7,"), [123, 7]);
        assert_eq!(listed(b"TAGS\x01d\x02", b"123"), [123]);
        assert_eq!(listed(PROPERTIES, b",,12,x,-4,\xff,99999999999999999999,13"), [12, 13]);
        let nothing: Vec<i64> = Vec::new();
        assert_eq!(listed(PROPERTIES, b""), nothing);
        assert_eq!(listed(b"TAGS\x01e\x02", b"123,"), nothing);
        assert_eq!(listed(b"", b"123,"), nothing);
    }
}
