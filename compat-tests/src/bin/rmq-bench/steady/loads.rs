//! The loads, and the servers that can run them.

use compat_tests::harness::maven::REFERENCE_VERSION;
use serde::{Deserialize, Serialize};

use crate::kafka;

pub(crate) const TOPIC: &str = "Steady";
pub(crate) const QUEUES_PER_TOPIC: usize = 8;
pub(crate) const BODY_BYTES: usize = 1024;
pub(super) const BACKLOG_TOPIC: &str = "Backlog";
/// Name and password of the clients of [`Variant::TlsAndAcls`].
pub(crate) const APPLICATION_USER: (&str, &str) = ("application", "a-password");

const ASYNC: Load = Load {
    name: "async",
    label: "`ASYNC_FLUSH`",
    rate: 2000,
    groups: 1,
    protocol: Protocol::Remoting,
    consumption: Consumption::Default,
    durability: Durability::AsyncFlush,
    variant: Variant::Plain,
};
const DEFAULTS: Load =
    Load { name: "defaults", label: "both with their defaults", durability: Durability::ServerDefault, ..ASYNC };
const REPLICAS: Load =
    Load { name: "replicas", label: "three replicas", rate: 500, durability: Durability::ThreeReplicas, ..ASYNC };
const SECURE: Load =
    Load { name: "secure", label: "three replicas, TLS and ACLs", variant: Variant::TlsAndAcls, ..REPLICAS };
const SECURE_GRPC: Load =
    Load { name: "secure-grpc", label: "three replicas, TLS and ACLs, gRPC", protocol: Protocol::Grpc, ..SECURE };
const GRPC: Load = Load { name: "grpc", label: "gRPC", rate: 500, protocol: Protocol::Grpc, ..ASYNC };

pub(super) const LOADS: [Load; 12] = [
    DEFAULTS,
    ASYNC,
    Load { name: "groups", label: "ten consumer groups", rate: 500, groups: 10, ..ASYNC },
    Load { name: "sync", label: "`SYNC_FLUSH`", rate: 1000, durability: Durability::SyncFlush, ..ASYNC },
    REPLICAS,
    SECURE,
    GRPC,
    SECURE_GRPC,
    Load { name: "proxy", label: "through `mqproxy`", rate: 500, variant: Variant::Proxy, ..ASYNC },
    Load { name: "proxy-grpc", label: "gRPC through `mqproxy`", variant: Variant::Proxy, ..GRPC },
    Load { name: "backlog", label: "beside a cold backlog", variant: Variant::ColdBacklog, ..ASYNC },
    Load { name: "maintenance", label: "beside background work", variant: Variant::Maintenance, ..ASYNC },
];

/// The capacity benchmark measures these layouts.
pub(crate) const LAYOUTS: [Load; 7] = [
    DEFAULTS,
    Load { name: "single", label: "one broker", ..ASYNC },
    REPLICAS,
    SECURE,
    Load { name: "pop", label: "three replicas, TLS and ACLs, pops", consumption: Consumption::Pop, ..SECURE },
    Load {
        name: "shared",
        label: "three replicas, TLS and ACLs, shared queues",
        consumption: Consumption::SharedQueues,
        ..SECURE
    },
    Load { name: "grpc", ..SECURE_GRPC },
];

#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    pub(super) label: &'static str,
    /// Messages per second. The capacity benchmark chooses its own rates.
    pub(super) rate: u32,
    groups: usize,
    pub(crate) protocol: Protocol,
    pub(crate) consumption: Consumption,
    pub(super) durability: Durability,
    pub(crate) variant: Variant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Remoting,
    Grpc,
}

/// Says how the consumers get their messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consumption {
    /// Remoting clients pull ordinary queues, and gRPC clients receive.
    Default,
    Pop,
    SharedQueues,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// Java has `ASYNC_FLUSH`, and FerroMQ and the floor have `SYNC_FLUSH`.
    ServerDefault,
    AsyncFlush,
    SyncFlush,
    /// The replica group of `docs/deploy-cluster.md`.
    ThreeReplicas,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variant {
    Plain,
    TlsAndAcls,
    Proxy,
    ColdBacklog,
    Maintenance,
}

impl Load {
    pub(crate) fn brokers(&self) -> usize {
        if self.durability == Durability::ThreeReplicas { 3 } else { 1 }
    }

    pub(crate) fn groups(&self) -> Vec<String> {
        (0..self.groups).map(|number| format!("group{number}")).collect()
    }

    /// Returns the messages per second that the consumer of [`Variant::ColdBacklog`] reads.
    pub(super) fn backlog_rate(&self) -> u64 {
        5 * u64::from(self.rate)
    }
}

/// The implementation under a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Contender {
    Java,
    Kafka,
    KafkaFsync,
    /// The FerroMQ programs of `--baseline`.
    Baseline,
    #[serde(rename = "ferromq")]
    FerroMq,
    Floor,
}

impl Contender {
    pub(super) const ALL: [Self; 6] =
        [Self::Java, Self::Kafka, Self::KafkaFsync, Self::Baseline, Self::FerroMq, Self::Floor];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Kafka => "kafka",
            Self::KafkaFsync => "kafka-fsync",
            Self::Baseline => "baseline",
            Self::FerroMq => "ferromq",
            Self::Floor => "floor",
        }
    }

    pub(super) fn label(self) -> String {
        match self {
            Self::Java => format!("Java {REFERENCE_VERSION}"),
            Self::Kafka => format!("Kafka {}, no fsync", kafka::server::VERSION),
            Self::KafkaFsync => format!("Kafka {}, fsync", kafka::server::VERSION),
            Self::FerroMq => "FerroMQ".to_owned(),
            Self::Baseline | Self::Floor => self.name().to_owned(),
        }
    }

    pub(crate) fn is_jvm(self) -> bool {
        matches!(self, Self::Java | Self::Kafka | Self::KafkaFsync)
    }

    pub(crate) fn can_run(self, load: &Load) -> bool {
        let is_plain = load.protocol == Protocol::Remoting && load.variant == Variant::Plain;
        match self {
            Self::Baseline | Self::FerroMq => true,
            Self::Java => load.variant != Variant::Maintenance && load.consumption != Consumption::SharedQueues,
            Self::Kafka | Self::KafkaFsync => is_plain && load.durability == Durability::ThreeReplicas,
            Self::Floor => is_plain || (load.name, load.variant) == (GRPC.name, Variant::TlsAndAcls),
        }
    }
}
