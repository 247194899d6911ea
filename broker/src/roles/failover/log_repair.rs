//! Repairs corrupt ranges of the commit log with copies from the other brokers of the replica group, in any role.
//!
//! Readers wait at a corrupt range until it is repaired, until every broker has said that it has no copy, or for
//! [`REPAIR_TIMEOUT`]. The repair is retried after that as well, for consumers that come later.
//!
//! Name servers list only the brokers that run. So the file `peer-count` keeps the highest number of other brokers that
//! they have listed, and a repair waits while fewer are listed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use config::{BrokerRole, Live, MessageStoreConfig, store_layout};
use program::off_worker;
use remoting::client::ClientError;
use remoting::{Command, RequestCode, ResponseCode};
use store::marker::Marker;
use store::{CopyRequest, Repair, RepairError, Store};
use tokio_util::sync::CancellationToken;

use super::{Slave, SyncError};
use crate::access::replica_logins::{REPLICA_ADDRESS_FIELD, REPLICATION_DENIAL_FIELD};
use crate::base::identity::Identity;
use crate::cluster::namesrv_link::{MemberAddresses, NamesrvLink};
use crate::cluster::replication::{Ha, Lookup, MasterLog, MasterState};

/// How long readers wait for a broker that may have a copy.
pub(crate) const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A replica waits this long before it replicates from a master that may not need the announcement.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// The intervals between attempts while readers wait, and afterwards.
const PENDING_RETRY_INTERVAL: Duration = Duration::from_millis(500);
const FAILED_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The peers are counted at this interval, and when a replica connects.
const PEER_COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// The field of GET_COMMIT_LOG_COPY that asks whether an offset is corrupt, instead of for a copy.
pub(crate) const OFFSET_FIELD: &str = "offset";
/// The fields of its response if it is.
pub(crate) const CORRUPT_FIELDS: [&str; 2] = ["corruptFrom", "corruptTo"];

pub(crate) struct LogRepair {
    pub(crate) identity: Arc<Identity>,
    pub(crate) store_config: Arc<Live<MessageStoreConfig>>,
    pub(crate) store: Arc<Store>,
    pub(crate) link: Arc<NamesrvLink>,
    pub(crate) ha: Arc<Ha>,
    pub(crate) slave: Arc<Slave>,
}

/// The result of asking brokers for a copy, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Attempt {
    NoCopy,
    /// A broker that may have a copy has not responded, or the copy could not be written.
    Undecided,
    Repaired,
}

impl LogRepair {
    /// Repairs what the store finds, until `stop`.
    pub(crate) async fn run(self: Arc<LogRepair>, stop: CancellationToken) {
        let mut retry_failed_at = Instant::now();
        let work = async {
            loop {
                let next_finding = self.store.next_finding();
                let mut requests = off_worker(|| self.store.copy_requests());
                let interval = match requests.iter().any(|(_, repair)| *repair == Repair::Pending) {
                    true => PENDING_RETRY_INTERVAL,
                    false => FAILED_RETRY_INTERVAL,
                };
                if Instant::now() < retry_failed_at {
                    requests.retain(|(_, repair)| *repair == Repair::Pending);
                } else {
                    retry_failed_at = Instant::now() + FAILED_RETRY_INTERVAL;
                }
                if !requests.is_empty() && self.repair_all(requests).await == Attempt::Repaired {
                    // A long range takes several copies.
                    retry_failed_at = Instant::now();
                }
                let _ = tokio::time::timeout(interval, self.store.fetch(next_finding)).await;
            }
        };
        stop.run_until_cancelled(async { tokio::join!(work, self.count_peers()) }).await;
    }

    /// Keeps the file `peer-count` up to date before a repair needs it.
    async fn count_peers(&self) {
        loop {
            if self.expects_peers() {
                self.peers().await;
            }
            _ = tokio::time::timeout(PEER_COUNT_INTERVAL, self.ha.next_connection()).await;
        }
    }

