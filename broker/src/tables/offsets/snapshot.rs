//! Saves the offsets, together with the point in the commit log from which recovery replays pops.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Instant;

use program::off_worker;
use remoting::body::topic::DataVersion;
use serde::{Deserialize, Serialize};
use store::StoreError;
use store::lmq::{QUEUE_ID as LMQ_QUEUE, is_lmq};

use super::journal::{Journal, MIN_JOURNALED_ENTRIES};
use super::resets::{PendingResets, RestartedQueues};
use super::{OffsetTables, Offsets, QueueOffsets, Tracker, split_key};
use crate::group_topics::GroupTopics;
use crate::tables::saved_table::encode;

/// What FerroMQ adds to Java's file. Java ignores it, and drops it with its next save.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PopSnapshot {
    /// The file reflects all pop records before this offset of the commit log.
    pub(crate) log_offset: u64,
    /// Checkpoints with unacknowledged messages, one line each.
    pub(crate) in_flight: Vec<String>,
}

/// Supplies the parts of a [`PopSnapshot`].
pub(crate) trait SnapshotSource: Send + Sync {
    fn log_end(&self) -> u64;
    fn in_flight(&self) -> Vec<String>;
}

/// The part of the file that is read back.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct LoadedFile {
    pub(super) data_version: DataVersion,
    pub(super) journal_id: Option<u64>,
    pub(super) lite_horizon: Option<u64>,
    pub(super) lmq_offset_table: Option<BTreeMap<String, i64>>,
    pub(super) offset_table: BTreeMap<String, QueueOffsets>,
    pub(super) pending_resets: PendingResets,
    pub(super) pop_snapshot: Option<PopSnapshot>,
    /// Only in the journal.
    pub(super) removed: Vec<String>,
    pub(super) restarted_queues: RestartedQueues,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SavedFile {
    #[serde(flatten)]
    tables: OffsetTables,
    #[serde(skip_serializing_if = "Option::is_none")]
    journal_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lite_horizon: Option<u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pending_resets: PendingResets,
    #[serde(skip_serializing_if = "Option::is_none")]
    pop_snapshot: Option<PopSnapshot>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    removed: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    restarted_queues: RestartedQueues,
}

impl Offsets {
    /// All tables as JSON, on one line or indented by tabs as in the file.
    pub fn encode(&self, pretty: bool) -> Vec<u8> {
        encode(&self.tables(), pretty)
    }

    fn tables(&self) -> OffsetTables {
        let mut shape = OffsetTables {
            data_version: self.data_version(),
            group_topic_map: BTreeMap::new(),
            lmq_offset_table: None,
            offset_table: by_key(&self.committed, |entry| entry.lock().committed()),
            pull_offset_table: by_key(&self.pulled, |pulls| pulls.offsets.lock().clone()),
        };
        if self.light {
            let mut light = BTreeMap::new();
            shape.offset_table.retain(|key, queues| {
                if !split_key(key).is_some_and(|(_, group)| is_lmq(group)) {
                    return true;
                }
                // Java uses one offset for all queues. With the lowest one it starts before every unconsumed message.
                light.extend(queues.values().min().map(|offset| (key.clone(), *offset)));
                has_other_queues(queues)
            });
            shape.lmq_offset_table = Some(light);
        }
        for key in shape.offset_table.keys() {
            if let Some((topic, group)) = split_key(key) {
                shape.group_topic_map.entry(group.to_owned()).or_default().insert(topic.to_owned());
            }
        }
        shape
    }

    /// The time of the last save (ms since the epoch); `None` without a file.
    pub fn saved_at(&self) -> Option<i64> {
        let saved = std::fs::metadata(self.file.path()).and_then(|file| file.modified()).ok()?;
        i64::try_from(saved.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis()).ok()
    }

    /// The [`PopSnapshot::log_offset`] of the last save; `None` for a file of Java or of an older release.
    pub(crate) fn saved_log_offset(&self) -> Option<u64> {
        self.saved.lock().as_ref().map(|saved| saved.log_offset)
    }

    /// Takes the [`PopSnapshot::in_flight`] that was loaded at startup.
    pub(crate) fn take_saved_in_flight(&self) -> Vec<String> {
        self.saved.lock().as_mut().map(|saved| std::mem::take(&mut saved.in_flight)).unwrap_or_default()
    }

    /// Notes on a replica that the offsets are those that the master had at this offset of the commit log.
    pub(crate) fn set_copied_at(&self, log_offset: u64) {
        *self.copied_at.lock() = Some(log_offset);
    }

    /// The offset of [`Offsets::set_copied_at`].
    pub(crate) fn copied_at(&self) -> Option<u64> {
        *self.copied_at.lock()
    }

    /// Takes the offset of [`Offsets::set_copied_at`], when the replica is promoted.
    pub(crate) fn take_copied_at(&self) -> Option<u64> {
        self.copied_at.lock().take()
    }

    /// Later calls have no effect.
    pub(crate) fn set_snapshot_source(&self, source: impl SnapshotSource + 'static) {
        let _ = self.source.set(Box::new(source));
    }

