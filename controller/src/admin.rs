//! The commands of `mqcontroller` that ask running servers.
//!
//! `export` reads the groups of Java's controllers, and `import` gives them to ours. A broker keeps its id in a file,
//! and a controller that does not know its group refuses it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use remoting::body::cluster::ClusterInfo;
use remoting::body::epochs::EpochEntryCache;
use remoting::body::fastjson::{self, JsonError};
use remoting::body::replicas_info::{BrokerReplicasInfo, ReplicasInfo};
use remoting::client::{Client, ClientError};
use remoting::header::GetNextBrokerId;
use remoting::{Command, RequestCode, ResponseCode};
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::groups::{Group, Replica};
use crate::handlers::change_members::{self, ChangeMembers};
use crate::handlers::import_groups;
use crate::handlers::restore_group::{self, RestoreGroup};

/// Time for an answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a change of the controllers: a new one copies the data first.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a command failed.
#[derive(Debug, Error)]
pub enum AdminError {
    /// A server does not answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A server refused the request.
    #[error("{address} refused the request: {remark} (code {code})")]
    Refused {
        /// The server.
        address: String,
        /// Its answer.
        code: i32,
        /// Its reason.
        remark: String,
    },
    /// An answer cannot be read.
    #[error("the answer of {0} cannot be read: {1}")]
    Answer(String, JsonError),
    /// No controller leads at the moment.
    #[error("{0} knows no leading controller; try again in a few seconds")]
    NoLeader(String),
    /// No broker of a group tells its epoch, so the export may be outdated.
    #[error(
        "no broker of {name} says whether it has a new master since the export: {reason}. If you are sure that it has \
         none, repeat the command with --unchecked"
    )]
    Unchecked {
        /// The broker name.
        name: String,
        /// The last error.
        reason: Box<AdminError>,
    },
    /// The master has changed since the export.
    #[error(
        "{name} has a new master since the export (epoch {now}, exported was {exported}). Start the old controllers \
         again, and export once more"
    )]
    Outdated {
        /// The broker name.
        name: String,
        /// The newest epoch of its brokers.
        now: i32,
        /// The epoch in the file.
        exported: i32,
    },
}

/// Asks servers on behalf of an administrator.
pub struct Admin {
    client: Client,
}

impl Admin {
    /// Creates it with the client's settings for TLS.
    pub fn new(client: Client) -> Admin {
        Admin { client }
    }

    /// Returns the broker names that a name server knows.
    ///
    /// # Errors
    /// The name server does not answer.
    pub async fn broker_names(&self, namesrv: &str) -> Result<BTreeSet<String>, AdminError> {
        let answer = self.ask(namesrv, Command::request(RequestCode::GET_BROKER_CLUSTER_INFO), TIMEOUT).await?;
        let info: ClusterInfo = body(namesrv, &answer)?;
        Ok(info.broker_addr_table.into_keys().collect())
    }

    /// Reads groups from the leader of the controllers, and leaves out those that it does not know.
    ///
    /// # Errors
    /// The controllers do not answer.
    pub async fn export(&self, controller: &str, names: &BTreeSet<String>) -> Result<Vec<Group>, AdminError> {
        let leader = self.leader(controller).await?;
        let list = serde_json::to_vec(names).unwrap_or_default();
        let question = Command::request(RequestCode::CONTROLLER_GET_SYNC_STATE_DATA).body(list);
        let mut table = body::<BrokerReplicasInfo>(&leader, &self.ask(&leader, question, TIMEOUT).await?)?;
        let mut groups = Vec::new();
        for name in names {
            let Some(info) = table.replicas_info_table.remove(name) else { continue };
            let header = GetNextBrokerId { cluster_name: None, broker_name: Some(name.into()) };
            let question = Command::request(RequestCode::CONTROLLER_GET_NEXT_BROKER_ID).header(&header);
            let next = self.ask(&leader, question, TIMEOUT).await?;
            let next = next.get("nextBrokerId").and_then(|id| id.parse().ok()).unwrap_or(0);
            groups.push(group(name, info, next));
        }
        Ok(groups)
    }

    /// Gives groups to the leader of the new controllers. `unchecked` allows groups of which no broker tells its epoch.
    ///
    /// # Errors
    /// The controllers do not answer or refuse the groups, or a master has changed since the export.
    pub async fn import(&self, controller: &str, mut groups: Vec<Group>, unchecked: bool) -> Result<(), AdminError> {
        for group in &mut groups {
            match self.check_logs(group).await {
                Err(AdminError::Unchecked { .. }) if unchecked => {}
                checked => checked?,
            }
        }
        let leader = self.leader(controller).await?;
        let body = serde_json::to_vec(&groups).unwrap_or_default();
        self.ask(&leader, Command::request(import_groups::CODE).body(body), TIMEOUT).await?;
        Ok(())
    }

