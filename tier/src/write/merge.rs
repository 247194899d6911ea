//! Merges small spans into one, so that a queue's short runs become a long one. It is built from the local log.

use std::sync::Arc;

use bytes::BytesMut;
use store::Store;

use super::{NewNode, expiry, span};
use crate::blocking;
use crate::error::Result;
use crate::format::{Manifest, Node, RowCounts};
use crate::read::Catalog;

/// Messages expire with their whole span (ms).
const MAX_TIME_RANGE: i64 = 3_600_000;
/// The index of small records takes as much memory as they do.
const MEMORY_DIVISOR: usize = 2;

/// Builds the span that replaces consecutive roots in the commit `next`. `None`: they need a summary instead.
pub(crate) async fn build(
    catalog: &Catalog,
    store: &Arc<Store>,
    next: &Manifest,
    spans: &[Node],
) -> Result<Option<NewNode>> {
    let (Some(&first), Some(&last)) = (spans.first(), spans.last()) else { return Ok(None) };
    let memory = catalog.cache.capacity;
    let is_small = first.rank() == 0
        && last.end - first.start <= (memory / MEMORY_DIVISOR) as u64
        && last.max_time.saturating_sub(first.min_time) <= MAX_TIME_RANGE;
    if !is_small || first.start < store.log_range().start.max(next.horizons.highest()) {
        return Ok(None);
    }
    let expected: RowCounts = match catalog.open(spans, 0).await {
        Err(error) if error.is_lasting() => return Ok(None),
        opened => opened?.iter().map(|span| span.header.row_counts()).sum(),
    };
    let (store, base) = (store.clone(), Manifest { end: first.start, ..next.clone() });
    let built = blocking(move || span::build(&store, &base, last.end, memory, &mut BytesMut::new())).await?;
    // The log may have lost records since their upload, and a queue may have been created again.
    let merged = built.ok().flatten().map(|(span, _)| span).filter(|span| span.row_counts == expected);
    Ok(merged.map(|span| NewNode { node: Node { end: last.end, is_merged: true, ..span.node }, ..span }))
}

/// Deletes the objects of spans that a commit has replaced. Can be repeated.
pub(crate) async fn delete(catalog: &Catalog, spans: Vec<Node>) -> Result<()> {
    let manifest = Arc::new(Manifest { nodes: spans, ..Manifest::default() }.all_expired());
    expiry::delete_where(&Catalog { cache: catalog.cache.clone(), manifest: manifest.clone() }, |_| true, &manifest)
        .await
}
