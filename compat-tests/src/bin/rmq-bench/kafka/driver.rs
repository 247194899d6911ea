//! Kafka under the load of the capacity benchmark. Each record is a request of its own with `acks=all`, and each
//! partition has a consumer. One node leads all partitions, as a RocketMQ master does.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use admin::load::{Connection, Deliveries, Driver, Exchange, Task, Window};
use admin::{Error, Settings};

use super::load::create_topic_with;
use super::wire::{self, Acks, CORRELATION_ID_AT, Partition, Record};
use crate::steady::loads::{BODY_BYTES, QUEUES_PER_TOPIC, TOPIC};

const PARTITIONS: u32 = QUEUES_PER_TOPIC as u32;
const LENGTH_BYTES: usize = size_of::<u32>();
/// These two are the defaults of Kafka's consumer.
const FETCH_BYTES: u32 = 1 << 20;
const FETCH_WAIT: Duration = Duration::from_millis(500);

pub(crate) struct KafkaDriver {
    /// The address of node 1.
    pub(crate) address: String,
    pub(crate) producers: usize,
}

impl KafkaDriver {
    /// Creates the topic with a replica on each node, unless it exists.
    pub(crate) async fn create_topic(&self, nodes: usize) -> io::Result<()> {
        create_topic_with(&wire::create_topic(TOPIC, PARTITIONS, nodes as u32), &self.address, TOPIC, PARTITIONS).await
    }
}

impl Driver for KafkaDriver {
    fn producers(&self) -> Vec<String> {
        vec![self.address.clone(); self.producers]
    }

    fn consumers(&self) -> usize {
        QUEUES_PER_TOPIC
    }

    async fn producer(&self, number: usize, window: Window) -> Result<Task, Error> {
        let producer = Producer { window, value: vec![b'x'; BODY_BYTES], partition: number as u32 };
        Ok(Connection::open(&self.address, &Settings::default()).await?.serve(producer))
    }

    async fn consumer(&self, number: usize, deliveries: Deliveries) -> Result<Task, Error> {
        let partition = Partition { topic: TOPIC, index: number as u32 };
        let consumer = Consumer { deliveries, partition, offset: 0, is_fetching: false };
        Ok(Connection::open(&self.address, &Settings::default()).await?.serve(consumer))
    }
}

struct Producer {
    window: Window,
    value: Vec<u8>,
    partition: u32,
}

impl Exchange for Producer {
    fn write(&mut self, context: &Context<'_>, output: &mut Vec<u8>) {
        while let Poll::Ready(ticket) = self.window.poll_ticket(context) {
            ticket.due.write(&mut self.value);
            self.partition = (self.partition + 1) % PARTITIONS;
            let key = fastrand::u128(..).to_be_bytes();
            let record = Record { key: Some(&key), value: &self.value };
            let mut request = wire::produce(Partition { topic: TOPIC, index: self.partition }, record, 1, Acks::All);
            request[CORRELATION_ID_AT..][..size_of::<u32>()].copy_from_slice(&ticket.id.to_be_bytes());
            output.extend(request);
        }
    }

    fn read(&mut self, frame: &[u8]) -> Result<(), Error> {
        match wire::produced(&frame[LENGTH_BYTES..]) {
            (id, 0) => self.window.complete(id),
            (_, code) => Err(Error::Failed(format!("a send failed with error {code}"))),
        }
    }
}

struct Consumer {
    deliveries: Deliveries,
    partition: Partition<'static>,
    offset: u64,
    is_fetching: bool,
}

impl Exchange for Consumer {
    fn write(&mut self, _: &Context<'_>, output: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.is_fetching, true) {
            output.extend(wire::fetch(self.partition, self.offset, FETCH_BYTES, FETCH_WAIT));
        }
    }

    fn read(&mut self, frame: &[u8]) -> Result<(), Error> {
        let fetched = wire::fetched_values(&frame[LENGTH_BYTES..], |value| self.deliveries.record(value));
        self.offset += fetched.map_err(|code| Error::Failed(format!("a fetch failed with error {code}")))?.records;
        self.is_fetching = false;
        Ok(())
    }
}
