//! Mapped files: all `unsafe` of the project is in this module.
//!
//! Two kinds of file, told apart by type, because they need different rules to be sound:
//!
//! - [`Segment`]: written once, front to back, by the one [`SegmentWriter`] (commitlog). Readers get
//!   plain `&[u8]` slices, but only of the published part, which is never written again.
//! - [`Cells`]: mutates in place (consume queues, index, checkpoint). Every access is an atomic load or store of a 4-byte word; there
//!   are no slices of it.
//!
//! A page of either that cannot be read or written does not end the process, see `fault.rs`.
//!
//! A [`Stage`] buffers appends in memory before they go to the file.
//!
//! [`SegmentSeq`] is an ordered row of segments of equal size, each named by its start offset.

mod append;
mod blocks;
mod cells;
mod cold_pages;
mod fault;
mod lazy;
mod map;
mod prefetch;
mod reclaim;
mod seq;
mod slice;
mod stage;

pub use append::Segment;
pub(crate) use append::{LARGE_APPEND_BYTES, SegmentWriter};
pub use cells::Cells;
pub(crate) use cold_pages::ColdPages;
pub(crate) use fault::newly_damaged;
pub(crate) use lazy::await_resources;
pub(crate) use prefetch::prefetch;
pub(crate) use reclaim::ExpiredFile;
pub(crate) use seq::SegmentSeq;
pub use seq::file_name;
pub(crate) use seq::offset_of;
pub use slice::SegmentSlice;
pub(crate) use stage::Stage;

pub(crate) use map::{remove, remove_dir};

/// A device writes this many bytes completely or not at all.
pub(crate) const SECTOR_SIZE: usize = 512;