    /// Returns the best result.
    async fn repair_all(&self, requests: Vec<(CopyRequest, Repair)>) -> Attempt {
        let (mut peers, mut without_peer) = self.peers().await;
        let mut best = Attempt::NoCopy;
        for (request, _) in requests {
            let mut attempt = off_worker(|| self.repair_from_tier(&request));
            for peer in peers.clone() {
                if attempt == Attempt::Repaired {
                    break;
                }
                match self.repair_from(&peer, &request).await {
                    Ok(result) => attempt = attempt.max(result),
                    Err(error) => {
                        tracing::debug!(peer, %error, "cannot ask a broker for a copy of the commit log");
                        // Its timeout must not be paid for each range.
                        peers.remove(&peer);
                        without_peer = Attempt::Undecided;
                    }
                }
            }
            if attempt.max(without_peer) == Attempt::NoCopy {
                self.store.give_up_repair(&request);
            }
            best = best.max(attempt);
        }
        best
    }

    /// The addresses of the other brokers, and the result if none of them has a copy.
    async fn peers(&self) -> (BTreeSet<String>, Attempt) {
        let responses = self.link.members().await;
        let members = responses.iter().flatten().flat_map(|group| group.values().cloned());
        let mut peers: BTreeSet<_> = members.chain(self.slave.sync.master()).collect();
        peers.remove(&self.identity.addr);
        // Two name servers can know one broker by an old and a new address, so the longest list counts.
        let count_peers = |group: &MemberAddresses| group.values().filter(|peer| peers.contains(*peer)).count();
        let listed = responses.iter().flatten().map(count_peers).max().unwrap_or(0);
        // The others may be restarting, or not have registered yet.
        let expected = off_worker(|| self.highest_peer_count(listed)).max(self.expects_peers().into());
        let is_undecided = peers.len() < expected || responses.is_err() && !self.link.servers.addresses().is_empty();
        (peers, if is_undecided { Attempt::Undecided } else { Attempt::NoCopy })
    }

    fn expects_peers(&self) -> bool {
        self.ha.controller_mode().is_some()
            || self.identity.role.is_slave()
            || self.store_config.load().broker_role == BrokerRole::SyncMaster
            || self.ha.connected().load(Ordering::Relaxed) > 0
            || self.ha.replicated(1).is_some_and(|acknowledged| acknowledged.get() > 0)
    }

    /// Returns the highest number of other brokers so far, and saves `listed` if it is higher.
    fn highest_peer_count(&self, listed: usize) -> usize {
        let file = Marker::new(&self.store_config.load().root_dir(), store_layout::PEER_COUNT);
        let saved = file.read_number().and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
        // The peers of a shadow do not stay after its promotion.
        if listed > saved
            && !self.identity.role.is_shadow()
            && let Err(error) = file.write(listed.to_string().as_bytes())
        {
            tracing::warn!(%error, "the file peer-count cannot be updated");
        }
        saved.max(listed)
    }

    /// Repairs the first part of a range that is intact on a peer.
    async fn repair_from(&self, peer: &str, request: &CopyRequest) -> Result<Attempt, SyncError> {
        let attempt = self.copy_from(peer, request).await?;
        if attempt != Attempt::NoCopy {
            return Ok(attempt);
        }
        let offset = request.range().start;
        let corrupt = corrupt_range(self.call(peer, corruption_query(offset)).await, offset)?;
        match corrupt.and_then(|corrupt| request.rest_from(corrupt.end)) {
            Some(rest) => self.copy_from(peer, &rest).await,
            None => Ok(attempt),
        }
    }

