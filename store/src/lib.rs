//! The store: commitlog, consume queues, index and checkpoint in Java RocketMQ's own layouts.
//!
//! One log holds every message; consume queues and index are derived from it by one path, [`dispatch`], live and in
//! recovery. The public face is [`Store`].
//!
//! **Append.** One lock covers queue offset, physical offset, store time, bytes and the new end of the log. Readers
//! take slices of mapped files up to that end; a slice keeps its file alive. The next file is created in advance.
//!
//! **Dispatch** builds consume queues and index from the commit log, live and in recovery. It runs on the appending
//! thread, once per batch of requests, under its own lock; a thread that finds it taken leaves the work to the holder.
//! The same thread completes long-polling pulls right after the sends, so no thread is woken. A read waits for a
//! running dispatch, so it finds every acknowledged message. Consecutive records of one queue get their entries with
//! one write (`dispatch/run.rs`). A write to an evicted page would make a send wait for a read. So the `flush-queues`
//! thread keeps the slots of a busy index in the page cache, and the unused pages of a queue stay unwritten, so they
//! need no read.
//!
//! **Reads** go through `reader.rs`; `broker/clippy.toml` forbids the unverified ones. A read yields verified records
//! or a `ReadError`: *expired*, *no record*, *corrupt* (skip it) or *unavailable* (keep the position and retry). A
//! record must match its consume queue entry and its checksums. Pulls skip the checksums in the last 64 MiB that this
//! process has written; copies never do. A failed read only reports: the `scrub` thread rebuilds entries, and
//! `broker/src/roles/failover/log_repair.rs` fetches log ranges.
//!
//! **Tiered storage** implements `RemoteLog`, which the store asks only after a local lookup has failed. A message that
//! is not in the cache is *unavailable* while the tier's own threads download it. Pulls, pops and lookups wait in a
//! task, without a lock; other readers block in `Store::with_downloads`, and loops in `map_with_downloads`. Read-ahead
//! grows with a reader's consumption, up to its share of half the cache. A lookup skips an unreadable index that cannot
//! have its message. `Queue::min_offset` covers both tiers and is a lower bound until the catalog is read, so an outage
//! skips nothing. Replays at startup use `local_min_offset`. A handler calls `Store::check_restored` before it trusts
//! the offsets of a queue, or its absence.
//!
//! **Durability** is three monotonic positions (`Watermark`): written, flushed, replicated. Synchronous flushes share
//! one fsync (group commit), which only `flush/syncer.rs` calls. A failed `open` is retried, but a failed fsync makes
//! the open store read-only; the broker then restarts in-process (`broker/src/process/lifecycle/restart.rs`).
//!
//! The thread that ends a durable wait also sends the response or the replica's report (`workers::inline`), because a
//! wakeup costs more than the write. It runs at most four such tasks, and they must never block until a flush. While
//! the log grows slowly, its pages are prepared without read-ahead, and with `SYNC_FLUSH` their zeros are written in
//! advance (`commitlog/prepare.rs`). Large appends bypass the mapping.

pub mod abort;
mod background;
pub mod check;
pub mod checkpoint;
mod clean;
pub mod clock;
pub mod commitlog;
mod compacted;
mod compaction;
mod copied_log;
mod corruption;
pub mod coverage;
pub mod ctl;
pub mod deletions;
mod dirs;
pub mod disk;
pub mod dispatch;
pub mod epochs;
mod error;
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub mod failpoint;
#[cfg(not(any(debug_assertions, feature = "failpoints")))]
#[expect(unreachable_pub, reason = "tests use these items")]
mod failpoint;
mod flush;
pub mod index;
mod java_guard;
pub mod json_file;
mod last_broker;
mod limits;
pub mod lmq;
pub mod lock;
mod log_dirs_file;
pub mod loss_mark;
pub mod marker;
mod missing_files;
mod name_case;
mod open;
mod options;
mod pending_restore;
mod progress;
mod query;
pub mod queue;
mod read;
mod read_error;
mod reader;
pub mod record;
mod recovery;
pub mod remote;
mod remote_log;
mod repair;
pub mod replicate;
pub mod restore_mark;
mod retention;
mod retention_gate;
mod retention_report;
mod rocksdb_queues;
pub mod rollback_point;
mod scrub;
pub mod segment;
pub mod store;
pub mod timer;
mod topic_dir;
mod types;
pub mod unit;
mod wakeup;
mod watermark;

pub use commitlog::DiskSpace;
pub use corruption::{FileKind, Repair};
pub use error::{AppendError, StoreError};
pub use flush::DiskState;
pub use name_case::NameCase;
pub use read_error::{Missing, ReadError};
pub use reader::Deferred;
pub use recovery::{cut_log, delete_log, prepend_log};
pub use repair::{CopyRequest, NoCopy, RepairError};
pub(crate) use retention_gate::RetentionGate;
pub use retention_gate::{DeletionReason, NeededLog, RETENTION_BLOCKED, ReleaseRequest, UnreadMessages};
pub use retention_report::DiskLimit;
pub use store::*;
pub use watermark::Watermark;
