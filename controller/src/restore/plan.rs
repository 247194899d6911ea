//! Decides whether the reports of running brokers determine their replica group. No clock, no sockets.
//!
//! A master may have been replaced without knowing it. Its successor was then one of the replicas that it lists as
//! possible successors, and has a newer epoch on disk. So the master is current if all of these have been heard since
//! the controllers lost their data, and no broker knows a newer epoch.
//!
//! No other broker can tell which replicas have every acknowledged message, or whether all replicas are running. So
//! without such a master an operator has to confirm that the missing brokers do not matter.

use std::collections::BTreeSet;

use thiserror::Error;

use crate::groups::{Group, Replica};
use crate::unregistered::{Broker, Role};

/// Ids and epochs that brokers which are not running may have, beyond the highest known ones.
const RESERVED_NUMBERS: i32 = 100;
/// Ends the check code of a replica that has reported its id instead of applying for it.
const RESTORED: &str = ";restored";

/// Who decides that enough brokers have reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authority {
    /// The running master.
    Master,
    /// An operator, who gives up what only missing brokers have.
    Operator,
}

/// Why a replica group is not restored yet.
#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum Obstacle {
    #[error("none of its brokers has reported")]
    NoBrokers,
    #[error("its brokers are still reporting")]
    Collecting,
    #[error("no running master has reported the newest epoch, {0}")]
    NoMaster(i32),
    #[error("several brokers are the master of epoch {0}; stop all but one")]
    SeveralMasters(i32),
    #[error("several brokers have the id {0}; stop those with a copied store")]
    DuplicateId(i64),
    #[error("the brokers {0:?} have not reported, and one of them may have replaced the master")]
    Missing(BTreeSet<i64>),
    #[error("broker {0} has not reported its role; Java brokers and earlier releases never do, and must be stopped")]
    Unreported(i64),
}

/// Returns the replica group that `brokers` form.
pub(crate) fn group(name: &str, brokers: &[Broker], authority: Authority) -> Result<Group, Obstacle> {
    let newest = brokers.iter().max_by_key(|broker| broker.epoch).ok_or(Obstacle::NoBrokers)?;
    let mut ids = BTreeSet::new();
    if let Some(duplicate) = brokers.iter().find(|broker| !ids.insert(broker.id)) {
        return Err(Obstacle::DuplicateId(duplicate.id));
    }
    let replica = |broker: &Broker| Replica { address: broker.address.clone(), check_code: check_code(broker) };
    let mut group = Group {
        cluster: newest.cluster.clone(),
        name: name.to_owned(),
        next_id: ids.last().unwrap_or(&0).saturating_add(RESERVED_NUMBERS.into()),
        replicas: brokers.iter().map(|broker| (broker.id, replica(broker))).collect(),
        master_epoch: newest.epoch,
        ..Group::default()
    };
    let mut masters = brokers.iter().filter_map(|broker| match &broker.role {
        Role::Master(report) if broker.epoch == newest.epoch => Some((broker, report)),
        _ => None,
    });
    match (masters.next(), masters.next(), authority) {
        (Some(_), Some(_), _) => return Err(Obstacle::SeveralMasters(newest.epoch)),
        (Some((master, report)), None, _) => {
            let missing = &(&report.possible_successors | &report.sync_state_set) - &ids;
            match authority {
                _ if missing.is_empty() => {}
                Authority::Master => return Err(Obstacle::Missing(missing)),
                // The gap tells the master that consumers may have read the messages of a successor.
                Authority::Operator => group.master_epoch = newest.epoch.saturating_add(RESERVED_NUMBERS),
            }
            group.cluster.clone_from(&master.cluster);
            group.master = Some(master.id);
            group.sync_state_set = &report.sync_state_set & &ids;
            group.sync_state_set_epoch = report.sync_state_set_epoch;
        }
        (None, _, Authority::Master) => return Err(Obstacle::NoMaster(newest.epoch)),
        (None, _, Authority::Operator) => {
            // It may be a master whose log still grows.
            if let Some(silent) = brokers.iter().find(|broker| broker.role == Role::Unreported) {
                return Err(Obstacle::Unreported(silent.id));
            }
            let longest = brokers.iter().map(|broker| broker.log).max();
            let complete = brokers.iter().filter(|broker| Some(broker.log) == longest);
            group.sync_state_set = complete.map(|broker| broker.id).collect();
            group.master_epoch = newest.epoch.saturating_add(RESERVED_NUMBERS);
        }
    }
    Ok(group)
}

