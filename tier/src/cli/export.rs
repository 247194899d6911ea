//! The command that writes the tier's messages in Java's layout, before a rollback.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use config::BrokerSetup;
use config::system_names;
use store::record::{RecordView, sys_flag};

use super::download::download;
use super::pending::Pending;
use super::remedies::{conflict_of, open_store};
use super::say;
use crate::error::{Error, Result};
use crate::format::Manifest;
use crate::java::{Expiry, Exporter, JavaTier};
use crate::progress::Progress;
use crate::read::Catalog;

/// Whether the commit log gets back the messages that Java's tier cannot have.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Whole,
    Partial,
}

fn follows(left: &RecordView<'_>, right: &RecordView<'_>) -> bool {
    (left.topic(), left.queue_id(), left.queue_offset() + 1) == (right.topic(), right.queue_id(), right.queue_offset())
}

/// `dir` is Java's `tieredStoreFilePath`.
pub(super) async fn export(
    catalog: &Catalog,
    setup: &BrokerSetup,
    dir: &Path,
    scope: Scope,
    out: &mut dyn Write,
) -> Result<()> {
    if !dir.is_dir() {
        return Err(Error::Local(format!("{} is no directory", dir.display())));
    }
    if Progress::load_restored(&setup.store.root_dir())?.is_some() {
        return Err(Error::local(
            "after roll-forward, start and stop the broker first: Java would repeat scheduled messages",
        ));
    }
    let (store, root) = (open_store(setup)?, JavaTier::root(dir, &setup.broker));
    conflict_of(&store, &catalog.manifest).map_or(Ok(()), |conflict| Err(Error::local(conflict)))?;
    let (pending, log_start) = (Pending::read(&store, &setup.store)?, store.log_range().start);
    match scope {
        _ if !pending.has_postponed => {}
        Scope::Partial => say(out, "Java will lack the scheduled messages that were postponed after failed downloads")?,
        Scope::Whole => {
            return Err(Error::local(
                "Java would lose scheduled messages that were postponed after failed downloads. Run the broker for five \
                 minutes with a readable tier, or add --partial to give them up",
            ));
        }
    }
    // No commit has the latest deletions.
    let mut manifest = Manifest::clone(&catalog.manifest);
    for topic in store.deletions().names().topics {
        let offset = store.deletions().topic(&topic).map_or(0, |deletion| deletion.log_offset);
        manifest.deletions.entry(topic).and_modify(|known| *known = offset.max(*known)).or_insert(offset);
    }
    let catalog = Catalog { manifest: Arc::new(manifest), ..catalog.clone() };
    JavaTier::open(root.clone())?.expire(&store, |_| i64::MIN, Expiry::Delete)?;

    // The log offset of the oldest message of each kind.
    let mut missing = BTreeMap::new();
    let (mut exporter, mut exported, mut next_span) = (Exporter::new(root.clone()), 0, 0);
    while let Some(span) = catalog.span_from(next_span).await? {
        for block in catalog.blocks(&span)? {
            let block = block.get().await?;
            let mut records = Vec::new();
            for view in block.views() {
                let (topic, flags, offset) = (view.topic(), view.sys_flag(), view.phys_offset().cast_unsigned());
                let is_hidden = [sys_flag::TRANSACTION_PREPARED, sys_flag::TRANSACTION_ROLLBACK]
                    .contains(&(flags & sys_flag::TRANSACTION));
                if is_hidden || offset < catalog.manifest.start_of(topic) {
                    continue;
                }
                if let Some(kind) = (offset < log_start).then(|| pending.kind_of(&view)).flatten() {
                    missing.entry(kind).and_modify(|first| *first = offset.min(*first)).or_insert(offset);
                }
                records.extend(
                    (flags & sys_flag::INNER_BATCH == 0 && !system_names::is_service_topic(topic)).then_some(view),
                );
            }
            exported += records.chunk_by(follows).map(|run| exporter.append(run)).sum::<Result<usize>>()?;
        }
        next_span = span.node.end;
    }
    for gap in exporter.finish(&setup.broker.broker_name, &setup.store.root_dir())? {
        let (topic, id, offset) = (gap.topic, gap.queue_id, gap.next_offset);
        say(out, format_args!("queue {id} of {topic} has a gap: Java will see its messages from offset {offset} on"))?;
    }
    let already = if exported == 0 { ", which has them all" } else { "" };
    say(out, format_args!("exported {exported} messages to {}{already}", root.display()))?;
    let Some(first) = missing.values().min() else { return Ok(()) };
    let kinds = missing.keys().map(|kind| kind.name()).collect::<Vec<_>>().join(", ");
    if let Scope::Partial = scope {
        return say(out, format_args!("Java will lack {kinds} before {log_start}, where the commit log begins"));
    }
    say(out, format_args!("Java needs the commit log from {first} on, for {kinds}"))?;
    drop(pending);
    drop(store);
    let range = download(&catalog, setup, *first).await?;
    say(out, format_args!("downloaded {} MiB of the commit log", (range.end - range.start).div_ceil(1 << 20)))
}
