//! Verifies the entries of a commit log file, and finds the next entry after corrupt bytes.
//!
//! Every entry can be verified alone: it has a magic number, lengths that add up, its own offset and a CRC of its body.
//! The other fields and the properties are covered by the [`hidden_checksum`], or by the CRC property (`enabledAppendPropCRC`).

use std::ops::Range;

use memchr::memmem;

use super::crc::crc32;
use super::encode::crc_property;
use super::hidden_checksum;
use super::layout::{
    BLANK_MAGIC, BLANK_MIN, CRC_PROPERTY_LEN, MAGIC_V1, MIN_RECORD, PHYS_OFFSET, QUEUE_ID, QUEUE_OFFSET, Version,
    prepared_offset_of,
};
use super::view::{Entry, RecordError, RecordView};

/// The position of the magic number in an entry.
const MAGIC_AT: usize = 4;
/// The positions of the digits in the CRC property.
const CRC_DIGITS: Range<usize> = 9..19;
/// The most bytes after a body: topic and properties with their lengths.
const MAX_TRAILER_BYTES: usize = 2 * (2 + i16::MAX as usize);

/// The checksums that are verified, besides lengths and offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checksums {
    None,
    /// The hidden checksum of a record that has one. The body is not read.
    Fields,
    /// The body's CRC, and the hidden checksum of a record that has one.
    Body,
    /// The CRC property of a record that ends with one, else as `Body`. Only for logs that are written with the
    /// property: in others a client may have sent it.
    Record,
}

impl Checksums {
    /// Verifies them for a record.
    #[inline(always)]
    pub(crate) fn verify(self, record: &RecordView<'_>) -> Result<(), RecordError> {
        let fits = match self {
            Checksums::None => true,
            Checksums::Fields => hidden_checksum::fits(record),
            Checksums::Body => record.body_crc_fits() && hidden_checksum::fits(record),
            Checksums::Record => match split_crc_property(record) {
                Some((covered, property)) => *property == crc_property(crc32(covered)),
                None => record.body_crc_fits() && hidden_checksum::fits(record),
            },
        };
        if fits { Ok(()) } else { Err(RecordError::Crc) }
    }
}

/// Returns the CRC property at the end of a property string. One byte of the property's name may be corrupt.
pub(crate) fn last_crc_property(properties: &[u8]) -> Option<&[u8; CRC_PROPERTY_LEN]> {
    let property = properties.last_chunk::<CRC_PROPERTY_LEN>()?;
    let pattern = crc_property(0);
    let wrong = (0..CRC_PROPERTY_LEN).filter(|at| !CRC_DIGITS.contains(at) && property[*at] != pattern[*at]).count();
    (wrong <= 1).then_some(property)
}

/// Splits a record before its CRC property.
fn split_crc_property<'a>(record: &RecordView<'a>) -> Option<(&'a [u8], &'a [u8; CRC_PROPERTY_LEN])> {
    // Such a record has no CRC property of its own, so a client has sent this one.
    if hidden_checksum::is_checksum(record.stored_prepared_offset()) {
        return None;
    }
    let property = last_crc_property(record.property_bytes())?;
    Some((&record.bytes()[..record.size() - CRC_PROPERTY_LEN], property))
}

/// Whether bytes have the size, queue id and queue offset of a record. It reads only their first cache line.
#[inline]
pub(crate) fn has_place(bytes: &[u8], queue_id: i32, queue_offset: i64) -> bool {
    has_position(bytes, queue_id, queue_offset) && bytes[..4] == (bytes.len() as u32).to_be_bytes()
}

/// Whether bytes begin with the queue id and queue offset of a record.
#[inline]
pub(crate) fn has_position(bytes: &[u8], queue_id: i32, queue_offset: i64) -> bool {
    bytes.first_chunk::<PHYS_OFFSET>().is_some_and(|head| {
        head[QUEUE_ID..QUEUE_ID + 4] == queue_id.to_be_bytes() && head[QUEUE_OFFSET..] == queue_offset.to_be_bytes()
    })
}

