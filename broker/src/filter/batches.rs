//! Tag filters in a batch consume queue, where the tags of a batch are inside the body of its record.

use store::ReadFilter;
use store::record::properties::name;
use store::record::{Properties, RecordView, batch, java_hash, sys_flag};

use super::{Filter, TagFilter};

/// The tags code of a record without a tag.
const NO_TAG: i64 = 0;

/// Also accepts a batch in which any message has a wanted tag. Clients drop the other messages when they split it.
pub(crate) struct BatchTagFilter<'a>(&'a TagFilter);

impl BatchTagFilter<'_> {
    /// Returns `None` unless the filter selects tags.
    pub(crate) fn of(filter: &Filter) -> Option<BatchTagFilter<'_>> {
        match filter {
            Filter::Tags(tags) if !tags.is_all() => Some(BatchTagFilter(tags)),
            _ => None,
        }
    }

    fn matches_inside(&self, record: &RecordView<'_>) -> bool {
        let mut messages = Vec::new();
        // A body that is compressed or corrupt must not be skipped silently.
        batch::read(record.body(), &mut messages).is_err()
            || messages
                .iter()
                .filter_map(|message| Properties::new(message.properties).get(name::TAGS))
                .any(|tag| self.0.wants(java_hash(tag).into()))
    }
}

impl ReadFilter for BatchTagFilter<'_> {
    fn by_tags_code(&self, tags_code: i64) -> bool {
        tags_code == NO_TAG || self.0.wants(tags_code)
    }

    fn by_record(&self, record: &[u8]) -> bool {
        RecordView::parse(record).is_ok_and(|record| {
            self.0.wants(record.tags_code())
                || record.sys_flag() & sys_flag::NEED_UNWRAP != 0 && self.matches_inside(&record)
        })
    }

    fn reads_records(&self) -> bool {
        true
    }
}
