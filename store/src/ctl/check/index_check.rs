//! Compares the keys of records with the index, which it reads in the order of the log, one file at a time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::Write;
use std::ops::Range;

use super::report_record;
use crate::ctl::index::{IndexEntry, IndexFile};
use crate::ctl::{CtlError, StoreDir};
use crate::index::{Index, KeyKind};
use crate::record::properties::name;
use crate::record::{RecordView, sys_flag};

/// So many entries are read at a time. At least as many are sorted, so a corrupt offset does not hold up the later entries.
const BLOCK_ENTRIES: u32 = 8192;

pub(super) struct IndexCheck {
    /// The unread files, the newest first.
    files: Vec<IndexFile>,
    current: Option<OpenFile>,
    /// The log offsets and hashes of the next entries.
    upcoming: BinaryHeap<Reverse<(i64, i32)>>,
    /// Entries outside this part of the log are not checked.
    checked: Range<i64>,
    /// The entries that no record has matched.
    orphans: Vec<(i64, i32)>,
    pub(super) entries: usize,
    errors: usize,
    missing_tags: usize,
}

struct OpenFile {
    file: IndexFile,
    /// Each entry has a bit, which is set if a query can find the entry.
    reachable: Vec<u64>,
    next: u32,
}

impl IndexCheck {
    pub(super) fn open(store: &StoreDir, checked: Range<i64>) -> Result<IndexCheck, CtlError> {
        let mut files = store.index_files()?;
        // The names are local times, which can go back.
        files.sort_by_key(|file| file.header.end_phys);
        files.reverse();
        let entries = files.iter().map(|file| file.used().saturating_sub(1) as usize).sum();
        let (upcoming, orphans) = Default::default();
        Ok(IndexCheck { files, current: None, upcoming, checked, orphans, entries, errors: 0, missing_tags: 0 })
    }

    /// Checks the next record of the log. A store without any index entry has its index turned off.
    pub(super) fn visit(&mut self, offset: u64, record: &RecordView<'_>, out: &mut dyn Write) -> Result<(), CtlError> {
        if self.entries == 0 || record.sys_flag() & sys_flag::TRANSACTION == sys_flag::TRANSACTION_ROLLBACK {
            return Ok(());
        }
        let keys = record.uniq_key().into_iter().chain(record.keys().unwrap_or_default().split(' '));
        let keys: Vec<_> =
            keys.filter(|key| !key.is_empty()).map(|key| Index::hash(record.topic(), key, KeyKind::Key)).collect();
        let tag = record.properties().get(name::TAGS).map(|tag| Index::hash(record.topic(), tag, KeyKind::Tag));
        let mut indexed = Vec::new();
        while let Some((phys, hash)) = self.next_until(offset as i64)? {
            if phys == offset as i64 && (keys.contains(&hash) || tag == Some(hash)) {
                indexed.push(hash);
            } else {
                self.orphans.push((phys, hash));
            }
        }
        self.missing_tags += usize::from(tag.is_some_and(|tag| !indexed.contains(&tag)));
        for key in keys.iter().filter(|key| !indexed.contains(key)) {
            self.errors += 1;
            let place = (record.topic(), record.queue_id(), record.queue_offset());
            report_record(out, offset, place, &format!("a key with hash {key} is not in the index"))?;
        }
        Ok(())
    }

    /// Reports the entries without a record whose offsets `is_intact` accepts. Returns the number of all errors.
    pub(super) fn finish(mut self, is_intact: impl Fn(i64) -> bool, out: &mut dyn Write) -> Result<usize, CtlError> {
        let mut orphans = std::mem::take(&mut self.orphans).into_iter();
        while let Some((phys, hash)) =
            orphans.next().map_or_else(|| self.next_until(i64::MAX), |orphan| Ok(Some(orphan)))?
        {
            if is_intact(phys) {
                self.errors += 1;
                writeln!(out, "index entry with hash {hash}: no record with such a key at {phys}")?;
            }
        }
        if self.missing_tags > 0 {
            writeln!(
                out,
                "note: the tags of {} records are not indexed, which is normal before RocketMQ 5.4",
                self.missing_tags
            )?;
        }
        Ok(self.errors)
    }

    /// Takes the entry with the lowest log offset, unless that is above `limit`.
    fn next_until(&mut self, limit: i64) -> Result<Option<(i64, i32)>, CtlError> {
        while self.upcoming.len() < BLOCK_ENTRIES as usize {
            let Some(open) = self.current.as_mut().filter(|open| open.next < open.file.used()) else {
                let Some(file) = self.files.pop() else { break };
                self.current = Some(OpenFile::new(file)?);
                continue;
            };
            let block = open.next..open.file.used().min(open.next + BLOCK_ENTRIES);
            open.next = block.end;
            for (number, entry) in block.clone().zip(open.file.entries(block)?) {
                if open.reachable[number as usize / 64] >> (number % 64) & 1 == 1 && self.checked.contains(&entry.phys)
                {
                    self.upcoming.push(Reverse((entry.phys, entry.hash)));
                }
            }
        }
        let is_due = self.upcoming.peek().is_some_and(|Reverse((phys, _))| *phys <= limit);
        Ok(if is_due { self.upcoming.pop().map(|entry| entry.0) } else { None })
    }
}

impl OpenFile {
    /// Follows the chains of all slots at once, from the newest entry to the oldest.
    fn new(mut file: IndexFile) -> Result<OpenFile, CtlError> {
        let mut slots = file.slots()?;
        // A running broker adds entries, and the header must cover those to which the slots point.
        file.read_header()?;
        let (slots, _) = slots.as_chunks_mut::<4>();
        let mut reachable = vec![0_u64; file.used().div_ceil(64) as usize];
        for start in (1..file.used()).step_by(BLOCK_ENTRIES as usize).rev() {
            let block = start..file.used().min(start + BLOCK_ENTRIES);
            for (number, IndexEntry { hash, older, .. }) in block.clone().zip(file.entries(block)?).rev() {
                let slot = (hash as usize).checked_rem(slots.len()).map(|slot| &mut slots[slot]);
                if let Some(slot) = slot.filter(|slot| **slot == number.to_be_bytes()) {
                    *slot = older.to_be_bytes();
                    reachable[number as usize / 64] |= 1 << (number % 64);
                }
            }
        }
        Ok(OpenFile { file, reachable, next: 1 })
    }
}
