//! The commands that change no commit and no message. The broker may be running.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use config::BrokerSetup;

use super::{say, time_text};
use crate::alignment::Conflict;
use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::format::{Extent, Node, ObjectId, Records};
use crate::java::JavaTier;
use crate::read::{Catalog, Loaded};
use crate::{commits, probe};

const BATCH_BYTES: u64 = 32 << 20;

pub(super) async fn probe(bucket: &Bucket, setup: &BrokerSetup, out: &mut dyn Write) -> Result<()> {
    say(out, format_args!("location:           {}", bucket.location))?;
    probe::try_requests(bucket).await?;
    say(out, "requests:           PUT, GET, LIST and DELETE work")?;
    match probe::find_condition(bucket).await?.header() {
        Some((name, _)) => say(out, format_args!("conditional writes: {name}")),
        None if setup.broker.enable_controller_mode => Err(Error::local(Conflict::NoConditionalWrites)),
        None => say(out, "conditional writes: none, which suffices only without controllers"),
    }
}

pub(super) fn java_tier(java: &JavaTier, out: &mut dyn Write) -> Result<()> {
    let messages: i64 = java.queues().map(|queue| queue.offsets().end - queue.offsets().start).sum();
    match java.queues().count() {
        0 => Ok(()),
        queues => say(out, format_args!("Java's tier:    {messages} messages in {queues} queues, not included below")),
    }
}

pub(super) async fn status(catalog: &Catalog, out: &mut dyn Write) -> Result<()> {
    let manifest = &catalog.manifest;
    let oldest = catalog.span_from(0).await?.map(|span| span.node.min_time);
    let newest = manifest.nodes.last().map(|node| node.max_time).filter(|_| oldest.is_some());
    let [oldest, newest] = [oldest, newest].map(|time| time.map_or_else(|| "none".to_owned(), time_text));
    let mebibytes = manifest.end.saturating_sub(manifest.start()) >> 20;
    say(out, format_args!("location:       {}", catalog.cache.bucket.location))?;
    say(out, format_args!("commit:         {} (epoch {})", manifest.sequence, manifest.epoch))?;
    say(out, format_args!("commit log:     {} to {} ({mebibytes} MiB)", manifest.start(), manifest.end))?;
    say(out, format_args!("oldest message: {oldest}"))?;
    say(out, format_args!("newest message: {newest}"))?;
    say(out, format_args!("id:             {}", manifest.id()))?;
    manifest.writer.iter().try_for_each(|writer| say(out, format_args!("last writer:    {writer}")))
}

pub(super) async fn verify(catalog: &Catalog, out: &mut dyn Write) -> Result<ExitCode> {
    let (mut spans, mut errors) = (0_u64, 0_u64);
    let mut stack: Vec<_> = catalog.manifest.nodes.iter().rev().copied().collect();
    while let Some(node) = stack.pop() {
        let mut problems = BTreeSet::new();
        let mut note = |result: Result<()>| match result {
            Err(error) if error.is_corruption() => Ok(_ = problems.insert(error.to_string())),
            result => result,
        };
        match catalog.open(&[node], 0).await.map(|mut opened| opened.pop()) {
            Ok(None) => {}
            Ok(Some(loaded)) => {
                spans += u64::from(node.level == 0);
                note(loaded.children().map(|children| stack.extend(children.into_iter().rev())))?;
                let batch = |(object, extent): &(ObjectId, Extent)| (*object, extent.position / BATCH_BYTES);
                for extents in extents_of(catalog, &loaded).chunk_by(|left, right| batch(left) == batch(right)) {
                    // Only the checksum matters, and any bytes are a block.
                    for load in catalog.cache.load_all::<Records>(extents) {
                        note(load.get().await.map(drop))?;
                    }
                }
            }
            Err(error) => note(Err(error))?,
        }
        if !problems.is_empty() && is_gone(catalog, &node).await? {
            continue;
        }
        for problem in problems {
            errors += 1;
            let (from, to) = (time_text(node.min_time), time_text(node.max_time));
            say(out, format_args!("{problem}: commit log {} to {}, stored from {from} to {to}", node.start, node.end))?;
        }
    }
    let mebibytes = catalog.cache.bucket.counters.downloaded_bytes.load(std::sync::atomic::Ordering::Relaxed) >> 20;
    say(out, format_args!("{spans} spans, {mebibytes} MiB, {errors} errors"))?;
    Ok(if errors == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Whether a running master has expired a node, or merged it into a new span, since the catalog was read.
async fn is_gone(catalog: &Catalog, node: &Node) -> Result<bool> {
    let Some(manifest) = commits::latest(&catalog.cache.bucket, None).await? else { return Ok(false) };
    let latest = Catalog { cache: catalog.cache.clone(), manifest };
    let is_merged = latest.span_from(node.start).await.is_ok_and(|span| {
        span.is_some_and(|span| span.node.is_merged && span.node.sequence > catalog.manifest.sequence)
    });
    Ok(node.end <= latest.manifest.start() || node.level == 0 && is_merged)
}

/// All that a header refers to, without expired blocks.
fn extents_of(catalog: &Catalog, Loaded { node, header }: &Loaded) -> Vec<(ObjectId, Extent)> {
    let queues = header.queues.iter().flat_map(|table| &table.pages).map(|page| page.extent);
    let pairs = header.keys.iter().chain(&header.offsets).flat_map(|table| &table.pages).map(|page| page.extent);
    let pages = queues.chain(pairs).chain(header.entry_pages.iter().copied()).map(|extent| (node.index(), extent));
    let is_expired =
        |object: u32| header.objects.get(object as usize).is_some_and(|it| catalog.manifest.has_expired(node, it));
    let blocks = header.blocks.iter().filter(|block| !is_expired(block.object));
    pages.chain(blocks.map(|block| (node.data(block.object), block.extent))).collect()
}
