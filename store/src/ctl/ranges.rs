//! Ranges of the commit log or of a queue. A slice of them is sorted, and they do not overlap.

use std::ops::Range;

/// The number of offsets of `range` that are in one of `ranges`.
pub(super) fn overlap(ranges: &[Range<u64>], range: &Range<u64>) -> u64 {
    let from = ranges.partition_point(|other| other.end <= range.start);
    let touching = ranges[from..].iter().take_while(|other| other.start < range.end);
    touching.map(|other| other.end.min(range.end).saturating_sub(other.start.max(range.start))).sum()
}

/// The index of the range with an offset.
pub(super) fn position(ranges: &[Range<u64>], offset: u64) -> Option<usize> {
    let at = ranges.partition_point(|range| range.end <= offset);
    ranges.get(at).filter(|range| range.contains(&offset)).map(|_| at)
}

/// Appends a range, and joins it to the last one if they touch.
pub(super) fn push(ranges: &mut Vec<Range<u64>>, range: Range<u64>) {
    match ranges.last_mut() {
        Some(last) if last.end >= range.start => last.end = last.end.max(range.end),
        _ => ranges.push(range),
    }
}

/// Names some messages of a queue.
pub(super) fn describe_messages(topic: &str, id: i32, offsets: &Range<u64>) -> String {
    match (offsets.start, offsets.end.saturating_sub(1)) {
        (first, last) if first < last => format!("topic {topic} queue {id} offsets {first} to {last}"),
        (first, _) => format!("topic {topic} queue {id} offset {first}"),
    }
}
