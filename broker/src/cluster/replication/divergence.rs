//! Finds where a slave's log differs from that of its master, in controller mode. The master's log counts, because the
//! controller has elected it.
//!
//! First the epochs are compared. Then the end of the log is compared, because an epoch may be missing in the list of a
//! Java broker. If the end has no record in common with the master's log, it is compared from the start of an earlier
//! epoch on.

use std::ops::Range;

use store::epochs::{Epoch, Epochs};
use store::record::{MIN_RECORD, PHYS_OFFSET};
use thiserror::Error;

use super::follower::{Close, Follower};
use super::handshake::MasterLog;

/// Where a connection begins to compare the logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Begin {
    /// With the last part of the slave's log.
    #[default]
    LastPart,
    /// At this offset.
    At(u64),
    /// With the master's oldest file, because the master does not have the log at this offset.
    OldestFile(u64),
}

impl Begin {
    /// Makes a new connection begin here. `own`: the epochs of the slave's log.
    pub fn apply(self, follower: Follower, own: &Epochs) -> Follower {
        match self {
            Begin::LastPart => follower,
            Begin::At(offset) => follower.comparing_from(offset),
            Begin::OldestFile(missing) => follower.comparing_from_oldest_file(missing, own),
        }
    }

    /// A connection that began here has ended, after it had compared the logs from `from` on. Returns where the next
    /// one begins. `own` are the epochs of the slave's log, which begins at `own_start`. `has_record` tells whether a
    /// whole record lies in a part of it.
    ///
    /// # Errors
    /// The slave's log is no part of the master's.
    pub fn next(
        self,
        close: &Close,
        from: u64,
        own: &Epochs,
        own_start: u64,
        has_record: impl FnOnce(Range<u64>) -> bool,
    ) -> Result<Begin, Apart> {
        let from_oldest_file = matches!(self, Begin::OldestFile(_));
        match *close {
            Close::Diverged(ref range) => {
                let start = if from_oldest_file { from } else { own_start };
                let earlier = by_bytes(own, start, from, range.start, has_record(from..range.start))?;
                Ok(earlier.map_or(Begin::LastPart, Begin::At))
            }
            Close::NotThere(missing) if !from_oldest_file => Ok(Begin::OldestFile(missing)),
            // A log without an elected master may not be of this group. Then an operator decides.
            Close::Outdated { own_end, master_start } if is_elected(own) => {
                Err(Apart::Outdated { own_end, master_start })
            }
            _ => Ok(Begin::LastPart),
        }
    }
}

/// What has to be removed from a slave's log while its store is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Everything from this offset on.
    From(u64),
    /// The whole log.
    All,
}

/// Why a slave does not copy a master's log.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum Apart {
    /// The log must be cut at this offset.
    #[error("the master does not have the messages of this slave from offset {0} on: they are removed first")]
    Cut(u64),
    /// The slave was away for too long, or copied too slowly.
    #[error(
        "the master has deleted all messages before {master_start}, and the log of this slave ends at {own_end}: \
         this slave starts over without messages"
    )]
    Outdated {
        /// The end of the slave's log.
        own_end: u64,
        /// The start of the master's log.
        master_start: u64,
    },
    /// The log has only an empty file, after an interrupted start of the copying or a cut. The master may have older
    /// messages, or may have deleted that file.
    #[error("the log of this slave has no messages and begins at {0}: this slave starts over")]
    Empty(u64),
    /// The slave was elected meanwhile.
    #[error("this broker is the master now")]
    Elected,
    /// The epochs do not tell where the logs part.
    #[error(
        "the log of this slave ends at {own_end}, that of the master at {master_end}, without a common epoch: \
         delete the store of this slave, or let the controller elect it if it has the messages that count; see \
         docs/failover.md"
    )]
    Unrelated {
        /// The end of the slave's log.
        own_end: u64,
        /// The end of the master's log.
        master_end: u64,
    },
}