    async fn copy_from(&self, peer: &str, request: &CopyRequest) -> Result<Attempt, SyncError> {
        let body = serde_json::to_vec(request).unwrap_or_default();
        let copy = match self.call(peer, Command::request(RequestCode::GET_COMMIT_LOG_COPY).body(body)).await {
            Err(SyncError::Refused { code, remark }) if code != ResponseCode::SYSTEM_BUSY.0 => {
                if code == ResponseCode::NO_PERMISSION.0 {
                    tracing::warn!(peer, remark, "a broker rejects the request for a copy of the commit log");
                }
                return Ok(Attempt::NoCopy);
            }
            response => response?.body,
        };
        Ok(off_worker(|| self.write_copy(peer, request, &copy)))
    }

    fn repair_from_tier(&self, request: &CopyRequest) -> Attempt {
        match self.store.remote_copy(request) {
            Ok(copy) => self.write_copy("tiered storage", request, &copy),
            Err(store::ReadError::Unavailable(_)) => Attempt::Undecided,
            Err(_) => Attempt::NoCopy,
        }
    }

    fn write_copy(&self, peer: &str, request: &CopyRequest, copy: &[u8]) -> Attempt {
        let Err(error) = self.store.repair(request, copy) else { return Attempt::Repaired };
        let Range { start: from, end: to } = request.range();
        tracing::warn!(peer, from, to, %error, "cannot repair the commit log with a copy");
        if matches!(error, RepairError::Store(_)) { Attempt::Undecided } else { Attempt::NoCopy }
    }

    /// Any broker may send a copy, because the store verifies it.
    async fn call(&self, peer: &str, request: Command) -> Result<Command, SyncError> {
        self.slave.sync.client().call_any_broker(peer, request, REQUEST_TIMEOUT).await
    }
}

impl MasterLog for LogRepair {
    fn corrupt_range_at(&self, offset: u64) -> Lookup<'_, Range<u64>> {
        Box::pin(async move {
            let Some(master) = self.slave.sync.master() else { return Ok(None) };
            let response = self.slave.sync.client().call(&master, corruption_query(offset), REQUEST_TIMEOUT).await;
            match corrupt_range(response, offset) {
                // It only offers replication.
                Err(SyncError::Call(ClientError::Connect { .. })) => Ok(None),
                found => found.map_err(|error| error.to_string()),
            }
        })
    }

    fn state(&self) -> Lookup<'_, MasterState> {
        Box::pin(async move {
            let Some(master) = self.slave.sync.master() else { return Ok(None) };
            self.slave.sync.client().state(&master).await.map(Some).map_err(|error| error.to_string())
        })
    }

    fn announce_replica(&self, source: IpAddr) -> Lookup<'_, String> {
        Box::pin(async move {
            let Some(master) = self.slave.sync.master() else { return Ok(None) };
            let request = Command::request(RequestCode::GET_BROKER_HA_STATUS).field(REPLICA_ADDRESS_FIELD, source);
            match self.slave.sync.client().call_any_broker(&master, request, ANNOUNCEMENT_TIMEOUT).await {
                Ok(response) => Ok(response.get(REPLICATION_DENIAL_FIELD).map(str::to_owned)),
                Err(SyncError::Refused { code, remark }) if code == ResponseCode::NO_PERMISSION.0 => Ok(Some(format!(
                    "{remark} Set innerClientAuthenticationCredentials to a super user of the master."
                ))),
                Err(error) => Err(error.to_string()),
            }
        })
    }
}

fn corruption_query(offset: u64) -> Command {
    Command::request(RequestCode::GET_COMMIT_LOG_COPY).field(OFFSET_FIELD, offset)
}

/// Returns the corrupt range around `offset` that the response to a [`corruption_query`] names.
fn corrupt_range(response: Result<Command, SyncError>, offset: u64) -> Result<Option<Range<u64>>, SyncError> {
    let response = match response {
        // A Java broker rejects the query.
        Err(SyncError::Refused { .. }) => return Ok(None),
        response => response?,
    };
    let [from, to] = CORRUPT_FIELDS.map(|name| response.get(name)?.parse().ok());
    Ok(from.zip(to).map(|(from, to)| from..to).filter(|range| range.contains(&offset)))
}
