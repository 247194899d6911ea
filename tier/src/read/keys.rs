//! Finds messages by key or tag.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use store::RecordSlice;
use store::record::RecordView;
use store::remote::KeySearch;

use super::catalog::{Catalog, Loaded};
use crate::error::{Error, Result};
use crate::format::{Node, Records};

/// A search from one end of its time range opens at most this many nodes and blocks.
const MAX_VISITS: usize = 1024;
const PARALLEL_BLOCKS: usize = 32;
/// The local index keeps times in seconds, and clients rely on that (ms).
const TIME_TOLERANCE: i64 = 1000;

#[derive(Clone, Copy)]
enum Order {
    NewestFirst,
    OldestFirst,
}

/// Whether a search has seen its whole range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    Complete,
    Partial,
}

/// A node that may have the key, with the blocks or children that may.
type Candidate = (Loaded, Vec<u32>);

#[derive(Default)]
struct Found {
    records: BTreeMap<u64, RecordSlice>,
    /// Why an object was skipped.
    error: Option<Error>,
}

impl Found {
    fn readable<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.error = Some(error)).ok()
    }
}

impl Catalog {
    /// The newest records with a key. If the range is too wide, its oldest part is searched too: a query by message id
    /// begins at the message's time. An unreadable object fails a search that is strict or finds nothing.
    pub(super) async fn search(&self, search: &KeySearch) -> Result<(Vec<RecordSlice>, Coverage)> {
        let mut found = Found::default();
        let coverage = self.search_in(Order::NewestFirst, search, &mut found).await?;
        if coverage == Coverage::Partial {
            self.search_in(Order::OldestFirst, search, &mut found).await?;
        }
        match found.error {
            Some(error) if search.is_strict || found.records.is_empty() => Err(error),
            _ => Ok((found.records.into_values().collect(), coverage)),
        }
    }

    async fn search_in(&self, order: Order, search: &KeySearch, found: &mut Found) -> Result<Coverage> {
        let log = search.log.start.max(self.manifest.start_of(&search.topic))..search.log.end;
        let time = search.time.start().saturating_sub(TIME_TOLERANCE)..search.time.end().saturating_add(TIME_TOLERANCE);
        let is_in_range = |node: &Node| {
            node.start < log.end && node.end > log.start && node.min_time < time.end && node.max_time >= time.start
        };
        let is_wanted = |view: &RecordView<'_>| {
            log.contains(&view.phys_offset().cast_unsigned())
                && time.contains(&view.store_timestamp())
                && search.matches(view.bytes())
        };
        let (mut nodes, mut stack, mut visits) = (self.manifest.nodes.clone(), Vec::new(), 0);
        while found.records.len() < search.max {
            nodes.retain(is_in_range);
            visits += nodes.len();
            if let Order::OldestFirst = order {
                nodes.reverse();
            }
            let candidates = join_all(nodes.drain(..).map(|node| self.candidate(node, search.hash()))).await;
            stack.extend(candidates.into_iter().filter_map(|candidate| found.readable(candidate)?));
            if stack.is_empty() {
                break;
            } else if visits > MAX_VISITS {
                return Ok(Coverage::Partial);
            }
            if let Some((summary, children)) = stack.pop_if(|(loaded, _)| loaded.node.level > 0) {
                nodes = children.into_iter().map(|number| summary.child(number)).collect::<Result<_>>()?;
                continue;
            }
            let mut blocks = Vec::new();
            while found.records.len() + blocks.len() < search.max
                && let Some((span, numbers)) = stack.pop_if(|(loaded, _)| loaded.node.level == 0)
            {
                for number in numbers {
                    blocks.extend(self.locate_block(&span, number)?);
                }
            }
            visits += blocks.len();
            for blocks in blocks.chunks(PARALLEL_BLOCKS) {
                for load in self.cache.load_all::<Records>(blocks) {
                    let Some(block) = found.readable(load.get().await) else { continue };
                    for (offset, record) in block.matching(is_wanted) {
                        // A copy, so that the result keeps no block alive.
                        found.records.insert(offset, RecordSlice::downloaded(record.to_vec().into()));
                        if found.records.len() > search.max {
                            found.records.pop_first();
                        }
                    }
                }
            }
        }
        Ok(Coverage::Complete)
    }

    async fn candidate(&self, node: Node, hash: u32) -> Result<Option<Candidate>> {
        let Some(loaded) = self.open(&[node], 0).await?.pop() else { return Ok(None) };
        let targets = match &loaded.header.keys {
            Some(table) => self.values(&node, table, hash).await?,
            None => (0..loaded.header.children.len() as u32).collect(),
        };
        Ok(Some((loaded, targets)))
    }
}
