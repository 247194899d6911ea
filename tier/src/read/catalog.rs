//! Finds messages in the tree of index objects, by queue or by log offset.
//!
//! A commit lists the roots. A summary has up to 16 children, so a petabyte is six levels deep, and only the pages on
//! the way to a message are downloaded.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use store::RecordSlice;
use store::lmq::is_lmq;
use store::record::RecordView;
use store::unit::Entry;

use super::cache::{Cache, Load, Retries};
use crate::error::{Error, Result};
use crate::format::{
    EntryPage, Extent, Header, Manifest, Node, ObjectId, PairPage, PairTable, Part, QueuePage, Records,
};

/// The catalog as of one commit.
#[derive(Clone)]
pub(crate) struct Catalog {
    pub(crate) cache: Arc<Cache>,
    pub(crate) manifest: Arc<Manifest>,
}

#[derive(Clone, Debug, Hash)]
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
    pub(super) page_number: usize,
    rows: Range<usize>,
    /// The number of earlier entries of the queue in the page.
    skipped: usize,
}

impl Run {
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.page.0[self.rows.start + self.skipped..self.rows.end]
    }

    /// Returns the entries including the skipped ones. There is at least one.
    pub(super) fn all_entries(&self) -> &[Entry] {
        &self.page.0[self.rows.clone()]
    }

    /// Returns the queue offset after the last entry.
    pub(super) fn end(&self) -> i64 {
        self.page.0[self.rows.end - 1].next_offset()
    }

    /// Whether it follows another queue in its page. It then has all entries of its own queue in the span.
    pub(super) fn follows_other_queue(&self) -> bool {
        self.rows.start > 0
    }

    /// Whether its page shares no queue with an adjacent page. Then, too, the run has all entries of its queue in the span.
    pub(super) fn is_unsplit(&self) -> bool {
        let pages = &self.span.header.entry_pages[self.page_number.saturating_sub(1)..=self.page_number];
        pages.iter().all(|page| (page.len as usize) < EntryPage::MAX_ROWS * EntryPage::ROW_BYTES)
    }
}

/// Which message of a queue a lookup wants.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    /// The first one that ends after a queue offset.
    Offset(i64),
    /// The first one that was stored at or after a time (ms).
    Time(i64),
}

/// A node whose table of queues cannot be read.
pub(super) struct Unreadable {
    max_time: i64,
    error: Error,
}

