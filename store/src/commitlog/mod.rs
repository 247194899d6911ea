//! The commitlog: files of equal size with all messages of the broker, in the order of arrival.
//!
//! Layout: consecutive records (see [`crate::record`]); a file ends in a blank record, because no record spans two
//! files. Zeros follow the last record. Invariant: `[range().start, wrote())` never changes, except that whole
//! files are deleted from the front and corrupt ranges are repaired. Threads: one lock serializes appends; readers never wait. Crash: see
//! [`crate::recovery`].

mod append;
mod copy;
mod dirs;
mod disk_space;
mod numbered;
mod pool;
mod prepare;
mod read;
mod read_ahead;
mod scan;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use config::MessageStoreConfig;
use parking_lot::Mutex;

pub use append::{AppendLimits, Batch, NextOffset};
pub(crate) use copy::CopyError;
pub use disk_space::DiskSpace;
pub(crate) use numbered::Numbers;
pub(crate) use pool::CommitTimes;
pub(crate) use scan::Scanned;
pub(crate) use scan::{Located, bytes_of};

use self::dirs::NewFiles;
use self::disk_space::DiskLimits;
use crate::corruption::Corruption;
use crate::error::StoreError;
use crate::record::Checksums;
use crate::segment::{Segment, SegmentSeq, SegmentSlice, SegmentWriter};
use crate::wakeup::Wakeup;
use crate::watermark::Watermark;

/// The commitlog. See the module's text.
#[derive(Debug)]
pub struct CommitLog {
    segments: SegmentSeq,
    new_files: NewFiles,
    wrote: Watermark,
    tail: Mutex<Tail>,
    /// The time (ms since the epoch) at which the append lock was taken; 0 while it is free.
    locked_at: AtomicI64,
    /// The store time of the newest record. It changes under the append lock.
    pub(crate) newest_stamp: AtomicI64,
    /// The end before the first append.
    opened_at: AtomicU64,
    /// No record before this offset counts as recent: it predates the startup, or a corrupt record.
    trusted_from: AtomicU64,
    next: prepare::Prepared,
    /// Appends go through it when it is there.
    pool: Option<pool::Pool>,
    /// Store timestamp (ms) of a record below `wrote`; of the last one while no append is running.
    last_timestamp: AtomicI64,
    /// Wakes the flush thread.
    pub(crate) flush_bell: Wakeup,
    /// Set once: closing, a failed flush. The reason is for the caller's message.
    closed: AtomicBool,
    disk_limits: DiskLimits,
    /// See [`CommitLog::require_end`].
    required_end: AtomicU64,
    refusal: Mutex<Option<&'static str>>,
    checksums: Checksums,
    /// A user who has stated `enabledAppendPropCRC` gets Java's records, unless `forceVerifyPropCRC` needs a checksum in them.
    pub(crate) writes_hidden_checksum: bool,
    pub(crate) corruption: Corruption,
    /// Runs long waits.
    block: OnceLock<fn(&mut dyn FnMut())>,
}

/// The state that the append lock protects.
#[derive(Debug, Default)]
struct Tail {
    writer: Option<SegmentWriter>,
    accepts: Accepts,
}

/// The records that the log accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Accepts {
    /// New messages.
    #[default]
    Messages,
    /// Records that are copied from another broker's log.
    Copies,
    /// None, between the two.
    Nothing,
}

impl CommitLog {
    /// Opens the files of all directories that the configuration names. Nothing is checked yet: the whole of every file
    /// counts as written until [`CommitLog::find_written_end`] has found the end.
    ///
    /// # Errors
    /// As [`SegmentSeq::load_all`], or files are missing that may lie on a disk that is not mounted.
    pub(crate) fn open(config: &MessageStoreConfig) -> Result<CommitLog, StoreError> {
        let read_only = config.read_only_commit_log_store_paths.as_deref().unwrap_or_default();
        if !read_only.trim().is_empty() && config.read_only_commit_log_dirs().is_empty() {
            tracing::warn!(read_only, "readOnlyCommitLogStorePaths counts only when storePathCommitLog lists several");
        }
        let segment_len = usize::try_from(config.mapped_file_size_commit_log).unwrap_or(0);
        let all = dirs::all(config);
        let segments = SegmentSeq::load_all(&all, segment_len)?;
        let files: Vec<_> = segments.snapshot().iter().map(|file| file.base()..file.end()).collect();
        dirs::check_mounted(&all, &files, 0)?;
        let mut log = CommitLog::over(segments, NewFiles::over(dirs::writable(config, &[])));
        log.next.flush_type = Some(config.flush_disk_type);
        log.writes_hidden_checksum = !config.enabled_append_prop_crc
            && (config.force_verify_prop_crc || !config::Config::is_stated(config, "enabledAppendPropCRC"));
        if config.enabled_append_prop_crc || config.force_verify_prop_crc {
            log.checksums = Checksums::Record;
        }
        Ok(log)
    }

