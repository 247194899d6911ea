//! The configuration that a broker starts with.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{
    SetupError, addresses, check_addresses, check_port, complete_tls, default_path_warning, listed, with_file_keys,
};
use crate::live_file::LiveFile;
use crate::load::{self, ADDRESS_SERVER, LoadError, OverrideError, Warning};
use crate::network_policy::Reach;
use crate::properties::Properties;
use crate::registry::Config;
use crate::stated::StatedKeys;
use crate::tables::ServerTables;
use crate::unsupported::{self, Unsupported};
use crate::value::Value;
use crate::{
    AuthConfig, BrokerConfig, BrokerExtensionConfig, BrokerRole, ConsoleConfig, ListenerConfig, MessageStoreConfig,
    NamespaceConfig, NettyClientConfig, NettyServerConfig, PeerConfig, ProtectionConfig, QuotaConfig, TierConfig,
    TlsConfig, environment,
};

/// The port of a broker that does not set `listenPort`.
pub(crate) const BROKER_PORT: i32 = 10911;

/// An HTTP server that answers with the addresses of the name servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressServer {
    /// `host:port`.
    pub host: String,
    /// The path of the request.
    pub path: String,
}

/// The configuration that a broker starts with.
#[derive(Clone, Debug)]
pub struct BrokerSetup {
    /// Identity, topics, requests.
    pub broker: BrokerConfig,
    /// Settings of the server that listens.
    pub netty_server: NettyServerConfig,
    /// Settings of the client that connects to other servers.
    pub netty_client: NettyClientConfig,
    /// The message store.
    pub store: MessageStoreConfig,
    /// Authentication and authorization.
    pub auth: AuthConfig,
    /// The addresses that may send requests of administrators and brokers.
    pub protection: ProtectionConfig,
    /// The machines that are served at all. The command line of the program decides this.
    pub reach: Reach,
    /// How much clients may take.
    pub quotas: QuotaConfig,
    /// Encryption of connections.
    pub tls: TlsConfig,
    /// How the servers of the cluster authenticate each other.
    pub peers: PeerConfig,
    /// The further addresses that the broker advertises.
    pub listeners: ListenerConfig,
    /// The web console.
    pub console: ConsoleConfig,
    /// How the gRPC service treats namespaces.
    pub namespaces: NamespaceConfig,
    /// The keys of tiered storage, whether it is on or not.
    pub tier: TierConfig,
    /// The keys that belong to no other table.
    pub extensions: BrokerExtensionConfig,
    /// The file, if there is one.
    pub file: Option<PathBuf>,
    /// The file's content.
    pub properties: Properties,
}

impl Default for BrokerSetup {
    /// Returns a broker's defaults: port 10911, and the HA port next to the listening port.
    fn default() -> Self {
        Self {
            broker: BrokerConfig::default(),
            netty_server: NettyServerConfig { listen_port: BROKER_PORT, ..Default::default() },
            netty_client: NettyClientConfig::default(),
            store: MessageStoreConfig { ha_listen_port: 0, ..Default::default() },
            auth: AuthConfig::default(),
            protection: ProtectionConfig::default(),
            reach: Reach::Network,
            quotas: QuotaConfig::default(),
            tls: TlsConfig::default(),
            peers: PeerConfig::default(),
            listeners: ListenerConfig::default(),
            console: ConsoleConfig::default(),
            namespaces: NamespaceConfig::default(),
            tier: TierConfig::default(),
            extensions: BrokerExtensionConfig::default(),
            file: None,
            properties: Properties::default(),
        }
    }
}

impl BrokerSetup {
    /// Returns the `HOST:PORT` of each name server, controller and master that the settings name.
    pub fn named_servers(&self) -> Vec<String> {
        let broker = &self.broker;
        let controllers = broker.enable_controller_mode.then_some(broker.controller_addr.as_str());
        let source = self.shadow().and_then(|shadow| shadow.shadow_of);
        let lists =
            [broker.namesrv_addr.as_deref(), controllers, self.store.ha_master_address.as_deref(), source.as_deref()];
        lists.into_iter().flat_map(super::addresses).map(str::to_owned).collect()
    }

