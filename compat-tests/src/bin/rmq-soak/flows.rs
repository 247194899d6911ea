//! The load. A *flow* is one producer, its topics, and the groups that consume them.

use std::time::Duration;

use Consumer::{Broadcast, Fifo, LitePush, OrderedPop, Orderly, Pop, Pull, Push, Retrying, Simple};

use crate::message::Id;

pub const QUEUES_PER_TOPIC: u64 = 2;
pub const BATCH_SIZE: u64 = 8;
/// The broker's `messageDelayLevel`: level N is N seconds.
pub const DELAY_LEVELS: &str = "1s 2s 3s 4s 5s 6s 7s 8s";

/// Flows of Java clients come last, so that a run can leave them out.
pub const FLOWS: &[Flow] = &[
    Flow::new("Single", Producer::Remoting, Kind::Normal, 18, &[all(Pull), all(Broadcast), all(Broadcast), all(Pop)]),
    Flow::new("Batch", Producer::Remoting, Kind::Batch, 30, &[all(Orderly), tags(Pull), sql(Pull), all(Retrying)]),
    Flow::new("Oneway", Producer::Remoting, Kind::Oneway, 5, &[all(Pull), sql(Simple)]),
    Flow::new("Fifo", Producer::Remoting, Kind::Fifo, 4, &[all(Orderly), all(OrderedPop)]),
    Flow::new("Delayed", Producer::Remoting, Kind::Delayed, 4, &[all(Pull)]),
    Flow::new("Scheduled", Producer::Remoting, Kind::Scheduled, 4, &[all(Pull), all(Pop)]),
    Flow::new("Transaction", Producer::Remoting, Kind::Transaction, 4, &[all(Pull)]),
    Flow { topics: 500, ..Flow::new("ManyPulled", Producer::Remoting, Kind::Normal, 6, &[all(Pull)]) },
    Flow { topics: 500, ..Flow::new("ManyPopped", Producer::Remoting, Kind::Normal, 4, &[all(Pop)]) },
    Flow::new("Grpc", Producer::Grpc, Kind::Normal, 4, &[all(Pull), tags(Simple), all(Push)]),
    Flow::new("GrpcBatch", Producer::Grpc, Kind::Batch, 6, &[all(Pull), all(Simple)]),
    Flow::new("GrpcFifo", Producer::Grpc, Kind::Fifo, 2, &[all(Pull), all(Fifo)]),
    Flow::new("GrpcScheduled", Producer::Grpc, Kind::Scheduled, 2, &[all(Pull), all(Simple)]),
    Flow::new("GrpcTransaction", Producer::Grpc, Kind::Transaction, 2, &[all(Pull), all(Simple)]),
    Flow::new("Lite", Producer::Grpc, Kind::Lite, 2, &[all(LitePush)]),
    Flow::new("Churn", Producer::Churn, Kind::Normal, 1, &[all(Consumer::Churn)]),
    Flow::new("JavaRemoting", Producer::JavaRelay, Kind::Fifo, 1, &[all(Pull)]),
    Flow::new("JavaGrpc", Producer::JavaSdk, Kind::Normal, 1, &[all(Pull), all(Consumer::JavaSdk)]),
];

pub struct Flow {
    pub name: &'static str,
    pub producer: Producer,
    pub kind: Kind,
    /// Its share of the message rate.
    pub percent: u32,
    pub topics: u64,
    pub groups: &'static [Group],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Producer {
    Remoting,
    Grpc,
    /// Deletes and recreates its topic and group.
    Churn,
    /// Sends to another topic, from which Java's remoting consumer and producer copy the messages.
    JavaRelay,
    /// The official gRPC SDK.
    JavaSdk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Normal,
    Batch,
    Oneway,
    Fifo,
    /// With a delay level.
    Delayed,
    Scheduled,
    Transaction,
    Lite,
}