    /// Validates the files as [`CommitLog::open`] does, without changing any. `last_record` is the offset of a record
    /// that the log is known to have had. Returns the end of the last file; `None` without files.
    pub(crate) fn check_files(config: &MessageStoreConfig, last_record: u64) -> Result<Option<u64>, StoreError> {
        let (all, len) = (dirs::all(config), usize::try_from(config.mapped_file_size_commit_log).unwrap_or(0));
        let files: Vec<_> =
            SegmentSeq::list(&all, len)?.files.iter().map(|&(_, base)| base..base + len as u64).collect();
        dirs::check_mounted(&all, &files, last_record)?;
        Ok(files.last().map(|last| last.end))
    }

    /// All directories in which files of the log may be.
    pub(crate) fn directories(config: &MessageStoreConfig) -> Vec<PathBuf> {
        dirs::all(config)
    }

    /// As [`CommitLog::open`], with one directory.
    pub fn load(dir: PathBuf, segment_len: usize) -> Result<CommitLog, StoreError> {
        let new_files = NewFiles::over(vec![dir.clone()]);
        Ok(CommitLog::over(SegmentSeq::load(dir, segment_len)?, new_files))
    }

    fn over(segments: SegmentSeq, new_files: NewFiles) -> CommitLog {
        let end = segments.last().map_or(0, |last| last.end());
        CommitLog {
            segments,
            new_files,
            wrote: Watermark::new(end),
            tail: Mutex::default(),
            locked_at: AtomicI64::new(0),
            newest_stamp: AtomicI64::new(0),
            opened_at: AtomicU64::new(end),
            trusted_from: AtomicU64::new(end),
            next: prepare::Prepared::default(),
            pool: None,
            last_timestamp: AtomicI64::new(0),
            flush_bell: Wakeup::default(),
            closed: AtomicBool::new(false),
            disk_limits: DiskLimits::default(),
            required_end: AtomicU64::new(0),
            refusal: Mutex::new(None),
            checksums: Checksums::Body,
            writes_hidden_checksum: false,
            corruption: Corruption::default(),
            block: OnceLock::new(),
        }
    }

    /// Sets the nearly full directories. They get no new files while another directory has room.
    pub(crate) fn set_full_dirs(&self, config: &MessageStoreConfig, full: &[PathBuf]) {
        let all = dirs::all(config);
        if all.len() > 1 {
            // An operator can add a directory at runtime.
            crate::log_dirs_file::update(&config.root_dir(), &all);
        }
        self.new_files.set(config, full);
    }

    fn make_file(&self, base: u64) -> io::Result<Arc<Segment>> {
        let segment_len = self.segments.segment_len();
        let path = self.new_files.path(base, segment_len);
        let path = path.ok_or_else(|| io::Error::other("all directories of storePathCommitLog are read-only"))?;
        Segment::create(&path, segment_len)
    }

    /// The readable bytes: start of the first file (or the end, without files) to the end of the last record.
    pub(crate) fn range(&self) -> Range<u64> {
        let end = self.wrote.get();
        self.segments.first().map_or(end, |first| first.base().min(end))..end
    }

    /// The end of the complete records.
    pub fn wrote(&self) -> &Watermark {
        &self.wrote
    }

    /// Store timestamp (ms) of the last record appended since the start; 0 without one. When it is read before
    /// [`CommitLog::wrote`], its record is below that offset.
    pub(crate) fn last_timestamp(&self) -> i64 {
        self.last_timestamp.load(Ordering::Acquire)
    }

    /// Returns the store timestamp (ms) of the newest record, also of one from before the startup; 0 without one.
    pub fn newest_timestamp(&self) -> i64 {
        self.newest_stamp.load(Ordering::Relaxed)
    }

    /// The files.
    pub fn segments(&self) -> &SegmentSeq {
        &self.segments
    }

    /// `len` bytes at an offset; `None` when they are not completely written, deleted, or not in one file.
    pub fn slice(&self, offset: u64, len: usize) -> Option<SegmentSlice> {
        let segment = self.segments.find(offset)?;
        let start = (offset - segment.base()) as usize;
        segment.slice(start..start.checked_add(len)?)
    }

    /// The bytes from an offset to the end of its file or of the log; `None` at the end and outside of the log.
    pub fn rest_of_file(&self, offset: u64) -> Option<SegmentSlice> {
        let segment = self.segments.find(offset)?;
        let start = (offset - segment.base()) as usize;
        segment.slice(start..segment.published()).filter(|slice| !slice.is_empty())
    }

    /// Sets the end: later bytes and files are removed. Before appends and readers begin.
    ///
    /// # Errors
    /// The disk.
    pub(crate) fn truncate(&self, end: u64) -> Result<(), StoreError> {
        self.segments.truncate(end)?;
        let end = self.segments.last().map_or(end, |last| end_of(&last));
        self.wrote.reset(end);
        self.opened_at.store(end, Ordering::Relaxed);
        self.trusted_from.store(end, Ordering::Relaxed);
        if let Some(pool) = &self.pool {
            pool.reset(end);
        }
        Ok(())
    }
}

/// The log offset after a segment's published bytes.
fn end_of(segment: &Segment) -> u64 {
    segment.base() + segment.published() as u64
}

#[cfg(test)]
mod tests;