/// A part of a queue with its node.
pub(super) type Located = std::result::Result<(Loaded, Part), Unreadable>;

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

    /// Where a block of a span is; `None` if its object has expired.
    pub(super) fn locate_block(&self, span: &Loaded, number: u32) -> Result<Option<(ObjectId, Extent)>> {
        let block = span.header.blocks.get(number as usize).ok_or_else(|| span.corrupt())?;
        let object = span.header.objects.get(block.object as usize).ok_or_else(|| span.corrupt())?;
        Ok((!self.manifest.has_expired(&span.node, object)).then(|| (span.node.data(block.object), block.extent)))
    }

    /// A block of a span; `None` if its object has expired.
    pub(crate) fn block(&self, span: &Loaded, number: u32) -> Result<Option<Load<Records>>> {
        Ok(self.locate_block(span, number)?.map(|(object, extent)| self.cache.load(object, extent)))
    }

    /// The blocks of a span that have not expired.
    pub(crate) fn blocks(&self, span: &Loaded) -> Result<Vec<Load<Records>>> {
        let blocks = (0..span.header.blocks.len() as u32).filter_map(|it| self.locate_block(span, it).transpose());
        Ok(self.cache.load_all(&blocks.collect::<Result<Vec<_>>>()?))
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
        let Some((span, part)) = self.find(queue, Wanted::Offset(offset)).await? else { return Ok(None) };
        self.run(span, part, |entry| entry.next_offset() > offset).await.map(Some)
    }

    /// The offset of the first message of a queue that was stored at or after a time (ms).
    pub(crate) async fn first_since(&self, queue: &QueueId, time: i64) -> Result<Option<i64>> {
        let Some((span, part)) = self.find(queue, Wanted::Time(time)).await? else { return Ok(None) };
        if span.node.min_time >= time {
            return Ok(Some(part.first));
        }
        Ok(Some(self.run(span, part, |entry| entry.store_timestamp >= time).await?.entries()[0].offset))
    }

    /// The offset of the first message of a queue that has not expired.
    pub(crate) async fn min_offset(&self, queue: &QueueId) -> Result<Option<i64>> {
        Ok(self.find(queue, Wanted::Offset(0)).await?.map(|(_, part)| part.first))
    }

    async fn run(&self, span: Loaded, part: Part, is_first: impl Fn(&Entry) -> bool) -> Result<Run> {
        let extent = span.header.entry_pages.get(part.target as usize).ok_or_else(|| span.corrupt())?;
        let page = self.cache.load::<EntryPage>(span.node.index(), *extent).get().await?;
        let rows = part.first_row as usize..part.end_row as usize;
        let skipped = page.0.get(rows.clone()).and_then(|entries| entries.iter().position(is_first));
        let skipped = skipped.ok_or_else(|| span.corrupt())?;
        Ok(Run { span, page, page_number: part.target as usize, rows, skipped })
    }

    /// The part of a queue in a span that has a message. It fails only for an unreadable node that may have the message.
    pub(super) async fn find(&self, queue: &QueueId, wanted: Wanted) -> Result<Option<(Loaded, Part)>> {
        match self.find_with(queue, wanted, Retries::Skip).await {
            Err(_) => self.find_with(queue, wanted, Retries::Await).await,
            found => found,
        }
    }

    async fn find_with(&self, queue: &QueueId, wanted: Wanted, retries: Retries) -> Result<Option<(Loaded, Part)>> {
        let mut stack = self.parts(&self.manifest.nodes, queue, retries).await;
        stack.reverse();
        // The wanted message is at `lowest` or after it.
        let (mut lowest, mut suspect) = (if let Wanted::Offset(offset) = wanted { offset } else { 0 }, None);
        while let Some(located) = stack.pop() {
            let (loaded, part) = match (located, wanted) {
                (Ok(located), _) => located,
                (Err(node), Wanted::Time(time)) if node.max_time < time => continue,
                (Err(node), _) => {
                    suspect = Some(node.error);
                    continue;
                }
            };
            if let Some(error) = suspect.take().filter(|_| part.first > lowest) {
                return Err(error);
            }
            let is_wanted = match wanted {
                Wanted::Offset(offset) => part.end > offset,
                Wanted::Time(time) => part.max_time >= time,
            };
            if !is_wanted {
                lowest = lowest.max(part.end);
            } else if loaded.node.level > 0 {
                lowest = lowest.max(part.first);
                stack.extend(self.parts(&[loaded.child(part.target)?], queue, retries).await.into_iter().rev());
            } else {
                // No commit lists the deletion of a light queue. Only a later node tells that it has begun again.
                let later = stack.into_iter().find_map(Located::err).filter(|_| is_lmq(&queue.topic));
                return later.map_or(Ok(Some((loaded, part))), |node| Err(node.error));
            }
        }
        suspect.map_or(Ok(None), Err)
    }

    /// The parts of a queue in consecutive nodes, without those of an earlier queue of the same name.
    pub(super) fn parts<'a>(
        &'a self,
        nodes: &[Node],
        queue: &'a QueueId,
        retries: Retries,
    ) -> BoxFuture<'a, Vec<Located>> {
        let start = self.manifest.start_of(&queue.topic);
        let of_node = |node: Node| {
            self.parts_in(node, queue, start, retries).map(move |parts| {
                parts.unwrap_or_else(|error| vec![Err(Unreadable { max_time: node.max_time, error })])
            })
        };
        let nodes = nodes.iter().copied().filter(|node| node.end > start.max(self.manifest.start()));
        let join = |of_nodes: Vec<Vec<Located>>| {
            let (mut parts, mut last) = (Vec::new(), None);
            for located in of_nodes.into_iter().flatten() {
                if let Ok((_, part)) = &located
                    && last.replace(*part).is_some_and(|earlier| part.restarts_after(&earlier))
                {
                    parts.clear();
                }
                parts.push(located);
            }
            parts
        };
        join_all(nodes.map(of_node)).map(join).boxed()
    }

    async fn parts_in(&self, node: Node, queue: &QueueId, start: u64, retries: Retries) -> Result<Vec<Located>> {
        let loaded = Loaded { node, header: self.cache.load(node.index(), node.header).get_with(retries).await? };
        let Some(table) = &loaded.header.queues else {
            return Ok(self.parts(&loaded.children()?, queue, retries).await);
        };
        let Some(extent) = table.page_of(&queue.topic, queue.id) else { return Ok(Vec::new()) };
        let page = self.cache.load::<QueuePage>(node.index(), extent).get_with(retries).await?;
        let parts = page.parts(&queue.topic, queue.id).iter().filter(|part| part.log_end > start);
        Ok(parts.map(|part| Ok((loaded.clone(), *part))).collect())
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
