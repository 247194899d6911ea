//! The CRC trailer: the [hidden checksum](super::hidden_checksum) of a record whose prepared transaction offset is taken.
//! Release 0.8.0 gave it to all records.
//!
//! It ends the property string as an empty piece and a piece without a value separator. Java's broker skips both, so it never
//! copies them into another record. Only Java's CRC property may follow. Some clients fail at these pieces, so
//! [responses](super::delivery) leave them out.

use std::ops::Range;

use super::layout::{CRC_PROPERTY_LEN, PHYS_OFFSET};
use super::properties::{NAME_END, VALUE_END};
use super::view::RecordView;

/// The first byte also ends the last property.
const PATTERN: [u8; 17] = *b"\x02\x02#crc3200000000\x02";
/// The positions of the hexadecimal digits.
const DIGITS: Range<usize> = 8..16;
/// The size of the covered fields before the body, if both hosts have IPv6 addresses.
const MAX_FIELD_BYTES: usize = 104;

/// Returns the number of bytes that it adds to a property string.
pub(super) fn added_len(properties: &[u8]) -> usize {
    PATTERN.len() - usize::from(properties.last() == Some(&VALUE_END))
}

/// Writes it over the last bytes of `record`, whose body is at `body`.
#[inline(never)]
pub(super) fn write(record: &mut [u8], body: Range<usize>) {
    let (covered, out) = record.split_at_mut(record.len() - PATTERN.len());
    out.copy_from_slice(&compute(covered, body));
}

/// Whether the trailer of a record is right. It is `None` for a record without one.
#[inline]
pub(super) fn fits(record: &RecordView<'_>) -> Option<bool> {
    let (bytes, properties) = (record.bytes(), record.property_bytes());
    let (covered, stored) = bytes.split_at(bytes.len() - properties.len() + position(properties)?);
    Some(stored.starts_with(&compute(covered, record.body_range())))
}

/// Returns where a property string has a trailer. One byte outside of its digits may be corrupt. No string of valid
/// properties matches.
#[inline]
pub(super) fn position(properties: &[u8]) -> Option<usize> {
    [0, CRC_PROPERTY_LEN].into_iter().find_map(|after| {
        let at = properties.len().checked_sub(PATTERN.len() + after)?;
        let found: &[u8; PATTERN.len()] = properties[at..].first_chunk()?;
        // One corrupt byte leaves one of the two halves intact.
        let has_half = found[..4] == PATTERN[..4] || found[4..DIGITS.start] == PATTERN[4..DIGITS.start];
        (has_half && is_trailer(found)).then_some(at)
    })
}

#[inline(never)]
fn is_trailer(found: &[u8; PATTERN.len()]) -> bool {
    if found[..DIGITS.start] == PATTERN[..DIGITS.start] && found[DIGITS.end] == VALUE_END {
        return true;
    }
    let wrong = (0..PATTERN.len()).filter(|at| !DIGITS.contains(at) && found[*at] != PATTERN[*at]).count();
    wrong == 1 && !found[DIGITS].contains(&NAME_END)
}

#[inline(never)]
fn compute(covered: &[u8], body: Range<usize>) -> [u8; PATTERN.len()] {
    // Each update has a fixed cost that exceeds the cost of this copy.
    let mut buffer = [0; MAX_FIELD_BYTES];
    let fields = &mut buffer[..body.start - size_of::<u64>()];
    fields[..PHYS_OFFSET].copy_from_slice(&covered[..PHYS_OFFSET]);
    fields[PHYS_OFFSET..].copy_from_slice(&covered[PHYS_OFFSET + size_of::<u64>()..body.start]);
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(fields);
    hasher.update(&covered[body.end..]);
    let crc = hasher.finalize();
    let mut text = PATTERN;
    for (place, digit) in text[DIGITS].iter_mut().rev().enumerate() {
        *digit = b"0123456789abcdef"[(crc >> (4 * place)) as usize & 15];
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn valid_properties_never_look_like_one(
            text in "((#crc32|x#crc32|[x0]{1,7}){1,2}\x01(#crc32|0{8}|[0\x01]{1,7}){1,2}\x02){1,3}"
        ) {
            prop_assert_eq!(position(text.as_bytes()), None);
        }
    }
}
