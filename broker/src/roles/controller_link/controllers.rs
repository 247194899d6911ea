//! The controllers (`controllerAddr`) and their leader. Only the leader decides about groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::setup::addresses;
use config::{BrokerConfig, Live};
use parking_lot::Mutex;
use remoting::client::{Client, ClientError};
use remoting::{Command, RequestCode, ResponseCode};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::base::identity::Identity;
use crate::cluster::namesrv_link::resolve;

/// The timeout of a request. An election takes up to four round trips, and so does a first request with TLS.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Why there is no answer.
#[derive(Debug, Error)]
pub enum AskError {
    /// No controller names a leader.
    #[error("no controller of {0} knows a leader")]
    NoLeader(String),
    /// The leader does not answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// There was an election among the controllers.
    #[error("{0} is not the leader of the controllers any more")]
    NotLeader(String),
}

/// See the module documentation.
pub(super) struct Controllers {
    client: Client,
    config: Arc<Live<BrokerConfig>>,
    /// The addresses that DNS gave last (`fetchControllerAddrByDnsLookup`).
    resolved: Mutex<Vec<String>>,
    /// The leader's address, and when a controller named it.
    leader: Mutex<Option<(String, Instant)>>,
    /// Whether a search for the leader has failed since the last application for an id.
    had_outage: AtomicBool,
}

impl Controllers {
    pub(super) fn new(who: &Identity, config: Arc<Live<BrokerConfig>>) -> Controllers {
        let (resolved, leader, had_outage) = Default::default();
        Controllers { client: who.client(), config, resolved, leader, had_outage }
    }

    /// The addresses of all controllers, and that of the leader, which may be another one.
    pub(super) fn all(&self) -> Vec<String> {
        let mut all = self.listed();
        if let Some((leader, _)) = &*self.leader.lock()
            && !all.contains(leader)
        {
            all.push(leader.clone());
        }
        all
    }

    /// Sends a request to the leader.
    ///
    /// # Errors
    /// See [`AskError`]; the next request looks for the leader again.
    pub(super) async fn ask(&self, command: Command) -> Result<Command, AskError> {
        let leader = self.leader().await?;
        if command.code == RequestCode::CONTROLLER_APPLY_BROKER_ID.0 {
            self.yield_to_running_brokers().await;
        }
        let answer = match self.client.call(&leader, command, TIMEOUT).await {
            Ok(answer) if answer.code == ResponseCode::CONTROLLER_NOT_LEADER.0 => Err(AskError::NotLeader(leader)),
            answer => answer.map_err(AskError::from),
        };
        if answer.is_err() {
            self.forget_leader();
        }
        answer
    }

    /// Controllers that are back after an outage may have lost their data. They must hear the running brokers of the
    /// group before a new one applies for an id, or they would create the group anew and elect the empty broker.
    async fn yield_to_running_brokers(&self) {
        let interval = u64::try_from(self.config.load().broker_heartbeat_interval).unwrap_or(0);
        if self.had_outage.swap(false, Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(interval) * 3 / 2).await;
        }
    }

    /// The next request looks for the leader.
    pub(super) fn forget_leader(&self) {
        *self.leader.lock() = None;
    }

    fn listed(&self) -> Vec<String> {
        let config = self.config.load();
        let resolved = self.resolved.lock();
        match config.fetch_controller_addr_by_dns_lookup && !resolved.is_empty() {
            true => resolved.clone(),
            false => addresses(Some(&config.controller_addr)).map(str::to_owned).collect(),
        }
    }

    /// The leader's address. It is looked up again after `syncControllerMetadataPeriod`.
    pub(super) async fn leader(&self) -> Result<String, AskError> {
        let known = self.leader.lock().clone();
        let period = u64::try_from(self.config.load().sync_controller_metadata_period).unwrap_or(0);
        if let Some((leader, _)) = known.filter(|(_, since)| since.elapsed() < Duration::from_millis(period)) {
            return Ok(leader);
        }
        let leader = self.find_leader().await.inspect_err(|_| self.had_outage.store(true, Ordering::Relaxed))?;
        let before = self.leader.lock().replace((leader.clone(), Instant::now()));
        if before.is_none_or(|(before, _)| before != leader) {
            tracing::info!(leader, "found the leader of the controllers");
        }
        Ok(leader)
    }

    /// Asks all controllers at once (1005). The answer of a controller that leads counts first: the others may still
    /// name an earlier leader.
    async fn find_leader(&self) -> Result<String, AskError> {
        self.look_up().await;
        let all = self.listed();
        let mut asked = JoinSet::new();
        for addr in all.clone() {
            let client = self.client.clone();
            let command = Command::request(RequestCode::CONTROLLER_GET_METADATA_INFO);
            asked.spawn(async move { client.call(&addr, command, TIMEOUT).await });
        }
        let (mut named, mut failed) = (None, None);
        while let Some(answer) = asked.join_next().await {
            let answer = match answer {
                Ok(Ok(answer)) => answer,
                Ok(Err(error)) => {
                    failed = Some(error);
                    continue;
                }
                Err(_) => continue,
            };
            let Some(leader) = answer.get("controllerLeaderAddress").filter(|leader| !leader.is_empty()) else {
                continue;
            };
            if answer.get("isLeader") == Some("true") {
                return Ok(leader.to_owned());
            }
            named = Some(leader.to_owned());
        }
        match (named, failed) {
            (Some(leader), _) => Ok(leader),
            (None, Some(error)) if all.len() == 1 => Err(error.into()),
            _ => Err(AskError::NoLeader(all.join(";"))),
        }
    }

    async fn look_up(&self) {
        let config = self.config.load_full();
        if !config.fetch_controller_addr_by_dns_lookup {
            return;
        }
        let names: Vec<_> = addresses(Some(&config.controller_addr)).map(str::to_owned).collect();
        match resolve(&names).await {
            Ok(found) => *self.resolved.lock() = found,
            Err(error) => tracing::warn!(error, "cannot look up the controllers (controllerAddr), trying again"),
        }
    }
}
