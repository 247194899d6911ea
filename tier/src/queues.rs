//! Creates the queues that only the tier has, on a new replica or after their files were lost. Otherwise they would begin
//! at offset 0 again.

use std::sync::Arc;

use store::{Store, StoreError};

use crate::blocking;
use crate::error::{Error, Result};
use crate::format::QueuePage;
use crate::java::JavaTier;
use crate::read::Catalog;

/// The store must have dispatched its log up to the end of the catalog.
pub(crate) async fn restore(catalog: &Catalog, store: &Arc<Store>) -> Result<()> {
    let log_start = store.log_range().start;
    let evicted: Vec<_> = catalog.manifest.nodes.iter().filter(|node| node.start < log_start).copied().collect();
    // The newest row of a queue counts.
    for loaded in catalog.with_queue_tables(&evicted, 0).await?.iter().rev() {
        for page in loaded.header.queues.iter().flat_map(|table| &table.pages) {
            let page = catalog.cache.load::<QueuePage>(loaded.node.index(), page.extent).get().await?;
            let (store, manifest) = (store.clone(), catalog.manifest.clone());
            let restore = move || {
                let ends = page.rows.iter().filter_map(|row| Some((row, row.parts.last()?)));
                ends.filter(|(row, last)| last.log_end > manifest.start_of(&row.topic))
                    .try_for_each(|(row, last)| store.restore_queue(&row.topic, row.id, last.end, last.log_end))
            };
            blocking(restore).await?.map_err(Error::local)?;
        }
    }
    Ok(())
}

/// Creates the queues that only Java's tier has. All its messages count as the first byte of the log.
pub(crate) fn restore_java(java: &JavaTier, store: &Store) -> std::result::Result<(), StoreError> {
    java.queues().try_for_each(|queue| store.restore_queue(&queue.topic, queue.id, queue.offsets().end, 1))
}
