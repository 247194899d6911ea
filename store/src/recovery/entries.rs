//! Checks that the queues have the entries of the log, in a store that another broker closed. Stores of this broker
//! have a fingerprint for that.
//!
//! Such a store can have any size, and its broker would start after it has read the newest log file. The check reads
//! that file as well, and the first records of the others. So it finds a queue that has lost a file or a directory,
//! unless hardly any message is in it. `store-ctl check` compares everything.

use std::collections::HashSet;
use std::ops::{ControlFlow, Range};

use config::store_layout;

use super::Recovery;
use crate::dispatch::is_in_queue;
use crate::json_file::{JsonFile, Loaded};
use crate::progress::Progress;
use crate::queue::{ByMark, Queue, mark};
use crate::record::{Checksums, RecordView};
use crate::topic_dir::is_possible;

/// Bytes that are read of each older log file: a thousandth of one with the default size.
const SAMPLE: u64 = 1 << 20;

/// The entries of a queue.
struct Span {
    /// The first one: its queue offset and where its record stands.
    first: (i64, i64),
    /// The next queue offset.
    end: i64,
}

impl Recovery<'_> {
    /// Topic and id of a queue that lacks an entry. `from` is the start of the newest log file with records that the
    /// queues have.
    pub(super) fn queue_without_entries(&self, from: u64) -> Option<(String, i32)> {
        // The log can still have messages of deleted topics, whose queues are gone.
        let listed = self.listed_topics();
        let is_deleted = |topic: &str| listed.as_ref().is_some_and(|topics| !topics.contains(topic));
        let log = self.log.range();
        let mut progress = Progress::new("compared with the consume queues", log.start, log.end);
        let mut spans = ByMark::default();
        for file in self.log.segments().iter_from(0) {
            let part = part_to_compare(file.base()..file.end(), from);
            // One large read instead of many small ones.
            file.read_in(0..SAMPLE as usize);
            let mut lacking = None;
            self.log.scan(part, Checksums::None, |phys, record| {
                progress.at(phys);
                let (topic, id) = (record.topic_bytes(), record.queue_id());
                // The dispatch skips records with an invalid topic or queue id as well.
                if !is_in_queue(record) || !is_possible(topic, id) {
                    return ControlFlow::Continue(());
                }
                let span = spans.entry(mark(topic, id)).or_insert_with(|| span(&*self.queues.get(record.topic(), id)?));
                if has_entry(span.as_ref(), phys, record) || is_deleted(record.topic()) {
                    return ControlFlow::Continue(());
                }
                lacking = Some((record.topic().to_owned(), id));
                ControlFlow::Break(())
            });
            if lacking.is_some() {
                return lacking;
            }
        }
        None
    }

    /// The topics in the broker's own list; `None` when the list cannot be read.
    pub(super) fn listed_topics(&self) -> Option<HashSet<String>> {
        let Ok(Loaded::Text { text, .. }) = JsonFile::new(store_layout::TOPICS.path(self.root)).load() else {
            return None;
        };
        let config: serde_json::Value = serde_json::from_str(&text).ok()?;
        Some(config.get("topicConfigTable")?.as_object()?.keys().cloned().collect())
    }
}

/// The part of a log file whose records are compared.
fn part_to_compare(file: Range<u64>, from: u64) -> Range<u64> {
    if file.start < from { file.start..file.end.min(file.start + SAMPLE) } else { file }
}

fn span(queue: &Queue) -> Option<Span> {
    let first = queue.entry(queue.min_offset())?;
    Some(Span { first: (first.offset, first.unit.phys), end: queue.max_offset() })
}

fn has_entry(queue: Option<&Span>, phys: u64, record: &RecordView<'_>) -> bool {
    queue.is_some_and(|Span { first: (offset, first_phys), end }| {
        // The message belongs to an earlier queue of the same name, which was deleted.
        let is_before = *offset == 0 && (phys as i64) < *first_phys;
        is_before || (*offset..*end).contains(&record.queue_offset())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn little_is_read_of_a_long_log() {
        const GIB: u64 = 1 << 30;
        let bytes = |files: u64, from: u64| -> u64 {
            let parts = (0..files).map(|file| part_to_compare(file * GIB..(file + 1) * GIB, from));
            parts.map(|part| part.end - part.start).sum()
        };
        assert_eq!(bytes(1024, 1023 * GIB), GIB + 1023 * SAMPLE);
        assert_eq!(bytes(1, 0), GIB);
        assert_eq!(part_to_compare(0..500, 1000), 0..500);
    }
}