/// The check code with which a broker is added.
pub(crate) fn check_code(broker: &Broker) -> String {
    format!("{}{RESTORED}", broker.address)
}

/// Whether brokers have restored this group, which may therefore lack some of its replicas.
pub(crate) fn is_restored(group: &Group) -> bool {
    group.replicas.values().any(|replica| replica.check_code.ends_with(RESTORED))
}

#[cfg(test)]
mod tests {
    use remoting::body::replica_report::MasterReport;

    use super::Authority::{Master, Operator};
    use super::*;

    fn replica(id: i64, epoch: i32, end: u64) -> Broker {
        let (address, cluster) = (format!("host:{id}"), "c".to_owned());
        Broker { id, address, cluster, epoch, log: (epoch, end), role: Role::NotMaster }
    }

    fn master(id: i64, epoch: i32, set: &[i64], successors: &[i64]) -> Broker {
        let (sync_state_set, possible_successors) = (ids(set), ids(successors));
        let report = MasterReport { sync_state_set, sync_state_set_epoch: 9, possible_successors };
        Broker { role: Role::Master(report), ..replica(id, epoch, 100) }
    }

    fn ids(ids: &[i64]) -> BTreeSet<i64> {
        ids.iter().copied().collect()
    }

    #[test]
    fn only_a_master_that_cannot_have_been_replaced_restores_its_group() {
        let first = || master(1, 5, &[1, 2], &[2, 3]);
        let (second, third) = (|| replica(2, 5, 100), || replica(3, 5, 40));
        let java = |broker| Broker { role: Role::Unreported, ..broker };
        let restored = |master, epoch, set: &[i64]| Ok((master, epoch, ids(set)));
        for (brokers, authority, expected) in [
            (vec![first(), second(), third()], Master, restored(Some(1), 5, &[1, 2])),
            (vec![first(), java(second()), java(third())], Master, restored(Some(1), 5, &[1, 2])),
            // A stale master, alone and with a stale replica.
            (vec![first()], Master, Err(Obstacle::Missing(ids(&[2, 3])))),
            (vec![first(), second()], Master, Err(Obstacle::Missing(ids(&[3])))),
            // Its successor runs, has restarted, or is known only to another replica.
            (vec![first(), second(), master(3, 6, &[3], &[1, 2])], Master, restored(Some(3), 6, &[3])),
            (vec![first(), second(), replica(3, 6, 90)], Master, Err(Obstacle::NoMaster(6))),
            (vec![first(), second(), third(), replica(4, 6, 0)], Master, Err(Obstacle::NoMaster(6))),
            (vec![replica(1, 5, 100), second(), third()], Master, Err(Obstacle::NoMaster(5))),
            (vec![first(), master(2, 5, &[2], &[])], Operator, Err(Obstacle::SeveralMasters(5))),
            (vec![first(), second(), second()], Operator, Err(Obstacle::DuplicateId(2))),
            // The operator gives up missing brokers, but never prefers a shorter log.
            (vec![], Operator, Err(Obstacle::NoBrokers)),
            (vec![first(), third()], Operator, restored(Some(1), 105, &[1])),
            (vec![first(), second(), third()], Operator, restored(Some(1), 5, &[1, 2])),
            (vec![replica(1, 5, 100), second(), third()], Operator, restored(None, 105, &[1, 2])),
            (vec![first(), second(), replica(3, 6, 90)], Operator, restored(None, 106, &[3])),
            (vec![java(replica(1, 5, 100)), second()], Operator, Err(Obstacle::Unreported(1))),
        ] {
            let group = group("a", &brokers, authority);
            if let Ok(group) = &group {
                assert!(is_restored(group) && group.replicas.len() == brokers.len() && group.next_id > 100);
            }
            let found = group.map(|group| (group.master, group.master_epoch, group.sync_state_set));
            assert_eq!(found, expected, "{authority:?} {brokers:?}");
        }
    }
}
