//! Names the settings in which a promoted shadow would differ from its source.

use std::collections::BTreeMap;

use config::load::Target;
use config::setup::listed;
use config::{
    BrokerSetup, ConsoleConfig, Effect, NamespaceConfig, PeerConfig, PlainAclConfig, ReplicaGroupConfig, TierConfig,
};

use super::SourceSettings;

/// These keys belong to one host, or the promotion derives them from the source's role.
const EXPECTED_TO_DIFFER: [&str; 14] = [
    "bindAddress",
    "brokerIP1",
    "brokerIP2",
    "haListenPort",
    "haMasterAddress",
    "listenPort",
    "namesrvAddr",
    "rocketmqHome",
    "tls.config.file",
    "tls.directory",
    "brokerId",
    "brokerPermission",
    "brokerRole",
    "inSyncReplicas",
];

/// Returns a sentence about each key with an effect that differs. The promotion adds `planned` to the keys of `own`.
pub(super) fn describe(
    own: &BrokerSetup,
    planned: &BTreeMap<String, String>,
    source: &SourceSettings,
    is_reported: impl Fn(&str) -> bool,
) -> Vec<String> {
    let read_from_file: [&dyn Target; 5] = [
        &ConsoleConfig::default(),
        &NamespaceConfig::default(),
        &PlainAclConfig::default(),
        &ReplicaGroupConfig::default(),
        &TierConfig::default(),
    ];
    let BrokerSetup { broker, netty_server, netty_client, store, auth, protection, quotas, tls, properties, .. } = own;
    let peers = PeerConfig::from_properties(properties);
    let in_effect: [&dyn Target; 9] =
        [broker, netty_server, netty_client, store, auth, protection, quotas, tls, &peers];
    let mut values = BTreeMap::new();
    read_from_file.iter().for_each(|defaults| defaults.merge_into(&mut values));
    values.extend(listed(properties));
    in_effect.iter().for_each(|current| current.merge_into(&mut values));
    values.extend(planned.clone());

    let keys = read_from_file.iter().chain(&in_effect).flat_map(|table| table.keys());
    let keys = keys.filter(|key| key.effect != Effect::Inert && !key.secret && !is_reported(key.name));
    let keys = keys.filter(|key| !EXPECTED_TO_DIFFER.contains(&key.name) && !key.name.contains("Path"));
    let sentences = keys.filter_map(|key| {
        let (name, theirs) = (key.name, source.value(key.name)?);
        let ours = key.setter.and_then(|setter| planned.get(setter)).or(values.get(name)).map_or("", |it| it.trim());
        let sentence = format!("The new master has {name}={ours}, but the source has {theirs}.");
        (!ours.eq_ignore_ascii_case(theirs)).then_some((name, sentence))
    });
    sentences.collect::<BTreeMap<_, _>>().into_values().collect()
}
