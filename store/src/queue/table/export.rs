//! Moves the queues of the database into Java's files.

use std::sync::Arc;

use super::{QueueTable, TableOptions};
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
        let (table, mut counts) = (QueueTable::empty(options), (0, 0));
        if !table.storage().has_directory() {
            return Ok(counts);
        }
        // New files must have the size of the others.
        QueueTable::check_files(options)?;
        let mut lowercase_names = std::collections::HashSet::new();
        for_each_stored(&table.shared.simple_dir, |stored| {
            if table.name_case == NameCase::Insensitive && !lowercase_names.insert(stored.name.to_lowercase()) {
                return Err(topic_dir::refused(&stored.name, QUEUE_ID));
            }
            counts = (counts.0 + 1, counts.1 + stored.units.len());
            table.export_queue(stored)
        })?;
        if platform::can_sync_file_system() {
            sync::all(&[&table.shared.simple_dir])?;
        }
        table.storage().remove_directory().map(|()| counts)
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
