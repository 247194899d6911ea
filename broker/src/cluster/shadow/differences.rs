//! Names the settings in which a promoted shadow would differ from its source.

use std::collections::BTreeMap;

use config::setup::listed;
use config::tables::ServerTables;
use config::{BrokerSetup, Effect};

use super::SourceSettings;

/// These keys belong to one host or to a shadow, or the promotion derives them from the source's role.
const EXPECTED_TO_DIFFER: [&str; 17] = [
    "advertisedListeners",
    "bindAddress",
    "brokerIP1",
    "brokerIP2",
    "haListenPort",
    "haMasterAddress",
    "listenPort",
    "namesrvAddr",
    "rocketmqHome",
    "shadowCopyMegabytesPerSecond",
    "shadowOf",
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
    let mut values = listed(&own.properties);
    values.extend(own.values(&own.properties));
    values.extend(planned.clone());

    let keys = BrokerSetup::keys().filter(|key| key.effect != Effect::Inert && !key.secret && !is_reported(key.name));
    let keys = keys.filter(|key| !EXPECTED_TO_DIFFER.contains(&key.name) && !key.name.contains("Path"));
    let sentences = keys.filter_map(|key| {
        let (name, theirs) = (key.name, source.value(key.name)?);
        let ours = key.setter.and_then(|setter| planned.get(setter)).or(values.get(name)).map_or("", |it| it.trim());
        let sentence = format!("The new master has {name}={ours}, but the source has {theirs}.");
        (!ours.eq_ignore_ascii_case(theirs)).then_some((name, sentence))
    });
    sentences.collect::<BTreeMap<_, _>>().into_values().collect()
}
