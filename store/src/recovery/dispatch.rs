//! Dispatches the records that consume queues and index may lack, with the dispatcher of the open store.

use std::ops::ControlFlow;

use config::TierConfig;

use super::Recovery;
use crate::commitlog::bytes_of;
use crate::dispatch::{Dispatcher, is_in_queue};
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Point};
use crate::flush::Syncer;
use crate::index::Index;
use crate::last_broker::LastBroker;
use crate::progress::Progress;
use crate::queue::mark;
use crate::record::{Checksums, RecordView};
use crate::rocksdb_queues::RocksDbQueues;

/// Recovery writes the checkpoint after each so many bytes of the log.
const CHECKPOINT_INTERVAL: u64 = 512 << 20;
/// With more unflushed queues than this, their flush is left to the flush thread: it would delay the start more than
/// another recovery would take.
const MANY_QUEUES: usize = 4096;

/// The entries that queues lack after an unclean stop.
struct Missing {
    /// The dispatch has to begin with this record.
    first: u64,
    /// A queue lacks entries of older records as well, as in a copy of a running store: its next record has a higher
    /// offset than the next one of the queue.
    gap: bool,
}

impl Recovery<'_> {
    /// Dispatches the records that queues and index may lack, up to the read limit. Returns whether queues and index
    /// must be flushed before the first append.
    ///
    /// `index_cut`: files of the index were deleted. `from`: where the checks of the log began.
    pub(crate) fn dispatch(
        &self,
        dispatcher: &Dispatcher,
        syncer: &mut Syncer,
        index_cut: bool,
        from: u64,
    ) -> Result<bool, StoreError> {
        let start = self.log.range().start;
        let rocksdb_queues = self.rocksdb_queues();
        let mut lost = rocksdb_queues.is_some() || self.queues_lost(from);
        let missing = (!lost && !self.stop.is_clean()).then(|| self.missing_entries(from));
        lost |= missing.as_ref().is_some_and(|missing| missing.gap);
        self.queues.set_files_missing(lost);
        if (lost || self.queues.max_phys() < 0) && start > 0 && self.root.join(TierConfig::MARKER_FILE).exists() {
            self.queues.restore().mark().map_err(|source| io_error(self.root, source))?;
        }
        let from = match u64::try_from(self.queues.max_phys()) {
            Ok(in_queues) if !lost => {
                let from = missing.map_or(in_queues, |missing| missing.first.min(in_queues));
                self.record_boundary(from)
            }
            // The queues have no entries, whatever the checkpoint says.
            _ => start,
        };
        // A copy of a running store can have a database that is older than its checkpoint.
        let noted = self.checkpoint.logics_phys_offset.get().cast_unsigned();
        let in_database = self.queues.database_dispatched();
        let from =
            in_database.filter(|it| *it < noted).map_or(from, |it| from.min(self.record_boundary(it.max(start))));
        self.queues.begin_recovery(if lost { 0 } else { in_database.unwrap_or(from) });
        if let Some(index) = self.index
            && (!self.stop.is_clean() || index_cut)
            && dispatcher.writes_index()
        {
            self.each_record(self.index_end(index), |phys, record| {
                if phys >= from {
                    return Ok(false);
                }
                dispatcher.index_record(phys, record);
                Ok(true)
            })?;
        }
        // Queues of deleted topics are not rebuilt. After a kill, or on a slave, the list of topics may be outdated, so
        // all are rebuilt. With `configManagerVersion=v2` Java lists neither system topics nor auto-created ones.
        let is_from_v2 = self.root.join("config/rdb").is_dir();
        let is_list_complete = self.stop.is_clean() && !self.copied && !is_from_v2;
        let topics = if lost && is_list_complete { self.listed_topics() } else { None };
        let mut checkpoint_at = from + CHECKPOINT_INTERVAL;
        let mut hidden_from = None;
        self.each_record(from, |phys, record| {
            if phys + record.size() as u64 > self.read_limit {
                hidden_from = Some(phys);
                return Ok(false);
            }
            if topics.as_ref().is_some_and(|topics| !topics.contains(record.topic())) {
                dispatcher.index_record(phys, record);
                return Ok(true);
            }
            failpoint::hit(Point::OpenRecord).map_err(|source| io_error(self.log.segments().dir(), source))?;
            dispatcher.record(phys, record)?;
            // During a rebuild from the whole log a checkpoint would be ahead of the queues that have lost files.
            if phys >= checkpoint_at && !self.stop.is_clean() && !lost {
                checkpoint_at = phys + CHECKPOINT_INTERVAL;
                self.write_checkpoint(dispatcher, syncer)?;
            }
            Ok(true)
        })?;
        dispatcher.reset(hidden_from.unwrap_or_else(|| self.log.wrote().get()));
        self.queues.end_recovery();
        self.queues.set_files_missing(false);
        self.queues.reserve_assigned_offsets()?;
        self.queues.correct_min(start)?;
        if let Some(database) = rocksdb_queues {
            database.import_next_offsets(self.queues, start)?;
        }
        let behind = u64::try_from(self.checkpoint.logics_phys_offset.get()).unwrap_or(0).max(from);
        let much = self.log.wrote().get().saturating_sub(behind) >= CHECKPOINT_INTERVAL;
        Ok(lost || index_cut || much || self.queues.unflushed() <= MANY_QUEUES)
    }

    /// An offset that a corrupt queue entry may have given, or the start of its file if no record begins there.
    fn record_boundary(&self, offset: u64) -> u64 {
        match self.log.segments().find(offset).filter(|_| offset < self.log.wrote().get()) {
            Some(file) if bytes_of(&file).entry(offset, Checksums::None).is_err() => file.base(),
            _ => offset,
        }
    }

    /// The consume queues in RocksDB, if a Java broker has used the store last and may have written only these.
    fn rocksdb_queues(&self) -> Option<RocksDbQueues> {
        let database = RocksDbQueues::find(self.root).filter(|_| self.last_broker == LastBroker::Java)?;
        tracing::warn!(
            path = %database.directory().display(),
            "the Java broker kept consume queues in RocksDB: all queues are rebuilt from the commit log"
        );
        Some(database)
    }

    /// Compares the queues with the records from `from` on, the start of a log file. This takes less time than a
    /// dispatch of records that the queues have.
    fn missing_entries(&self, from: u64) -> Missing {
        let noted = u64::try_from(self.checkpoint.logics_phys_offset.get()).unwrap_or(0);
        // The entries in light queues are not compared, so all records from `from` on are dispatched.
        let mut first = (noted <= from || self.light).then_some(from);
        // Without records before `from` nothing can be missing there.
        let find_gap = from > self.log.range().start;
        let mut ends = self.queues.ends();
        let (mut before, mut gap) = (from, false);
        self.log.scan(from..u64::MAX, Checksums::None, |phys, record| {
            if first.is_some() && !find_gap {
                return ControlFlow::Break(());
            }
            if phys > noted {
                first.get_or_insert(before);
            }
            before = phys;
            let mark = mark(record.topic_bytes(), record.queue_id());
            if !is_in_queue(record) || ends.get(&mark).is_some_and(|end| end.phys > phys as i64) {
                return ControlFlow::Continue(());
            }
            first.get_or_insert(phys);
            let next = ends.remove(&mark).map_or(0, |end| end.offset);
            // An empty queue may belong to a topic that was deleted and created again.
            if find_gap && next > 0 && record.queue_offset() > next {
                tracing::warn!(
                    topic = record.topic(),
                    queue = record.queue_id(),
                    next,
                    found = record.queue_offset(),
                    "a consume queue lacks messages that the log had before: all queues are rebuilt from the whole commitlog"
                );
                (first, gap) = (Some(from), true);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        Missing { first: first.unwrap_or(before), gap }
    }

    /// Flushes log, queues and index, and writes the checkpoint, so that the next recovery begins here.
    pub(crate) fn write_checkpoint(&self, dispatcher: &Dispatcher, syncer: &mut Syncer) -> Result<(), StoreError> {
        let (timestamp, phys) = dispatcher.last();
        self.queues.flush(0)?;
        let is_committed = match self.queues.commit_database(phys) {
            // A full disk must not prevent the startup.
            Err(error) if error.is_no_space() => false,
            committed => committed.map(|()| true)?,
        };
        let indexed = self.index.map_or(Ok(0), |index| index.flush_full())?;
        self.checkpoint.index_msg_timestamp.raise(indexed);
        // The checkpoint must not be ahead of the flushed log. After a failed flush the log refuses appends.
        if syncer.flush() && is_committed {
            self.checkpoint.logics_msg_timestamp.set(timestamp);
            self.checkpoint.logics_phys_offset.set(phys);
        }
        self.checkpoint.flush()
    }

    /// Flushes the log only. The flush thread flushes queues and index as soon as it runs.
    pub(crate) fn flush_log(&self, syncer: &mut Syncer) -> Result<(), StoreError> {
        syncer.flush();
        self.checkpoint.flush()
    }

    /// The log offset from which on the index may lack keys. After a kill it may be far behind the queues, because
    /// files that may not be flushed are deleted.
    fn index_end(&self, index: &Index) -> u64 {
        let end = u64::try_from(index.end_phys()).unwrap_or(0);
        let is_at_end = |record: &RecordView<'_>| record.phys_offset() as u64 == end;
        let record = self.log.record_at(end);
        match record.as_ref().and_then(|record| RecordView::parse(record).ok()).filter(is_at_end) {
            Some(_) => end,
            None => self.log.range().start,
        }
    }

    /// Visits the records from an offset on, until `each` returns false.
    fn each_record(
        &self,
        from: u64,
        mut each: impl FnMut(u64, &RecordView<'_>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let mut progress = Progress::new("dispatched", from, self.log.wrote().get());
        let mut result = Ok(true);
        // A record whose body is corrupt gets its entry, so that its queue offset stays assigned.
        self.log.scan(from..u64::MAX, Checksums::None, |phys, record| {
            progress.at(phys);
            result = each(phys, record);
            if matches!(result, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result.map(drop)
    }
}
