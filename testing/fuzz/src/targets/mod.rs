//! The list of targets: every reader of external bytes. A new format is a row here.

mod bodies;
mod config;
mod directory;
mod frames;
mod records;
mod replication;
mod servers;
mod sql;

use broker::tables::offsets::OffsetTables;
use remoting::body::broker_member::BrokerMemberGroupBody;
use remoting::body::cluster::ClusterInfo;
use remoting::body::data_version::DataVersion;
use remoting::body::heartbeat::{CheckClient, HeartbeatData};
use remoting::body::kv::{KvConfigTable, KvTable};
use remoting::body::lock::LockBatch;
use remoting::body::offset_table::ConsumerStatus;
use remoting::body::request_mode::{MessageRequestMode, MessageRequestModes};
use remoting::body::route::TopicRouteData;
use remoting::body::subscription_group::{SubscriptionGroupConfig, SubscriptionGroupList, SubscriptionGroupTable};
use remoting::body::topic::{TopicConfigAndMapping, TopicConfigTable};
use remoting::body::topic_config_list::TopicConfigList;
use remoting::body::topic_queue_mapping::TopicQueueMappingDetail;

use crate::golden::{self, Frame};
use bodies::json;

/// The result of an input: read, or refused with a text.
pub(crate) type Outcome = Result<(), String>;

/// Reads one input.
pub(crate) type Read = Box<dyn FnMut(&[u8]) -> Outcome>;

/// The source of a target's valid inputs, in addition to `corpus/NAME/`.
pub(crate) enum Seeds {
    /// Recorded frames.
    Frames,
    /// Bodies of recorded requests and answers, by the name of the request code, and `corpus/bodies/`.
    Bodies(&'static [&'static str]),
    /// Generated inputs.
    Made(fn() -> Vec<Vec<u8>>),
}

/// One format.
pub(crate) struct Target {
    pub(crate) name: &'static str,
    /// Creates the reader, once per process.
    pub(crate) start: fn() -> Read,
    pub(crate) seeds: Seeds,
    /// Keywords of the format.
    pub(crate) tokens: &'static [&'static [u8]],
    /// Allowed bytes of allocations per byte of input, including freed ones.
    pub(crate) per_byte: usize,
    /// Allowed bytes of allocations in addition, for tables, messages and decompression.
    pub(crate) fixed: usize,
    /// Relative share of the total time.
    pub(crate) share: u32,
}

/// Defaults of a format that is read without files and threads.
const PURE: Target = Target {
    name: "",
    start: frames::start,
    seeds: Seeds::Frames,
    tokens: JSON,
    per_byte: 100,
    fixed: 1 << 20,
    share: 1,
};

/// Defaults of a target with threads, which allocate while it waits.
const WHOLE: Target = Target { per_byte: 10_000, fixed: 256 << 20, share: 8, ..PURE };

/// All targets.
#[rustfmt::skip]
pub(crate) const ALL: &[Target] = &[
    Target { name: "frame", start: frames::start, seeds: Seeds::Frames, ..PURE },
    Target { name: "registration", start: bodies::registration, seeds: Seeds::Bodies(&["REGISTER_BROKER"]), ..PURE },
    json::<HeartbeatData>("heartbeat", &["HEART_BEAT"]),
    json::<CheckClient>("check-client", &["CHECK_CLIENT_CONFIG"]),
    json::<LockBatch>("lock", &["LOCK_BATCH_MQ", "UNLOCK_BATCH_MQ"]),
    json::<DataVersion>("data-version", &["QUERY_DATA_VERSION"]),
    json::<TopicConfigList>("topic-list", &["UPDATE_AND_CREATE_TOPIC_LIST"]),
    json::<TopicConfigTable>("topics", &["GET_ALL_TOPIC_CONFIG"]),
    json::<TopicConfigAndMapping>("topics-mapped", &["GET_ALL_TOPIC_CONFIG", "GET_TOPIC_CONFIG"]),
    json::<TopicQueueMappingDetail>("static-topic", &["UPDATE_AND_CREATE_STATIC_TOPIC"]),
    json::<TopicRouteData>("route", &["GET_ROUTEINFO_BY_TOPIC", "REGISTER_TOPIC_IN_NAMESRV"]),
    json::<SubscriptionGroupConfig>("group", &["UPDATE_AND_CREATE_SUBSCRIPTIONGROUP"]),
    json::<SubscriptionGroupList>("group-list", &["UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST"]),
    json::<SubscriptionGroupTable>("groups", &["GET_ALL_SUBSCRIPTIONGROUP_CONFIG"]),
    json::<MessageRequestMode>("request-mode", &["SET_MESSAGE_REQUEST_MODE"]),
    json::<MessageRequestModes>("request-modes", &["SET_MESSAGE_REQUEST_MODE"]),
    json::<OffsetTables>("offsets", &["GET_ALL_CONSUMER_OFFSET"]),
    json::<ConsumerStatus>("consumer-status", &["INVOKE_BROKER_TO_GET_CONSUMER_STATUS"]),
    json::<KvTable>("kv", &["GET_KVLIST_BY_NAMESPACE"]),
    json::<KvConfigTable>("kv-file", &["GET_KVLIST_BY_NAMESPACE"]),
    json::<ClusterInfo>("cluster", &["GET_BROKER_CLUSTER_INFO"]),
    json::<BrokerMemberGroupBody>("broker-group", &["GET_BROKER_MEMBER_GROUP"]),
    Target { name: "record", start: records::record, seeds: Seeds::Bodies(&["PULL_MESSAGE", "POP_MESSAGE", "LITE_PULL_MESSAGE"]), tokens: PROPERTIES, ..PURE },
    Target { name: "batch", start: records::batch, seeds: Seeds::Bodies(&["SEND_BATCH_MESSAGE", "PULL_MESSAGE"]), tokens: PROPERTIES, ..PURE },
    Target { name: "properties", start: records::properties, seeds: Seeds::Made(records::property_texts), tokens: PROPERTIES, ..PURE },
    Target { name: "sql", start: sql::start, seeds: Seeds::Made(sql::expressions), tokens: sql::TOKENS, per_byte: 200, ..PURE },
    Target { name: "broker-conf", start: config::broker, seeds: Seeds::Made(config::broker_files), tokens: config::TOKENS, per_byte: 2000, ..PURE },
    Target { name: "namesrv-conf", start: config::namesrv, seeds: Seeds::Made(config::namesrv_files), tokens: config::TOKENS, per_byte: 2000, ..PURE },
    Target { name: "ha-master", start: replication::from_master, seeds: Seeds::Made(replication::streams), tokens: PROPERTIES, ..PURE },
    Target { name: "ha-slave", start: replication::from_slave, seeds: Seeds::Made(replication::reports), tokens: PROPERTIES, ..PURE },
    Target { name: "ha-elected-master", start: replication::from_elected_master, seeds: Seeds::Made(replication::elected_streams), tokens: PROPERTIES, ..PURE },
    Target { name: "ha-elected-slave", start: replication::from_elected_slave, seeds: Seeds::Made(replication::elected_reports), tokens: PROPERTIES, ..PURE },
    Target { name: "connection", start: servers::connection, seeds: Seeds::Made(servers::beginnings), ..WHOLE },
    Target { name: "to-namesrv", start: servers::namesrv, ..WHOLE },
    Target { name: "to-broker", start: servers::broker, ..WHOLE },
    Target { name: "store-files", start: directory::store, seeds: Seeds::Made(directory::store_files), tokens: PROPERTIES, ..WHOLE },
    Target { name: "dledger-files", start: directory::dledger, seeds: Seeds::Made(directory::dledger_files), tokens: PROPERTIES, share: 2, ..WHOLE },
    Target { name: "users-files", start: directory::users, seeds: Seeds::Made(directory::users_files), share: 2, ..WHOLE },
    Target { name: "broker-files", start: directory::broker, seeds: Seeds::Made(directory::broker_files), ..WHOLE },
];