    /// Returns the defaults, changed by the file at `path` if there is one. The caller logs the warnings,
    /// applies its command line, and then calls [`complete`](Self::complete).
    pub fn read(path: Option<&Path>) -> Result<(Self, Vec<Warning>), LoadError> {
        let (mut setup, mut warnings) = Self::read_file(path)?;
        setup.advertise_bind_address();
        setup.tls.apply_directory(&setup.peers);
        warnings.extend(setup.complete_tls()?);
        Ok((setup, warnings))
    }

    /// As [`read`](Self::read), and applies each `KEY=VALUE` of `overrides` like a last line of the file. The overrides are
    /// not saved with that file.
    pub fn read_with_overrides(
        path: Option<&Path>,
        overrides: &[String],
    ) -> Result<(Self, Vec<Warning>), OverrideError> {
        let (mut setup, mut warnings) = Self::read_file(path)?;
        warnings.extend(setup.apply_overrides(overrides)?);
        setup.advertise_bind_address();
        setup.tls.apply_directory(&setup.peers);
        warnings.extend(setup.complete_tls()?);
        Ok((setup, warnings))
    }

    /// Applies the `KEY=VALUE` of each `--set`. [`Properties::overrides`] then has the values as they were read.
    pub fn apply_overrides(&mut self, overrides: &[String]) -> Result<Vec<Warning>, OverrideError> {
        let mut properties = self.properties.clone();
        let mut warnings = Vec::new();
        for pair in overrides {
            warnings.extend(load::apply_override(pair, &mut properties, &mut self.targets())?);
        }
        self.properties = properties;
        Ok(warnings)
    }

    fn read_file(path: Option<&Path>) -> Result<(Self, Vec<Warning>), LoadError> {
        let mut setup = Self { file: path.map(Path::to_owned), ..Self::default() };
        let mut warnings = Vec::new();
        if let Some(path) = path {
            (setup.properties, warnings) = load::read(path, &mut setup.targets())?;
        }
        setup.note_system_properties(&environment::java_properties());
        Ok((setup, warnings))
    }

    /// Records the keys that the user has stated through a system property with another name.
    fn note_system_properties(&mut self, properties: &BTreeMap<String, String>) {
        let note = |stated: &mut StatedKeys, property: &str, key| {
            if properties.contains_key(property) {
                stated.insert(key);
            }
        };
        note(&mut self.broker.stated, "rocketmq.namesrv.addr", "namesrvAddr");
        note(&mut self.broker.stated, "rocketmq.home.dir", "rocketmqHome");
        for key in ["diskSpaceCleanForciblyRatio", "diskSpaceWarningLevelRatio"] {
            note(&mut self.store.stated, &format!("rocketmq.broker.{key}"), key);
        }
    }

    /// Adds the settings of TLS from outside the file. Call it again after a change of a key of TLS.
    pub(crate) fn complete_tls(&mut self) -> Result<Vec<Warning>, LoadError> {
        complete_tls(&mut self.tls, &mut self.netty_client, &self.properties)
    }

    /// Returns the configuration with the changes that were made while the broker ran.
    #[must_use]
    pub fn with_changes(mut self, live: &LiveFile) -> Self {
        fn update<C: Config>(old: &mut C, live: &LiveFile) {
            if let Some(current) = live.current::<C>() {
                *old = C::clone(&current);
            }
        }
        update(&mut self.broker, live);
        update(&mut self.netty_server, live);
        update(&mut self.netty_client, live);
        update(&mut self.store, live);
        update(&mut self.quotas, live);
        update(&mut self.listeners, live);
        update(&mut self.tier, live);
        update(&mut self.extensions, live);
        self.properties = live.content();
        self
    }

