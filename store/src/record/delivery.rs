//! The form in which a response has a stored record: without the checksums that Java's broker would not have written.
//!
//! These are the [`hidden_checksum`] in both of its places, and the CRC property that a record gets for a zero byte.

use super::layout::{self, CRC_PROPERTY_LEN, SIZE};
use super::properties::name;
use super::view::RecordView;
use super::{crc_trailer, hidden_checksum};

const EMPTY_FIELD: [u8; size_of::<i64>()] = [0; _];

/// How a response differs from a stored record.
enum Change {
    None,
    /// The prepared transaction offset at this position is 0.
    ClearField(usize),
    /// The property string loses this many bytes at its end.
    Shorten(usize),
}

impl Change {
    #[inline]
    fn of(record: &[u8]) -> Change {
        let Some((at, field)) = layout::prepared_offset_of(record) else { return Change::None };
        if hidden_checksum::is_checksum(field) {
            Change::ClearField(at)
        } else if crc_trailer::position(record).is_some() || ends_with_crc_property(record) {
            surplus_bytes(record).map_or(Change::None, Change::Shorten)
        } else {
            Change::None
        }
    }
}

/// Appends the delivered form of a record.
#[inline]
pub fn append(record: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(record);
    match Change::of(record) {
        Change::None => {}
        Change::ClearField(at) => out[start + at..][..EMPTY_FIELD.len()].copy_from_slice(&EMPTY_FIELD),
        Change::Shorten(surplus) => shorten(out, start, surplus),
    }
}

/// Adds the slices that make up the delivered form of consecutive records, so that these need no copy. Returns `None` if
/// that takes more than `max_slices` in all, or if a record must be shortened.
pub fn add_slices<'a>(records: &'a [u8], slices: &mut Vec<&'a [u8]>, max_slices: usize) -> Option<()> {
    let mut added = 0;
    let mut start = 0;
    while start < records.len() && slices.len() < max_slices {
        let size = u32::from_be_bytes(*records[start..].first_chunk()?) as usize;
        match Change::of(records[start..].get(..size).filter(|record| !record.is_empty())?) {
            Change::None => {}
            Change::ClearField(at) => {
                slices.extend([&records[added..start + at], &EMPTY_FIELD]);
                added = start + at + EMPTY_FIELD.len();
            }
            Change::Shorten(_) => return None,
        }
        start += size;
    }
    slices.push(&records[added..]);
    (slices.len() <= max_slices).then_some(())
}

#[inline]
fn ends_with_crc_property(bytes: &[u8]) -> bool {
    bytes.last_chunk::<CRC_PROPERTY_LEN>().is_some_and(|last| last.starts_with(name::CRC32.as_bytes()))
}

/// Returns the size of the checksums that end the properties of a record, and that its response leaves out.
#[inline(never)]
fn surplus_bytes(record: &[u8]) -> Option<usize> {
    let record = RecordView::parse(record).ok()?;
    let properties = record.property_bytes();
    match crc_trailer::position(properties) {
        // The first byte of the trailer ends the last property, if there is one.
        Some(at) => Some(properties.len() - at - usize::from(at > 0)),
        None => (ends_with_crc_property(properties) && record.has_zero_after_body()).then_some(CRC_PROPERTY_LEN),
    }
}

/// Removes the end of the properties of the record that is at `start`, and ends `out`.
#[inline(never)]
fn shorten(out: &mut Vec<u8>, start: usize, surplus: usize) {
    // The copy is not a record if its page could not be read.
    let Ok(record) = RecordView::parse(&out[start..]) else { return };
    let Some(properties_len) = record.property_bytes().len().checked_sub(surplus) else { return };
    let size = record.size() - surplus;
    out.truncate(start + size);
    let record = &mut out[start..];
    record[SIZE..][..size_of::<u32>()].copy_from_slice(&(size as u32).to_be_bytes());
    record[..size - properties_len].last_chunk_mut().into_iter().for_each(|len| {
        *len = (properties_len as u16).to_be_bytes();
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::fixture::{encoded, plain};
    use crate::record::{ChecksumPlace, NewRecord};

    fn delivered(record: &NewRecord<'_>) -> Vec<u8> {
        let mut out = b"before".to_vec();
        append(&encoded(record), &mut out);
        out.split_off("before".len())
    }

    #[test]
    fn the_crc_property_of_a_stated_key_stays() {
        let record = NewRecord { crc_property: true, ..plain() };
        assert_eq!(delivered(&record), encoded(&record));
    }

    #[test]
    fn slices_are_limited_and_never_shorten_a_record() {
        let run = |place| encoded(&NewRecord { hidden_checksum: place, ..plain() }).repeat(3);
        assert_eq!(add_slices(&run(None), &mut Vec::new(), 1), Some(()));
        assert_eq!(add_slices(&run(Some(ChecksumPlace::Field)), &mut Vec::new(), 7), Some(()));
        assert_eq!(add_slices(&run(Some(ChecksumPlace::Field)), &mut Vec::new(), 6), None);
        assert_eq!(add_slices(&run(Some(ChecksumPlace::Trailer)), &mut Vec::new(), 99), None);
        assert_eq!(add_slices(&[0; 200], &mut Vec::new(), 99), None);
    }

    proptest! {
        #[test]
        fn a_response_has_the_bytes_that_java_stores(
            properties in "([a-c]{1,9}\x01[\x00x#]{1,30}\x02){0,3}",
            prepared_transaction_offset in prop_oneof![Just(0), 1..1_i64 << 56],
            hosts in any::<[bool; 2]>(),
            is_of_last_release: bool,
            has_hidden_checksum: bool,
        ) {
            let [born_host, store_host] = hosts.map(|is_v6| if is_v6 { "[::1]:1" } else { "10.0.0.1:1" }.parse().unwrap());
            let properties = properties.as_bytes();
            let java = NewRecord { properties, prepared_transaction_offset, born_host, store_host, ..plain() };
            let stored = NewRecord { crc_property: properties.contains(&0), ..java };
            let place = if is_of_last_release { ChecksumPlace::Trailer } else { ChecksumPlace::of(&stored) };
            let stored = NewRecord { hidden_checksum: has_hidden_checksum.then_some(place), ..stored };
            prop_assert_eq!(delivered(&stored), encoded(&java));

            let run = encoded(&stored).repeat(2);
            let mut slices = Vec::new();
            let is_shortened = stored.encoded_len() != java.encoded_len();
            let joined = add_slices(&run, &mut slices, usize::MAX).map(|()| slices.concat());
            prop_assert_eq!(joined, (!is_shortened).then(|| encoded(&java).repeat(2)));
        }
    }
}