/// The position of the first record among consecutive entries whose parts contradict its size. The last entry may be
/// incomplete.
pub(crate) fn first_malformed(bytes: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        let rest = bytes.get(at..)?;
        let size = u32_at(rest, 0)? as usize;
        if length_of_parts(rest).is_some_and(|parts| parts != size) {
            return Some(at);
        }
        match Entry::read(rest) {
            Ok(_) => at += size.max(1),
            Err(RecordError::Truncated) => return None,
            Err(_) => return Some(at),
        }
    }
}

/// Consecutive bytes of one commit log file. All positions are offsets of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileBytes<'a> {
    pub(crate) bytes: &'a [u8],
    /// The offset of the first byte.
    pub(crate) start: u64,
    /// The offset after the file, which may be after that of the last byte.
    pub(crate) file_end: u64,
}

impl<'a> FileBytes<'a> {
    /// The offset after the last byte.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// The verified entry at an offset.
    #[inline(always)]
    pub(crate) fn entry(&self, offset: u64, checksums: Checksums) -> Result<Entry<'a>, RecordError> {
        let rest = self.rest(offset);
        let room = self.file_end.saturating_sub(offset);
        if room < BLANK_MIN as u64 {
            return Ok(Entry::Blank(room as u32));
        }
        if let (Some(total), Some(BLANK_MAGIC)) = (u32_at(rest, 0), u32_at(rest, MAGIC_AT)) {
            return if u64::from(total) == room { Ok(Entry::Blank(total)) } else { Err(RecordError::Size { total }) };
        }
        let Entry::Record(record) = Entry::read_inlined(rest)? else { return Err(RecordError::Magic(BLANK_MAGIC)) };
        if record.phys_offset() as u64 != offset {
            return Err(RecordError::Misplaced(record.phys_offset()));
        }
        // Zeros that begin in topic or properties leave lengths and body intact. No entry begins with zeros.
        let ends_with_zero = record.property_bytes().last().or(record.topic_bytes().last()) == Some(&0);
        if ends_with_zero && rest[record.size()..].starts_with(&[0; BLANK_MIN]) && !record.property_crc_fits() {
            return Err(RecordError::Unwritten);
        }
        checksums.verify(&record).map(|()| Entry::Record(record))
    }

    /// The offset of the first entry after the corrupt one at `offset` that passes verification.
    pub(crate) fn next_intact(&self, mut offset: u64, checksums: Checksums) -> Option<u64> {
        loop {
            offset = self.next_entry(offset)?;
            if self.entry(offset, checksums).is_ok() {
                return Some(offset);
            }
        }
    }

    /// The offset of the last record that begins before `offset`, found by its header.
    pub(crate) fn record_before(&self, offset: u64) -> Option<u64> {
        let len = usize::try_from(offset.checked_sub(self.start)?).ok()?;
        let before = &self.bytes[..(len + BLANK_MIN).min(self.bytes.len())];
        memmem::rfind_iter(before, &MAGIC_V1.to_be_bytes()[..3])
            .filter_map(|at| Some(self.start + at.checked_sub(MAGIC_AT)? as u64))
            .find(|at| *at < offset && self.entry(*at, Checksums::None).is_ok())
    }

    /// The next offset with an entry whose lengths and offset are right.
    ///
    /// A producer can send a body that looks like records. So what is left of the header decides first, and a body
    /// whose extent is known is not searched.
    fn next_entry(&self, offset: u64) -> Option<u64> {
        let rest = self.rest(offset);
        let is_entry = |at: &u64| *at < self.end() && self.entry(*at, Checksums::None).is_ok();
        let declared = u32_at(rest, 0).map(|size| size as usize).filter(|size| *size >= MIN_RECORD);
        let lengths = declared.into_iter().chain(length_of_parts(rest));
        if let Some(next) = lengths.map(|len| offset + len as u64).filter(is_entry).min() {
            return Some(next);
        }
        let has_header = rest.get(PHYS_OFFSET..PHYS_OFFSET + 8) == Some(&offset.to_be_bytes());
        let skipped = match (declared, body_end(rest)) {
            (Some(size), Some(body)) if has_header && (body..=body + MAX_TRAILER_BYTES).contains(&size) => size,
            (Some(size), Some(body)) if has_header => size.min(body),
            _ => 1,
        };
        let from = offset + skipped as u64;
        let find = |magic: &[u8]| {
            let found = memmem::find_iter(self.rest(from + MAGIC_AT as u64), magic);
            found.map(|at| from + at as u64).find(is_entry)
        };
        // The magic numbers of both versions begin alike.
        find(&MAGIC_V1.to_be_bytes()[..3]).or_else(|| find(&BLANK_MAGIC.to_be_bytes()))
    }

    #[inline]
    fn rest(&self, offset: u64) -> &'a [u8] {
        let at = offset.checked_sub(self.start).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.bytes.get(at..)).unwrap_or_default()
    }
}