    /// Asks the brokers of a group how far their logs have got, and completes the name of its cluster.
    ///
    /// A replica may have fallen behind since the export. So it stays in sync only if it has what its master had a
    /// moment before; the master proposes the others again.
    async fn check_logs(&self, group: &mut Group) -> Result<(), AdminError> {
        let (mut logs, mut refusal) = (BTreeMap::new(), None);
        let mut master_first: Vec<_> = group.replicas.iter().collect();
        master_first.sort_by_key(|(id, _)| group.master != Some(**id));
        for (id, replica) in master_first {
            let question = Command::request(RequestCode::GET_BROKER_EPOCH_CACHE);
            let answer = match self.ask(&replica.address, question, TIMEOUT).await {
                Ok(answer) => answer,
                Err(error) => {
                    refusal = Some(error);
                    continue;
                }
            };
            let epochs: EpochEntryCache = body(&replica.address, &answer)?;
            let now = epochs.epoch_list.last().map_or(0, |last| last.epoch);
            if now > group.master_epoch {
                return Err(AdminError::Outdated { name: group.name.clone(), now, exported: group.master_epoch });
            }
            group.cluster = epochs.cluster_name;
            logs.insert(*id, (now, epochs.max_offset));
        }
        if let Some(master) = group.master {
            let keeps_up = |id: &i64| logs.get(id).zip(logs.get(&master)).is_some_and(|(own, masters)| own >= masters);
            group.sync_state_set.retain(|id| *id == master || keeps_up(id));
        }
        match refusal {
            Some(reason) if logs.is_empty() => {
                Err(AdminError::Unchecked { name: group.name.clone(), reason: Box::new(reason) })
            }
            _ => Ok(()),
        }
    }

    /// Restores a replica group from those of its brokers that are running.
    ///
    /// # Errors
    /// The controllers do not respond, know the group, or have no usable reports.
    pub async fn restore(&self, controller: &str, broker_name: &str) -> Result<Group, AdminError> {
        let leader = self.leader(controller).await?;
        let header = RestoreGroup { broker_name: Some(broker_name.into()) };
        body(&leader, &self.ask(&leader, Command::request(restore_group::CODE).header(&header), TIMEOUT).await?)
    }

    /// Adds, removes or replaces a controller.
    ///
    /// # Errors
    /// The controllers do not answer, or refuse the change.
    pub async fn change_members(
        &self,
        controller: &str,
        remove: Option<&str>,
        add: Option<&str>,
    ) -> Result<(), AdminError> {
        let leader = self.leader(controller).await?;
        let header = ChangeMembers { remove: remove.map(Into::into), add: add.map(Into::into) };
        self.ask(&leader, Command::request(change_members::CODE).header(&header), CHANGE_TIMEOUT).await?;
        Ok(())
    }

    /// Returns a line for each controller: `n0:127.0.0.1:9878`.
    ///
    /// # Errors
    /// The controller does not answer.
    pub async fn members(&self, controller: &str) -> Result<String, AdminError> {
        let answer = self.ask(controller, Command::request(RequestCode::CONTROLLER_GET_METADATA_INFO), TIMEOUT).await?;
        Ok(answer.get("peers").unwrap_or_default().replace(';', "\n"))
    }

    async fn leader(&self, controller: &str) -> Result<String, AdminError> {
        let answer = self.ask(controller, Command::request(RequestCode::CONTROLLER_GET_METADATA_INFO), TIMEOUT).await?;
        let leader = answer.get("controllerLeaderAddress").filter(|leader| !leader.is_empty());
        leader.map(str::to_owned).ok_or_else(|| AdminError::NoLeader(controller.to_owned()))
    }

    async fn ask(&self, address: &str, question: Command, limit: Duration) -> Result<Command, AdminError> {
        let answer = self.client.call(address, question, limit).await?;
        if answer.code == ResponseCode::SUCCESS.0 {
            return Ok(answer);
        }
        let remark = answer.remark.unwrap_or_default();
        Err(AdminError::Refused { address: address.to_owned(), code: answer.code, remark })
    }
}

fn body<T: DeserializeOwned>(address: &str, answer: &Command) -> Result<T, AdminError> {
    fastjson::from_slice(&answer.body).map_err(|error| AdminError::Answer(address.to_owned(), error))
}

/// Converts a group. The cluster is missing in the answer; the brokers know it.
fn group(name: &str, info: ReplicasInfo, next_id: i64) -> Group {
    let in_sync: BTreeSet<i64> = info.in_sync_replicas.iter().map(|replica| replica.broker_id).collect();
    let all = info.in_sync_replicas.into_iter().chain(info.not_in_sync_replicas);
    let replicas = all.map(|known| (known.broker_id, Replica { address: known.broker_address, ..Replica::default() }));
    Group {
        cluster: String::new(),
        name: name.to_owned(),
        next_id,
        replicas: replicas.collect(),
        master: info.master_broker_id,
        master_epoch: info.master_epoch,
        sync_state_set: in_sync,
        sync_state_set_epoch: info.sync_state_set_epoch,
        last_request: 0,
    }
}
