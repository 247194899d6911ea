//! Finds two running brokers that claim one name and id.
//!
//! After a failover or a change of address, the displaced broker stops claiming the id. In a conflict it claims the id
//! again, on the same connection and in the same epoch.

use std::collections::BTreeMap;

use super::brokers::{Broker, Instance};
use super::{Registration, Routes};

/// The two brokers of each conflict with the ids of their connections, by broker name and id.
pub(super) type Conflicts = BTreeMap<(String, i64), [(Instance, u64); 2]>;

impl Routes {
    /// Examines a registration before it changes `group`.
    pub(super) fn note_conflict(&self, registration: &Registration<'_>, epoch: i64, group: &Broker) {
        let Registration { cluster, addr, name, id, .. } = *registration;
        let Some(holder) = group.addrs.get(&id).filter(|_| group.addrs.values().all(|listed| listed != addr)) else {
            return;
        };
        let connection = |addr: &str| {
            let instance = Instance::new(cluster, addr);
            let live = self.live.find(&instance).filter(|live| live.version.state_version == epoch)?;
            Some((instance, live.link.id()))
        };
        if let Some(pair) = connection(addr).filter(|(_, link)| *link == registration.link.id()).zip(connection(holder))
        {
            tracing::warn!(broker = name, id, addr, holder, "two running brokers claim the same name and id: stop one");
            let mut conflicts = self.conflicts.lock();
            self.forget_resolved(&mut conflicts);
            conflicts.insert((name.to_owned(), id), pair.into());
        }
    }

    /// Returns a sentence about each conflict.
    pub(crate) fn conflicts(&self) -> Vec<String> {
        let mut conflicts = self.conflicts.lock();
        self.forget_resolved(&mut conflicts);
        let sentences = conflicts.iter().map(|((name, id), [(one, _), (other, _)])| {
            let (first, second) = ((&one.addr).min(&other.addr), (&one.addr).max(&other.addr));
            format!("{first} and {second} both register as {name} with the id {id}.")
        });
        sentences.collect()
    }

    fn forget_resolved(&self, conflicts: &mut Conflicts) {
        let is_live =
            |(instance, link): &(Instance, u64)| self.live.find(instance).is_some_and(|it| it.link.id() == *link);
        conflicts.retain(|_, pair| pair.iter().all(is_live));
    }
}