    /// Returns warnings about values that are not used as they stand. Call it before [`complete`](Self::complete).
    pub fn warnings(&self) -> Vec<String> {
        let (id, role) = (self.broker.broker_id, self.store.broker_role);
        let is_fixed_master = role != BrokerRole::Slave && !self.broker.enable_controller_mode;
        let id = (is_fixed_master && id != 0).then(|| {
            let role = self.store.get("brokerRole").unwrap_or_default();
            format!(
                "brokerId={id} is ignored: with brokerRole={role} this broker registers as the master, with brokerId=0, \
                 as the Java broker does. For a replica, set brokerRole=SLAVE"
            )
        });
        let root = default_path_warning(&self.store, "storePathRootDir", &self.store.store_path_root_dir, "store");
        [id, root, self.store.commit_log_path_warning()].into_iter().flatten().collect()
    }

    /// Sets the derived values, and refuses combinations that cannot work.
    pub fn complete(&mut self) -> Result<(), SetupError> {
        check_addresses(self.broker.namesrv_addr.as_deref())?;
        check_port(self.netty_server.listen_port)?;
        self.complete_shadow();
        if self.store.enable_d_leger_commit_log && self.broker.enable_controller_mode {
            return Err(SetupError::TwoElections);
        }
        if self.broker.enable_controller_mode {
            self.complete_controller_mode()?;
        } else {
            match self.store.broker_role {
                BrokerRole::AsyncMaster | BrokerRole::SyncMaster => self.broker.broker_id = 0,
                BrokerRole::Slave if self.broker.broker_id <= 0 => return Err(SetupError::SlaveId),
                BrokerRole::Slave => {}
            }
        }
        if self.store.enable_d_leger_commit_log {
            self.broker.broker_id = -1;
        }
        self.check_supported()?;
        self.store.apply_former_file_sizes(&self.properties);
        if self.store.ha_listen_port <= 0 {
            self.store.ha_listen_port = self.netty_server.listen_port + 1;
        }
        if let Some(bits) = filter_bits(&self.broker) {
            self.store.bit_map_length_consume_queue_ext = bits;
        }
        self.broker.is_in_broker_container = false;
        self.auth.config_name = Some(self.broker.broker_name.clone());
        self.auth.cluster_name = Some(self.broker.broker_cluster_name.clone());
        self.auth.auth_config_path = Some(format!("{}/config", self.store.store_path_root_dir));
        Ok(())
    }

    /// A broker that listens on one address can only be reached there.
    pub fn advertise_bind_address(&mut self) {
        let host = self.netty_server.bind_address.trim();
        if host.is_empty() || super::host::ip_address(host).is_some_and(|ip| ip.is_unspecified()) {
            return;
        }
        for key in ["brokerIP1", "brokerIP2"] {
            // An invalid host stops startup when the port is opened.
            _ = self.broker.set_default(key, host);
        }
    }

    /// The controller decides about roles. Until then the broker is a slave without an id and without a master.
    fn complete_controller_mode(&mut self) -> Result<(), SetupError> {
        let controllers = &self.broker.controller_addr;
        if addresses(Some(controllers)).next().is_none() || check_addresses(Some(controllers)).is_err() {
            return Err(SetupError::ControllerAddress(controllers.clone()));
        }
        if self.broker.enable_slave_acting_master {
            return Err(SetupError::TwoSuccessions);
        }
        self.broker.broker_id = -1;
        self.store.broker_role = BrokerRole::Slave;
        self.store.ha_master_address = None;
        Ok(())
    }

