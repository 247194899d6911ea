//! A log in memory, with whole records.
//!
//! Logs are compared by sums over their records, which takes no time for their length. Each message contains the sum of
//! all records before it, so this also works for logs without their oldest files.

use std::net::SocketAddr;
use std::sync::Arc;

use broker::replication::follower::Log;
use store::epochs::Epochs;
use store::record::{BLANK_MIN, NewRecord, PHYS_OFFSET, Version, crc32, write_blank};

/// The size of a file.
pub(crate) const FILE: u64 = 4096;

/// The size limit of a message's body.
pub(crate) const LONGEST_BODY: u64 = 1500;

/// The end of a record, and the sum over all records up to there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) end: u64,
    sum: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryLog {
    bytes: Vec<u8>,
    /// The start of the log, then the end of each record.
    marks: Vec<Mark>,
    /// In controller mode.
    pub(crate) epochs: Arc<Epochs>,
}

impl MemoryLog {
    pub(crate) fn start(&self) -> u64 {
        self.marks.first().map_or(0, |mark| mark.end)
    }

    pub(crate) fn end(&self) -> u64 {
        self.marks.last().map_or(0, |mark| mark.end)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the start of the newest file.
    pub(crate) fn newest_file(&self) -> u64 {
        self.end() - self.end() % FILE
    }

    /// Returns the end of the last record that is no blank end of a file.
    pub(crate) fn tail(&self) -> u64 {
        self.end() - self.bytes.iter().rev().take_while(|byte| **byte == 0).count() as u64
    }

    pub(crate) fn part(&self, from: u64, to: u64) -> &[u8] {
        &self.bytes[(from - self.start()) as usize..(to - self.start()) as usize]
    }

    /// Returns the mark at an offset if a record ends there, or the log begins there.
    pub(crate) fn mark(&self, offset: u64) -> Option<Mark> {
        mark_at(&self.marks, offset)
    }

    /// Returns the marks behind an offset, up to `end`.
    pub(crate) fn marks(&self, from: u64, end: u64) -> &[Mark] {
        let at = |offset| self.marks.partition_point(|mark| mark.end <= offset);
        &self.marks[at(from).min(at(end))..at(end)]
    }

    /// Whether the logs differ before `to`.
    pub(crate) fn differs_from(&self, other: &MemoryLog, to: u64) -> bool {
        let (from, to) = (self.start().max(other.start()), to.min(self.end()));
        let sum = |log: &MemoryLog| Some(log.mark(to)?.sum.wrapping_sub(log.mark(from)?.sum));
        to > from && (sum(self).is_none() || sum(self) != sum(other))
    }

    /// Appends a message with a body of `len` bytes.
    pub(crate) fn send(&mut self, serial: u64, len: u64) {
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        let body = [serial as u8; LONGEST_BODY as usize];
        let room = (FILE - self.end() % FILE) as usize;
        let new = NewRecord {
            version: Version::V1,
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            phys_offset: 0,
            sys_flag: 0,
            born_timestamp: serial as i64,
            born_host: host,
            store_timestamp: serial as i64,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &body[..len as usize],
            topic: "T",
            properties: b"",
            crc_property: false,
            hidden_checksum: None,
        };
        if new.encoded_len() + BLANK_MIN > room {
            write_blank(self.room_for(room).first_chunk_mut().unwrap(), room as u32);
            self.add_mark(room);
        }
        let (phys_offset, queue_offset) = (self.end() as i64, self.last().sum as i64);
        NewRecord { phys_offset, queue_offset, ..new }.encode(self.room_for(new.encoded_len()));
        self.add_mark(new.encoded_len());
    }

    fn room_for(&mut self, len: usize) -> &mut [u8] {
        let at = self.bytes.len();
        self.bytes.resize(at + len, 0);
        &mut self.bytes[at..]
    }

    fn last(&self) -> Mark {
        self.marks.last().copied().unwrap_or_default()
    }

    /// The bytes have another record with this length behind the last mark.
    fn add_mark(&mut self, len: usize) {
        if self.marks.is_empty() {
            self.marks.push(Mark::default());
        }
        let last = self.last();
        let at = (last.end - self.start()) as usize;
        let record = &self.bytes[at..at + len];
        let value = (last.end << 32 | u64::from(crc32(record))).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let sum = last.sum.wrapping_add(value ^ value >> 32);
        self.marks.push(Mark { end: last.end + len as u64, sum });
    }

    /// Removes the records that end behind `to`.
    pub(crate) fn cut(&mut self, to: u64) {
        self.keep(self.marks.partition_point(|mark| mark.end <= to));
    }

    /// Removes up to `most` records at the end.
    pub(crate) fn lose(&mut self, records: u64) {
        self.keep(self.marks.len().saturating_sub(records as usize));
    }

    fn keep(&mut self, marks: usize) {
        self.marks.truncate(marks);
        self.bytes.truncate((self.end() - self.start()) as usize);
    }

    /// Deletes the files that end before an offset, but never the newest one.
    pub(crate) fn delete_files(&mut self, before: u64) {
        let start = before.min(self.end().saturating_sub(1)) / FILE * FILE;
        if start > self.start() {
            self.bytes.drain(..(start - self.start()) as usize);
            self.marks.drain(..self.marks.partition_point(|mark| mark.end < start));
        }
    }
}

/// Returns the mark at an offset. Offset 0 has one in every log.
pub(crate) fn mark_at(marks: &[Mark], offset: u64) -> Option<Mark> {
    if offset == 0 {
        return Some(Mark::default());
    }
    marks.binary_search_by_key(&offset, |mark| mark.end).ok().map(|at| marks[at])
}

impl Log for MemoryLog {
    fn start(&self) -> u64 {
        MemoryLog::start(self)
    }

    fn matches(&self, offset: u64, bytes: &[u8]) -> bool {
        offset >= self.start() && self.part(offset, offset + bytes.len() as u64) == bytes
    }

    fn append(&mut self, offset: u64, records: &[u8]) -> Result<(), String> {
        if self.is_empty() && offset >= self.end() {
            let sum = records[PHYS_OFFSET - 8..].first_chunk().map_or(0, |sum| u64::from_be_bytes(*sum));
            self.marks = vec![Mark { end: offset, sum }];
        }
        if offset != self.end() {
            return Err(format!("at {offset}, the end is {}", self.end()));
        }
        self.bytes.extend_from_slice(records);
        let mut rest = records;
        while let Some((size, _)) = rest.split_first_chunk::<4>() {
            let size = u32::from_be_bytes(*size) as usize;
            self.add_mark(size);
            rest = &rest[size..];
        }
        Ok(())
    }

    fn set_epochs(&mut self, master: &Epochs, end: u64) -> Result<(), String> {
        Arc::make_mut(&mut self.epochs).adopt(master, end);
        Ok(())
    }
}
