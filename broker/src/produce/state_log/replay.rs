//! Applies state records to the sections.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};

use store::record::RecordView;
use store::{Queue, Store};

use super::Sections;
use super::record::{self, Header};
use super::section::{Collected, Section, SectionId};
use crate::base::queue_search::{first_offset_from, replayed_record};

/// The progress of a replica or a recovery.
pub(super) struct Replay {
    /// All records before this offset of the commit log are applied.
    applied: u64,
    snapshots: BTreeMap<SectionId, OpenSnapshot>,
    /// Where the last complete snapshot of each section began.
    completed: BTreeMap<SectionId, u64>,
    hasher: RandomState,
}

/// A snapshot whose last record has not arrived.
struct OpenSnapshot {
    /// The offset of its first record.
    start: u64,
    at: Collected,
    next_part: u32,
    /// The hashes of its keys so far.
    keys: HashSet<u64>,
}

impl Replay {
    pub(super) fn new(applied: u64) -> Replay {
        Replay { applied, snapshots: BTreeMap::new(), completed: BTreeMap::new(), hasher: RandomState::new() }
    }

    /// The offset from which a replay must begin to continue this one.
    pub(super) fn restart_offset(&self) -> u64 {
        self.snapshots.values().map(|snapshot| snapshot.start).fold(self.applied, u64::min)
    }

    /// Where the last snapshot of all sections began, if it is applied. A master writes them in their order.
    pub(super) fn last_snapshot(&self, sections: &Sections) -> Option<u64> {
        let start = |id: Option<&SectionId>| self.completed.get(id?).copied();
        let (first, last) = (start(sections.keys().next())?, start(sections.keys().next_back())?);
        (first <= last).then_some(first)
    }

    /// Applies the records that `queue` has now.
    pub(super) fn run(&mut self, store: &Store, queue: &Queue, sections: &Sections) {
        let Some(log_end) = u64::try_from(queue.max_phys()).ok().filter(|end| *end > self.applied) else { return };
        let mut touched = BTreeSet::new();
        let end = queue.max_offset();
        for offset in first_offset_from(queue, self.applied)..end {
            let Some(bytes) = replayed_record(store, queue, offset) else { continue };
            let Ok(view) = RecordView::parse(&bytes) else { continue };
            let start = bytes.offset();
            self.applied = start + bytes.len() as u64;
            if let Some((header, entries)) = record::decode(view.body())
                && let Some(registered) = sections.get(&header.section)
            {
                self.apply(&*registered.section, header, entries, start);
                touched.insert(header.section);
            }
        }
        // Also past corrupt records at the end.
        self.applied = self.applied.max(log_end);
        touched.iter().filter_map(|id| sections.get(id)).for_each(|registered| registered.section.applied());
    }

    fn apply<'a>(
        &mut self,
        section: &dyn Section,
        header: Header,
        entries: impl Iterator<Item = serde_json::Result<record::Entry<'a>>>,
        start: u64,
    ) {
        let Header { section: id, at, part, last } = header;
        let apply = |key: &str, value| {
            if let Err(error) = section.apply(key, value, at) {
                tracing::error!(section = ?id, key, %error, "cannot apply an entry of the state log");
            }
        };
        // Any other record of the section abandons its open snapshot.
        let open = self.snapshots.remove(&id).filter(|open| (open.at, Some(open.next_part)) == (at, part));
        let mut snapshot = match part {
            Some(0) => Some(OpenSnapshot { start, at, next_part: 0, keys: HashSet::new() }),
            _ => open,
        };
        for entry in entries {
            match entry {
                Ok((key, value)) => {
                    apply(&key, value);
                    snapshot.iter_mut().for_each(|open| _ = open.keys.insert(self.hasher.hash_one(&key)));
                }
                Err(error) => {
                    tracing::error!(section = ?id, offset = start, %error, "a state record has an invalid entry");
                    snapshot = None;
                }
            }
        }
        match snapshot {
            Some(complete) if last => {
                let is_stale = |key: &String| !complete.keys.contains(&self.hasher.hash_one(key));
                section.keys().into_iter().filter(is_stale).for_each(|key| apply(&key, None));
                self.completed.insert(id, complete.start);
            }
            Some(open) => _ = self.snapshots.insert(id, OpenSnapshot { next_part: open.next_part + 1, ..open }),
            None => {}
        }
    }
}
