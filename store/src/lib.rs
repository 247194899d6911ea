//! The store: commitlog, consume queues, index and checkpoint in Java RocketMQ's own layouts.
//!
//! One log holds every message; consume queues and index are derived from it by one path, [`dispatch`], live and in
//! recovery. The public face is [`Store`].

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
#[doc(hidden)]
pub mod coverage;
pub mod ctl;
pub mod deletions;
mod dirs;
pub mod disk;
pub mod dispatch;
pub mod epochs;
pub mod error;
#[cfg(feature = "failpoints")]
pub mod failpoint;
#[cfg(not(feature = "failpoints"))]
mod failpoint;
pub mod flush;
pub mod index;
mod java_guard;
pub mod json_file;
mod limits;
pub mod lmq;
pub mod lock;
mod log_dirs_file;
pub mod loss_mark;
#[doc(hidden)]
pub mod marker;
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
pub mod recovery;
pub mod remote;
mod remote_log;
mod repair;
pub mod replicate;
pub mod restore_mark;
mod retention;
mod retention_gate;
mod rocksdb_queues;
#[doc(hidden)]
pub mod rollback_point;
mod scrub;
pub mod segment;
pub mod store;
pub mod timer;
mod topic_dir;
mod types;
pub mod unit;
mod wakeup;
pub mod watermark;

pub use commitlog::Scanned;
pub use corruption::{FileKind, Finding, FindingCounts, QueueRange, Repair};
pub use error::{AppendError, StoreError};
pub use flush::DiskState;
pub use name_case::NameCase;
pub use read_error::{Missing, ReadError};
pub use reader::Deferred;
pub use recovery::{cut_log, delete_log, prepend_log};
pub use repair::{CopyRequest, NoCopy, RepairError};
pub use retention_gate::{DeletionReason, RETENTION_BLOCKED, ReleaseRequest, RetentionGate};
pub use store::*;
pub use watermark::{Watermark, WatermarkReader};
