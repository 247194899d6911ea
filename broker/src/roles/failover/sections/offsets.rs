//! Consumer offsets, with those of the broker's own services and pending resets. Keys are `topic@group`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use store::StoreError;

use crate::base::identity::Identity;
use crate::metadata::tables::offsets::{Offsets, Tracker};
use crate::produce::state_log::{ApplyError, Collected, Entries, Section, Value};

/// The last entry of a collection, which may span several records. Its value is the data version.
const END_KEY: &str = "end";

pub(crate) struct OffsetsSection {
    offsets: Arc<Offsets>,
    /// Whether the previous collection had entries.
    had_changes: AtomicBool,
}

impl OffsetsSection {
    pub(crate) fn new(offsets: Arc<Offsets>, identity: Arc<Identity>) -> OffsetsSection {
        offsets.set_replicated(identity);
        OffsetsSection { offsets, had_changes: AtomicBool::new(false) }
    }

    /// Pops are replayed from the start of the last collection. A reset during it is newer than pops after that start,
    /// so the next collection has an end as well, even without changes.
    fn end(&self, has_changes: bool, out: &mut Entries<'_>) {
        if self.had_changes.swap(has_changes, Ordering::Relaxed) || has_changes {
            out.put(END_KEY, &self.offsets.data_version());
        }
    }
}

impl Section for OffsetsSection {
    fn changes(&self, out: &mut Entries<'_>) {
        let mut has_changes = false;
        self.offsets.take_changes(Tracker::StateLog, |key, value| {
            match value {
                Some(value) => out.put(key.as_str(), &value),
                None => out.remove(key.as_str()),
            }
            has_changes = true;
        });
        self.end(has_changes, out);
    }

    fn snapshot(&self, out: &mut Entries<'_>) {
        self.offsets.for_each_entry(|key, value| out.put(key.as_str(), &value));
        self.end(true, out);
    }

    fn apply(&self, key: &str, value: Option<Value<'_>>, at: Collected) -> Result<(), ApplyError> {
        match (key, value) {
            (END_KEY, Some(version)) => {
                self.offsets.set_replicated_until(at.0);
                self.offsets.set_data_version(version.parse()?);
            }
            _ => self.offsets.restore_entry(key, value.map(Value::parse).transpose()?),
        }
        Ok(())
    }

    fn keys(&self) -> Vec<String> {
        let mut keys = Vec::new();
        self.offsets.for_each_entry(|key, _| keys.push(key.as_str().to_owned()));
        keys
    }

    fn save(&self) -> Result<(), StoreError> {
        self.offsets.persist()
    }
}

#[cfg(test)]
mod tests {
    use config::{BrokerConfig, Live};
    use remoting::SerializeType;

    use super::*;
    use crate::produce::state_log::replicate;

    fn section(dir: &tempfile::TempDir, broker_id: i64) -> OffsetsSection {
        let config = BrokerConfig { broker_id, broker_ip1: "127.0.0.1".into(), ..BrokerConfig::default() };
        let identity = Arc::new(Identity::new(&config, 1, 2, SerializeType::Json));
        OffsetsSection::new(Arc::new(Offsets::load_light(dir.path(), Arc::new(Live::new(config))).unwrap()), identity)
    }

    fn entries(section: &OffsetsSection) -> Vec<String> {
        let mut entries = Vec::new();
        section.offsets.for_each_entry(|key, value| entries.push(format!("{} {value:?}", key.as_str())));
        entries.sort();
        entries
    }

    #[test]
    fn every_change_reaches_the_replica_and_its_file() {
        const LITE: &str = "%LMQ%$parent$a@b";
        let changes: [fn(&Offsets); 13] = [
            |it| assert!(it.commit("G", "T", 0, 5)),
            |it| assert!(it.commit("G", "T", 0, 3)),
            |it| assert!(it.commit("G@broadcast", "T", 1, 4)),
            |it| {
                let positions = it.positions_or_create("G", LITE, 1).unwrap();
                positions.initialize::<crate::base::limits::LimitExceeded>(0, 1, || Ok(())).unwrap();
            },
            |it| {
                let epoch = it.position("G", LITE, 0).unwrap().epoch;
                it.positions("G", LITE).unwrap().update(0, epoch, |position| position.advance(2)).unwrap();
            },
            |it| it.clone_group("G", "H", "T"),
            |it| it.assign_reset("G", "T", 0, 1),
            |it| assert_eq!(it.redirect_pull("G", "T", 0, 3), Some(1)),
            |it| assert_eq!(it.rewind(|group, _, _| (group == "H").then_some(0)), 1),
            |it| assert_eq!(it.take_reset("H", "T", 0), Some(0)),
            |it| it.remove_group("H"),
            |it| it.remove_topic(LITE),
            |it| it.remove_topic("T"),
        ];
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (master, replica) = (section(&dirs[0], 0), section(&dirs[1], 1));
        for (step, change) in (0..).zip(changes) {
            let before = entries(&master);
            change(&master.offsets);
            assert_ne!(entries(&master), before, "step {step}");
            replicate(|out| master.changes(out), &replica, Collected(step));
            assert_eq!((entries(&replica), replica.offsets.take_copied_at()), (entries(&master), Some(step)));
            replica.save().unwrap();
            assert_eq!(entries(&section(&dirs[1], 1)), entries(&master), "step {step}");
        }
        for expected in [Some(100), None] {
            replicate(|out| master.changes(out), &replica, Collected(100));
            assert_eq!(replica.offsets.take_copied_at(), expected, "one more end, then silence");
        }
    }

    #[test]
    fn only_changed_entries_are_collected() {
        let dir = tempfile::tempdir().unwrap();
        let offsets = section(&dir, 0).offsets;
        offsets.enable_tracker(Tracker::Journal);
        let changed = |tracker| {
            let mut keys = Vec::new();
            offsets.take_changes(tracker, |key, _| keys.push(key.as_str().to_owned()));
            keys.sort();
            keys
        };
        (0..1000).for_each(|n| offsets.set("G", &format!("%LMQ%$P${n}"), 0, 1));
        assert_eq!([Tracker::StateLog, Tracker::Journal].map(|tracker| changed(tracker).len()), [1000; 2]);
        for (topic, offset) in [("%LMQ%$P$1", 1), ("%LMQ%$P$2", 2), ("%LMQ%$P$2", 3), ("T", 1)] {
            assert!(offsets.commit("G", topic, 0, offset));
        }
        assert_eq!(changed(Tracker::StateLog), ["%LMQ%$P$2@G", "T@G"]);
        assert_eq!(changed(Tracker::Journal), ["%LMQ%$P$2@G", "T@G"]);
    }

    #[test]
    fn clients_of_a_replica_change_nothing() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (master, replica) = (section(&dirs[0], 0), section(&dirs[1], 1));
        master.offsets.commit("G", "T", 0, 9);
        master.offsets.assign_reset("G", "T", 1, 2);
        replicate(|out| master.snapshot(out), &replica, Collected(0));
        replica.offsets.commit("G", "T", 0, 3);
        assert_eq!(
            (replica.offsets.redirect_pull("G", "T", 1, 7), replica.offsets.take_reset("G", "T", 1)),
            (None, None)
        );
        assert_eq!((entries(&replica), replica.keys()), (entries(&master), vec!["T@G".to_owned()]));
    }
}
