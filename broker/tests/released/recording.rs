//! The recorded files. `compat-tests/golden/released/README.md` describes their fields. Unknown fields are errors, so
//! that nothing a later release records goes unchecked.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::cluster::Settings;

pub(crate) type ByName<T> = BTreeMap<String, T>;

/// Returns the directory of each release.
pub(crate) fn releases() -> Vec<PathBuf> {
    list(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat-tests/golden/released"), Path::is_dir)
}

/// Returns the archives of a release's stores.
pub(crate) fn archives(release: &Path) -> Vec<PathBuf> {
    list(release, |path| path.extension().is_some_and(|extension| extension == "gz"))
}

fn list(dir: &Path, wanted: fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut paths: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| wanted(path));
    paths.sort();
    assert!(!paths.is_empty(), "{} has no recordings", dir.display());
    paths
}

pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> T {
    let bytes = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// `NAME.json`: the content of a store. Queues are named `TOPIC/ID`, and messages by their bodies.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Manifest {
    pub settings: Settings,
    /// The servers get free ports instead.
    #[serde(rename = "ports")]
    _ports: Option<IgnoredAny>,
    pub ended: i64,
    /// Whether the archive has each of these paths.
    #[serde(default)]
    pub files: ByName<bool>,
    /// A text that each of these files of the archive contains.
    #[serde(default)]
    pub texts: ByName<String>,
    /// Values that the broker takes from its store, because `settings` lacks their keys.
    #[serde(default)]
    pub config: ByName<String>,
    pub topics: ByName<Value>,
    pub groups: ByName<Value>,
    pub routes: ByName<Value>,
    pub offsets: ByName<i64>,
    pub kv: ByName<Option<String>>,
    pub queues: ByName<Vec<Message>>,
    pub keys: ByName<BTreeSet<String>>,
    pub due: ByName<Vec<String>>,
    pub compacted: Option<Compacted>,
    pub open_transactions: Option<OpenTransactions>,
    pub pop: Option<Pop>,
    pub shared: Option<SharedQueue>,
    /// The response to a query of `TOPIC/ID@GROUP`, where the group has no offset. With `None` the client chooses.
    #[serde(default)]
    pub starts: ByName<Option<i64>>,
    #[serde(default)]
    pub members: Vec<BroadcastMember>,
    #[serde(default)]
    pub users: ByName<Permissions>,
    #[serde(default)]
    pub acls: ByName<ByName<Value>>,
    pub controller: Option<ControllerState>,
    pub shadow: Option<Shadow>,
    /// The plan with which the broker was promoted from a shadow.
    pub promotion: Option<Value>,
    /// The end of the confirmed log. The other fields describe the store after a truncation there.
    pub truncate_at: Option<u64>,
    pub tier: Option<Tier>,
}

#[derive(Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct Message {
    pub body: String,
    pub offset: i64,
    pub position: i64,
    pub stored: i64,
    pub flag: i32,
    #[serde(deserialize_with = "delivered_properties")]
    pub properties: ByName<String>,
}

/// Releases up to 0.8.0 delivered the CRC property that a record gets for a zero byte.
fn delivered_properties<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ByName<String>, D::Error> {
    let mut properties = ByName::<String>::deserialize(deserializer)?;
    if properties.values().any(|value| value.contains('\0')) {
        properties.remove("__CRC32#");
    }
    Ok(properties)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Compacted {
    pub queue: String,
    /// The latest message of each key.
    pub last: ByName<String>,
    pub kept: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OpenTransactions {
    pub producer_group: String,
    pub queue: String,
    pub bodies: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pop {
    pub group: String,
    pub topic: String,
    pub in_flight: ByName<Receipt>,
    pub never_popped: Vec<String>,
    pub ordered_topic: String,
    pub ordered_when_due: Vec<String>,
}

/// The unconsumed messages of the group `G` in the shared queue `T/0`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SharedQueue {
    pub held: Vec<String>,
    pub returned: Vec<String>,
    pub never_pulled: Vec<String>,
}

/// One client of a group with `consume.mode=BROADCAST`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BroadcastMember {
    pub client_id: String,
    pub parent: String,
    pub topic: String,
    pub in_flight: Vec<String>,
    pub never_popped: Vec<String>,
}

/// What a consumer needs to acknowledge a message.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Receipt {
    pub fields: ByName<Value>,
    pub handle: Vec<String>,
}

#[derive(Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct Permissions {
    pub send: bool,
    pub pull: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ControllerState {
    pub group: ByName<Value>,
    /// Epochs with their start offsets.
    pub epochs: Vec<(i64, i64)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Shadow {
    pub source_address: String,
    /// Settings of the source that a promotion must apply.
    pub inherited_keys: ByName<String>,
}

/// The newest commit of a tier.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tier {
    /// The log offset before which the tier has all messages.
    pub end: u64,
    pub writer_host: String,
    pub writer_store: String,
}

/// `surface.json`: the interfaces of a release, by program.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Surface {
    /// Checked in `compat-tests`, which has all programs.
    #[serde(rename = "commands")]
    _commands: IgnoredAny,
    pub keys: ByName<Vec<String>>,
    pub requests: ByName<Vec<i32>>,
    pub metrics: ByName<ByName<Metric>>,
    pub http: ByName<ByName<String>>,
    pub status: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Metric {
    #[serde(rename = "type")]
    pub kind: String,
    pub labels: BTreeSet<String>,
}

/// Returns a string without its quotes, or the digits of a number.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
