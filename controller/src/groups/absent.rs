//! Replicas that were dead when the master changed the SyncStateSet. They have no more than the master had then, so an
//! election among incomplete logs need not wait for them if one of those logs is as long.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{AlterSyncStateSet, Group};
use crate::elect::Progress;

/// An epoch and the end of a log in it.
type LogEnd = (i32, i64);

/// The most that each absent replica has, by broker name and id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AbsentReplicas(BTreeMap<String, BTreeMap<i64, LogEnd>>);

/// What the leader adds to a request for a set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Absence {
    ids: BTreeSet<i64>,
    master_log: LogEnd,
}

impl Absence {
    pub(super) fn new(group: &Group, request: &AlterSyncStateSet, log_end: i64) -> Absence {
        let ids = group.replicas.keys().filter(|id| !request.set.contains(id) && !request.alive.may_live(**id));
        Absence { ids: ids.copied().collect(), master_log: (request.master_epoch, log_end) }
    }
}

impl AbsentReplicas {
    /// A set was changed. Without a report of the leader, no replica counts as absent.
    pub(super) fn update(&mut self, broker_name: &str, absence: Option<Absence>) {
        let known = self.0.remove(broker_name).unwrap_or_default();
        if let Some(Absence { ids, master_log }) = absence.filter(|absence| !absence.ids.is_empty()) {
            let ends = ids.into_iter().map(|id| (id, known.get(&id).copied().unwrap_or(master_log)));
            self.0.insert(broker_name.to_owned(), ends.collect());
        }
    }

    pub(super) fn retain(&mut self, is_absent: impl Fn(&str, i64) -> bool) {
        self.0.retain(|name, replicas| {
            replicas.retain(|id, _| is_absent(name, *id));
            !replicas.is_empty()
        });
    }

    /// Whether the replica is absent, and `log` has all that it has.
    pub(super) fn is_covered_by(&self, broker_name: &str, id: i64, log: &Progress) -> bool {
        let end = self.0.get(broker_name).and_then(|replicas| replicas.get(&id));
        end.is_some_and(|end| *end <= (log.epoch, log.max_offset))
    }
}
