//! Reads the database for a tool, without changing its file.

use std::fs::File;
use std::ops::Bound;
use std::path::Path;

use super::PAGE_ROWS;
use super::backend::CopyOnWrite;
use super::storage::{Storage, cache_bytes};
use super::tables::{self, CHUNK_UNITS, Row, Snapshot, corrupt, guarded};
use crate::error::StoreError;
use crate::unit::Unit;

/// A queue with all its units.
#[derive(Debug)]
pub(crate) struct StoredQueue {
    pub(crate) name: String,
    /// The queue offset of the first unit.
    pub(crate) first: i64,
    pub(crate) units: Vec<Unit>,
}

/// Visits the queues of the database in `consumequeue/`, if there is one.
pub(crate) fn for_each_stored<E: From<StoreError>>(
    queues: &Path,
    mut visit: impl FnMut(StoredQueue) -> Result<(), E>,
) -> Result<(), E> {
    let storage = Storage::new(queues);
    if !storage.has_directory() {
        return Ok(());
    }
    let failed = |error: redb::Error| {
        let what = format!("{error}. The broker rebuilds the file at startup");
        StoreError::Corrupt { path: storage.path().to_owned(), offset: 0, what }
    };
    let file = File::open(storage.path()).and_then(CopyOnWrite::new).map_err(|error| failed(error.into()))?;
    let database = tables::open(file, cache_bytes()).map_err(failed)?;
    let snapshot = guarded(|| Snapshot::of(&database)).map_err(failed)?;
    let mut from = Bound::Unbounded;
    loop {
        let names = (from.as_ref().map(String::as_str), Bound::Unbounded);
        let rows = guarded(|| snapshot.rows(names, PAGE_ROWS)).map_err(failed)?;
        let Some((last, _)) = rows.last() else { return Ok(()) };
        from = Bound::Excluded(last.clone());
        for (name, row) in rows {
            visit(guarded(|| read_queue(&snapshot, name, row)).map_err(failed)?)?;
        }
    }
}

fn read_queue(snapshot: &Snapshot, name: String, row: Row) -> Result<StoredQueue, redb::Error> {
    let (first, mut bytes) = (row.offsets.start, Vec::new());
    for number in first / CHUNK_UNITS..row.offsets.end / CHUNK_UNITS {
        bytes.extend(snapshot.chunk(&name, number)?.ok_or_else(|| corrupt("a chunk is missing"))?);
    }
    bytes.extend(row.units);
    let units = bytes.as_chunks().0.iter().skip((first % CHUNK_UNITS) as usize).map(Unit::decode).collect();
    Ok(StoredQueue { name, first, units })
}
