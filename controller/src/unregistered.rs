//! Running brokers whose ids this controller does not know, as after the loss of its data. Kept in memory only.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::body::replica_report::{MasterReport, ReplicaReport};
use remoting::header::BrokerHeartbeat;

use crate::groups::{FIRST_ID, MAX_ALL, MAX_EPOCH, MAX_REPLICAS, fit};

/// A broker is forgotten after this time without a heartbeat or a report. It sends one each second.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// What a broker has said about its role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has sent only heartbeats, as a Java broker does.
    Unreported,
    /// It is a replica, or has had no role since its startup.
    NotMaster,
    /// It is the master of its epoch.
    Master(MasterReport),
}

/// The latest state of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broker {
    pub(crate) id: i64,
    pub(crate) address: String,
    pub(crate) cluster: String,
    /// The newest master epoch that it knows.
    pub(crate) epoch: i32,
    /// The last epoch and the end of its commit log.
    pub(crate) log: (i32, u64),
    pub(crate) role: Role,
}

impl From<ReplicaReport> for Broker {
    fn from(report: ReplicaReport) -> Broker {
        Broker {
            id: report.broker_id,
            address: report.broker_address,
            cluster: report.cluster_name,
            epoch: report.master_epoch.max(report.log_epoch),
            log: (report.log_epoch, report.max_offset),
            role: report.master.map_or(Role::NotMaster, Role::Master),
        }
    }
}

impl Broker {
    /// Reads a heartbeat of the broker `id`.
    pub(crate) fn from_heartbeat(id: i64, heartbeat: &BrokerHeartbeat<'_>) -> Broker {
        let (address, cluster) = (heartbeat.broker_addr.to_string(), heartbeat.cluster_name.to_string());
        let (epoch, end) = (heartbeat.epoch.unwrap_or(0), heartbeat.max_offset.unwrap_or(0));
        Broker { id, address, cluster, epoch, log: (epoch, end.max(0).unsigned_abs()), role: Role::Unreported }
    }

    /// Whether it is within the limits of a replica group.
    pub(crate) fn is_valid(&self, broker_name: &str) -> bool {
        let listed = match &self.role {
            Role::Master(master) => master.sync_state_set.len().max(master.possible_successors.len()),
            Role::Unreported | Role::NotMaster => 0,
        };
        fit(&[broker_name, &self.address, &self.cluster])
            && !broker_name.is_empty()
            && self.id >= FIRST_ID
            && self.epoch <= MAX_EPOCH
            && listed <= MAX_REPLICAS
    }
}

struct Entry {
    broker: Broker,
    first_seen: Instant,
    last_seen: Instant,
}

impl Entry {
    fn is_current(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_seen) <= HEARTBEAT_TIMEOUT
    }
}

/// The brokers by broker name, id and address. Two addresses have one id if a store was copied.
#[derive(Default)]
pub(crate) struct Unregistered(Mutex<BTreeMap<(String, i64, String), Entry>>);

impl Unregistered {
    /// Records a heartbeat or a report. A heartbeat keeps what the last report said about role and epoch.
    pub(crate) fn record(&self, broker_name: &str, mut broker: Broker, now: Instant) {
        if !broker.is_valid(broker_name) {
            return;
        }
        let key = (broker_name.to_owned(), broker.id, broker.address.clone());
        let mut entries = self.0.lock();
        let mut first_seen = now;
        if let Some(previous) = entries.remove(&key).filter(|entry| entry.is_current(now)) {
            first_seen = previous.first_seen;
            if broker.role == Role::Unreported {
                (broker.role, broker.epoch) = (previous.broker.role, previous.broker.epoch.max(broker.epoch));
            }
        }
        if entries.len() < MAX_ALL {
            entries.insert(key, Entry { broker, first_seen, last_seen: now });
        }
    }

    /// Returns the brokers of a replica group, and for how long the first of them has been heard.
    pub(crate) fn of(&self, broker_name: &str, now: Instant) -> (Vec<Broker>, Duration) {
        let entries = self.0.lock();
        let group = entries.range((broker_name.to_owned(), i64::MIN, String::new())..);
        let group = group.take_while(|((name, ..), _)| name == broker_name).map(|(_, entry)| entry);
        let current = group.filter(|entry| entry.is_current(now));
        let heard_for = current.clone().map(|entry| now.saturating_duration_since(entry.first_seen)).max();
        (current.map(|entry| entry.broker.clone()).collect(), heard_for.unwrap_or_default())
    }

    /// Forgets silent brokers and those that are registered now. Returns the others with their broker names.
    pub(crate) fn expire(&self, is_registered: impl Fn(&str, i64) -> bool, now: Instant) -> Vec<(String, Broker)> {
        let mut entries = self.0.lock();
        entries.retain(|(name, id, _), entry| entry.is_current(now) && !is_registered(name, *id));
        entries.iter().map(|((name, ..), entry)| (name.clone(), entry.broker.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(id: i64, epoch: i32, role: Role) -> Broker {
        Broker { id, address: format!("host:{id}"), cluster: "c".into(), epoch, log: (epoch, 0), role }
    }

    #[test]
    fn a_report_outlasts_heartbeats_but_not_silence() {
        let (table, start) = (Unregistered::default(), Instant::now());
        table.record("a", broker(1, 6, Role::NotMaster), start);
        table.record("a", broker(1, 5, Role::Unreported), start + HEARTBEAT_TIMEOUT);
        table.record("ab", broker(2, 5, Role::Unreported), start + HEARTBEAT_TIMEOUT);
        let expected = Broker { log: (5, 0), ..broker(1, 6, Role::NotMaster) };
        assert_eq!(table.of("a", start + HEARTBEAT_TIMEOUT), (vec![expected], HEARTBEAT_TIMEOUT));
        assert_eq!(table.of("a", start + HEARTBEAT_TIMEOUT * 3), (Vec::new(), Duration::ZERO));
    }

    #[test]
    fn memory_is_bounded() {
        let (table, now) = (Unregistered::default(), Instant::now());
        table.record(&"n".repeat(256), broker(1, 1, Role::NotMaster), now);
        table.record("a", broker(0, 1, Role::NotMaster), now);
        table.record("a", broker(1, i32::MAX, Role::NotMaster), now);
        assert_eq!(table.expire(|_, _| false, now), []);
        (1..=MAX_ALL as i64 + 5).for_each(|id| table.record("a", broker(id, 1, Role::NotMaster), now));
        assert_eq!(table.expire(|_, id| id == 1, now).len(), MAX_ALL - 1);
    }
}