const JSON: &[&[u8]] = &[
    b"{",
    b"}",
    b"[",
    b"]",
    b"\"",
    b"'",
    b":",
    b",",
    b"\\",
    b"null",
    b"true",
    b"-1",
    b"1e9",
    b"1E400",
    b"{\"a\":1}",
    b":1}",
    b"{\"a\":",
    b"[{",
    b"}]",
    b"/*",
    b"*/",
    b"//",
    b"\\u0000",
    b"\\ud83d",
    b"\\x41",
    b"{}",
    b"\"\":",
    b"0:",
    b"\xff\xfe",
];

const PROPERTIES: &[&[u8]] =
    &[b"\x01", b"\x02", b"KEYS\x01", b"TAGS\x01", b"DELAY\x013\x02", b"\0\0\0\0", b"\xda\xa3\x20\xa7"];

impl Target {
    /// Returns valid inputs, the committed ones first.
    pub(crate) fn inputs(&self) -> Vec<Vec<u8>> {
        let recorded = |pick: &dyn Fn(&Frame) -> Option<Vec<u8>>| golden::recorded().iter().filter_map(pick).collect();
        let more: Vec<Vec<u8>> = match self.seeds {
            Seeds::Frames => recorded(&|frame| Some(frame.raw.clone())),
            Seeds::Bodies(requests) => {
                let wanted = |frame: &Frame| !frame.body.is_empty() && requests.contains(&frame.request.as_str());
                [golden::committed("bodies"), recorded(&|frame| wanted(frame).then(|| frame.body.clone()))].concat()
            }
            Seeds::Made(make) => make(),
        };
        [golden::committed(self.name), more].concat()
    }
}

/// Returns the target with this name.
pub(crate) fn find(name: &str) -> Result<&'static Target, String> {
    ALL.iter().find(|target| target.name == name).ok_or_else(|| format!("no target is called {name}"))
}

/// Returns the targets whose names begin with one of the texts; all targets for an empty list.
pub(crate) fn matching(names: &[&str]) -> Result<Vec<&'static Target>, String> {
    if let Some(unknown) = names.iter().find(|name| !ALL.iter().any(|target| target.name.starts_with(**name))) {
        return Err(format!("no target begins with {unknown}"));
    }
    let chosen = |target: &&Target| names.is_empty() || names.iter().any(|name| target.name.starts_with(name));
    Ok(ALL.iter().filter(chosen).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that every format has valid inputs, because mutations of invalid ones find little. Servers and
    /// files are not checked here.
    #[test]
    fn every_format_has_good_inputs() {
        for target in ALL.iter().filter(|target| target.share == PURE.share) {
            let inputs = target.inputs();
            assert!(!inputs.is_empty(), "{} has no inputs", target.name);
            let mut read = (target.start)();
            let good = inputs.iter().filter(|input| read(input).is_ok()).count();
            assert!(good > 0, "{}: none of {} inputs is good", target.name, inputs.len());
        }
    }
}
