//! The section of purged topics. Its keys are their names.
//!
//! A purge only hides messages. So a replica takes the master's table as it is, and drops a purge that only a former master knew.

use store::StoreError;

use crate::produce::state_log::{ApplyError, Collected, Entries, Section, Value};
use crate::roles::purge::{Purger, apply_purge};

pub(crate) struct PurgesSection(Purger);

impl PurgesSection {
    pub(crate) fn new(purger: Purger) -> PurgesSection {
        purger.tables.topics.deletion_log.purged_topics.enable();
        PurgesSection(purger)
    }
}

impl Section for PurgesSection {
    fn changes(&self, out: &mut Entries<'_>) {
        for topic in self.0.tables.topics.deletion_log.purged_topics.take() {
            out.put(&topic, &self.0.store.deletions().purge(&topic));
        }
    }

    fn snapshot(&self, out: &mut Entries<'_>) {
        self.0.store.deletions().purges_after(0).iter().for_each(|(topic, purge)| out.put(topic, purge));
    }

    fn apply(&self, topic: &str, value: Option<Value<'_>>, _: Collected) -> Result<(), ApplyError> {
        let Purger { store, timer, .. } = &self.0;
        let purge = value.map(Value::parse).transpose()?;
        if store.deletions().purge(topic) != purge {
            store.deletions().set_purge(topic, purge, store.log());
            apply_purge(store, timer.as_deref(), topic);
        }
        Ok(())
    }

    fn keys(&self) -> Vec<String> {
        Vec::from_iter(self.0.store.deletions().purges_after(0).into_iter().map(|(topic, _)| topic))
    }

    /// A former master may have started with records that were not confirmed yet.
    fn promoted(&self) {
        self.keys().iter().for_each(|topic| self.0.store.apply_purge(topic));
    }

    fn save(&self) -> Result<(), StoreError> {
        self.0.store.deletions().save()
    }
}
