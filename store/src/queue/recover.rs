//! Loads the files of a queue at the start, and truncates a queue at either end after its log.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::ext::{QueueExt, is_address};
use super::files::UnitFiles;
use super::{Queue, Shared, UnsyncedEntries, Writer};
use crate::error::StoreError;
use crate::topic_dir;
use crate::unit::{Entry, Unit};

/// How many files from the end are looked through; the ones before were complete when the store was last open.
const FILES_CHECKED: usize = 3;

/// Stands for the expired messages of a batch queue, whose end is that of its last unit.
const EXPIRED_UNIT: Unit = Unit { phys: 0, size: 1, tags_code: 0 };

impl Queue {
    /// The queue as its directory has it: readable up to the first unit, in the last three files, that was not written.
    /// Files behind that are removed.
    ///
    /// When the first file is not full, no other file is looked for. The caller must then check that no file is
    /// missing or unexpected.
    pub(super) fn load(
        topic: Arc<str>,
        id: i32,
        shared: Arc<Shared>,
        batch: bool,
        first_file: Option<File>,
        unsynced: Option<UnsyncedEntries>,
    ) -> Result<Queue, StoreError> {
        let (dir, shape) = shared.of(batch);
        let dir = topic_dir::of_queue(dir, &topic, id)?;
        let listed = first_file.is_none();
        let (files, mut opened) = match first_file {
            Some(file) => (UnitFiles::first(dir, shape), Some(file)),
            None => UnitFiles::load(dir, shape)?,
        };
        let list = files.snapshot();
        let mut assigned_end = 0;
        let hole = list.windows(2).position(|pair| pair[0].end() != pair[1].base());
        if let (Some(at), Some(last)) = (hole, list.last()) {
            tracing::error!(file = %last.path().display(), "the queue file before this one is missing: the queue is rebuilt from the commitlog");
            last.walk(last.base(), |index, bytes| {
                assigned_end = index;
                Entry::decode(index, bytes).is_some_and(|entry| entry.is_written())
            })?;
            files.cut(list[at].end(), list[at].end())?;
            opened = None;
        }
        if hole.is_some() || files.lost_last() {
            shared.files_missing.store(true, Ordering::Release);
        }
        let list = files.snapshot();
        let from = list.len().saturating_sub(FILES_CHECKED);
        let mut end = list.get(from).map_or(0, |file| file.base());
        let (mut last, mut address, mut first, mut stale) = (None::<Entry>, None, None, false);
        let mut damaged = false;
        // The values of `last` and `address` without the last entry, if that may be torn.
        let mut before_torn = None;
        for (at, file) in list.iter().enumerate().skip(from) {
            let opened = if at + 1 == list.len() { opened.take() } else { None };
            (end, stale) = file.walk_to_end(opened, |index, bytes| {
                let mut entry = Entry::decode(index, bytes).filter(Entry::is_written);
                if let (Some(unsynced), Some(found)) = (unsynced, entry) {
                    let position = (index - file.base()) as usize * shape.unit_len;
                    if unsynced.ends_queue(&found, last, position, bytes) {
                        entry = None;
                    } else {
                        before_torn = unsynced.may_lack_end(&found, position, bytes).then_some((last, address));
                    }
                }
                damaged = entry.zip(last).is_some_and(|(entry, last)| !entry.unit.follows(last.unit));
                let entry = entry.filter(|_| !damaged);
                if from == 0 && index == list[0].base() {
                    first = entry;
                }
                last = entry.filter(|entry| !entry.unit.is_filler()).or(last);
                address = entry.map(|entry| entry.unit.tags_code).filter(|code| is_address(*code)).or(address);
                entry.is_some()
            })?;
            if end < file.end() {
                break;
            }
        }
        if !listed && list.last().is_some_and(|file| file.end() == end) {
            return Queue::load(topic, id, shared, batch, None, unsynced);
        }
        if let Some(before) = before_torn.filter(|_| !damaged) {
            (end, stale, (last, address)) = (end - 1, true, before);
        }
        if damaged {
            tracing::error!(
                topic = &*topic,
                queue = id,
                end,
                "a queue file is damaged: the queue is rebuilt from the commitlog from this offset on"
            );
            shared.files_missing.store(true, Ordering::Release);
            // Either of the two entries that are out of order may be the corrupt one.
            let from = (end - 1).max(list[0].base());
            files.cut(from, list.iter().find(|file| from < file.end()).map_or(end, |file| file.end()))?;
            return Queue::load(topic, id, shared, batch, None, unsynced);
        } else if list.last().is_some_and(|file| file.base() > end) {
            files.cut(end, end)?;
        }
        let queue = Queue::new(topic, id, shared, batch);
        queue.first.store(list.first().map_or(0, |file| file.base()), Ordering::Relaxed);
        {
            let mut writer = queue.writer.lock();
            queue.flushed.store(end, Ordering::Relaxed);
            writer.max_phys = last.map_or(-1, |entry| entry.unit.end());
            writer.assigned_end = assigned_end;
            (writer.first, writer.stale) = (first, stale);
        }
        // No other thread has the queue yet. Without files it is a new queue.
        if !list.is_empty() {
            let _ = queue.files.set(files);
            queue.update_fingerprint();
        }
        queue.load_ext(address)?;
        queue.set_end(end)?;
        Ok(queue)
    }

