//! Downloads the pages that consumers will want. A reader meets any error by itself.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};

use super::cache::Retries;
use super::catalog::{Catalog, Loaded, QueueId, Run};
use super::streams::{self, Access, RUN_OVERHEAD_BYTES, Window};
use crate::format::{EntryPage, Extent, Location, Node, ObjectId, Part, Records};

/// A longer run is worth a request of its own.
const MAX_SHORT_RUN_BYTES: usize = 1 << 20;
/// After this many blocks of other queues, a whole topic is taken to be read.
const MIN_USED_BLOCKS: u32 = 4;
const MAX_NEXT_QUEUES_BLOCKS: u32 = 192;
const MAX_NEXT_QUEUES_BYTES: u32 = 12 << 20;
const NEXT_QUEUES_ENTRY_PAGES: usize = 16;

/// Starts the downloads for a window that begins in a run. All spans of the window are looked up concurrently.
pub(super) fn same_queue(catalog: &Catalog, queue: &QueueId, run: &Run, window: Window) {
    let Window { offsets, bytes, access } = window;
    // The block at each end of the window may reach beyond it.
    let budget = AtomicUsize::new(2 * bytes);
    let read_ahead = ReadAhead { catalog: catalog.clone(), queue: queue.clone(), offsets, access, budget };
    let first = run.entries().first().and_then(|entry| blocks(catalog, &run.span, [Location::of(entry).block]).next());
    let is_within_run = run.entries().last().is_some_and(|last| read_ahead.offsets.end <= last.next_offset());
    if is_within_run || first.is_some_and(|block| !catalog.cache.has(block)) {
        // The block that the reader is about to ask for shares this request.
        read_ahead.load_records(&run.span, run.entries().iter());
        read_ahead.budget.store(2 * bytes, Ordering::Relaxed);
    }
    if !is_within_run {
        catalog.cache.runtime.spawn(async move { read_ahead.visit(&read_ahead.catalog.manifest.nodes).await });
    }
}

/// Returns the blocks from that of a short run on, if those of the topic's queues before it are being read. Their number
/// grows with that of the used ones.
pub(super) fn next_queues(catalog: &Catalog, queue: &QueueId, run: &Run) -> Option<Vec<(ObjectId, Extent)>> {
    if queue.id == 0 || !run.follows_other_queue() || streams::cost(run) > MAX_SHORT_RUN_BYTES {
        return None;
    }
    let first = Location::of(&run.all_entries()[0]).block;
    let used = |count| catalog.cache.count_used(blocks(catalog, &run.span, first.saturating_sub(count)..first)) as u32;
    // Concurrent readers are in the middle of the nearest ones.
    if used(4 * MIN_USED_BLOCKS) < MIN_USED_BLOCKS {
        return None;
    }
    let later = blocks(catalog, &run.span, first..first.saturating_add(2 * used(MAX_NEXT_QUEUES_BLOCKS / 2)));
    let within_limit = later.scan(MAX_NEXT_QUEUES_BYTES, |bytes, block| {
        *bytes = bytes.checked_sub(block.1.len)?;
        Some(block)
    });
    Some(within_limit.collect())
}

/// Starts the downloads of [`next_queues`] when half of the blocks are missing, so that each request is large.
pub(super) fn start_next_queues(catalog: &Catalog, run: &Run, blocks: Vec<(ObjectId, Extent)>) {
    if blocks.get(blocks.len() / 2).is_some_and(|middle| !catalog.cache.has(*middle)) {
        // A wrong guess leaves room for the other readers.
        let limit = catalog.cache.read_ahead_capacity() / 2;
        let pages = run.span.header.entry_pages.iter().skip(run.page_number).take(NEXT_QUEUES_ENTRY_PAGES);
        catalog.cache.read_ahead::<EntryPage>(pages.map(|page| (run.span.node.index(), *page)).collect(), limit);
        catalog.cache.read_ahead::<Records>(blocks, limit);
    }
}

fn blocks(
    catalog: &Catalog,
    span: &Loaded,
    numbers: impl IntoIterator<Item = u32>,
) -> impl Iterator<Item = (ObjectId, Extent)> {
    let existing = numbers.into_iter().filter(|number| (*number as usize) < span.header.blocks.len());
    existing.filter_map(|number| catalog.locate_block(span, number).ok()?)
}

struct ReadAhead {
    catalog: Catalog,
    queue: QueueId,
    offsets: Range<i64>,
    access: Access,
    budget: AtomicUsize,
}

impl ReadAhead {
    fn visit<'a>(&'a self, nodes: &'a [Node]) -> BoxFuture<'a, ()> {
        let visit = async move {
            let mut parts =
                Vec::from_iter(self.catalog.parts(nodes, &self.queue, Retries::Skip).await.into_iter().flatten());
            parts.retain(|(_, part)| part.first < self.offsets.end && part.end > self.offsets.start);
            let targets = parts.chunk_by(|(left, _), (right, _)| left.node == right.node && left.node.level == 0);
            let visits: Vec<_> = targets.map(|parts| self.visit_target(parts)).collect();
            join_all(visits).await;
        };
        visit.boxed()
    }

    /// Visits the parts of one span, or the child of a summary's part.
    async fn visit_target(&self, parts: &[(Loaded, Part)]) -> Option<()> {
        let (loaded, first) = parts.first()?;
        self.spend(RUN_OVERHEAD_BYTES / 2)?;
        if loaded.node.level > 0 {
            self.visit(&[loaded.child(first.target).ok()?]).await;
            return Some(());
        }
        let locate = |part: &Part| Some((loaded.node.index(), *loaded.header.entry_pages.get(part.target as usize)?));
        let extents: Vec<_> = parts.iter().map_while(|(_, part)| locate(part)).collect();
        let mut pages = Vec::new();
        for load in self.catalog.cache.load_all::<EntryPage>(&extents) {
            pages.push(load.get().await.ok()?);
        }
        let rows = parts.iter().map(|(_, part)| part.first_row as usize..part.end_row as usize);
        self.load_records(loaded, pages.iter().zip(rows).filter_map(|(page, rows)| page.0.get(rows)).flatten());
        Some(())
    }

    fn load_records<'e>(&self, span: &Loaded, entries: impl Iterator<Item = &'e store::unit::Entry>) {
        if self.access == Access::Entries {
            return;
        }
        let wanted = entries.filter(|entry| self.offsets.contains(&entry.offset));
        let mut numbers: Vec<_> = wanted.map(|entry| Location::of(entry).block).collect();
        numbers.dedup();
        let blocks = blocks(&self.catalog, span, numbers).take_while(|(_, it)| self.spend(it.len as usize).is_some());
        self.catalog.cache.read_ahead::<Records>(blocks.collect(), self.catalog.cache.read_ahead_capacity());
    }

    fn spend(&self, bytes: usize) -> Option<usize> {
        self.budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |budget| budget.checked_sub(bytes)).ok()
    }
}