    /// Returns the address server that `fetchNamesrvAddrByAddressServer` asks: `rmqAddressServerDomain` and
    /// `rmqAddressServerSubGroup` of the file, or Java's system properties, or Java's defaults.
    pub fn address_server(&self) -> AddressServer {
        let properties = environment::java_properties();
        let value = |key, property, default: &str| {
            let value = self.properties.get(key).or_else(|| properties.get(property).map(String::as_str));
            value.unwrap_or(default).trim().to_owned()
        };
        let domain = value(ADDRESS_SERVER[0], "rocketmq.namesrv.domain", "jmenv.tbsite.net");
        let group = value(ADDRESS_SERVER[1], "rocketmq.namesrv.domain.subgroup", "nsaddr");
        let host = if domain.contains(':') { domain } else { format!("{domain}:8080") };
        AddressServer { host, path: format!("/rocketmq/{group}") }
    }

    /// Refuses what this version does not support; see [`unsupported`].
    pub fn check_supported(&self) -> Result<(), Unsupported> {
        self.check_shadow()?;
        let mut asked = listed(&self.properties);
        asked.extend(self.values());
        let group_address = self.replica_group_address().map(|value| ("replicaGroupAddress", value.to_owned()));
        let group_listeners = self.listeners.replica_group_listeners.print().map(|it| ("replicaGroupListeners", it));
        if let Some((key, value)) = group_address.or(group_listeners).filter(|_| !self.broker.enable_controller_mode) {
            return Err(Unsupported::Value {
                key,
                value,
                reason: "without controllers, replicas do not forward requests to their master",
                remedy: "set enableControllerMode=true, or remove the key",
            });
        }
        unsupported::check_start(asked, Some(&self.store.root_dir()))?;
        self.tier.check(&self.broker, &self.store)
    }

    /// The keys of tiered storage, if it is on.
    pub fn tier(&self) -> Option<TierConfig> {
        self.tier.is_on(&self.broker).then(|| self.tier.clone())
    }

    /// `replicaGroupAddress`, if the file sets it.
    pub fn replica_group_address(&self) -> Option<&str> {
        self.listeners.replica_group_address.get()
    }

    /// Returns what `-p` prints, or with only the important keys what `-m` prints. Both have Java's lists; `-p`
    /// then adds the other keys that the file sets.
    pub fn print(&self, important_only: bool) -> String {
        let printed = [
            self.broker.print(important_only),
            self.netty_server.print(important_only),
            self.netty_client.print(important_only),
            self.auth.print(important_only),
        ]
        .concat();
        if important_only { printed } else { with_file_keys(printed, &self.properties, self) }
    }
}

