//! The offset in the commit log from which recovery replays state records: `config/stateLog.json`.
//!
//! Invariant: the files of all sections contain the records before it. Other brokers change those files without state
//! records, so it is valid only while the store has its [mark](Store::set_marked). Without a valid offset the files are
//! taken as they are.

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use store::{Store, StoreError};

use crate::tables::saved_table::{SavedTable, encode};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Saved {
    log_offset: u64,
}

pub(super) struct PositionFile {
    file: SavedTable,
    store: Arc<Store>,
    saved: Option<u64>,
}

impl PositionFile {
    pub(super) fn load(dir: &Path, store: Arc<Store>) -> PositionFile {
        let file = SavedTable::new(dir.join("stateLog.json"));
        let loaded = if store.is_marked() { file.load::<Saved>() } else { Ok(None) };
        let saved = loaded.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the position of the state log; no records are replayed");
            None
        });
        PositionFile { file, store, saved: saved.map(|saved| saved.log_offset) }
    }

    pub(super) fn get(&self) -> Option<u64> {
        self.saved
    }

    pub(super) fn set(&mut self, position: Option<u64>) -> Result<(), StoreError> {
        if let Some(log_offset) = position.filter(|_| position != self.saved) {
            self.file.changed();
            self.file.save(|| encode(&Saved { log_offset }, false))?;
        }
        self.store.set_marked(position.is_some())?;
        self.saved = position;
        Ok(())
    }
}
