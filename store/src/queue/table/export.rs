//! Moves the queues of the database into Java's files.

use std::collections::HashSet;
use std::sync::Arc;

use super::{QueueTable, TableOptions};
use crate::abort::AbortFile;
use crate::checkpoint::Checkpoint;
use crate::error::{StoreError, io_error};
use crate::lmq::QUEUE_ID;
use crate::name_case::NameCase;
use crate::queue::{Queue, StoredQueue, for_each_stored, sync};
use crate::segment::remove_dir;
use crate::topic_dir;
use crate::unit::Entry;

impl QueueTable {
    /// For a closed store. Removes the database once all files are on disk. Returns the number of its queues and entries.
    pub(crate) fn export_database(options: &TableOptions) -> Result<(usize, usize), StoreError> {
        // New files must have the size of the others.
        QueueTable::check_files(options)?;
        let path = options.root.join("checkpoint");
        let is_ours = Checkpoint::open_read_only(&path)?.is_some_and(|checkpoint| checkpoint.has_fingerprints());
        let checkpoint = is_ours.then(|| Checkpoint::open(&path)).transpose()?;
        let is_clean = AbortFile::new(&options.root).read()?.is_none();
        let (table, mut counts) = (QueueTable::load(options, 0)?, (0, 0));
        table.storage().close();
        let is_complete = |checkpoint: &Checkpoint| -> Result<bool, StoreError> {
            let (known, ends) = (checkpoint.checkpointed_ends(), checkpoint.queue_ends());
            Ok(checkpoint.queue_files() == table.fingerprint()
                && table.database_dispatched().is_none_or(|it| it.cast_signed() >= checkpoint.logics_phys_offset.get())
                && match known.filter(|_| !is_clean) {
                    Some(known) => table.compute_checkpointed_ends(known.last_record)? == known,
                    None => !is_clean || ends == table.ends_fingerprint(),
                })
        };
        if table.is_database_lost() || table.files_missing() || !checkpoint.as_ref().map_or(Ok(true), is_complete)? {
            let what =
                "the consume queues are incomplete. Start and stop the broker, which rebuilds them, and export again";
            return Err(StoreError::Corrupt {
                path: table.shared.simple_dir.clone(),
                offset: 0,
                what: what.to_owned(),
            });
        } else if !table.storage().has_directory() {
            return Ok(counts);
        }
        let mut lowercase_names = HashSet::new();
        for_each_stored(&table.shared.simple_dir, |stored| {
            if table.name_case == NameCase::Insensitive && !lowercase_names.insert(stored.name.to_lowercase()) {
                return Err(topic_dir::refused(&stored.name, QUEUE_ID));
            }
            counts = (counts.0 + 1, counts.1 + stored.units.len());
            table.export_queue(stored)
        })?;
        if platform::can_sync_file_system() {
            sync::sync_file_systems(&[&table.shared.simple_dir])?;
        }
        table.storage().remove_directory()?;
        drop(table);
        checkpoint.map_or(Ok(()), |checkpoint| QueueTable::load(options, 0)?.write_fingerprints(&checkpoint))?;
        Ok(counts)
    }

    /// Tells the next startup that these files are the right ones.
    fn write_fingerprints(&self, checkpoint: &Checkpoint) -> Result<(), StoreError> {
        if let Some(known) = checkpoint.checkpointed_ends() {
            checkpoint.set_checkpointed_ends(self.compute_checkpointed_ends(known.last_record)?);
        }
        checkpoint.set_ends(self.ends_fingerprint(), checkpoint.index_ends());
        checkpoint.write_fingerprints(self.fingerprint(), checkpoint.index_files())?;
        checkpoint.flush()
    }

    fn export_queue(&self, StoredQueue { name, first, units }: StoredQueue) -> Result<(), StoreError> {
        // An interrupted export may have left a part.
        let dir = topic_dir::of_topic(&self.shared.simple_dir, &name)?;
        remove_dir(&dir).map_err(|source| io_error(&dir, source))?;
        let queue = Queue::new(name.into(), QUEUE_ID, Arc::clone(&self.shared), false);
        if units.is_empty() {
            queue.begin_empty(first)?;
        }
        for (offset, unit) in (first..).zip(units).filter(|(_, unit)| !unit.is_filler()) {
            queue.append(&Entry { unit, offset, count: 1, store_timestamp: 0 }, false, None)?;
        }
        if platform::can_sync_file_system() { queue.begin_sync().map(drop) } else { queue.flush() }
    }
}
