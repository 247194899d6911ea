//! The configuration keys that are not at their defaults, are ignored, or wait for a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::properties::Properties;
use config::{
    AuthConfig, BrokerConfig, Config, ConsoleConfig, Effect, Key, ListenerConfig, LiveFile, MessageStoreConfig,
    NamespaceConfig, NettyClientConfig, NettyServerConfig, PeerConfig, PlainAclConfig, ProtectionConfig, QuotaConfig,
    ReplicaGroupConfig, ShadowConfig, TierConfig, TlsConfig, secret,
};
use remoting::body::diagnostics::KeyReport;

pub(super) struct KeyReports {
    settings: Arc<LiveFile>,
    at_startup: BTreeMap<&'static str, Setting>,
}

struct Setting {
    key: &'static Key,
    value: Option<String>,
    default: Option<String>,
}

impl KeyReports {
    /// Must be called before any request can change a key.
    pub(super) fn new(settings: Arc<LiveFile>) -> KeyReports {
        KeyReports { at_startup: read(&settings), settings }
    }

    pub(super) fn list(&self) -> Vec<KeyReport> {
        let settings = read(&self.settings);
        let is_controlled = self.settings.current::<BrokerConfig>().is_some_and(|it| it.enable_controller_mode);
        let file = self.settings.content();
        let mut reports = Vec::new();
        for (&name, Setting { key, value, default }) in &settings {
            let before = self.at_startup.get(name).map(|setting| &setting.value);
            // A new `listenPort` is advertised at once, and so are the id and the role that a controller assigns.
            let applies_at_once = name == "listenPort" || is_controlled && matches!(name, "brokerId" | "brokerRole");
            let is_static = key.effect == Effect::Static && !applies_at_once;
            // Startup derives some values that nothing reads.
            if key.effect == Effect::Inert && key.setter.is_none_or(|setter| file.get(setter).is_none()) {
                continue;
            }
            let running = before.filter(|before| is_static && *before != value);
            if value != default || running.is_some() {
                let masked =
                    |value: &Option<String>| secret::masked(name, value.as_deref().unwrap_or_default()).to_owned();
                reports.push(KeyReport {
                    name: name.to_owned(),
                    value: masked(value),
                    default: default.as_ref().map(|_| masked(default)),
                    running: running.map(masked),
                    ignored: key.effect == Effect::Inert,
                });
            }
        }
        let known: BTreeSet<_> =
            settings.values().flat_map(|it| [Some(it.key.name), it.key.setter]).flatten().collect();
        for entry in file.entries().filter(|entry| !known.contains(entry.key.as_str())) {
            let value = secret::masked(&entry.key, &entry.value).to_owned();
            reports.push(KeyReport { name: entry.key.clone(), value, ignored: true, ..KeyReport::default() });
        }
        reports.sort_by(|left, right| left.name.cmp(&right.name));
        reports
    }
}

fn read(live: &LiveFile) -> BTreeMap<&'static str, Setting> {
    let mut file = live.content();
    let peers = PeerConfig::from_properties(&file);
    let implied = (PeerConfig::CERTIFICATE_KEY, peers.peer_certificate_required.to_string());
    for (key, value) in peers.implied_tls_keys().into_iter().chain([implied]) {
        if file.get(key).is_none() {
            file.set(key, &value);
        }
    }
    let all = [
        settings::<BrokerConfig>(live, &file),
        settings::<MessageStoreConfig>(live, &file),
        settings::<NettyServerConfig>(live, &file),
        settings::<NettyClientConfig>(live, &file),
        settings::<QuotaConfig>(live, &file),
        settings::<AuthConfig>(live, &file),
        settings::<ProtectionConfig>(live, &file),
        settings::<TlsConfig>(live, &file),
        settings::<ConsoleConfig>(live, &file),
        settings::<ReplicaGroupConfig>(live, &file),
        settings::<ListenerConfig>(live, &file),
        settings::<NamespaceConfig>(live, &file),
        settings::<PeerConfig>(live, &file),
        settings::<PlainAclConfig>(live, &file),
        settings::<ShadowConfig>(live, &file),
        settings::<TierConfig>(live, &file),
    ];
    let mut by_name = BTreeMap::<_, Setting>::new();
    for setting in all.into_iter().flatten() {
        // Of several structs with one key, the first that uses it counts.
        if by_name.get(setting.key.name).is_none_or(|first| first.key.effect == Effect::Inert) {
            by_name.insert(setting.key.name, setting);
        }
    }
    by_name
}

/// A struct that requests cannot change is read from the file again.
fn settings<C: Config>(live: &LiveFile, file: &Properties) -> Vec<Setting> {
    let default = C::default();
    let current = live.current::<C>().unwrap_or_else(|| {
        let mut config = default.clone();
        // Startup has checked the values.
        file.entries().for_each(|entry| drop(config.set(&entry.key, entry.value.trim())));
        Arc::new(config)
    });
    C::keys().iter().map(|key| Setting { key, value: current.get(key.name), default: default.get(key.name) }).collect()
}
