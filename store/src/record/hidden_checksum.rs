//! The hidden checksum: it covers the fields and properties of a record, and no response has it.
//!
//! Its usual place is the prepared transaction offset, which ordinary records leave at 0. Java's broker neither interprets that
//! field nor copies it into another record, and clients only show it.
//!
//! ```text
//! bits 63..48   0x2343, which no offset or time reaches
//! bits 47..0    the XOR of three XXH3 hashes: of the bytes before the physical offset, of those between that offset and
//!               this field, and of those after the body
//! ```
//!
//! The other records get a [`crc_trailer`]. Both forms cover the body through the body's CRC. They leave out the physical
//! offset, which compacted logs and exports change.

use std::ops::Range;

use config::system_names::TIMER_TOPIC;
use twox_hash::XxHash3_64;

use super::crc_trailer;
use super::encode::NewRecord;
use super::layout::{PHYS_OFFSET, PREPARED_OFFSET_BEFORE_BODY, SYS_FLAG};
use super::view::RecordView;

const MARK: i64 = 0x2343 << 48;
const HASH_BITS: i64 = (1 << 48) - 1;

/// Where a record has its hidden checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumPlace {
    /// It is in the prepared transaction offset.
    Field,
    /// It ends the property string.
    Trailer,
}

impl ChecksumPlace {
    /// Returns the place for a record.
    #[inline]
    pub(crate) fn of(record: &NewRecord<'_>) -> ChecksumPlace {
        // In the timer's topic, every positive value of the field marks a relocated copy.
        let is_taken = record.prepared_transaction_offset != 0 || record.topic == TIMER_TOPIC;
        if is_taken || record.crc_property { ChecksumPlace::Trailer } else { ChecksumPlace::Field }
    }
}

/// Whether readers could take the end of these properties for a wrong trailer, unless a real one follows.
#[inline]
pub(crate) fn needs_trailer(properties: &[u8]) -> bool {
    crc_trailer::position(properties).is_some()
}

/// Whether a value of the prepared transaction offset is a checksum.
#[inline]
pub(super) fn is_checksum(field: i64) -> bool {
    field & !HASH_BITS == MARK
}

/// Writes the checksum into the field of a complete record, whose body is at `body`.
#[inline]
pub(super) fn write(record: &mut [u8], body: Range<usize>) {
    let at = body.start - PREPARED_OFFSET_BEFORE_BODY;
    let checksum = compute(record, body);
    record[at..][..size_of::<i64>()].copy_from_slice(&checksum.to_be_bytes());
}

/// Whether a record has no hidden checksum, or the right one.
#[inline]
pub(super) fn fits(record: &RecordView<'_>) -> bool {
    let field = record.stored_prepared_offset();
    let expected = || compute(record.bytes(), record.body_range());
    if is_checksum(field) {
        return field == expected();
    }
    // The right hash without its mark means that the mark is corrupt.
    crc_trailer::fits(record).unwrap_or_else(|| field == 0 || (field ^ expected()) & HASH_BITS != 0)
}

#[inline]
fn compute(record: &[u8], body: Range<usize>) -> i64 {
    let hash = XxHash3_64::oneshot(&record[..PHYS_OFFSET])
        ^ XxHash3_64::oneshot(&record[SYS_FLAG..body.start - PREPARED_OFFSET_BEFORE_BODY])
        ^ XxHash3_64::oneshot(&record[body.end..]);
    MARK | hash.cast_signed() & HASH_BITS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::fixture::{encoded, plain};
    use crate::record::{CRC_PROPERTY_LEN, Checksums, Properties};

    fn protected(record: NewRecord<'_>) -> Vec<u8> {
        encoded(&NewRecord { hidden_checksum: Some(ChecksumPlace::of(&record)), ..record })
    }

    fn is_intact(bytes: &[u8], checksums: Checksums) -> bool {
        RecordView::parse(bytes).is_ok_and(|record| checksums.verify(&record).is_ok())
    }

    #[test]
    fn every_changed_byte_is_found_except_in_the_log_offset() {
        let cases = [(&b""[..], 0), (b"", 8), (b"amount\x011000", 8), (b"amount\x011000\x02", 0), (b"a\x011\x02", 8)];
        for (properties, prepared_transaction_offset) in cases {
            let intact = protected(NewRecord { properties, prepared_transaction_offset, ..plain() });
            assert!(is_intact(&intact, Checksums::Body));
            let view = RecordView::parse(&intact).unwrap();
            assert!(view.properties().eq(Properties::new(properties)));
            assert_eq!(view.prepared_transaction_offset(), prepared_transaction_offset);
            for (at, mask) in (0..intact.len()).flat_map(|at| (1..=u8::MAX).map(move |mask| (at, mask))) {
                let mut bytes = intact.clone();
                bytes[at] ^= mask;
                let is_left_out = (PHYS_OFFSET..SYS_FLAG).contains(&at);
                assert_eq!(is_intact(&bytes, Checksums::Body), is_left_out, "{at} {mask}");
            }
        }
    }

    #[test]
    fn a_trailer_is_found_before_the_crc_property() {
        let born_host = "[::1]:1".parse().unwrap();
        let mut bytes = protected(NewRecord { properties: b"a\x01\x00\x02", crc_property: true, born_host, ..plain() });
        assert!(is_intact(&bytes, Checksums::Body) && RecordView::parse(&bytes).unwrap().property_crc_fits());
        let at = bytes.len() - CRC_PROPERTY_LEN - "\x00\x02\x02#crc3200000000\x02".len();
        bytes[at] = b'x';
        assert!(!is_intact(&bytes, Checksums::Body));
    }

    #[test]
    fn a_crc_property_that_a_client_has_sent_is_not_taken_for_the_records_own() {
        let bytes = protected(NewRecord { properties: b"__CRC32#\x010123456789\x02", ..plain() });
        assert!(is_intact(&bytes, Checksums::Record));
    }

    /// Release 0.8.0 reads a negative value as the time of a dead letter, and a positive one as the original of a timer's copy.
    #[test]
    fn the_field_has_no_value_that_an_earlier_release_would_copy() {
        let field = |record| RecordView::parse(&protected(record)).unwrap().stored_prepared_offset();
        assert_eq!(field(NewRecord { topic: TIMER_TOPIC, ..plain() }), 0);
        assert!(field(NewRecord { topic: "%DLQ%G", ..plain() }) > 0);
    }

    /// Stores keep this value, so no other version of the hash's library may change it.
    #[test]
    fn the_value_is_fixed() {
        let bytes = protected(plain());
        assert_eq!(RecordView::parse(&bytes).unwrap().stored_prepared_offset(), 0x2343_e5fe_c0f5_f449);
    }
}