    /// As [`Offsets::persist_changes`], for the periodic save: a large file pauses after each save.
    pub(crate) fn persist_if_due(&self, now: Instant) -> Result<(), StoreError> {
        if self.file.is_due(now) { self.persist_changes() } else { Ok(()) }
    }

    /// As [`Offsets::persist`], but the changes of a large table go to its journal, which Java does not read.
    pub(crate) fn persist_changes(&self) -> Result<(), StoreError> {
        off_worker(|| {
            let mut journal = self.journal.lock();
            let Some(id) = journal.id else { return self.save_whole(&mut journal) };
            let saved = self.file.save_with(|| {
                let (mut tables, mut removed) = (OffsetTables::default(), Vec::new());
                let mut line = self.saved_file(Some(id), || {
                    self.take_changes(Tracker::Journal, |key, value| match value {
                        Some(value) => _ = tables.offset_table.insert(key.as_str().to_owned(), value.offsets),
                        None => removed.push(key.as_str().to_owned()),
                    });
                    OffsetTables { data_version: self.data_version(), ..tables }
                });
                line.removed = removed;
                self.pass_barrier(&line).map_err(|_| self.not_flushed())?;
                journal.append(encode(&line, false))
            });
            saved.inspect_err(|_| journal.id = None)
        })
    }

    /// Saves the tables if they have changed.
    ///
    /// # Errors
    /// The file cannot be written, or the log is not on disk; the next call tries again.
    pub fn persist(&self) -> Result<(), StoreError> {
        off_worker(|| self.save_whole(&mut self.journal.lock()))
    }

    fn save_whole(&self, journal: &mut Journal) -> Result<(), StoreError> {
        if journal.has_lines {
            self.file.changed();
        }
        let mut written = None;
        self.file.try_save(|| {
            journal.id = None;
            let id =
                (self.light && self.count() >= MIN_JOURNALED_ENTRIES).then(|| RandomState::new().hash_one(()) >> 1);
            if id.is_some() {
                self.enable_tracker(Tracker::Journal);
            }
            self.take_changes(Tracker::Journal, |_, _| ());
            let file = self.saved_file(id, || self.tables());
            if let Err(log_end) = self.pass_barrier(&file) {
                self.ahead.save(log_end, file.tables)?;
                return Err(self.not_flushed());
            }
            let text = encode(&file, true);
            written = Some((id, text.len()));
            Ok(text)
        })?;
        if let Some((id, size)) = written {
            journal.restart(id, size);
        }
        self.ahead.remove();
        Ok(())
    }

    fn saved_file(&self, journal_id: Option<u64>, tables: impl FnOnce() -> OffsetTables) -> SavedFile {
        // The log offset is read first: replaying a record that the tables already reflect is harmless.
        let source = self.source.get();
        let pop_snapshot = source.map(|from| PopSnapshot {
            // A replica has not replayed the pops after its copy.
            log_offset: self.copied_at().unwrap_or_else(|| from.log_end()),
            in_flight: from.in_flight(),
        });
        let lite_horizon = *self.lite_horizon.lock();
        let ((pending_resets, restarted_queues), tables) = (self.saved_resets(), tables());
        let removed = Vec::new();
        SavedFile { tables, journal_id, lite_horizon, pending_resets, pop_snapshot, removed, restarted_queues }
    }

    /// Waits until the commit log that `file` needs is on disk. The error is the end of a log that is not.
    fn pass_barrier(&self, file: &SavedFile) -> Result<(), u64> {
        self.barrier.get().map_or(Ok(()), |barrier| barrier())?;
        if let Some(snapshot) = &file.pop_snapshot {
            self.saved.lock().get_or_insert_default().log_offset = snapshot.log_offset;
        }
        Ok(())
    }

    fn not_flushed(&self) -> StoreError {
        let source = std::io::Error::other("not replaced, because the log of messages is not on disk");
        StoreError::Io { path: self.file.path().to_owned(), source }
    }
}

/// Adds the offsets of light groups to the main table, unless that has them for each queue.
pub(super) fn merge_light(
    mut table: BTreeMap<String, QueueOffsets>,
    light: Option<BTreeMap<String, i64>>,
) -> BTreeMap<String, QueueOffsets> {
    for (key, offset) in light.unwrap_or_default() {
        let queues = table.entry(key).or_default();
        if !has_other_queues(queues) {
            queues.insert(LMQ_QUEUE, offset);
        }
    }
    table
}

/// Whether the offsets of a light group do not fit into Java's table for them.
fn has_other_queues(queues: &QueueOffsets) -> bool {
    queues.keys().any(|id| *id != LMQ_QUEUE)
}

/// The offsets by `topic@group`.
fn by_key<V>(table: &GroupTopics<V>, offsets: impl Fn(&V) -> QueueOffsets) -> BTreeMap<String, QueueOffsets> {
    table.all().into_iter().map(|(group, topic, entry)| (format!("{topic}@{group}"), offsets(&entry))).collect()
}
