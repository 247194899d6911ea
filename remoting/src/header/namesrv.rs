//! Requests of brokers and clients to a name server.

use std::borrow::Cow;

use crate::header;

/// A field of [`RegisterBroker`] that Java does not have: the address that topic routes show in place of the master's.
/// GET_BROKER_RUNTIME_INFO has an entry of the same name.
pub const REPLICA_GROUP_ADDRESS: &str = "replicaGroupAddress";
/// A field of [`RegisterBroker`] that Java does not have: the value of the broker's key of this name.
/// GET_BROKER_RUNTIME_INFO has an entry of the same name.
pub const ADVERTISED_LISTENERS: &str = "advertisedListeners";
/// As [`ADVERTISED_LISTENERS`], for the addresses of the replica group.
pub const REPLICA_GROUP_LISTENERS: &str = "replicaGroupListeners";
/// A field of [`GetRouteInfo`] that Java does not have: `true` asks for the master's own address.
pub const REAL_ADDRESSES: &str = "realAddresses";
/// A field of GET_BROKER_CLUSTER_INFO that Java does not have. If the request has it, the response has the name server's
/// uptime in it, and no body.
pub const UPTIME_MILLIS: &str = "uptimeMillis";

header! {
    /// REGISTER_BROKER (103): the topics are the body.
    pub struct RegisterBroker<'a> {
        "brokerName" broker_name: Cow<'a, str>,
        "brokerAddr" broker_addr: Cow<'a, str>,
        "clusterName" cluster_name: Cow<'a, str>,
        required "haServerAddr" ha_server_addr: Option<Cow<'a, str>>,
        "brokerId" broker_id: i64,
        "heartbeatTimeoutMillis" heartbeat_timeout_millis: Option<i64>,
        "enableActingMaster" enable_acting_master: Option<bool>,
        "compressed" compressed: bool = false,
        "bodyCrc32" body_crc32: i32 = 0,
    }
}

header! {
    /// The addresses of the master, for a slave.
    pub struct RegisterBrokerResponse<'a> {
        "haServerAddr" ha_server_addr: Option<Cow<'a, str>>,
        "masterAddr" master_addr: Option<Cow<'a, str>>,
    }
}

header! {
    /// UNREGISTER_BROKER (104).
    pub struct UnRegisterBroker<'a> {
        "brokerName" broker_name: Cow<'a, str>,
        "brokerAddr" broker_addr: Cow<'a, str>,
        "clusterName" cluster_name: Cow<'a, str>,
        "brokerId" broker_id: i64,
    }
}

header! {
    /// BROKER_HEARTBEAT (904), to a name server or a controller.
    pub struct BrokerHeartbeat<'a> {
        "clusterName" cluster_name: Cow<'a, str>,
        "brokerAddr" broker_addr: Cow<'a, str>,
        required "brokerName" broker_name: Option<Cow<'a, str>>,
        "brokerId" broker_id: Option<i64>,
        "epoch" epoch: Option<i32>,
        "maxOffset" max_offset: Option<i64>,
        "confirmOffset" confirm_offset: Option<i64>,
        "heartbeatTimeoutMills" heartbeat_timeout_mills: Option<i64>,
        "electionPriority" election_priority: Option<i32>,
    }
}

header! {
    /// QUERY_DATA_VERSION (322): whether a broker has to register again.
    pub struct QueryDataVersion<'a> {
        required "brokerName" broker_name: Option<Cow<'a, str>>,
        "brokerAddr" broker_addr: Cow<'a, str>,
        "clusterName" cluster_name: Cow<'a, str>,
        required "brokerId" broker_id: Option<i64>,
    }
}

header! {
    /// Whether the name server knows a different version.
    pub struct QueryDataVersionResponse {
        "changed" changed: bool,
    }
}

header! {
    /// GET_ROUTEINFO_BY_TOPIC (105).
    pub struct GetRouteInfo<'a>: topic {
        "topic" topic: Cow<'a, str>,
        "acceptStandardJsonOnly" accept_standard_json_only: Option<bool>,
    }
}

header! {
    /// GET_TOPICS_BY_CLUSTER (224).
    pub struct GetTopicsByCluster<'a> {
        "cluster" cluster: Cow<'a, str>,
    }
}

header! {
    /// REGISTER_TOPIC_IN_NAMESRV (217): the queues are the body.
    pub struct RegisterTopic<'a>: topic {
        "topic" topic: Cow<'a, str>,
    }
}

header! {
    /// DELETE_TOPIC_IN_NAMESRV (216).
    pub struct DeleteTopicFromNamesrv<'a>: topic {
        "topic" topic: Cow<'a, str>,
        "clusterName" cluster_name: Option<Cow<'a, str>>,
    }
}

header! {
    /// WIPE_WRITE_PERM_OF_BROKER (205): removes write permission from the broker's topics in all routes.
    pub struct WipeWritePermOfBroker<'a> {
        "brokerName" broker_name: Cow<'a, str>,
    }
}

header! {
    /// The number of changed topics.
    pub struct WipeWritePermOfBrokerResponse {
        "wipeTopicCount" wipe_topic_count: i32,
    }
}

header! {
    /// ADD_WRITE_PERM_OF_BROKER (327): the opposite of [`WipeWritePermOfBroker`].
    pub struct AddWritePermOfBroker<'a> {
        "brokerName" broker_name: Cow<'a, str>,
    }
}

header! {
    /// The number of changed topics.
    pub struct AddWritePermOfBrokerResponse {
        "addTopicCount" add_topic_count: i32,
    }
}

header! {
    /// GET_BROKER_MEMBER_GROUP (901): the brokers with one broker name.
    pub struct GetBrokerMemberGroup<'a> {
        "clusterName" cluster_name: Cow<'a, str>,
        "brokerName" broker_name: Cow<'a, str>,
    }
}

header! {
    /// NOTIFY_MIN_BROKER_ID_CHANGE (905): tells brokers the live member of their name with the minimum id.
    pub struct NotifyMinBrokerIdChange<'a> {
        "minBrokerId" min_broker_id: Option<i64>,
        "brokerName" broker_name: Option<Cow<'a, str>>,
        "minBrokerAddr" min_broker_addr: Option<Cow<'a, str>>,
        "offlineBrokerAddr" offline_broker_addr: Option<Cow<'a, str>>,
        "haBrokerAddr" ha_broker_addr: Option<Cow<'a, str>>,
    }
}

header! {
    /// PUT_KV_CONFIG (100).
    pub struct PutKVConfig<'a> {
        "namespace" namespace: Cow<'a, str>,
        "key" key: Cow<'a, str>,
        "value" value: Cow<'a, str>,
    }
}

header! {
    /// GET_KV_CONFIG (101).
    pub struct GetKVConfig<'a> {
        "namespace" namespace: Cow<'a, str>,
        "key" key: Cow<'a, str>,
    }
}

header! {
    /// The answer to [`GetKVConfig`].
    pub struct GetKVConfigResponse<'a> {
        "value" value: Option<Cow<'a, str>>,
    }
}

header! {
    /// DELETE_KV_CONFIG (102).
    pub struct DeleteKVConfig<'a> {
        "namespace" namespace: Cow<'a, str>,
        "key" key: Cow<'a, str>,
    }
}

header! {
    /// GET_KVLIST_BY_NAMESPACE (219).
    pub struct GetKVListByNamespace<'a> {
        "namespace" namespace: Cow<'a, str>,
    }
}
