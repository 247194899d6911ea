//! Reads the entries of unmapped queue files in blocks, because each access to such a file opens it.
//!
//! A block is a copy, which misses later repairs and truncations. Read an entry again before you report it as corrupt.

use std::collections::HashMap;
use std::ops::Range;

use super::{Queue, QueueTable};
use crate::error::StoreError;
use crate::unit::Entry;

const MIN_BLOCK_BYTES: usize = 256;
const MAX_BLOCK_BYTES: usize = 4096;
/// The blocks of an [`EntryCache`] have at most this size in total.
const CACHE_BYTES: usize = 8 << 20;

/// Reads neighbouring entries of one queue, forwards or backwards.
pub(crate) struct Cursor<'a> {
    queue: &'a Queue,
    block: Option<EntryBlock>,
}

impl Queue {
    pub(crate) fn cursor(&self) -> Cursor<'_> {
        Cursor { queue: self, block: None }
    }
}

impl Cursor<'_> {
    /// Returns the entry at an index, as [`Queue::at_index`] does.
    pub(crate) fn at_index(&mut self, index: i64) -> Result<Option<Entry>, StoreError> {
        if let Some(entry) = self.block.as_ref().and_then(|block| block.get(index)) {
            return Ok(Some(entry));
        }
        let len = (MAX_BLOCK_BYTES / self.queue.unit_len()) as i64;
        let start = index - index.rem_euclid(len);
        self.block = EntryBlock::read(self.queue, index, start..start.saturating_add(len));
        match self.block.as_ref().and_then(|block| block.get(index)) {
            None => self.queue.at_index(index),
            found => Ok(found),
        }
    }
}

/// Holds the next entries of each queue during a scan of the commit log.
pub(crate) struct EntryCache {
    /// The key is the address of the queue, so that the cache keeps no deleted queue alive. Each block has the index of its
    /// next entry.
    blocks: HashMap<usize, (EntryBlock, i64)>,
    block_bytes: usize,
    reads: u64,
}

impl EntryCache {
    /// Divides the memory among the queues that the table has now.
    pub(crate) fn new(queues: &QueueTable) -> EntryCache {
        let block_bytes = (CACHE_BYTES / queues.all_in_files().len().max(1)).clamp(MIN_BLOCK_BYTES, MAX_BLOCK_BYTES);
        EntryCache { blocks: HashMap::new(), block_bytes, reads: 0 }
    }

    /// Returns the number of blocks that were read.
    pub(crate) fn reads(&self) -> u64 {
        self.reads
    }

    /// Returns the entry at a queue offset, as [`Queue::stored_entry`] does. A cached entry is returned only if `is_intact`
    /// accepts it, so a stale block cannot cause a finding.
    pub(crate) fn stored_entry(
        &mut self,
        queue: &Queue,
        offset: i64,
        is_intact: impl Fn(&Entry) -> bool,
    ) -> Result<Option<Entry>, StoreError> {
        let key = std::ptr::from_ref(queue).addr();
        if let Some((block, next)) = self.blocks.get_mut(&key) {
            if let Some(entry) = block.get(*next).filter(|entry| entry.offset == offset && is_intact(entry)) {
                *next += 1;
                return Ok(Some(entry));
            }
            self.blocks.remove(&key);
        }
        let Some(index) = queue.stored_index(offset) else { return Ok(None) };
        let end = index.saturating_add((self.block_bytes / queue.unit_len()) as i64);
        let Some(block) = EntryBlock::read(queue, index, index..end) else { return queue.at_index(index) };
        self.reads += 1;
        if self.blocks.len() >= CACHE_BYTES / self.block_bytes {
            self.blocks.clear();
        }
        let entry = block.get(index);
        self.blocks.insert(key, (block, index + 1));
        Ok(entry)
    }
}

/// A copy of consecutive entries of one file.
struct EntryBlock {
    first: i64,
    unit_len: usize,
    bytes: Box<[u8]>,
}

impl EntryBlock {
    /// Reads the written entries of `wanted` from the file that has `index`. Returns `None` if the caller should read the single
    /// entry instead: that opens no file, or an error may concern only other entries.
    fn read(queue: &Queue, index: i64, wanted: Range<i64>) -> Option<EntryBlock> {
        let file = queue.files.get()?.find(index).filter(|file| !file.is_mapped())?;
        let (first, end) = (wanted.start.max(file.base()), wanted.end.min(file.end()).min(queue.indexes().end));
        let unit_len = queue.unit_len();
        let mut bytes = vec![0; usize::try_from(end - first).ok()? * unit_len].into_boxed_slice();
        file.peek(first, &mut bytes).ok()?;
        Some(EntryBlock { first, unit_len, bytes })
    }

    fn get(&self, index: i64) -> Option<Entry> {
        Entry::decode(index, self.bytes.chunks_exact(self.unit_len).nth(usize::try_from(index - self.first).ok()?)?)
    }
}
