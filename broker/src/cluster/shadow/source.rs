//! Finds and describes the source of a shadow. All requests here only read.

use std::io;
use std::ops::Range;
use std::time::Duration;

use config::ShadowConfig;
use config::setup::addresses;
use remoting::body::cluster::ClusterInfo;
use remoting::body::fastjson;
use remoting::body::kv::KvTable;
use remoting::client::{Client, ClientOptions};
use remoting::{Command, RequestCode, ResponseCode};

use super::SourceSettings;
use crate::base::identity::Identity;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a source at one time.
pub(crate) struct Source {
    pub(crate) settings: SourceSettings,
    pub(crate) replication_address: String,
    pub(crate) log: Range<u64>,
    /// The longest time that a send waits for replicas. `None` if no send waits.
    pub(super) ack_timeout: Option<Duration>,
    pub(super) boot_time: Option<String>,
}

impl Source {
    pub(crate) fn has_controllers(&self) -> bool {
        self.settings.is_on("enableControllerMode")
    }

    /// A master whose role was changed by a request keeps its id, and RocketMQ 4 then still delivers delayed messages.
    pub(super) fn is_slave(&self) -> bool {
        self.settings.value("brokerRole") == Some("SLAVE") && self.settings.value("brokerId") != Some("0")
    }

    fn parse(address: &str, keys: &str, mut runtime: KvTable) -> Option<Source> {
        let settings = SourceSettings::parse(address, runtime.table.get("brokerVersionDesc")?, keys);
        // Java reports -1 as the start of an empty log.
        let offset = |name| Some(runtime.table.get(name)?.parse::<i64>().ok()?.max(0).cast_unsigned());
        // Early versions of RocketMQ 4 have one timeout for the disk and for slaves.
        let timeout: u32 = settings.value("slaveTimeout").or(settings.value("syncFlushTimeout"))?.parse().ok()?;
        Some(Source {
            replication_address: format!("{}:{}", settings.value("brokerIP2")?, settings.value("haListenPort")?),
            log: offset("commitLogMinOffset")?..offset("commitLogMaxOffset")?,
            ack_timeout: (settings.value("brokerRole")? != "ASYNC_MASTER")
                .then(|| Duration::from_millis(timeout.into())),
            boot_time: runtime.table.remove("bootTimestamp"),
            settings,
        })
    }
}

pub(super) struct SourceClient {
    name_servers: Vec<String>,
    broker_name: String,
    unsigned: Client,
    signed: Client,
}

impl SourceClient {
    pub(super) fn new(config: &ShadowConfig, identity: &Identity) -> SourceClient {
        SourceClient {
            name_servers: addresses(config.shadow_of.as_deref()).map(str::to_owned).collect(),
            broker_name: identity.name.clone(),
            unsigned: Client::with(ClientOptions { sign: None, ..identity.client_options() }),
            signed: identity.client_for_brokers(),
        }
    }

    /// Returns the master's address from the first name server that has one.
    pub(super) async fn master_address(&self) -> io::Result<String> {
        let mut result = Err(io::Error::other("shadowOf has no address"));
        for name_server in &self.name_servers {
            result = self.master_address_at(name_server).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    pub(super) async fn describe(&self, address: &str) -> io::Result<Source> {
        let keys = call(&self.signed, address, RequestCode::GET_BROKER_CONFIG).await?;
        let runtime = call(&self.signed, address, RequestCode::GET_BROKER_RUNTIME_INFO).await?;
        let runtime = fastjson::from_slice(&runtime.body).map_err(io::Error::other)?;
        let reason = match Source::parse(address, &String::from_utf8_lossy(&keys.body), runtime) {
            None => "does not report its replication settings",
            Some(source) if source.settings.is_on("enableDLegerCommitLog") => {
                "uses DLedger, which has no replication port"
            }
            Some(source) if source.settings.value("shadowOf").is_some() => "is itself a shadow",
            Some(source) => return Ok(source),
        };
        Err(io::Error::other(format!("the broker at {address} {reason}")))
    }

    async fn master_address_at(&self, name_server: &str) -> io::Result<String> {
        let response = call(&self.unsigned, name_server, RequestCode::GET_BROKER_CLUSTER_INFO).await?;
        let groups = fastjson::from_slice::<ClusterInfo>(&response.body).map_err(io::Error::other)?.broker_addr_table;
        let name = &self.broker_name;
        groups.get(name).and_then(|group| group.broker_addrs.get(&0).cloned()).ok_or_else(|| {
            let known = Vec::from_iter(groups.into_keys()).join(", ");
            io::Error::other(format!("{name_server} knows no master with the name {name}; its brokers are [{known}]"))
        })
    }
}

async fn call(client: &Client, address: &str, code: RequestCode) -> io::Result<Command> {
    let response = client.call(address, Command::request(code), REQUEST_TIMEOUT).await;
    let response = response.map_err(|error| io::Error::new(io::ErrorKind::NotConnected, error))?;
    if response.code == ResponseCode::SUCCESS.0 {
        return Ok(response);
    }
    let remark = response.remark.unwrap_or_default();
    Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("{address} rejects the request {}: {remark}", code.0)))
}
