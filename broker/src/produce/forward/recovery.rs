//! What services share that recover their progress from the copies in the commit log.

use store::record::RecordView;

/// The growth of the commit log after which a service renews its checkpoint, to keep the scan of a recovery short.
pub(crate) const MAX_SCAN_BYTES: u64 = 4 << 20;

/// Whether a record is a later copy of another one.
pub(crate) fn is_copy_of(copy: &RecordView<'_>, original: &RecordView<'_>) -> bool {
    let identity = |it: &RecordView<'_>| (it.born_timestamp(), it.born_host(), it.reconsume_times(), it.body_crc());
    copy.phys_offset() > original.phys_offset()
        && identity(copy) == identity(original)
        && copy.uniq_key() == original.uniq_key()
}
