//! A slave registers with a restarted name server after its master, and a former master after its successor.
//!
//! A name server that knows only the slave returns routes without the master, and clients replace their good routes by
//! them. A Java master registers every `registerNameServerPeriod`, so a slave waits that long for it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::NamesrvLink;

/// How long a former master leaves its registration as it is until its successor has replaced it.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(2);
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The name servers that know no broker of the group, and since when.
#[derive(Debug, Default)]
pub(crate) struct MasterFirst {
    empty: Mutex<BTreeMap<String, Instant>>,
}

impl MasterFirst {
    /// Whether a slave registers now with the name server at `addr`, which knows the brokers `group` of the group, by
    /// id. After `longest` it does so without a master.
    pub(crate) fn may_register(
        &self,
        addr: &str,
        group: &BTreeMap<i64, String>,
        now: Instant,
        longest: Duration,
    ) -> bool {
        let mut empty = self.empty.lock();
        if !group.is_empty() {
            empty.remove(addr);
            return true;
        }
        let since = *empty.entry(addr.to_owned()).or_insert(now);
        now.saturating_duration_since(since) >= longest
    }
}

impl NamesrvLink {
    /// Waits while a name server lists this former master as the master. A client that got a route without a master
    /// would have no queue to write to until its next refresh.
    pub(super) async fn await_successor(&self, addresses: &[String]) {
        let role = &self.tables.identity.role;
        let Some(deadline) = role.writes().last_local().map(|demoted| demoted + SUCCESSOR_TIMEOUT) else { return };
        while role.is_slave() && Instant::now() < deadline {
            let mut groups = self.members_at(addresses).await.into_iter().filter_map(|(_, group)| group.ok()?);
            if groups.all(|group| group.get(&0) != Some(&self.address())) {
                return;
            }
            tokio::time::sleep(SUCCESSOR_POLL_INTERVAL).await;
        }
    }

    /// The name servers of `addresses` with which the broker registers now. At its start that is all of them.
    pub(super) async fn after_master<'a>(&self, addresses: &'a [String]) -> Cow<'a, [String]> {
        if self.tables.identity.role.registered_id() == 0 || !self.was_registered() {
            return addresses.into();
        }
        self.await_successor(addresses).await;
        let mut ready = Vec::with_capacity(addresses.len());
        for (addr, result) in self.members_at(addresses).await {
            let group = match result {
                Ok(group) => group,
                Err(error) => {
                    self.servers.is_lost(&addr, &error);
                    continue;
                }
            };
            let may_register = |group| self.master_first.may_register(&addr, &group, Instant::now(), self.period());
            if group.is_none_or(may_register) {
                ready.push(addr);
            }
        }
        ready.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slave_waits_for_its_master_at_each_name_server_for_a_limited_time() {
        const LONGEST: Duration = Duration::from_secs(30);
        let (names, start) = (MasterFirst::default(), Instant::now());
        let (nobody, master) = (BTreeMap::new(), BTreeMap::from([(0, "m:1".to_owned())]));
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(!names.may_register("a", &nobody, at(0), LONGEST));
        assert!(!names.may_register("b", &nobody, at(20), LONGEST));
        assert!(names.may_register("a", &nobody, at(30), LONGEST));
        assert!(!names.may_register("b", &nobody, at(30), LONGEST));
        assert!(names.may_register("b", &master, at(31), LONGEST));
        // Restarted once more.
        assert!(!names.may_register("b", &nobody, at(60), LONGEST));
    }
}
