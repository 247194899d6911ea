//! Finds messages in the tree of index objects, by queue or by log offset.
//!
//! A commit lists the roots. A summary has up to 16 children, so a petabyte is six levels deep, and only the pages on
//! the way to a message are downloaded.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use store::RecordSlice;
use store::record::RecordView;
use store::unit::Entry;

use super::cache::{Cache, Load};
use crate::error::{Error, Result};
use crate::format::{EntryPage, Header, Manifest, Node, PairPage, PairTable, Part, QueuePage, Records};

/// The catalog as of one commit.
#[derive(Clone)]
pub(crate) struct Catalog {
    pub(crate) cache: Arc<Cache>,
    pub(crate) manifest: Arc<Manifest>,
}

#[derive(Clone, Debug)]
pub(crate) struct QueueId {
    pub(crate) topic: Arc<str>,
    pub(crate) id: i32,
}

impl QueueId {
    pub(crate) fn of(queue: &store::Queue) -> QueueId {
        QueueId { topic: queue.topic().into(), id: queue.id() }
    }
}

/// A node with its header.
#[derive(Clone)]
pub(crate) struct Loaded {
    pub(crate) node: Node,
    pub(crate) header: Arc<Header>,
}

impl Loaded {
    /// For a header that contradicts a page.
    pub(crate) fn corrupt(&self) -> Error {
        Error::Corrupt(self.node.index().name())
    }

    /// A child whose level is not lower could lead a search in a circle.
    pub(super) fn child(&self, number: u32) -> Result<Node> {
        let child = self.header.children.get(number as usize).filter(|child| child.level < self.node.level);
        child.copied().ok_or_else(|| self.corrupt())
    }

    pub(crate) fn children(&self) -> Result<Vec<Node>> {
        (0..self.header.children.len() as u32).map(|number| self.child(number)).collect()
    }
}

/// Consecutive entries of a queue in a span.
pub(crate) struct Run {
    pub(crate) span: Loaded,
    page: Arc<EntryPage>,
    rows: Range<usize>,
    /// The number of earlier entries of the queue in the page.
    skipped: usize,
}

impl Run {
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.page.0[self.rows.start + self.skipped..self.rows.end]
    }

    pub(super) fn is_from_start(&self) -> bool {
        self.skipped == 0
    }
}

impl Catalog {
    /// The headers of the nodes that end after a log offset. Those of earlier nodes may be deleted.
    pub(crate) async fn open(&self, nodes: &[Node], start: u64) -> Result<Vec<Loaded>> {
        let nodes = nodes.iter().filter(|node| node.end > start.max(self.manifest.start()));
        let loads: Vec<_> = nodes.map(|node| (*node, self.cache.load(node.index(), node.header))).collect();
        let mut opened = Vec::with_capacity(loads.len());
        for (node, load) in loads {
            opened.push(Loaded { node, header: load.get().await? });
        }
        Ok(opened)
    }

    /// The first span that `is_wanted` accepts, as well as all summaries above it.
    pub(crate) async fn span(&self, is_wanted: impl Fn(&Node) -> bool) -> Result<Option<Loaded>> {
        let mut stack: Vec<_> = self.manifest.nodes.iter().rev().copied().collect();
        while let Some(node) = stack.pop() {
            match if is_wanted(&node) { self.open(&[node], 0).await?.pop() } else { None } {
                Some(span) if node.level == 0 => return Ok(Some(span)),
                Some(summary) => stack.extend(summary.children()?.into_iter().rev()),
                None => {}
            }
        }
        Ok(None)
    }

    /// The first span that ends after a log offset.
    pub(crate) async fn span_from(&self, offset: u64) -> Result<Option<Loaded>> {
        self.span(|node| node.end > offset).await
    }

