//! Downloads the blocks that consumers will want. A reader meets any error by itself.

use store::unit::Entry;

use super::cache::ReadAhead;
use super::catalog::{Catalog, Loaded, QueueId, Run};
use crate::format::{Block, Location, Records};

/// Of a queue at most this many runs of entries are looked up.
const MAX_RUNS: usize = 16;
/// The blocks that begin in such a part of an object take one request.
const WINDOW_BYTES: u64 = 4 << 20;
const READ_AHEAD_WINDOWS: usize = 3;
/// After this many blocks of other queues, a whole topic is taken to be read.
const MIN_CACHED_BLOCKS: usize = 4;

/// Reads ahead of a queue's entry: up to `bytes` of that queue, or else the next queues.
pub(super) fn after(catalog: &Catalog, queue: &QueueId, run: &Run, entry: &Entry, bytes: u64) {
    let Some(blocks) = next_queues(catalog, run, entry).filter(|_| bytes > 0) else {
        return same_queue(catalog, queue, entry.offset, bytes);
    };
    let window = |block: &Block| (block.object, block.extent.position / WINDOW_BYTES);
    for blocks in blocks.chunk_by(|left, right| window(left) == window(right)).take(READ_AHEAD_WINDOWS) {
        start(catalog, ReadAhead::NextQueues, &run.span, blocks);
    }
}

fn same_queue(catalog: &Catalog, queue: &QueueId, mut offset: i64, mut bytes: u64) {
    if !catalog.cache.may_read_ahead(ReadAhead::SameQueue) {
        return;
    }
    let (runtime, catalog, queue) = (&catalog.cache.runtime, catalog.clone(), queue.clone());
    runtime.spawn(async move {
        for _ in 0..MAX_RUNS {
            let run = catalog.entries(&queue, offset).await.ok()??;
            for entries in run.entries().chunk_by(|left, right| Location::of(left).block == Location::of(right).block) {
                let block = run.span.header.blocks.get(Location::of(&entries[0]).block as usize)?;
                bytes = bytes.checked_sub(entries.iter().map(|entry| entry.unit.size.max(0) as u64).sum())?;
                start(&catalog, ReadAhead::SameQueue, &run.span, &[*block]);
            }
            offset = run.entries().last()?.next_offset();
        }
        Some(())
    });
}

/// The blocks from that of an entry on, if those of the queues before it are being read.
fn next_queues<'a>(catalog: &Catalog, run: &'a Run, entry: &Entry) -> Option<&'a [Block]> {
    let (earlier, later) = run.span.header.blocks.split_at_checked(Location::of(entry).block as usize)?;
    let (object, earlier) = (run.span.node.data(later.first()?.object), earlier.last_chunk::<MIN_CACHED_BLOCKS>()?);
    let is_wanted = run.is_from_start()
        && Location::of(entry).block == Location::of(run.entries().first()?).block
        && catalog.cache.may_read_ahead(ReadAhead::NextQueues)
        && catalog.cache.has_all(object, earlier.iter().map(|block| block.extent));
    is_wanted.then_some(later)
}

/// The blocks belong to one object.
fn start(catalog: &Catalog, kind: ReadAhead, span: &Loaded, blocks: &[Block]) {
    let number = blocks.first().map_or(0, |block| block.object);
    if span.header.objects.get(number as usize).is_some_and(|it| !catalog.manifest.has_expired(&span.node, it)) {
        catalog.cache.read_ahead::<Records>(kind, span.node.data(number), blocks.iter().map(|it| it.extent).collect());
    }
}
