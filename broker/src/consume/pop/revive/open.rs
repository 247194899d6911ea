//! The checkpoints of a revive queue whose messages may still be acknowledged.
//!
//! The queue is read in order. A checkpoint comes before its acknowledgements, unless tiered storage has caused a
//! [`Reordering`]. All state follows from the records behind the committed offset: after a restart they are read again.

use std::collections::{BTreeMap, HashMap};

use smallvec::SmallVec;

use super::super::clock::Timestamp;
use super::super::record::{Ack, CheckPoint};
use super::reordering::{EarlyAcks, Reordering};

/// Acknowledgements count until so long after the invisible time (ms).
pub(crate) const ACK_GRACE_MILLIS: i64 = 300;

#[derive(Debug, Default)]
pub(crate) struct OpenCheckPoints {
    points: BTreeMap<i64, Open>,
    /// The revive offsets of the checkpoints, by their key. Java and older releases can give two checkpoints one key.
    keys: HashMap<String, SmallVec<i64, 1>>,
    pub(super) early_acks: EarlyAcks,
}

#[derive(Debug)]
struct Open {
    point: CheckPoint<'static>,
    log_end: Option<u64>,
    acked: u32,
    key: String,
}

/// A checkpoint whose time is over.
#[derive(Debug, PartialEq)]
pub(crate) struct Expired {
    /// The checkpoint.
    pub(crate) point: CheckPoint<'static>,
    /// The end of the commit log when it was written.
    pub(crate) log_end: Option<u64>,
    /// The offsets of the messages without acknowledgement.
    pub(crate) offsets: Vec<i64>,
}

/// Returns until when acknowledgements count (ms since the epoch).
fn last_ack_time(point: &CheckPoint<'_>) -> i64 {
    workers::clock::deadline(point.pop_time, point.visible_at()).saturating_add(ACK_GRACE_MILLIS)
}

impl OpenCheckPoints {
    /// Adds a checkpoint from the offset `at` of the revive queue. `own` is the name of this broker.
    pub(crate) fn add(&mut self, at: i64, point: CheckPoint<'static>, log_end: Option<u64>, own: &str) {
        if point.topic.is_empty() || point.group.is_empty() || point.is_empty() {
            return;
        }
        let key = point.key(own);
        let same_key = self.keys.entry(key.clone()).or_default();
        // After a crash the timer may deliver a checkpoint twice. An equal one that was written later, after the clock
        // was set back, needs an acknowledgement of its own.
        if !same_key
            .iter()
            .filter_map(|at| self.points.get(at))
            .any(|open| open.point == point && open.log_end == log_end)
        {
            same_key.push(at);
            let acked = self.early_acks.take(&key);
            self.points.insert(at, Open { point, log_end, acked: 0, key });
            self.finish(at, &acked);
        }
    }

    /// Applies an acknowledgement from a revive offset. One without checkpoint has no effect, because its time was over
    /// before, unless it may have overtaken its checkpoint.
    pub(crate) fn ack(&mut self, revive_offset: i64, ack: &Ack<'_>, own: &str, reordering: Reordering) {
        let key = ack.key(own);
        let same_key = self.keys.get(&key).cloned().unwrap_or_default();
        for offset in ack.offsets() {
            let awaits = |open: &Open| open.point.index_of(*offset).is_some_and(|index| open.acked & 1 << index == 0);
            if let Some(at) = same_key.iter().find(|at| self.points.get(at).is_some_and(awaits)) {
                self.finish(*at, &[*offset]);
            } else if same_key.is_empty() && reordering.affects(Timestamp(ack.pop_time)) {
                self.early_acks.add(&key, revive_offset, *offset);
            }
        }
    }

    /// Notes that messages of the checkpoint `at` are done. The checkpoint closes with its last message.
    pub(crate) fn finish(&mut self, at: i64, offsets: &[i64]) {
        let Some(open) = self.points.get_mut(&at) else { return };
        for index in offsets.iter().filter_map(|offset| open.point.index_of(*offset)) {
            open.acked |= 1 << index;
        }
        if open.acked.count_ones() as usize == open.point.len() {
            self.remove(at);
        }
    }

    /// The offsets of the checkpoints whose time is over. All acknowledgements up to `settled` (ms since the epoch) are
    /// applied, except for those that the reordering delays.
    pub(crate) fn expired(&self, settled: i64, reordering: Reordering) -> Vec<i64> {
        let is_over = |Open { point, .. }: &Open| {
            let has_all_acks = last_ack_time(point) < settled && !reordering.delays(Timestamp(point.pop_time));
            // Nobody acknowledges a message that was given back.
            has_all_acks || point.suspended && point.invisible_time == 0
        };
        self.points.iter().filter(|(_, open)| is_over(open)).map(|(at, _)| *at).collect()
    }

