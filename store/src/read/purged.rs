//! Hides purged messages in the queues that mix several topics: retry topics and light queues.

use config::system_names::RETRY_PREFIX;

use crate::deletions::Deletions;
use crate::lmq::is_lmq;
use crate::queue::Queue;
use crate::record::RecordView;
use crate::types::ReadFilter;

/// Accepts what another filter accepts, unless it is purged.
pub(crate) struct PurgeFilter<'a> {
    deletions: &'a Deletions,
    inner: &'a dyn ReadFilter,
}

impl<'a> PurgeFilter<'a> {
    /// Returns `None` if a read from this offset on needs no such filter.
    #[inline]
    pub(crate) fn new(deletions: &'a Deletions, queue: &Queue, offset: i64, inner: &'a dyn ReadFilter) -> Option<Self> {
        let is_needed = deletions.any_purge_after(0)
            && (queue.topic().starts_with(RETRY_PREFIX) || is_lmq(queue.topic()))
            && deletions.any_purge_after(queue.log_offset(offset).unwrap_or(0));
        is_needed.then_some(PurgeFilter { deletions, inner })
    }
}

impl ReadFilter for PurgeFilter<'_> {
    fn by_tags_code(&self, tags_code: i64) -> bool {
        self.inner.by_tags_code(tags_code)
    }

    fn by_ext(&self, tags_code: i64, bits: &[u8], store_timestamp: i64) -> bool {
        self.inner.by_ext(tags_code, bits, store_timestamp)
    }

    fn without_ext(&self, record: &RecordView<'_>) -> bool {
        self.inner.without_ext(record)
    }

    fn by_record(&self, record: &[u8]) -> bool {
        !RecordView::parse(record).is_ok_and(|view| self.deletions.is_purged(view.topic(), &view))
            && self.inner.by_record(record)
    }

    fn reads_records(&self) -> bool {
        true
    }
}
