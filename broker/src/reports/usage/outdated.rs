//! Finds the bytes that do not count for a quota, because they are more than a day past the retention time.
//!
//! Retention deletes only whole files, and never the newest one. On a quiet broker a file can take months to fill up, and a
//! topic at its quota adds nothing to it. Without this rule such a topic would be rejected forever.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Live, MessageStoreConfig};
use store::Store;
use store::record::RecordView;

use crate::produce::forward::final_destination;
use crate::wiring::parts::Parts;

/// Retention deletes expired files once a day, so a busy broker has no older messages.
const DELETION_PERIOD_HOURS: u64 = 24;

/// The outdated bytes of the oldest commit log file, by topic.
pub(super) struct OutdatedBytes {
    store: Arc<Store>,
    config: Arc<Live<MessageStoreConfig>>,
    /// The offset of that file.
    file: u64,
    /// The size of the part of that file that is in the sums.
    counted_len: usize,
    topics: HashMap<String, u64>,
    /// A purge can cover a part of the sums, so they begin again after one.
    last_purge_time: i64,
}

impl OutdatedBytes {
    pub(super) fn new(parts: &Parts) -> OutdatedBytes {
        let store = parts.store.clone();
        let config = parts.tables.store_config.clone();
        OutdatedBytes { store, config, file: 0, counted_len: 0, topics: HashMap::new(), last_purge_time: 0 }
    }

    pub(super) fn of_topic(&self, topic: &str) -> u64 {
        self.topics.get(topic).copied().filter(|_| self.file == self.store.log_range().start).unwrap_or(0)
    }

    /// Adds the records that have become outdated. After the deadline, the next call continues.
    pub(super) fn update(&mut self, deadline: Instant) {
        let file = self.store.log_range().start;
        let last_purge_time = self.store.deletions().last_purge_time();
        if file != self.file || last_purge_time != self.last_purge_time {
            self.last_purge_time = last_purge_time;
            (self.file, self.counted_len, self.topics) = (file, 0, HashMap::new());
        }
        let last_counted = file + self.counted_len.saturating_sub(1) as u64;
        self.topics.retain(|topic, _| !self.store.deletions().topic_deleted_after(topic, last_counted));
        let hours = u64::try_from(self.config.load().file_reserved_time).unwrap_or(0) + DELETION_PERIOD_HOURS;
        let cutoff = self.store.expiry_time() - Duration::from_hours(hours).as_millis() as i64;
        let Some(bytes) = self.store.source().slice(file) else { return };
        while let Some(record) = bytes.get(self.counted_len..).and_then(|rest| RecordView::parse(rest).ok())
            && record.store_timestamp() < cutoff
        {
            let topic = final_destination(&record).unwrap_or(record.topic());
            if !self.store.deletions().topic_emptied_after(topic, file + self.counted_len as u64) {
                *self.topics.entry(topic.to_owned()).or_default() += record.size() as u64;
            }
            self.counted_len += record.size();
            if Instant::now() >= deadline {
                return;
            }
        }
    }
}