impl Apart {
    /// What the slave has to remove before it can copy the log.
    pub fn removal(&self) -> Option<Removal> {
        match self {
            Apart::Cut(offset) => Some(Removal::From(*offset)),
            Apart::Outdated { .. } | Apart::Empty(_) => Some(Removal::All),
            Apart::Elected | Apart::Unrelated { .. } => None,
        }
    }
}

/// Compares the epochs of a slave with those of a master. `log`: the range of the slave's log.
///
/// # Errors
/// The log is no part of the master's.
pub fn by_epochs(own: &Epochs, log: Range<u64>, master: &MasterLog) -> Result<(), Apart> {
    let own_end = log.end;
    if log.is_empty() && own_end > 0 {
        return Err(Apart::Empty(own_end));
    }
    match own.common_end(own_end, &master.epochs, master.end) {
        Some(end) if end < own_end => Err(Apart::Cut(end)),
        None if own_end > master.end => Err(match (own.list(), master.epochs.list()) {
            // Both know who wrote their logs from there on, and these were different masters.
            ([Epoch { number: 1.., start: own }, ..], [Epoch { number: 1.., start }, ..]) => {
                Apart::Cut(*own.max(start).min(&master.end))
            }
            _ => Apart::Unrelated { own_end, master_end: master.end },
        }),
        _ => Ok(()),
    }
}

/// A slave's log was compared from `from` on and differs at `at`. `start`: the first offset that both logs have.
/// `has_record`: a whole record lies between `from` and `at`. Fewer bytes may be the same by chance. Returns from where
/// on the log should be compared next; `None`: it has nothing in common with the master's, and had no elected master. It
/// may be the log of another group, so an operator decides.
///
/// # Errors
/// The log must be cut at `at`.
fn by_bytes(own: &Epochs, start: u64, from: u64, at: u64, has_record: bool) -> Result<Option<u64>, Apart> {
    if has_record || from <= start.max(1) && (at > from || is_elected(own)) {
        return Err(Apart::Cut(at));
    }
    let epoch_start = own.at(from.saturating_sub(1)).map_or(0, |(epoch, _)| epoch.start);
    Ok(Some(epoch_start.max(start).max(1)).filter(|next| *next < from))
}

/// Whether an elected master has written the end of a log.
pub(super) fn is_elected(epochs: &Epochs) -> bool {
    epochs.last().is_some_and(|last| last.number > 0)
}

