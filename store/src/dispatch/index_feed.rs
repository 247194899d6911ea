//! Updates the index, and fills the gap after a write error.
//!
//! The consume queues do not wait for the index. After a write error the index gets no new records, because it
//! needs them in log order. Once writing works again, the missing records are read from the log.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::commitlog::CommitLog;
use crate::index::{Hashes, IndexWriter};
use crate::record::{Checksums, RecordView};

/// Between tries.
const PAUSE: Duration = Duration::from_secs(1);
/// Bytes of the log that one call of [`IndexFeed::catch_up`] reads.
const BUDGET: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct IndexFeed {
    writer: Option<IndexWriter>,
    behind: Option<Behind>,
    /// `indexFileWriteEnable`. Records that are dispatched while it is false are skipped.
    pub(super) enabled: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Behind {
    /// The first record that is not in the index with all of its keys.
    from: u64,
    failed: Option<Instant>,
}

impl IndexFeed {
    /// Without a writer nothing is fed.
    pub(super) fn new(writer: Option<IndexWriter>) -> IndexFeed {
        IndexFeed { writer, behind: None, enabled: Arc::new(AtomicBool::new(true)) }
    }

    /// Whether records are added.
    pub(super) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Relaxed)
    }

    /// Whether records are missing.
    pub(super) fn is_behind(&self) -> bool {
        self.behind.is_some()
    }

    /// Adds a record. `hashes` is called only if the index takes records now.
    #[inline]
    pub(super) fn put<'r>(&mut self, phys: u64, record: &RecordView<'r>, hashes: impl FnOnce() -> Hashes<'r>) {
        let takes_records = self.behind.is_none() && self.is_enabled();
        let Some(writer) = self.writer.as_mut().filter(|_| takes_records) else { return };
        if let Err(error) = writer.put(record, phys as i64, &hashes()) {
            tracing::error!(phys, %error, "the index could not be written; it will be tried again, and queries by key miss messages until then");
            self.behind = Some(Behind { from: phys, failed: Some(Instant::now()) });
        }
    }

    /// Adds missing records from the log up to `end`, the position of the next record. Returns whether more are
    /// missing.
    #[cold]
    pub(super) fn catch_up(&mut self, log: &CommitLog, end: u64) -> bool {
        if !self.is_enabled() {
            self.behind = None;
        }
        let (Some(writer), Some(behind)) = (&mut self.writer, &mut self.behind) else { return false };
        if behind.failed.is_some_and(|failed| failed.elapsed() < PAUSE) {
            return false;
        }
        behind.failed = None;
        let stop = behind.from.saturating_add(BUDGET).min(end);
        let scanned = log.scan(behind.from..stop, Checksums::None, |phys, record| {
            let Err(error) = writer.put(record, phys as i64, &Hashes::of_record(record)) else {
                return ControlFlow::Continue(());
            };
            tracing::debug!(phys, %error, "the index still could not be written");
            behind.failed = Some(Instant::now());
            ControlFlow::Break(())
        });
        behind.from = scanned.end;
        if behind.failed.is_some() {
            return false;
        }
        if stop < end {
            return true;
        }
        tracing::info!(end, "the index is complete again");
        self.behind = None;
        false
    }
}