    /// The checkpoints whose time is over at `now`. Acknowledgements for them may still be in the timer.
    pub(crate) fn overdue(&self, now: i64) -> impl Iterator<Item = (i64, &CheckPoint<'static>)> {
        // After a step back of the clock two checkpoints can have one key, and only the acknowledgements tell them apart.
        let is_unique = |open: &Open| self.keys.get(&open.key).is_none_or(|same_key| same_key.len() == 1);
        let all = self.points.iter().filter(move |(_, open)| is_unique(open)).map(|(at, open)| (*at, &open.point));
        all.filter(move |(_, point)| last_ack_time(point) < now)
    }

    /// A checkpoint with the messages that are not done.
    pub(crate) fn get(&self, at: i64) -> Option<Expired> {
        let open = self.points.get(&at)?;
        let left = (0..open.point.len()).filter(|index| open.acked & 1 << index == 0);
        let offsets = left.map(|index| open.point.offset_at(index)).collect();
        Some(Expired { point: open.point.clone(), log_end: open.log_end, offsets })
    }

    /// Drops a checkpoint.
    pub(crate) fn remove(&mut self, at: i64) {
        if let Some(open) = self.points.remove(&at)
            && let Some(same_key) = self.keys.get_mut(&open.key)
        {
            same_key.retain(|other| *other != at);
            if same_key.is_empty() {
                self.keys.remove(&open.key);
            }
        }
    }

    /// The earliest time at which an open checkpoint is visible (ms since the epoch).
    pub(crate) fn first_timeout(&self) -> Option<i64> {
        self.points.values().map(|open| open.point.visible_at()).min()
    }

    /// The offset of the first open checkpoint or early acknowledgement. The records before it are not needed any more.
    pub(crate) fn first(&self) -> Option<i64> {
        self.points.keys().next().copied().into_iter().chain(self.early_acks.first()).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(start: i64, distances: &[i32], pop_time: i64) -> CheckPoint<'static> {
        CheckPoint {
            topic: "T".into(),
            group: "G".into(),
            start,
            distances: distances.to_vec(),
            pop_time,
            invisible_time: 100,
            ..CheckPoint::default()
        }
        .finish()
    }

    fn ack(start: i64, pop_time: i64, offset: i64) -> Ack<'static> {
        Ack { topic: "T".into(), group: "G".into(), start, pop_time, offset, ..Ack::default() }
    }

    #[test]
    fn messages_without_acknowledgement_expire() {
        let mut open = OpenCheckPoints::default();
        open.add(5, point(10, &[0, 2, 3], 1000), None, "b");
        open.add(6, point(20, &[0], 1000), None, "b");
        open.add(7, point(30, &[0], 2000), None, "b");
        open.ack(9, &ack(10, 1000, 12), "b", Reordering::default());
        // Neither a message of the checkpoint nor one of another pop.
        open.ack(9, &ack(10, 1000, 11), "b", Reordering::default());
        open.ack(9, &ack(10, 1001, 13), "b", Reordering::default());
        open.ack(9, &ack(20, 1000, 20), "b", Reordering::default());
        assert_eq!((open.points.len(), open.first()), (2, Some(5)));
        assert!(open.expired(1100 + ACK_GRACE_MILLIS, Reordering::default()).is_empty());
        assert_eq!(open.expired(1101 + ACK_GRACE_MILLIS, Reordering::default()), [5]);
        assert_eq!(open.get(5).unwrap().offsets, [10, 13]);
        open.remove(5);
        assert_eq!((open.first(), open.expired(i64::MAX, Reordering::default())), (Some(7), vec![7]));
    }

    #[test]
    fn a_check_point_that_was_stored_twice_counts_once() {
        let mut open = OpenCheckPoints::default();
        open.add(1, point(10, &[0, 1], 1000), None, "b");
        open.add(2, point(10, &[0, 1], 1000), None, "b");
        open.ack(9, &ack(10, 1000, 10), "b", Reordering::default());
        assert_eq!(open.expired(i64::MAX, Reordering::default()), [1]);
        open.ack(9, &ack(10, 1000, 11), "b", Reordering::default());
        assert_eq!((open.points.len(), open.keys.len(), open.first()), (0, 0, None));
    }

    /// Release b167253 wrote these records for a change of the invisible time in the millisecond of the pop.
    #[test]
    fn checkpoints_with_one_key_keep_their_messages() {
        let mut open = OpenCheckPoints::default();
        open.add(1, point(10, &[0, 1, 2], 1000), None, "b");
        open.add(2, point(10, &[0], 1000), None, "b");
        open.ack(9, &ack(10, 1000, 10), "b", Reordering::default());
        assert_eq!([1, 2].map(|at| open.get(at).unwrap().offsets), [vec![11, 12], vec![10]]);
    }

    #[test]
    fn check_points_without_messages_are_ignored() {
        let mut open = OpenCheckPoints::default();
        open.add(1, CheckPoint::default(), None, "b");
        open.add(2, CheckPoint { count: -5, ..point(0, &[0], 1) }, None, "b");
        assert_eq!(open.points.len(), 0);
    }
}