/// Whether a whole record lies in a part of the log that begins at `from`, maybe within a record.
pub fn has_record(part: &[u8], from: u64) -> bool {
    (0..).zip(part.windows(MIN_RECORD)).any(|(at, header)| {
        let size = header.first_chunk().map_or(0, |size| u32::from_be_bytes(*size) as usize);
        header.get(PHYS_OFFSET..PHYS_OFFSET + 8) == Some(&(from + at as u64).to_be_bytes())
            && (MIN_RECORD..=part.len() - at).contains(&size)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(list: &[(i32, u64)]) -> Epochs {
        Epochs::of(list.iter().map(|&(number, start)| Epoch { number, start }))
    }

    #[test]
    fn what_the_epochs_tell() {
        let master = MasterLog { end: 300, epochs: epochs(&[(1, 0), (3, 200)]) };
        for (own, end, expected) in [
            (&[][..], 0, Ok(())),
            (&[(1, 0)], 150, Ok(())),
            (&[(1, 0), (2, 150)], 180, Err(Apart::Cut(150))),
            (&[(1, 0), (2, 250)], 280, Err(Apart::Cut(200))),
            (&[(1, 0), (3, 200)], 310, Err(Apart::Cut(300))),
            // No master of this log has written anything that the group kept.
            (&[(2, 0)], 350, Err(Apart::Cut(0))),
            // A store from before controller mode.
            (&[], 250, Ok(())),
            (&[], 350, Err(Apart::Unrelated { own_end: 350, master_end: 300 })),
            (&[(0, 0)], 350, Err(Apart::Unrelated { own_end: 350, master_end: 300 })),
            // The beginning of the log was deleted.
            (&[(2, 50)], 350, Err(Apart::Cut(50))),
        ] {
            assert_eq!(by_epochs(&epochs(own), 0..end, &master), expected, "{own:?}");
        }
        assert_eq!(by_epochs(&epochs(&[(1, 0)]), 100..100, &master), Err(Apart::Empty(100)));
        // Both have deleted the beginning.
        let master = MasterLog { end: 300, epochs: epochs(&[(3, 200)]) };
        for (own, expected) in [
            ((2, 50), Err(Apart::Cut(200))),
            ((4, 250), Err(Apart::Cut(250))),
            ((4, 320), Err(Apart::Cut(300))),
            ((0, 50), Err(Apart::Unrelated { own_end: 350, master_end: 300 })),
        ] {
            assert_eq!(by_epochs(&epochs(&[own]), 320..350, &master), expected, "{own:?}");
        }
    }

    #[test]
    fn what_the_bytes_tell() {
        let own = epochs(&[(1, 0), (2, 500)]);
        assert_eq!(by_bytes(&own, 0, 900, 950, true), Err(Apart::Cut(950)));
        for at in [900, 950] {
            assert_eq!(by_bytes(&own, 0, 900, at, false), Ok(Some(500)));
        }
        for at in [500, 510] {
            assert_eq!(by_bytes(&own, 0, 500, at, false), Ok(Some(1)));
            assert_eq!(by_bytes(&own, 200, 500, at, false), Ok(Some(200)));
        }
        assert_eq!(by_bytes(&own, 0, 1, 1, false), Err(Apart::Cut(1)));
        assert_eq!(by_bytes(&epochs(&[(0, 0)]), 0, 1, 1, false), Ok(None));
        assert_eq!(by_bytes(&own, 0, 1, 9, false), Err(Apart::Cut(9)));
    }

    #[test]
    fn how_the_next_connection_begins() {
        let own = epochs(&[(1, 0), (2, 500)]);
        let (missing, outdated) = (Close::NotThere(900), Close::Outdated { own_end: 950, master_start: 1024 });
        let removed = Err(Apart::Outdated { own_end: 950, master_start: 1024 });
        for (begin, close, from, next) in [
            (Begin::LastPart, &Close::Diverged(900..950), 900, Ok(Begin::At(500))),
            (Begin::At(500), &Close::Diverged(700..950), 500, Err(Apart::Cut(700))),
            (Begin::LastPart, &missing, 900, Ok(Begin::OldestFile(900))),
            // The master has changed.
            (Begin::OldestFile(900), &missing, 900, Ok(Begin::LastPart)),
            // All that the master still has is different.
            (Begin::OldestFile(900), &Close::Diverged(512..950), 512, Err(Apart::Cut(512))),
            (Begin::OldestFile(900), &outdated, 900, removed),
            (Begin::At(500), &Close::Silent(1), 500, Ok(Begin::LastPart)),
        ] {
            let next_begin = begin.next(close, from, &own, 0, |part| part == (500..700));
            assert_eq!(next_begin, next, "{begin:?} {close:?}");
        }
        let unknown = epochs(&[(0, 0)]);
        assert_eq!(Begin::OldestFile(900).next(&outdated, 900, &unknown, 0, |_| false), Ok(Begin::LastPart));
    }

    #[test]
    fn a_record_in_a_part_of_the_log() {
        let mut log = vec![7; 300];
        log[100..104].copy_from_slice(&150u32.to_be_bytes());
        log[100 + PHYS_OFFSET..][..8].copy_from_slice(&5100u64.to_be_bytes());
        for (from, to, found) in [(0, 300, true), (100, 250, true), (101, 300, false), (0, 249, false), (0, 0, false)] {
            assert_eq!(has_record(&log[from..to], 5000 + from as u64), found, "{from}..{to}");
        }
        assert!(!has_record(&log, 5001));
    }
}