pub struct Group {
    pub consumer: Consumer,
    pub filter: Filter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    Pull,
    /// One member of a broadcasting group, with its own offsets.
    Broadcast,
    /// Two pulling members that compete for queue locks.
    Orderly,
    /// Pulls, sends failed messages back, and reads its retry topic and dead-letter queue.
    Retrying,
    Pop,
    OrderedPop,
    /// A gRPC simple consumer.
    Simple,
    /// A gRPC push consumer with automatic renewal, retries and dead letters.
    Push,
    /// A gRPC push consumer of an ordered group.
    Fifo,
    LitePush,
    Churn,
    /// The push consumer of the official gRPC SDK.
    JavaSdk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filter {
    All,
    Tags,
    Sql,
}

/// The order in which a group must consume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Any,
    /// That of the sends, among messages with the same [`Flow::key`].
    ByKey,
}

impl Flow {
    pub const fn new(
        name: &'static str,
        producer: Producer,
        kind: Kind,
        percent: u32,
        groups: &'static [Group],
    ) -> Flow {
        Flow { name, producer, kind, percent, topics: 1, groups }
    }

    /// Java's clients also repeat sends, so only these flows may have a message twice.
    pub fn needs_java(&self) -> bool {
        matches!(self.producer, Producer::JavaRelay | Producer::JavaSdk)
    }

    pub fn topic(&self, index: u64) -> String {
        format!("{}{index}", self.name)
    }

    /// The topic to which the producer sends a message.
    pub fn destination(&self, number: u64) -> String {
        match self.producer {
            Producer::JavaRelay => format!("{}Input", self.name),
            _ => self.topic(self.key(number) / QUEUES_PER_TOPIC % self.topics),
        }
    }

    pub fn group_name(&self, index: usize) -> String {
        match self.groups[index].consumer {
            Broadcast => format!("{}_Broadcast", self.name),
            consumer => format!("{}_{consumer:?}{index}", self.name),
        }
    }

    /// The ordering key, which selects topic and queue, or the message group, or the lite topic.
    pub fn key(&self, number: u64) -> u64 {
        match self.kind {
            Kind::Batch => number / BATCH_SIZE % QUEUES_PER_TOPIC,
            // Four lite topics at a time get 16 messages each.
            Kind::Lite => number / 64 * 4 + number % 4,
            _ => number % (self.topics * QUEUES_PER_TOPIC),
        }
    }

    pub fn delay(&self, number: u64) -> Duration {
        Duration::from_secs(match self.kind {
            Kind::Delayed => 1 + number % 8,
            Kind::Scheduled => 1 + number % 29,
            _ => 0,
        })
    }

    pub fn order(&self, group: usize) -> Order {
        let key_selects_queue = matches!(
            (self.producer, self.kind),
            (_, Kind::Fifo | Kind::Lite) | (Producer::Remoting, Kind::Normal | Kind::Batch)
        );
        match self.groups[group].consumer {
            Pull | Broadcast | Orderly | OrderedPop | Fifo | LitePush if key_selects_queue => Order::ByKey,
            _ => Order::Any,
        }
    }
}

impl Filter {
    /// Returns the type and the text of the expression.
    pub fn expression(self) -> (&'static str, &'static str) {
        match self {
            Filter::All => ("TAG", "*"),
            Filter::Tags => ("TAG", "A || B"),
            Filter::Sql => ("SQL92", "digit < 4"),
        }
    }

    pub fn accepts(self, number: u64) -> bool {
        let id = Id { flow: 0, number };
        match self {
            Filter::All => true,
            Filter::Tags => id.tag() != "C",
            Filter::Sql => id.digit() < 4,
        }
    }
}

pub const fn all(consumer: Consumer) -> Group {
    Group { consumer, filter: Filter::All }
}

pub const fn tags(consumer: Consumer) -> Group {
    Group { consumer, filter: Filter::Tags }
}

const fn sql(consumer: Consumer) -> Group {
    Group { consumer, filter: Filter::Sql }
}
