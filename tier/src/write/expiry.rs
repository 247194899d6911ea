//! Retention in two steps: a commit moves the horizons, and later a sweep deletes the objects behind them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, TierConfig};
use futures_util::future::try_join_all;
use store::lmq::is_lmq;
use store::{DeletionReason, Store};

use crate::error::Result;
use crate::format::{Header, Horizons, Manifest, Node, ObjectId};
use crate::read::Catalog;

const PARALLEL_NODES: usize = 16;

/// The retention times by the present settings.
pub(crate) struct Retention {
    pub(crate) default: Duration,
    keeps_unread: bool,
    pub(crate) topics: Vec<(String, Duration)>,
}

/// Tells a retention time that was removed from one that was lost with the store.
pub(crate) struct SeenRetentions {
    topics: HashSet<String>,
    log_end_at_startup: u64,
}

impl SeenRetentions {
    pub(crate) fn new(store: &Store) -> SeenRetentions {
        SeenRetentions { topics: HashSet::new(), log_end_at_startup: store.log_range().end }
    }

    /// Notes the present settings, and forgets the topics of which a commit knows nothing.
    pub(crate) fn update(&mut self, store: &Store, manifest: &Manifest) {
        self.topics.retain(|topic| manifest.horizons.topics.contains_key(topic));
        self.topics.extend(store.topic_retentions().into_iter().map(|(topic, _)| topic));
    }

    /// The present settings. Nothing expires of a topic whose own time this broker has never known.
    pub(crate) fn retention(&mut self, store: &Store, config: &TierConfig, manifest: &Manifest) -> Retention {
        self.update(store, manifest);
        let is_deleted =
            |topic| store.deletions().topic(topic).is_some_and(|it| it.log_offset >= self.log_end_at_startup);
        let horizons = &manifest.horizons;
        let unknown = horizons.topics.iter().filter(|(topic, offset)| {
            **offset <= horizons.default && !self.topics.contains(*topic) && !is_deleted(topic)
        });
        let mut topics = store.topic_retentions();
        for (topic, _) in unknown {
            tracing::warn!(
                topic,
                "the topic has lost its retention time: nothing expires until you set it or delete the topic"
            );
            topics.push((topic.clone(), Duration::MAX));
        }
        Retention { default: store.retention_time(), keeps_unread: keeps_unread(store, config), topics }
    }
}

/// Whether nobody has stated the default retention time, so that it spares unread messages.
pub(crate) fn keeps_unread(store: &Store, config: &TierConfig) -> bool {
    !store.is_retention_time_stated() && !config.is_stated("tieredStoreFileReservedTime")
}

/// The store time before which messages have expired at `now` (ms).
pub(crate) fn cutoff(now: i64, retention: Duration) -> i64 {
    now.saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX))
}

/// Moves the horizons of the commit `next` past the spans that have expired, and past the purged messages.
pub(crate) async fn advance(
    catalog: &Catalog,
    next: &mut Manifest,
    retention: Retention,
    store: &Arc<Store>,
) -> Result<()> {
    let now = store.expiry_time();
    let gate = store.retention_gate();
    let mut first_retained = HashMap::new();
    for time in retention.topics.iter().map(|(_, time)| *time).chain([retention.default]) {
        if let std::collections::hash_map::Entry::Vacant(slot) = first_retained.entry(time) {
            slot.insert(first_since(catalog, cutoff(now, time), u64::MAX).await?);
        }
    }
    let old = &catalog.manifest.horizons;
    let mut default = first_retained[&retention.default];
    if default > old.default && retention.keeps_unread {
        let (store, end) = (store.clone(), default);
        let needed = tokio::task::spawn_blocking(move || first_unread(&store, end)).await.unwrap_or(0);
        default = first_since(catalog, cutoff(now, retention.default), needed).await?;
    }
    if default > old.default.max(gate.released()) {
        // Messages that are not due yet have the default retention time.
        gate.request(default);
        default = first_since(catalog, cutoff(now, retention.default), gate.released()).await?;
    }
    let default = default.max(old.default);
    // A topic that has lost its own retention time keeps its horizon until the default one has caught up.
    let mut topics: BTreeMap<_, _> = old.topics.clone().into_iter().filter(|(_, offset)| *offset > default).collect();
    for (topic, time) in retention.topics {
        let horizon = old.of(&topic).max(first_retained[&time]);
        topics.insert(topic, horizon);
    }
    for (topic, purge) in store.deletions().purges_after(0) {
        if (default + 1..=next.end).contains(&purge.log_offset) {
            let horizon = topics.entry(topic).or_default();
            *horizon = purge.log_offset.max(*horizon);
        }
    }
    let new = Horizons::new(default, topics);
    let passed = old.topics.keys().chain(new.topics.keys()).map(|topic| old.of(topic)..new.of(topic));
    next.unswept = joined(passed.chain(std::iter::once(old.default..default)).chain(next.unswept.clone()).collect());
    next.horizons = new;
    Ok(())
}