/// The position after the body of the record that `bytes` begin with.
fn body_end(bytes: &[u8]) -> Option<usize> {
    let length_at = prepared_offset_of(bytes)?.0 + size_of::<i64>();
    Some(length_at + 4 + u32_at(bytes, length_at)? as usize)
}

/// The size of the record that `bytes` begin with, as the lengths of body, topic and properties give it.
fn length_of_parts(bytes: &[u8]) -> Option<usize> {
    let after = |at: usize, width: usize| {
        let len = bytes.get(at..at + width)?.iter().fold(0, |len, byte| len << 8 | usize::from(*byte));
        Some(at + width + len)
    };
    after(after(body_end(bytes)?, Version::of_magic(u32_at(bytes, MAGIC_AT)?)?.topic_len_bytes())?, 2)
}

#[inline]
fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|chunk| u32::from_be_bytes(*chunk))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::fixture::record;
    use crate::record::write_blank;

    const START: u64 = 1 << 20;

    /// Four records of 512 bytes, each with a forged record in its body, and a blank record.
    fn file() -> Vec<u8> {
        let mut bytes = Vec::new();
        for offset in (START..).step_by(512).take(4) {
            let mut body = record(offset + 88, b"forged");
            body.resize(512 - record(0, b"").len(), b'x');
            bytes.extend(record(offset, &body));
        }
        bytes.resize(2100, 0);
        write_blank(bytes[2048..].first_chunk_mut().unwrap(), 52);
        bytes
    }

    fn over(bytes: &[u8]) -> FileBytes<'_> {
        FileBytes { bytes, start: START, file_end: START + 2100 }
    }

    #[test]
    fn any_changed_byte_costs_exactly_its_record() {
        let intact = file();
        for at in 0..2048 {
            for mask in [0x01, 0x02, 0x04, 0x80, 0xff] {
                let mut bytes = intact.clone();
                bytes[at] ^= mask;
                let (file, offset) = (over(&bytes), START + at as u64 / 512 * 512);
                assert!(file.entry(offset, Checksums::Record).is_err(), "{at} {mask}");
                assert_eq!(file.next_intact(offset, Checksums::Record), Some(offset + 512), "{at} {mask}");
            }
        }
    }

    #[test]
    fn the_body_of_a_half_written_record_is_not_searched() {
        let mut bytes = file();
        bytes[512 + 300..].fill(0);
        assert!(over(&bytes).entry(START + 512 + 88, Checksums::Record).is_ok());
        assert_eq!(over(&bytes).next_intact(START + 512, Checksums::Record), None);
    }

    #[test]
    fn zeros_that_begin_in_the_properties_are_found_without_a_checksum() {
        let mut bytes = file();
        bytes[500..1024].fill(0);
        assert_eq!(over(&bytes).entry(START, Checksums::None).err(), Some(RecordError::Unwritten));
        assert_eq!(over(&bytes).next_intact(START, Checksums::Body), Some(START + 1024));
    }

    #[test]
    fn a_blank_record_must_reach_the_end_of_the_file() {
        let mut bytes = file();
        assert!(matches!(over(&bytes).entry(START + 2048, Checksums::Body), Ok(Entry::Blank(52))));
        bytes[2051] = 20;
        assert!(over(&bytes).entry(START + 2048, Checksums::Body).is_err());
        assert_eq!(over(&bytes).next_intact(START + 2048, Checksums::Body), None);
    }
}
