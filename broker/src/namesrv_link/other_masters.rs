//! Requests to the masters of other groups.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use config::{BrokerConfig, Live};
use futures_util::future::try_join_all;
use remoting::body::cluster::ClusterInfo;
use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::client::{Client, ClientError};
use remoting::{Command, RequestCode, ResponseCode};
use thiserror::Error;
use tokio::time::Instant;

use super::NamesrvLink;
use super::routes::RouteError;
use crate::identity::Identity;

/// How long the masters' addresses are used, as in Java.
const FRESH: Duration = Duration::from_secs(5);
/// How long they are used after a failure. It limits the requests to the name servers while a broker is down.
const RECENT: Duration = Duration::from_millis(500);
/// The id of a master.
const MASTER: i64 = 0;

/// Why another broker gave no usable answer. The first two texts are Java's.
#[derive(Debug, Error)]
pub enum PeerError {
    /// The name servers know no master with this name.
    #[error("cannot find addr for broker {0}")]
    NoAddress(String),
    /// The broker refused the request.
    #[error("unknown remote error")]
    Code(i32),
    /// The answer cannot be read.
    #[error("the answer of broker {0} cannot be read")]
    Unreadable(String),
    /// The broker cannot be reached.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Why some broker of a topic cannot be queried now.
#[derive(Debug, Error)]
pub(crate) enum QueryError {
    #[error("no name server reports the route: {0}")]
    Route(#[from] RouteError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the broker at {0} is busy or has no master")]
    Unavailable(String),
}

/// The masters of other brokers.
pub struct OtherMasters {
    client: Client,
    link: Arc<NamesrvLink>,
    config: Arc<Live<BrokerConfig>>,
    masters: tokio::sync::Mutex<Masters>,
}

#[derive(Default)]
struct Masters {
    asked: Option<Instant>,
    addresses: HashMap<String, String>,
}

impl OtherMasters {
    /// Creates the client; the name servers of `link` are asked for addresses when the first request is sent.
    pub fn new(who: &Identity, config: Arc<Live<BrokerConfig>>, link: Arc<NamesrvLink>) -> OtherMasters {
        OtherMasters { client: who.client_for_brokers(), link, config, masters: tokio::sync::Mutex::default() }
    }

    /// Sends a request to the master with a broker name and returns its answer, whatever the code. The limit is
    /// `forwardTimeout`.
    ///
    /// # Errors
    /// The master is unknown or cannot be reached.
    pub async fn call(&self, broker: &str, command: Command) -> Result<Command, PeerError> {
        let address = self.address(broker, FRESH).await?;
        let timeout = self.timeout();
        match self.client.call(&address, command.clone(), timeout).await {
            Err(error @ (ClientError::Connect { .. } | ClientError::Broken(_))) => {
                // The master may have a new address since the last lookup. These requests may be repeated.
                let now = self.address(broker, RECENT).await?;
                if now == address { Err(error.into()) } else { Ok(self.client.call(&now, command, timeout).await?) }
            }
            answer => Ok(answer?),
        }
    }

    /// As [`OtherMasters::call`], but expects SUCCESS.
    ///
    /// # Errors
    /// Also any other code than SUCCESS.
    pub async fn ask(&self, broker: &str, command: Command) -> Result<Command, PeerError> {
        let answer = self.call(broker, command).await?;
        if answer.code != ResponseCode::SUCCESS.0 {
            return Err(PeerError::Code(answer.code));
        }
        Ok(answer)
    }

    /// As [`OtherMasters::ask`], and reads one number of the answer's header.
    ///
    /// # Errors
    /// Also an answer without the number.
    pub async fn number(&self, broker: &str, command: Command, field: &str) -> Result<i64, PeerError> {
        number(broker, &self.ask(broker, command).await?, field)
    }

    /// The route of a topic.
    pub async fn route(&self, topic: &str) -> Option<TopicRouteData> {
        let route = self.link.route(topic).await;
        route.inspect_err(|error| tracing::warn!(topic, %error, "no name server reports the route of a topic")).ok()?
    }

    /// Sends a query to each replica group in a topic's route besides `own`: to its master, or else to a slave.
    ///
    /// # Errors
    /// A failure that may pass. Lasting rejections, such as those of Java's brokers, are among the responses.
    pub(crate) async fn query_brokers_of(
        &self,
        topic: &str,
        own: &str,
        query: &Command,
    ) -> Result<Vec<Command>, QueryError> {
        const TRANSIENT: [ResponseCode; 3] =
            [ResponseCode::SYSTEM_ERROR, ResponseCode::SYSTEM_BUSY, ResponseCode::SERVICE_NOT_AVAILABLE];
        if self.link.servers.addresses().is_empty() {
            return Ok(Vec::new());
        }
        let mut others = self.link.route(topic).await?.map(|route| route.broker_datas).unwrap_or_default();
        others.retain(|broker| broker.broker_name.as_deref() != Some(own));
        let replicas = others.into_iter().filter_map(|broker| broker.broker_addrs.into_iter().min());
        let calls = replicas.map(|(_, address)| async move {
            match self.client.call(&address, query.clone(), self.timeout()).await {
                Ok(response) if TRANSIENT.contains(&ResponseCode(response.code)) => {
                    Err(QueryError::Unavailable(address))
                }
                // The address is not in `haAddresses`.
                Err(ClientError::Connect { source, .. }) if source.kind() == ErrorKind::PermissionDenied => Ok(None),
                response => Ok(Some(response?)),
            }
        });
        Ok(try_join_all(calls).await?.into_iter().flatten().collect())
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.config.load().forward_timeout).unwrap_or(0))
    }

    /// The address of a master, from a lookup that is at most `trusted` old.
    async fn address(&self, broker: &str, trusted: Duration) -> Result<String, PeerError> {
        let mut masters = self.masters.lock().await;
        let trusted = if masters.addresses.contains_key(broker) { trusted } else { RECENT };
        if masters.asked.is_none_or(|asked| asked.elapsed() > trusted) {
            let command = Command::request(RequestCode::GET_BROKER_CLUSTER_INFO);
            let answer = self.namesrv(&command).await;
            let info = answer.and_then(|answer| fastjson::from_slice::<ClusterInfo>(&answer.body).ok());
            // Without a name server the old addresses stay in use.
            if let Some(info) = info {
                let brokers = info.broker_addr_table.into_iter();
                masters.addresses =
                    brokers.filter_map(|(name, mut data)| Some((name, data.broker_addrs.remove(&MASTER)?))).collect();
            }
            masters.asked = Some(Instant::now());
        }
        masters.addresses.get(broker).cloned().ok_or_else(|| PeerError::NoAddress(broker.to_owned()))
    }

    async fn namesrv(&self, command: &Command) -> Option<Command> {
        match self.link.servers.ask(command).await {
            Ok(answer) => Some(answer).filter(|answer| answer.code == ResponseCode::SUCCESS.0),
            Err(error) => {
                tracing::warn!(%error, "no name server reports the addresses of the other brokers");
                None
            }
        }
    }
}

/// Reads a number from the header of an answer.
pub fn number(broker: &str, answer: &Command, field: &str) -> Result<i64, PeerError> {
    let value = answer.get(field).and_then(|text| text.parse().ok());
    value.ok_or_else(|| PeerError::Unreadable(broker.to_owned()))
}
