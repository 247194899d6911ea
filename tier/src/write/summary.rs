//! Builds a summary: an index object that tells which of its children have a queue or a key.

use std::collections::BTreeMap;
use std::ops::Range;

use super::NewNode;
use crate::error::Result;
use crate::format::{IndexWriter, Manifest, Node, PairPage, Part, QueuePage, QueueRow};
use crate::read::{Catalog, Loaded};

pub(crate) const CHILDREN_PER_SUMMARY: usize = 16;
/// A table of a summary is left out if it would take more than this share of the cache's capacity.
const MEMORY_DIVISOR: usize = 2;
/// Keys do not collapse as queues do: each level copies them all.
const MAX_KEY_BYTES: usize = 4 << 20;
const QUEUE_OVERHEAD_BYTES: usize = 256;
const PARALLEL_PAGES: usize = 32;

type Queues = BTreeMap<(String, i32), Vec<Part>>;

/// The first roots that should become the children of a summary.
pub(crate) fn due(manifest: &Manifest) -> Option<Range<usize>> {
    let is_one_rank = |nodes: &[Node]| nodes.iter().all(|node| node.rank() == nodes[0].rank());
    manifest.nodes.windows(CHILDREN_PER_SUMMARY).position(is_one_rank).map(|first| first..first + CHILDREN_PER_SUMMARY)
}

/// Builds the summary of consecutive roots, for the commit `next`.
pub(crate) async fn build(catalog: &Catalog, next: &Manifest, children: &[Node]) -> Result<NewNode> {
    let mut index = IndexWriter::default();
    match add_tables(catalog, children, &mut index).await {
        // Readers then meet the corrupt child only if they need it.
        Err(error) if error.is_lasting() => tracing::error!(%error, "a summary is written without its tables"),
        added => added?,
    }
    index.header.children = children.to_vec();
    let (index, header) = index.finish();
    let node = children.iter().fold(Node { header, is_merged: false, ..children[0] }, |node, child| Node {
        sequence: next.sequence,
        attempt: next.attempt,
        level: child.rank() + 1,
        end: child.end,
        min_time: node.min_time.min(child.min_time),
        max_time: node.max_time.max(child.max_time),
        ..node
    });
    Ok(NewNode { node, row_counts: Default::default(), index, data: Vec::new() })
}

async fn add_tables(catalog: &Catalog, children: &[Node], index: &mut IndexWriter) -> Result<()> {
    let opened = catalog.open(children, 0).await?;
    // Expired children come first, and are not opened.
    let numbered: Vec<_> = ((children.len() - opened.len()) as u32..).zip(opened).collect();
    if let Some(queues) = queues(catalog, &numbered).await? {
        let rows = queues.into_iter().map(|((topic, id), parts)| QueueRow { topic, id, parts });
        index.header.queues = Some(index.queue_table(rows));
    }
    if let Some(keys) = keys(catalog, &numbered).await? {
        index.header.keys = Some(index.pair_table(keys));
    }
    Ok(())
}

async fn queues(catalog: &Catalog, children: &[(u32, Loaded)]) -> Result<Option<Queues>> {
    let (mut queues, mut memory) = (Queues::new(), 0);
    for (number, Loaded { node, header }) in children {
        let Some(table) = &header.queues else { return Ok(None) };
        for pages in table.pages.chunks(PARALLEL_PAGES) {
            let loads: Vec<_> =
                pages.iter().map(|it| catalog.cache.load::<QueuePage>(node.index(), it.extent)).collect();
            for load in loads {
                for row in &load.get().await?.rows {
                    let Some(part) = collapsed(&row.parts, *number) else { continue };
                    let parts = queues.entry((row.topic.clone(), row.id)).or_default();
                    memory += 2 * size_of::<Part>()
                        + if parts.is_empty() { QUEUE_OVERHEAD_BYTES + row.topic.len() } else { 0 };
                    if parts.last().is_some_and(|earlier| part.restarts_after(earlier)) {
                        parts.clear();
                    }
                    parts.push(part);
                }
            }
            if memory > catalog.cache.capacity / MEMORY_DIVISOR {
                return Ok(None);
            }
        }
    }
    Ok(Some(queues))
}

/// One part for all that a child has of a queue.
fn collapsed(parts: &[Part], child: u32) -> Option<Part> {
    let (first, last) = (parts.first()?, parts.last()?);
    let max_time = parts.iter().map(|part| part.max_time).max()?;
    Some(Part { first: first.first, max_time, target: child, first_row: 0, end_row: 0, ..*last })
}

async fn keys(catalog: &Catalog, children: &[(u32, Loaded)]) -> Result<Option<Vec<u64>>> {
    let bytes: Option<usize> = children.iter().map(|(_, child)| Some(child.header.keys.as_ref()?.bytes())).sum();
    if bytes.is_none_or(|bytes| bytes > MAX_KEY_BYTES) {
        return Ok(None);
    }
    let mut loads = Vec::new();
    for (number, Loaded { node, header }) in children {
        let pages = header.keys.iter().flat_map(|table| &table.pages);
        loads.extend(pages.map(|page| (*number, catalog.cache.load::<PairPage>(node.index(), page.extent))));
    }
    let mut pairs = Vec::new();
    for (number, load) in loads {
        pairs.extend(load.get().await?.pairs_from(0).map(|(hash, _)| PairPage::join(hash, number)));
    }
    Ok(Some(pairs))
}
