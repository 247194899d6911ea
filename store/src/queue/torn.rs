//! Recognizes the queue entries that a power loss may have left incomplete.
//!
//! An entry can lie in two sectors, of which the device has written only one. The other part reads as zeros. Recovery
//! drops such an entry if the checkpoint does not cover it, and dispatches its record again.

use super::ext::is_address;
use crate::segment::SECTOR_SIZE;
use crate::unit::Entry;

/// The entries of the records after a log offset may be incomplete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnsyncedEntries {
    /// The offset of the last record that the checkpoint covers.
    pub(crate) after: i64,
}

impl UnsyncedEntries {
    /// Whether the queue must end before an entry. `position` is that of its `bytes` in their file.
    pub(super) fn ends_queue(self, entry: &Entry, previous: Option<Entry>, position: usize, bytes: &[u8]) -> bool {
        let lacks_start = previous.is_some_and(|previous| !entry.unit.follows(previous.unit))
            && split(position, bytes).is_some_and(|(start, _)| is_zero(start));
        // Nothing tells whether the extension has all bytes of its own entry.
        lacks_start || entry.unit.phys > self.after && is_address(entry.unit.tags_code)
    }

    /// Whether the last entry of a queue may lack its end. An entry after it would show that its second sector was written.
    pub(super) fn may_lack_end(self, entry: &Entry, position: usize, bytes: &[u8]) -> bool {
        entry.unit.phys > self.after && split(position, bytes).is_some_and(|(_, end)| is_zero(end))
    }
}

/// Returns the two parts of an entry that lies in two sectors.
fn split(position: usize, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    bytes.split_at_checked(SECTOR_SIZE - position % SECTOR_SIZE).filter(|(_, end)| !end.is_empty())
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
