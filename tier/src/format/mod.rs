//! The objects in the bucket. `docs/internals/store-format.md` describes them.
//!
//! Objects never change. Whatever refers to a part of one has its checksum, so a checked commit vouches for every byte.

mod index;
mod manifest;
mod pages;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use index::{Block, DataObject, Header, IndexWriter, PairTable, Part, QueuePage, QueueRow, RowCounts};
pub(crate) use manifest::{Horizons, LastRecord, Manifest};
pub(crate) use pages::{EntryPage, Location, Page, PairPage, Records};

/// Identifies an attempt to commit. Random, so that no object is ever overwritten.
pub(crate) fn new_id() -> u64 {
    fastrand::u64(..)
}

/// A part of an object.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, prost::Message)]
pub(crate) struct Extent {
    #[prost(uint64, tag = "1")]
    pub(crate) position: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) len: u32,
    /// CRC32C.
    #[prost(fixed32, tag = "3")]
    pub(crate) crc: u32,
}

impl Extent {
    pub(crate) fn range(self) -> std::ops::Range<u64> {
        self.position..self.position.saturating_add(self.len.into())
    }
}

/// An index object: of a span of the commit log at level 0, else a summary of consecutive nodes.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Node {
    /// Of the commit that has added it.
    #[prost(uint64, tag = "1")]
    pub(crate) sequence: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) attempt: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) level: u32,
    /// Offsets of the commit log.
    #[prost(uint64, tag = "4")]
    pub(crate) start: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) end: u64,
    /// Store times (ms).
    #[prost(int64, tag = "6")]
    pub(crate) min_time: i64,
    #[prost(int64, tag = "7")]
    pub(crate) max_time: i64,
    #[prost(message, required, tag = "8")]
    pub(crate) header: Extent,
    /// A span that has replaced as many spans as a summary has.
    #[prost(bool, tag = "9")]
    pub(crate) is_merged: bool,
}

impl Node {
    /// How often spans were merged or summarized to get this node.
    pub(crate) fn rank(&self) -> u32 {
        self.level.max(self.is_merged.into())
    }

    pub(crate) fn index(&self) -> ObjectId {
        ObjectId { sequence: self.sequence, attempt: self.attempt, data: None }
    }

    pub(crate) fn data(&self, number: u32) -> ObjectId {
        ObjectId { data: Some(number), ..self.index() }
    }
}

/// An index object or a data object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ObjectId {
    sequence: u64,
    attempt: u64,
    data: Option<u32>,
}

impl ObjectId {
    /// Has the objects of all attempts at a commit.
    pub(crate) fn directory(sequence: u64) -> String {
        format!("objects/{sequence:020}")
    }

    /// Begins the last part of the names of an attempt's objects.
    pub(crate) fn stem(attempt: u64) -> String {
        format!("{attempt:016x}")
    }

    pub(crate) fn name(self) -> String {
        let (directory, stem) = (ObjectId::directory(self.sequence), ObjectId::stem(self.attempt));
        match self.data {
            Some(number) => format!("{directory}/{stem}.{number}.data"),
            None => format!("{directory}/{stem}.index"),
        }
    }
}

/// An object that is being written.
#[derive(Default)]
pub(crate) struct ObjectWriter {
    pub(crate) parts: Vec<Bytes>,
    pub(crate) len: u64,
}

impl ObjectWriter {
    pub(crate) fn push(&mut self, bytes: impl Into<Bytes>) -> Extent {
        let bytes = bytes.into();
        let extent = Extent { position: self.len, len: bytes.len() as u32, crc: crc32c::crc32c(&bytes) };
        self.len += bytes.len() as u64;
        self.parts.push(bytes);
        extent
    }
}
