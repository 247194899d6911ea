//! What services share that recover their progress from the copies in the commit log.

use store::Store;
use store::record::RecordView;

/// The growth of the commit log after which a service renews its checkpoint, to keep the scan of a recovery short.
pub(crate) const MAX_SCAN_BYTES: u64 = 4 << 20;

/// A scan by time begins so many milliseconds earlier, because the clock may have been set back.
pub(crate) const TIME_MARGIN: i64 = 60_000;
/// Java records no outcome for a commit that has timed out during its shutdown.
const SHUTDOWN_MARGIN_BYTES: u64 = 256 << 20;

/// What is known about progress that Java may have saved. That progress does not say where later deliveries are.
#[derive(Clone, Copy)]
pub(crate) enum JavaPosition {
    /// The progress is that of this time, in ms since the epoch.
    Time(i64),
    /// The progress was recorded at this offset of the commit log.
    LogOffset(u64),
}

impl JavaPosition {
    /// Returns a log offset before all deliveries that the progress may lack.
    pub(crate) fn scan_start(self, store: &Store) -> u64 {
        match self {
            JavaPosition::Time(time) => file_before(store, time.saturating_sub(TIME_MARGIN)),
            JavaPosition::LogOffset(offset) => offset.saturating_sub(SHUTDOWN_MARGIN_BYTES),
        }
    }
}

/// Returns the start of the last file whose first record was stored before a time (ms).
pub(crate) fn file_before(store: &Store, time: i64) -> u64 {
    let files = store.log().segments();
    let before = files
        .iter_back()
        .find(|file| RecordView::parse(file.bytes()).is_ok_and(|first| first.store_timestamp() < time));
    before.or_else(|| files.first()).map_or(0, |file| file.base())
}

/// Whether a record is a later copy of another one.
pub(crate) fn is_copy_of(copy: &RecordView<'_>, original: &RecordView<'_>) -> bool {
    let identity = |it: &RecordView<'_>| (it.born_timestamp(), it.born_host(), it.reconsume_times(), it.body_crc());
    copy.phys_offset() > original.phys_offset()
        && identity(copy) == identity(original)
        && copy.uniq_key() == original.uniq_key()
}