    /// Loads the extension if it exists, even when new entries get no units in it. `last` is the last address.
    fn load_ext(&self, last: Option<i64>) -> Result<(), StoreError> {
        if last.is_none() && !self.shared.ext_found {
            return Ok(());
        }
        let dir = self.ext_dir()?;
        if last.is_some() || dir.is_dir() {
            let ext = match dir.is_dir() {
                true => QueueExt::load(dir, self.shared.ext, last)?,
                false => QueueExt::behind(dir, self.shared.ext, last),
            };
            let _ = self.ext.set(Arc::new(ext));
        }
        Ok(())
    }

    /// Sets the end, and with it the maximum, minimum and next offset.
    fn set_end(&self, end: i64) -> Result<(), StoreError> {
        let first = self.first.load(Ordering::Relaxed);
        self.end.store(end, Ordering::Release);
        let (min, max) = match self.is_batch() {
            false => (first, end),
            true => (
                self.at_index(first)?.filter(|_| first < end).map_or(0, |entry| entry.offset),
                self.at_index(end - 1)?.filter(|_| first < end).map_or(0, |entry| entry.next_offset()),
            ),
        };
        self.max.store(max, Ordering::Release);
        self.min.store(min.min(max), Ordering::Release);
        self.next.store(max, Ordering::Relaxed);
        Ok(())
    }

