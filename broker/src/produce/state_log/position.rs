//! The offset in the commit log from which recovery replays state records: `config/stateLog.json`.
//!
//! Invariant: the files of all sections contain the records before it. Other brokers change those files without state
//! records, so it is valid only while the store has its [mark](Store::set_marked). Without a valid offset the files are
//! taken as they are.

use std::path::Path;
use std::sync::Arc;

use config::store_layout;
use serde::{Deserialize, Serialize};
use store::{Store, StoreError};

use crate::base::names::{SELF_TEST_TOPIC, STATE_QUEUE};
use crate::base::queue_search::first_offset_from;
use crate::metadata::tables::saved_table::{SavedTable, encode};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Saved {
    log_offset: u64,
    /// The offset of the next record in the queue of state records. FerroMQ 0.3.0 saves none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    queue_offset: Option<i64>,
}

pub(super) struct PositionFile {
    file: SavedTable,
    store: Arc<Store>,
    saved: Option<u64>,
    queue_offset: Option<i64>,
}

impl PositionFile {
    pub(super) fn load(dir: &Path, store: Arc<Store>) -> PositionFile {
        let file = SavedTable::new(dir.join(store_layout::STATE_LOG.name()));
        let loaded = if store.is_marked() { file.load::<Saved>() } else { Ok(None) };
        let saved = loaded.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the position of the state log; no records are replayed");
            None
        });
        let queue_offset = saved.as_ref().and_then(|saved| saved.queue_offset);
        PositionFile { file, store, saved: saved.map(|saved| saved.log_offset), queue_offset }
    }

    /// The log offset of the first record that a recovery would replay.
    pub(super) fn first_record(&self) -> Option<u64> {
        let queue = self.store.queue(SELF_TEST_TOPIC, STATE_QUEUE)?;
        queue.log_offset(first_offset_from(&queue, self.saved?))
    }

    /// Whether the log lacks records that a recovery must replay.
    pub(super) fn is_before_log(&self) -> bool {
        let first = self.store.queue(SELF_TEST_TOPIC, STATE_QUEUE).map_or(0, |queue| queue.local_min_offset());
        self.saved.is_some_and(|saved| saved < self.store.log_range().start)
            && self.queue_offset.is_some_and(|next| next < first)
    }

    pub(super) fn get(&self) -> Option<u64> {
        self.saved
    }

    pub(super) fn set(&mut self, position: Option<u64>) -> Result<(), StoreError> {
        if let Some(log_offset) = position.filter(|_| position != self.saved) {
            let queue = self.store.queue(SELF_TEST_TOPIC, STATE_QUEUE);
            let queue_offset = Some(queue.map_or(0, |queue| first_offset_from(&queue, log_offset)));
            self.file.changed();
            self.file.save(|| encode(&Saved { log_offset, queue_offset }, false))?;
            self.queue_offset = queue_offset;
        }
        self.store.set_marked(position.is_some())?;
        self.saved = position;
        Ok(())
    }
}