    /// The record that begins at a log offset, unless it has expired.
    pub(crate) async fn record(&self, offset: u64) -> Result<Option<RecordSlice>> {
        let Some(span) = self.span(|node| (node.start..node.end).contains(&offset)).await? else { return Ok(None) };
        let (table, key) = (span.header.offsets.as_ref().ok_or_else(|| span.corrupt())?, offset - span.node.start);
        let blocks = self.values(&span.node, table, u32::try_from(key).map_err(|_| span.corrupt())?).await?;
        let Some(block) = blocks.first().map(|number| self.block(&span, *number)).transpose()?.flatten() else {
            return Ok(None);
        };
        let is_wanted = |view: &RecordView<'_>| {
            view.phys_offset().cast_unsigned() == offset && self.manifest.start_of(view.topic()) <= offset
        };
        Ok(block.get().await?.matching(is_wanted).next().map(|(_, record)| record))
    }

    /// The values of a key in a table of a node.
    pub(super) async fn values(&self, node: &Node, table: &PairTable, key: u32) -> Result<Vec<u32>> {
        let mut values = Vec::new();
        for extent in table.pages_of(key) {
            let page = self.cache.load::<PairPage>(node.index(), extent).get().await?;
            values.extend(page.pairs_from(key).take_while(|pair| pair.0 == key).map(|pair| pair.1));
        }
        Ok(values)
    }

    /// A block of a span; `None` if its object has expired.
    pub(crate) fn block(&self, span: &Loaded, number: u32) -> Result<Option<Load<Records>>> {
        let block = span.header.blocks.get(number as usize).ok_or_else(|| span.corrupt())?;
        let object = span.header.objects.get(block.object as usize).ok_or_else(|| span.corrupt())?;
        let is_retained = !self.manifest.has_expired(&span.node, object);
        Ok(is_retained.then(|| self.cache.load(span.node.data(block.object), block.extent)))
    }

    /// The blocks of a span that have not expired.
    pub(crate) fn blocks(&self, span: &Loaded) -> Result<Vec<Load<Records>>> {
        (0..span.header.blocks.len() as u32).filter_map(|number| self.block(span, number).transpose()).collect()
    }

    /// The records in those blocks, by log offset.
    pub(crate) async fn records(&self, span: &Loaded) -> Result<BTreeMap<u64, RecordSlice>> {
        let mut records = BTreeMap::new();
        for block in self.blocks(span)? {
            records.extend(block.get().await?.matching(|_| true));
        }
        Ok(records)
    }

    /// The entries of a queue from the first one that ends after an offset.
    pub(crate) async fn entries(&self, queue: &QueueId, offset: i64) -> Result<Option<Run>> {
        self.run(queue, |part| part.end > offset, |entry| entry.next_offset() > offset).await
    }

    /// The offset of the first message of a queue that was stored at or after a time (ms).
    pub(crate) async fn first_since(&self, queue: &QueueId, time: i64) -> Result<Option<i64>> {
        let run = self.run(queue, |part| part.max_time >= time, |entry| entry.store_timestamp >= time).await?;
        Ok(run.and_then(|run| Some(run.entries().first()?.offset)))
    }

    /// The offset of the first message of a queue that has not expired.
    pub(crate) async fn min_offset(&self, queue: &QueueId) -> Result<Option<i64>> {
        Ok(self.find(queue, |_| true).await?.map(|(_, part)| part.first))
    }

    async fn run(
        &self,
        queue: &QueueId,
        has_first: impl Fn(&Part) -> bool,
        is_first: impl Fn(&Entry) -> bool,
    ) -> Result<Option<Run>> {
        let Some((span, part)) = self.find(queue, has_first).await? else { return Ok(None) };
        let extent = span.header.entry_pages.get(part.target as usize).ok_or_else(|| span.corrupt())?;
        let page = self.cache.load::<EntryPage>(span.node.index(), *extent).get().await?;
        let rows = part.first_row as usize..part.end_row as usize;
        let skipped = page.0.get(rows.clone()).and_then(|entries| entries.iter().position(is_first));
        let skipped = skipped.ok_or_else(|| span.corrupt())?;
        Ok(Some(Run { span, page, rows, skipped }))
    }

    /// The first part of a queue in a span that `is_wanted` accepts, as well as all parts of summaries above it.
    pub(super) async fn find(
        &self,
        queue: &QueueId,
        is_wanted: impl Fn(&Part) -> bool,
    ) -> Result<Option<(Loaded, Part)>> {
        let mut stack = self.parts(&self.manifest.nodes, queue).await?;
        stack.reverse();
        while let Some((loaded, part)) = stack.pop() {
            match (is_wanted(&part), loaded.node.level) {
                (false, _) => {}
                (true, 0) => return Ok(Some((loaded, part))),
                (true, _) => stack.extend(self.parts(&[loaded.child(part.target)?], queue).await?.into_iter().rev()),
            }
        }
        Ok(None)
    }

    /// The parts of a queue in consecutive nodes, without those of an earlier queue of the same name.
    async fn parts(&self, nodes: &[Node], QueueId { topic, id }: &QueueId) -> Result<Vec<(Loaded, Part)>> {
        let start = self.manifest.start_of(topic);
        let mut loads = Vec::new();
        for loaded in self.with_queue_tables(nodes, start).await? {
            if let Some(extent) = loaded.header.queues.as_ref().and_then(|table| table.page_of(topic, *id)) {
                loads.push((self.cache.load::<QueuePage>(loaded.node.index(), extent), loaded));
            }
        }
        let mut parts = Vec::<(Loaded, Part)>::new();
        for (load, loaded) in loads {
            for part in load.get().await?.parts(topic, *id).iter().filter(|part| part.log_end > start) {
                if parts.last().is_some_and(|(_, earlier)| part.restarts_after(earlier)) {
                    parts.clear();
                }
                parts.push((loaded.clone(), *part));
            }
        }
        Ok(parts)
    }

    /// As [`Catalog::open`], with the children in place of each summary that has no table of queues.
    pub(crate) async fn with_queue_tables(&self, nodes: &[Node], start: u64) -> Result<Vec<Loaded>> {
        let (mut stack, mut found) = (self.open(nodes, start).await?, Vec::with_capacity(nodes.len()));
        while let Some(loaded) = stack.pop() {
            match loaded.header.queues {
                Some(_) => found.push(loaded),
                None => stack.extend(self.open(&loaded.children()?, start).await?),
            }
        }
        found.reverse();
        Ok(found)
    }
}