    /// Deletes the units of records that do not end before `phys`, the new end of the log. No reader or writer may
    /// exist yet.
    ///
    /// The deleted units become zeros, because an old unit could be taken for a new one after the next crash. A
    /// queue that loses all units keeps the position of its first file.
    pub(crate) fn truncate_dirty(&self, phys: i64) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        let Some(files) = self.files.get() else { return Ok(()) };
        if writer.max_phys <= phys {
            return Ok(());
        }
        let old_end = self.end.load(Ordering::Relaxed);
        let mut end = old_end;
        let (mut last, mut address) = (None, None);
        for file in files.snapshot().iter().rev().filter(|file| file.base() < old_end) {
            (last, address) = (None, None);
            end = file.walk(file.base(), |index, bytes| {
                let entry = Entry::decode(index, bytes).filter(|entry| index < end && entry.is_written());
                let keep = entry.filter(|entry| entry.unit.end() <= phys);
                if keep.is_none() && entry.is_some_and(|entry| entry.unit.phys < phys) {
                    // The log ends between two records, so this unit is damaged and others may be missing.
                    self.shared.files_missing.store(true, Ordering::Release);
                }
                last = keep.filter(|entry| !entry.unit.is_filler()).or(last);
                address = keep.map(|entry| entry.unit.tags_code).filter(|code| is_address(*code)).or(address);
                keep.is_some()
            })?;
            if end > file.base() {
                break;
            }
        }
        writer.first = None;
        files.cut(end, old_end)?;
        self.update_fingerprint();
        writer.max_phys = last.map_or(-1, |entry| entry.unit.end());
        self.flushed.fetch_min(end, Ordering::Relaxed);
        if let (Some(ext), Some(address)) = (self.ext.get(), address) {
            ext.truncate_behind(address)?;
        }
        let first = self.first.load(Ordering::Relaxed).min(end);
        self.first.store(first, Ordering::Relaxed);
        self.set_end(end)
    }

    /// Empties the queue when a record arrives that belongs before its first file: the first files are missing, and
    /// the queue is rebuilt from this record on.
    #[cold]
    pub(super) fn rebuild_from(&self, entry: &Entry, writer: &mut Writer) -> Result<(), StoreError> {
        let Some(files) = self.files.get().filter(|_| !self.is_deleted()) else { return Ok(()) };
        let first = files.snapshot().first().map_or(0, |file| file.base());
        let first_offset = if self.is_batch() { self.local_min_offset() } else { first };
        if first == 0 || entry.offset >= first_offset {
            return Ok(());
        }
        tracing::error!(
            topic = &*self.topic,
            queue = self.id,
            first,
            "the first files of the queue are missing: the queue is rebuilt from the commitlog"
        );
        writer.assigned_end = writer.assigned_end.max(self.max_offset());
        (writer.max_phys, writer.first) = (-1, None);
        files.delete_all()?;
        self.ext.get().map_or(Ok(()), |ext| ext.delete_all())?;
        self.update_fingerprint();
        for value in [&self.first, &self.end, &self.min, &self.max, &self.next, &self.flushed] {
            value.store(0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Lets a queue go on at an offset, if it ends before it. A batch queue must never have had an entry.
    pub(crate) fn begin_empty(&self, next: i64) -> Result<(), StoreError> {
        if self.is_batch() && self.max_offset() == 0 && next > 0 {
            self.append(&Entry { unit: EXPIRED_UNIT, offset: next - 1, count: 1, store_timestamp: 0 }, true, None)?;
            return self.correct_min(EXPIRED_UNIT.end());
        }
        if let Some(stored) = &self.stored {
            let _writer = self.writer.lock();
            if next > self.max_offset() {
                self.restart_stored(stored, next);
            }
            return Ok(());
        }
        self.files(false)?;
        self.writer.lock().assigned_end = next;
        self.reserve_assigned_offsets()
    }

    /// Whether the queue has listed a record. [`Queue::begin_empty`] lists none.
    pub(crate) fn has_listed_records(&self) -> bool {
        self.max_phys() > EXPIRED_UNIT.end()
    }

    /// After the log was dispatched again: keeps assigned offsets reserved whose records are no longer in the log.
    pub(crate) fn reserve_assigned_offsets(&self) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        let (assigned_end, max) = (std::mem::take(&mut writer.assigned_end), self.max_offset());
        let Some(files) = self.files.get().filter(|_| assigned_end > max && !self.is_batch()) else { return Ok(()) };
        match files.is_empty() {
            true => self.begin_at(files, assigned_end)?,
            false => self.fill(files, max, assigned_end)?,
        }
        self.update_fingerprint();
        self.publish(assigned_end, assigned_end);
        Ok(())
    }

    /// Sets the minimum offset to the first unit whose record is still in the log, which starts at `min_phys`; to
    /// the maximum offset without such a unit.
    pub(crate) fn correct_min(&self, min_phys: i64) -> Result<(), StoreError> {
        // Read before the end: a message that arrives after this stays readable.
        let max = self.max_offset();
        let (first, end) = (self.first.load(Ordering::Relaxed), self.end.load(Ordering::Acquire));
        if first >= end {
            return Ok(());
        }
        let kept = |entry: &Entry| entry.unit.phys >= min_phys && !entry.unit.is_filler();
        // Of very many queues nearly all are as they were found: nothing is read for those.
        let found_first = self.writer.lock().first.filter(|entry| !self.is_batch() && entry.offset == first);
        if found_first.is_some_and(|entry| kept(&entry)) {
            return Ok(());
        }
        let found = if self.is_before_log(end - 1, min_phys)? {
            end
        } else if self.at_index(first)?.is_some_and(|entry| kept(&entry)) {
            first
        } else {
            let first_file = self.files.get().and_then(|files| files.snapshot().first().map(|file| file.base()));
            let start = first_file.map_or(first, |base| base.max(first));
            // Mostly few messages have expired, and the rest of a long queue need not be read from the disk.
            let mut near = start + 64;
            while near < end && !self.at_index(near - 1)?.is_some_and(|entry| kept(&entry)) {
                near += near - start;
            }
            self.first_kept(start, near.min(end), min_phys)?
        };
        let offset = match self.is_batch() {
            false => found,
            true if found == end => max,
            true => self.at_index(found)?.map_or(0, |entry| entry.offset),
        };
        self.writer.lock().first = if found < end { self.at_index(found)? } else { None };
        self.first.store(found, Ordering::Release);
        self.min.store(offset, Ordering::Release);
        Ok(())
    }

    /// Whether the record of a unit is before `min_phys`. A corrupt unit must not make those before it expire, so it has
    /// to follow the one before it.
    fn is_before_log(&self, index: i64, min_phys: i64) -> Result<bool, StoreError> {
        let Some(entry) =
            self.at_index(index)?.filter(|it| it.is_written() && !it.unit.is_filler() && it.unit.phys < min_phys)
        else {
            return Ok(false);
        };
        Ok(self.at_index(index - 1)?.is_none_or(|before| entry.unit.follows(before.unit)))
    }

    /// The first unit of a range whose record is at or behind `min_phys`. Physical offsets grow with the index. A
    /// filler counts as the unit after it.
    pub(super) fn first_kept(&self, mut from: i64, mut to: i64, min_phys: i64) -> Result<i64, StoreError> {
        let mut cursor = self.cursor();
        while from < to {
            let middle = from + (to - from) / 2;
            let mut at = middle;
            let mut entry = cursor.at_index(at)?;
            while at + 1 < to && entry.is_some_and(|entry| entry.unit.is_filler() || !entry.is_written()) {
                at += 1;
                entry = cursor.at_index(at)?;
            }
            match entry {
                Some(entry) if entry.unit.is_filler() || !self.is_before_log(at, min_phys)? => to = middle,
                _ => from = at + 1,
            }
        }
        let end = self.end.load(Ordering::Acquire);
        while from < end && cursor.at_index(from)?.is_some_and(|entry| entry.unit.is_filler()) {
            from += 1;
        }
        Ok(from)
    }

    /// After an unclean stop: zeros the units behind the end of the queue that were written without the units
    /// before them. Such a unit could be taken for a new one after the next crash.
    pub(crate) fn clear_behind(&self) -> Result<(), StoreError> {
        match self.files.get() {
            Some(files) if std::mem::take(&mut self.writer.lock().stale) => {
                files.clear_behind(self.end.load(Ordering::Acquire))
            }
            _ => Ok(()),
        }
    }

    /// Marks the units of records at or behind `phys` as unflushed. Returns whether there are any.
    pub(crate) fn mark_unflushed(&self, phys: i64) -> Result<bool, StoreError> {
        let (first, end) = (self.first.load(Ordering::Relaxed), self.end.load(Ordering::Acquire));
        let Some(files) = self.files.get().filter(|_| first < end && self.max_phys() > phys) else { return Ok(false) };
        // In a short queue all units are marked, because a sync of flushed pages costs little.
        let from = if files.count() < FILES_CHECKED { first } else { self.first_kept(first, end, phys)? };
        let _writer = self.writer.lock();
        self.flushed.fetch_min(from, Ordering::AcqRel);
        files.mark_new();
        Ok(from < end)
    }

    /// Deletes the files whose records are all before `min_phys`, the start of the log, except the last file.
    /// Returns the number of deleted files.
    pub(crate) fn delete_expired(&self, min_phys: i64) -> Result<usize, StoreError> {
        let Some(files) = self.files.get() else { return Ok(0) };
        let end = self.end.load(Ordering::Acquire);
        let gone = files.delete_first(|file| {
            file.end() <= self.first.load(Ordering::Acquire)
                || file.end() <= end && self.is_before_log(file.end() - 1, min_phys).unwrap_or(false)
        })?;
        if gone > 0 {
            let _writer = self.writer.lock();
            self.update_fingerprint();
        }
        if gone > 0
            && let Some(base) = files.snapshot().first().map(|file| file.base())
        {
            self.first.fetch_max(base, Ordering::AcqRel);
        }
        self.correct_min(min_phys)?;
        if let Some(ext) = self.ext.get()
            && let Some(first) = self.at_index(self.first.load(Ordering::Acquire))?
        {
            ext.delete_before(first.unit.tags_code)?;
        }
        Ok(gone)
    }
}
