//! Finds two running brokers that claim one name and id.
//!
//! After a failover or a change of address, the displaced broker stops claiming the id. In a conflict it claims the id
//! again, on the same connection. In the same epoch both brokers take turns. In an older epoch the claim is ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::brokers::{Broker, Instance};
use super::live::Link;
use super::{Registration, Routes};

/// A master that the controllers have replaced gives up its id within this time.
const MAX_STALE_CLAIM: Duration = Duration::from_secs(10);

/// A broker name and an id.
type Id = (String, i64);

#[derive(Default)]
pub(super) struct Conflicts {
    /// The two brokers that take turns, with the ids of their connections.
    alternating: BTreeMap<Id, [(Instance, u64); 2]>,
    ignored: BTreeMap<Id, IgnoredClaim>,
}

struct IgnoredClaim {
    addr: String,
    link: Link,
    holder: Instance,
    first_at: Instant,
    last_at: Instant,
}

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
            conflicts.alternating.insert((name.to_owned(), id), pair.into());
        }
    }

    /// Notes a registration that is ignored, because `holder` has the id in a later epoch.
    pub(super) fn note_ignored(&self, registration: &Registration<'_>, holder: &str) {
        let (mut conflicts, now) = (self.conflicts.lock(), Instant::now());
        self.forget_resolved(&mut conflicts);
        let id = (registration.name.to_owned(), registration.id);
        let earlier = conflicts.ignored.get(&id).filter(|claim| claim.link.id() == registration.link.id());
        let claim = IgnoredClaim {
            addr: registration.addr.to_owned(),
            link: registration.link.clone(),
            holder: Instance::new(registration.cluster, holder),
            first_at: earlier.map_or(now, |claim| claim.first_at),
            last_at: now,
        };
        conflicts.ignored.insert(id, claim);
    }

    /// Returns a sentence about each conflict, or about each one of the broker name `only`.
    pub(crate) fn conflicts(&self, only: Option<&str>) -> Vec<String> {
        let mut conflicts = self.conflicts.lock();
        self.forget_resolved(&mut conflicts);
        let alternating = conflicts.alternating.iter().map(|(id, [(one, _), (other, _)])| (id, &one.addr, &other.addr));
        let lasting = conflicts.ignored.iter().filter(|(_, claim)| claim.last_at - claim.first_at > MAX_STALE_CLAIM);
        let all = alternating.chain(lasting.map(|(id, claim)| (id, &claim.addr, &claim.holder.addr)));
        let sentences =
            all.filter(|((name, _), ..)| only.is_none_or(|only| only == name)).map(|((name, id), one, other)| {
                format!("{} and {} both register as {name} with the id {id}.", one.min(other), one.max(other))
            });
        sentences.collect()
    }

    fn forget_resolved(&self, conflicts: &mut Conflicts) {
        let is_live =
            |(instance, link): &(Instance, u64)| self.live.find(instance).is_some_and(|it| it.link.id() == *link);
        conflicts.alternating.retain(|_, pair| pair.iter().all(is_live));
        conflicts.ignored.retain(|_, IgnoredClaim { addr, link, holder, .. }| {
            let has_other_id = self.live.find(&Instance::new(&holder.cluster, addr)).is_some();
            !link.is_closed() && !has_other_id && self.live.find(holder).is_some()
        });
    }
}
