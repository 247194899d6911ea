//! Checksums over blocks of a queue's entries. Only memory has them, because Java's files have no room for any.
//!
//! A checksum is a hint: entries without a matching one are compared with their records, see `read/tags.rs`. So a
//! restart, a truncation or a repair needs no update here.
//!
//! Threads: the queue's writer takes the lock once for each block.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Queue;
use crate::unit::Unit;

/// The number of queue offsets in a block.
const BLOCK_LEN: i64 = 1024;

/// Covers the log offsets and tags codes from the start of a block up to some entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checksum(u64);

impl Checksum {
    /// Adds the next unit. Each step is a bijection, so one changed field always changes the result.
    #[inline]
    pub(crate) fn with(self, unit: Unit) -> Checksum {
        const ODD_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
        let mixed = (self.0.rotate_left(29) ^ !unit.tags_code.cast_unsigned()).wrapping_mul(ODD_MULTIPLIER);
        Checksum(mixed.wrapping_add(unit.phys.cast_unsigned()))
    }
}

/// The checksums of one queue.
#[derive(Debug, Default)]
pub(super) struct BlockChecksums {
    /// The checksum of the block that is being written.
    last: AtomicU64,
    /// The blocks that are complete or were read, by their first offset.
    blocks: Mutex<BTreeMap<i64, BlockState>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct BlockState {
    checksum: Checksum,
    verified_end: i64,
}

/// What is known about a block.
pub(crate) struct Block {
    pub(crate) offsets: Range<i64>,
    pub(crate) checksum: Checksum,
    /// The entries of the block before this offset are verified.
    pub(crate) verified_end: i64,
}

impl Queue {
    /// Adds the units that were written from an offset on. The caller holds the writer's lock.
    #[inline]
    pub(super) fn add_to_checksums(&self, mut offset: i64, units: impl IntoIterator<Item = Unit>) {
        let mut checksum = Checksum(self.checksums.last.load(Ordering::Relaxed));
        for unit in units {
            checksum = checksum.with(unit);
            offset += 1;
            if offset % BLOCK_LEN == 0 {
                let complete = BlockState { checksum: std::mem::take(&mut checksum), verified_end: 0 };
                self.change_block(offset - BLOCK_LEN, |state| *state = complete);
            }
        }
        self.checksums.last.store(checksum.0, Ordering::Release);
    }

    /// Returns the block that contains an offset.
    pub(crate) fn block(&self, offset: i64) -> Block {
        let (start, last) = (offset - offset % BLOCK_LEN, Checksum(self.checksums.last.load(Ordering::Acquire)));
        let state = self.checksums.blocks.lock().get(&start).copied().unwrap_or_default();
        let checksum = if state.checksum == Checksum::default() { last } else { state.checksum };
        Block { offsets: start..start.saturating_add(BLOCK_LEN), checksum, verified_end: state.verified_end }
    }

    /// Notes that the entries of a block are intact before `end`.
    pub(crate) fn set_verified(&self, block: &Block, end: i64) {
        self.change_block(block.offsets.start, |state| state.verified_end = end);
    }

    /// Changes a block, and drops those that have expired.
    #[cold]
    fn change_block(&self, start: i64, change: impl FnOnce(&mut BlockState)) {
        let (mut blocks, expired) = (self.checksums.blocks.lock(), self.min_stored_offset() - BLOCK_LEN);
        change(blocks.entry(start).or_default());
        while let Some(first) = blocks.first_entry().filter(|first| *first.key() <= expired) {
            first.remove();
        }
    }
}
