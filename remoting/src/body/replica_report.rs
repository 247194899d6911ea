//! What a broker tells controllers that do not know it, so that they can restore its replica group. Java has no such
//! request.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::RequestCode;

/// The code of the request.
pub const CODE: RequestCode = RequestCode(900_110);

/// The body of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReplicaReport {
    /// The broker's cluster.
    pub cluster_name: String,
    /// Its replica group.
    pub broker_name: String,
    /// The id that earlier controllers gave it.
    pub broker_id: i64,
    /// Its address for clients.
    pub broker_address: String,
    /// The newest master epoch that it knows, from its role or its commit log.
    pub master_epoch: i32,
    /// The last epoch of its commit log.
    pub log_epoch: i32,
    /// The end of its commit log.
    pub max_offset: u64,
    /// Present if it is the running master of `master_epoch`.
    pub master: Option<MasterReport>,
}

/// What only a running master knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MasterReport {
    /// The in-sync replicas that have every acknowledged message, including the master.
    pub sync_state_set: BTreeSet<i64>,
    /// The last epoch of the set that the earlier controllers confirmed.
    pub sync_state_set_epoch: i32,
    /// All replicas that the earlier controllers may have elected in its place.
    pub possible_successors: BTreeSet<i64>,
}