/// Returns the size in bits of a message's filter bit map: a Bloom filter for `expectConsumerNumUseFilter`
/// groups with `maxErrorRateOfBloomFilter` percent of false positives, rounded up to whole bytes. `None` if no
/// such filter exists.
fn filter_bits(broker: &BrokerConfig) -> Option<i32> {
    let (groups, percent) = (broker.expect_consumer_num_use_filter, broker.max_error_rate_of_bloom_filter);
    if groups < 1 || !(1..100).contains(&percent) {
        return None;
    }
    let bits = f64::from(groups) * (100.0 / f64::from(percent)).log2() * std::f64::consts::LOG2_E;
    let bytes = (bits.ceil() / 8.0).ceil();
    (bytes * 8.0 <= f64::from(i32::MAX)).then_some((bytes * 8.0) as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(text: &str) -> (BrokerSetup, Result<(), SetupError>) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let (mut setup, _) = BrokerSetup::read(Some(file.path())).unwrap();
        let result = setup.complete();
        (setup, result)
    }

    #[test]
    fn a_broker_without_a_file_has_javas_ports_and_the_masters_id() {
        let (mut setup, warnings) = BrokerSetup::read(None).unwrap();
        assert!(warnings.is_empty());
        setup.broker.broker_id = 7;
        setup.complete().unwrap();
        assert_eq!((setup.netty_server.listen_port, setup.store.ha_listen_port), (10911, 10912));
        assert_eq!(setup.broker.broker_id, 0);
        assert_eq!(setup.broker.listen_port, 6888);
    }

    #[test]
    fn derived_values_follow_the_file() {
        let (setup, result) = broker("listenPort=20911\nbrokerName=a\nstorePathRootDir=/s\n");
        result.unwrap();
        assert_eq!(setup.store.ha_listen_port, 20912);
        assert_eq!(setup.auth.config_name.as_deref(), Some("a"));
        assert_eq!(setup.auth.auth_config_path.as_deref(), Some("/s/config"));
        assert_eq!(broker("haListenPort=5\n").0.store.ha_listen_port, 5);
        assert_eq!(setup.store.bit_map_length_consume_queue_ext, 112);
        let odd = broker("maxErrorRateOfBloomFilter=100\nbitMapLengthConsumeQueueExt=8").0;
        assert_eq!(odd.store.bit_map_length_consume_queue_ext, 8);
        let (slave, result) = broker("brokerRole=SLAVE\nbrokerId=2");
        result.unwrap();
        assert_eq!(slave.broker.broker_id, 2);
    }

    #[test]
    fn impossible_combinations_are_refused() {
        let refused = |text: &str| broker(text).1.unwrap_err().to_string();
        assert_eq!(refused("brokerRole=SLAVE"), "Slave's brokerId must be > 0");
        assert!(refused("enableControllerMode=true\nenableDLegerCommitLog=true").contains("cannot both be true"));
        assert_eq!(
            refused("namesrvAddr=127.0.0.1:9876;nowhere"),
            "The Name Server Address[127.0.0.1:9876;nowhere] illegal, please set it as follows, \"127.0.0.1:9876;192.168.0.1:9876\""
        );
        assert_eq!(refused("listenPort=70000"), "listenPort=70000: expected a port from 0 to 65535");
        assert!(broker("namesrvAddr=a:1; [::1]:2;").1.is_ok());
    }

    #[test]
    fn a_controller_decides_about_the_role() {
        let (setup, result) =
            broker("enableControllerMode=true\ncontrollerAddr=a:1;b:2\nbrokerId=3\nhaMasterAddress=10.0.0.1:5\n");
        result.unwrap();
        assert_eq!((setup.broker.broker_id, setup.store.broker_role), (-1, BrokerRole::Slave));
        assert_eq!(setup.store.ha_master_address, None);
        let refused = |more: &str| broker(&format!("enableControllerMode=true\n{more}")).1.unwrap_err().to_string();
        for addresses in ["", "controllerAddr=nowhere", "controllerAddr=a:1;b"] {
            assert!(refused(addresses).contains("needs the controllers as host:port"), "{addresses}");
        }
        assert!(refused("controllerAddr=a:1\nenableSlaveActingMaster=true").contains("exclude each other"));
    }

    #[test]
    fn a_restart_keeps_what_was_changed_meanwhile() {
        let (setup, _) = broker("brokerPermission=6\nlistenPort=5\n");
        let live = LiveFile::new(None, setup.properties.clone())
            .with(std::sync::Arc::new(crate::Live::new(setup.broker.clone())))
            .with(std::sync::Arc::new(crate::Live::new(setup.store.clone())))
            .with(std::sync::Arc::new(crate::Live::new(setup.listeners.clone())))
            .with(std::sync::Arc::new(crate::Live::new(setup.tier.clone())));
        live.update(&[("brokerPermission", "4"), ("slaveTimeout", "7")]).unwrap();
        live.update(&[("advertisedListeners", "vpn://h:1"), ("tieredStoreFileReservedTime", "9")]).unwrap();
        let setup = setup.with_changes(&live);
        assert_eq!((setup.listeners.advertised_listeners.get("vpn"), setup.tier.retention_hours), (Some("h:1"), 9));
        assert_eq!((setup.broker.broker_permission, setup.store.slave_timeout), (4, 7));
        assert_eq!((setup.netty_server.listen_port, setup.properties.get("brokerPermission")), (5, Some("4")));
    }

    #[test]
    fn a_system_property_states_its_key() {
        let mut setup = BrokerSetup::default();
        let properties = [("rocketmq.broker.diskSpaceCleanForciblyRatio", "0.8"), ("tls.server.mode", "disabled")];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        setup.note_system_properties(&properties);
        setup.tls.complete(&properties).unwrap();
        let keys = ["diskSpaceCleanForciblyRatio", "tls.server.mode", "diskSpaceWarningLevelRatio"];
        assert_eq!(keys.map(|key| setup.is_stated(key)), [true, true, false]);
    }

    #[test]
    fn connections_to_others_use_tls_when_java_does() {
        let used = |text: &str| broker(text).0.netty_client.use_tls;
        assert!(!used("") && used("useTLS=TRUE ") && used("tls.enable=true") && used("tls.server.mode=enforcing"));
        assert!(
            !used("tls.server.mode=enforcing\nuseTLS=false") && !used("tls.server.mode=enforcing\ntls.enable=false")
        );
    }

    #[test]
    fn the_address_server_is_where_java_looks_for_it() {
        let server = |text: &str| {
            let AddressServer { host, path } = broker(text).0.address_server();
            format!("http://{host}{path}")
        };
        assert_eq!(server(""), "http://jmenv.tbsite.net:8080/rocketmq/nsaddr");
        assert_eq!(server("rmqAddressServerDomain=a.b"), "http://a.b:8080/rocketmq/nsaddr");
        assert_eq!(server("rmqAddressServerDomain=a:1\nrmqAddressServerSubGroup=g"), "http://a:1/rocketmq/g");
    }

    #[test]
    fn every_key_of_the_file_is_printed_once() {
        let lines = "brokerName=a\nbrokerClusterName=East\nflushDiskType=SYNC_FLUSH\nfileReservedTime=720\n\
                     namesrvAddr=a:1\nunknownKey=1\ntls.server.mode=disabled\n";
        let all = broker(&format!("{lines}timerPrecisionMs=499\ntls.server.keyPassword=s3cret\n")).0.print(false);
        for line in lines.lines().chain(["timerPrecisionMs=200", "tls.server.keyPassword=******"]) {
            assert_eq!(all.lines().filter(|printed| *printed == line).count(), 1, "{line} in {all}");
        }
    }

    #[test]
    fn the_id_of_a_master_is_reported_as_ignored() {
        let warnings = |text: &str| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), format!("storePathRootDir=/s\n{text}")).unwrap();
            BrokerSetup::read(Some(file.path())).unwrap().0.warnings().concat()
        };
        let master = warnings("brokerId=2\nbrokerRole=SYNC_MASTER");
        assert!(master.starts_with("brokerId=2 is ignored: with brokerRole=SYNC_MASTER"), "{master}");
        assert!(warnings("brokerId=1").contains("brokerRole=ASYNC_MASTER"));
        for fine in ["brokerId=0", "brokerId=2\nbrokerRole=SLAVE", "brokerId=2\nenableControllerMode=true"] {
            assert_eq!(warnings(fine), "", "{fine}");
        }
    }

    #[test]
    fn the_printed_lists_have_javas_order_and_gaps() {
        let (setup, _) = broker("namesrvAddr=a:1");
        let all = setup.print(false);
        assert!(all.starts_with("brokerConfigPath=\nrocketmqHome="), "{all}");
        assert!(all.contains("\nbindAddress=0.0.0.0\n") && all.contains("\nauthenticationEnabled=false\n"));
        assert!(!all.contains("storePathRootDir") && !all.contains("brokerName="));
        let with_user = broker("initAuthenticationUser={\"username\":\"a\",\"password\":\"b\"}").0.print(false);
        assert!(with_user.contains("\ninitAuthenticationUser=******\n"), "{with_user}");
        let important = setup.print(true);
        assert!(important.starts_with("namesrvAddr=a:1\nlistenPort="), "{important}");
        assert!(!important.contains("rocketmqHome"));
    }
}