/// Returns the log offset of the first unread message or pending dead letter, or else `end`.
fn first_unread(store: &Store, end: u64) -> u64 {
    let gate = store.retention_gate();
    let end = gate.first_needed(DeletionReason::Age).map_or(end, |needed| needed.start.min(end));
    gate.relocate_dead_letters(end, DeletionReason::Age).map_or_else(|needed| needed.start, |()| end)
}

/// The start of the first span with a record that was stored at or after a time, or that lies after `released`. Opens only summaries.
async fn first_since(catalog: &Catalog, time: i64, released: u64) -> Result<u64> {
    let (mut nodes, mut end) = (catalog.manifest.nodes.clone(), catalog.manifest.end);
    loop {
        let is_retained =
            |node: &&Node| (node.max_time >= time || node.end > released) && node.end > catalog.manifest.start();
        let Some(&node) = nodes.iter().find(is_retained) else { return Ok(end) };
        if node.level == 0 {
            return Ok(node.start);
        }
        let summary = match catalog.open(&[node], 0).await {
            // Its spans expire together with the last one.
            Err(error) if error.is_lasting() => None,
            opened => opened?.pop(),
        };
        let Some(summary) = summary else { return Ok(node.start) };
        (nodes, end) = (summary.children()?, node.end);
    }
}

fn joined(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        kept.end = if overlaps { kept.end.max(next.end) } else { kept.end };
        overlaps
    });
    ranges
}

/// Adds the deletions of topics within the uploaded log to a commit, so that no replica depends on its own list.
pub(crate) fn note_deletions(store: &Store, next: &mut Manifest) {
    let deletions = store.deletions();
    // A light queue begins at offset 0 again, which hides the deleted one.
    for topic in deletions.names().topics.into_iter().filter(|topic| !is_lmq(topic)) {
        if let Some(deletion) = deletions.topic(&topic).filter(|deletion| deletion.log_offset <= next.end) {
            let offset = next.deletions.entry(topic).or_default();
            *offset = deletion.log_offset.max(*offset);
        }
    }
    next.deletions.retain(|topic, offset| *offset > next.horizons.of(topic));
}

/// Deletes the expired objects in the unswept ranges. An interrupted sweep can be repeated.
pub(crate) async fn sweep(catalog: &Catalog) -> Result<()> {
    let manifest = &catalog.manifest;
    let is_due = |node: &Node| manifest.unswept.iter().any(|range| range.start < node.end && node.start < range.end);
    delete_where(catalog, is_due, manifest).await
}

/// Deletes the objects that have expired by the horizons of `rules`, in the nodes that `is_due` accepts. A node's index
/// goes last, because it lists the rest.
pub(crate) async fn delete_where(catalog: &Catalog, is_due: impl Fn(&Node) -> bool, rules: &Manifest) -> Result<()> {
    let due = |nodes: &[Node]| nodes.iter().copied().filter(&is_due).collect::<Vec<_>>();
    // Each entry has nodes whose indexes are deleted when none of their children remains.
    let mut stack = vec![(Vec::new(), due(&catalog.manifest.nodes))];
    while let Some((parents, children)) = stack.last_mut() {
        if children.is_empty() {
            let expired = parents.iter().filter(|node: &&Node| node.end <= rules.start());
            delete_all(catalog, expired.map(Node::index).collect()).await?;
            stack.pop();
        } else {
            let nodes: Vec<_> = children.drain(..children.len().min(PARALLEL_NODES)).collect();
            let children = try_join_all(nodes.iter().map(|node| delete_data(catalog, node, rules))).await?;
            stack.push((nodes, due(&children.concat())));
        }
    }
    Ok(())
}

/// Deletes the expired data objects of a node, and returns its children.
async fn delete_data(catalog: &Catalog, node: &Node, rules: &Manifest) -> Result<Vec<Node>> {
    let header = match catalog.cache.load::<Header>(node.index(), node.header).get().await {
        // An earlier sweep has deleted it. What a corrupt one lists stays in the bucket.
        Err(error) if error.is_corruption() => return Ok(Vec::new()),
        header => header?,
    };
    let expired = (0..).zip(&header.objects).filter(|(_, object)| rules.has_expired(node, object));
    delete_all(catalog, expired.map(|(number, _)| node.data(number)).collect()).await?;
    Ok(header.children.iter().copied().filter(|child| child.level < node.level).collect())
}

async fn delete_all(catalog: &Catalog, objects: Vec<ObjectId>) -> Result<()> {
    let delete = |object: ObjectId| async move { catalog.cache.bucket.delete(&object.name()).await };
    try_join_all(objects.into_iter().map(delete)).await.map(drop)
}
