//! The latest purge of each topic. A purge hides messages as a deletion does, but the queues and their offsets stay.
//!
//! It is kept until its topic is deleted, because a compacted log or a replica may have the messages for any time.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use config::system_names::RETRY_PREFIX;
use serde::{Deserialize, Serialize};

use super::{Deletion, Deletions, Entry, Table};
use crate::commitlog::CommitLog;
use crate::queue::{PurgeEnd, PurgeRecord};
use crate::record::RecordView;

/// The property of a retry that names the topic of its message.
const RETRY_TOPIC: &str = "RETRY_TOPIC";

/// Says which messages of a topic are purged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Purge {
    /// The topic's messages before this offset of the commit log are purged, with their scheduled copies and retries.
    pub log_offset: u64,
    /// The time of the request, in ms since the epoch. No two purges of a store have the same time.
    pub time: i64,
    /// The first offset that each queue keeps, by queue id. It decides where the local log no longer has the messages.
    pub first_offsets: BTreeMap<i32, i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PurgeEntry {
    #[serde(flatten)]
    pub(super) position: Entry,
    first_offsets: BTreeMap<i32, i64>,
}

impl PurgeEntry {
    fn purge(&self) -> Purge {
        let Entry { log_offset, time, .. } = self.position;
        Purge { log_offset, time, first_offsets: self.first_offsets.clone() }
    }
}

impl Deletions {
    /// Returns the latest purge of a topic.
    pub fn purge(&self, topic: &str) -> Option<Purge> {
        self.table.read().purges.get(topic).map(PurgeEntry::purge)
    }

    /// Returns the purges that are newer than a time (ms since the epoch), with their topics. The oldest is first.
    pub fn purges_after(&self, time: i64) -> Vec<(String, Purge)> {
        let table = self.table.read();
        let newer = table.purges.iter().filter(|(_, entry)| entry.position.time > time);
        let mut purges = Vec::from_iter(newer.map(|(topic, entry)| (topic.clone(), entry.purge())));
        purges.sort_by_key(|(_, purge)| purge.time);
        purges
    }

    /// Returns the time of the newest purge, or 0.
    pub fn last_purge_time(&self) -> i64 {
        self.table.read().purges.values().map(|entry| entry.position.time).max().unwrap_or(0)
    }

    /// Returns the offset of the commit log before which a topic's messages are deleted or purged.
    pub fn start_of_topic(&self, topic: &str) -> u64 {
        self.topic(topic).map_or(0, |deletion| deletion.log_offset).max(self.purged_before(topic))
    }

    /// Whether the topic was deleted or purged after the record at `log_offset` was stored.
    #[inline]
    pub fn topic_emptied_after(&self, topic: &str, log_offset: u64) -> bool {
        (self.any_after(log_offset) || self.any_purge_after(log_offset)) && log_offset < self.start_of_topic(topic)
    }

    /// Whether a purge covers a record that is in `topic`, or that waits for its delivery there. A retry belongs to the
    /// topic of its message too.
    #[inline]
    pub fn is_purged(&self, topic: &str, record: &RecordView<'_>) -> bool {
        let log_offset = record.phys_offset().cast_unsigned();
        let first_topic = || record.properties().get(RETRY_TOPIC).filter(|_| topic.starts_with(RETRY_PREFIX));
        self.any_purge_after(log_offset)
            && [Some(topic), first_topic()].into_iter().flatten().any(|topic| log_offset < self.purged_before(topic))
    }

    #[inline]
    pub(crate) fn any_purge_after(&self, log_offset: u64) -> bool {
        log_offset < self.max_purge_offset.load(Ordering::Acquire)
    }

    pub(crate) fn purged_before(&self, topic: &str) -> u64 {
        self.table.read().purges.get(topic).map_or(0, |entry| entry.position.log_offset)
    }

    /// Replaces or removes the purge of a topic in memory. [`crate::Store::apply_purge`] must follow.
    pub fn set_purge(&self, topic: &str, purge: Option<Purge>, log: &CommitLog) {
        let entry = purge.map(|Purge { log_offset, time, first_offsets }| PurgeEntry {
            position: Entry::new(Deletion { log_offset, time }, log),
            first_offsets,
        });
        let Table { topics, purges, unsaved_purges, .. } = &mut *self.table.write();
        // A replay can bring the purge of a topic that was deleted later.
        let is_current = |entry: &PurgeEntry| {
            topics.get(topic).is_none_or(|deletion| deletion.log_offset < entry.position.log_offset)
        };
        match entry.filter(is_current) {
            Some(entry) => {
                self.max_purge_offset.fetch_max(entry.position.log_offset, Ordering::AcqRel);
                purges.insert(topic.to_owned(), entry)
            }
            None => purges.remove(topic),
        };
        unsaved_purges.insert(topic.to_owned());
        self.dirty.store(true, Ordering::SeqCst);
    }
}

impl PurgeRecord for Deletions {
    fn has_purges(&self) -> bool {
        self.any_purge_after(0)
    }

    fn purge_end(&self, topic: &str, queue_id: i32) -> Option<PurgeEnd> {
        let table = self.table.read();
        let entry = table.purges.get(topic)?;
        let first_offset = entry.first_offsets.get(&queue_id).copied().unwrap_or(0);
        Some(PurgeEnd { log_offset: entry.position.log_offset, first_offset })
    }

    fn raise_first_offset(&self, topic: &str, queue_id: i32, offset: i64) {
        let Table { purges, unsaved_purges, .. } = &mut *self.table.write();
        if let Some(entry) = purges.get_mut(topic)
            && offset > entry.first_offsets.get(&queue_id).copied().unwrap_or(0)
        {
            entry.first_offsets.insert(queue_id, offset);
            unsaved_purges.insert(topic.to_owned());
            self.dirty.store(true, Ordering::SeqCst);
        }
    }
}
