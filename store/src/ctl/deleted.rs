//! Tells the records of deleted queues from records whose consume queue entries are missing.
//!
//! A Java broker does not record deletions, so they are also inferred from queues that restart at offset 0. Without any
//! evidence a record counts as live: a recreated topic that is still empty looks like one that lost its files.

use std::collections::BTreeMap;
use std::path::Path;

use config::store_layout;
use serde_json::Value;

use crate::deletions::Deletions;
use crate::json_file::{JsonFile, Loaded};

/// What the commit log has of one queue. Positions are physical offsets.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) has_files: bool,
    /// The position and the queue offset of the first record that has its entry.
    pub(super) first_entry: Option<(u64, i64)>,
    /// The records that do not, in the order of the log.
    pub(super) unmatched: Vec<Run>,
}

/// Records with consecutive queue offsets.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) first_phys: u64,
    pub(super) last_phys: u64,
    pub(super) first_offset: i64,
    pub(super) records: usize,
}

impl Run {
    pub(super) fn end_offset(&self) -> i64 {
        self.first_offset.saturating_add(self.records as i64)
    }
}

impl History {
    /// Notes a record without its entry. A deleted topic can have millions, so only the first ones are listed singly.
    pub(super) fn add_unmatched(&mut self, phys: u64, offset: i64) {
        const MAX_SINGLE_RECORDS: usize = 100;
        match self.unmatched.get_mut(MAX_SINGLE_RECORDS..).and_then(<[Run]>::last_mut) {
            Some(run) if run.end_offset() == offset => (run.last_phys, run.records) = (phys, run.records + 1),
            _ => self.unmatched.push(Run { first_phys: phys, last_phys: phys, first_offset: offset, records: 1 }),
        }
    }

    /// The position of the queue's first message, if it has its entry. Earlier records are of a deleted queue.
    fn start(&self) -> Option<u64> {
        self.first_entry.filter(|(_, offset)| *offset == 0).map(|(phys, _)| phys)
    }
}

/// What the metadata files say about topics. A file that cannot be read is no evidence of a deletion.
pub(super) struct Metadata {
    topics: Option<Value>,
    deletions: BTreeMap<String, u64>,
}

impl Metadata {
    pub(super) fn read(root: &Path) -> Metadata {
        let topics = match JsonFile::new(store_layout::TOPICS.path(root)).load() {
            Ok(Loaded::Text { text, .. }) => topic_table(&text),
            _ => None,
        };
        Metadata { topics, deletions: Deletions::topic_offsets(root).unwrap_or_default() }
    }

    /// Whether the list of topics was read, and does not have this one.
    pub(super) fn lacks_topic(&self, topic: &str) -> bool {
        self.topics.as_ref().is_some_and(|topics| topics.get(topic).is_none())
    }

    /// For each queue of a topic, the position before which its records are deleted.
    pub(super) fn deleted_before(&self, topic: &str, queues: &BTreeMap<i32, History>) -> BTreeMap<i32, u64> {
        let first_live = queues.values().filter_map(|queue| queue.first_entry).min().map_or(u64::MAX, |(phys, _)| phys);
        // A deletion that covers live entries is outdated: the log was rewritten since.
        let recorded = self.deletions.get(topic).copied().filter(|offset| *offset <= first_live).unwrap_or(0);
        let recreated = queues.values().any(|queue| {
            queue
                .start()
                .is_some_and(|start| queue.unmatched.iter().any(|run| (recorded..start).contains(&run.last_phys)))
        });
        let config = self.topics.as_ref().map(|topics| topics.get(topic));
        let queue_count = config.flatten().and_then(|config| {
            Some(config.get("readQueueNums")?.as_i64()?.max(config.get("writeQueueNums")?.as_i64()?))
        });
        let inferred = |id: i32, queue: &History| {
            if queue.first_entry.is_some() {
                return queue.start().unwrap_or(0);
            }
            let topic_is_gone = !queue.has_files && matches!(config, Some(None));
            let queue_is_gone = !queue.has_files && queue_count.is_some_and(|count| i64::from(id) >= count);
            let is_older = queue.unmatched.last().is_some_and(|run| run.last_phys < first_live);
            if topic_is_gone || is_older && (recreated || queue_is_gone) { u64::MAX } else { 0 }
        };
        queues.iter().map(|(id, queue)| (*id, inferred(*id, queue).max(recorded))).collect()
    }
}

/// The topics by name. What follows the table is not read: there Java may write numbers as keys, which is not JSON.
fn topic_table(text: &str) -> Option<Value> {
    let (_, rest) = text.split_once("\"topicConfigTable\"")?;
    serde_json::Deserializer::from_str(rest.trim_start().strip_prefix(':')?).into_iter().next()?.ok()
}
