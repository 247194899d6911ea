//! Sends and pulls with the same connections, requests in flight and batches as for RocketMQ. A queue is a partition.

use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::spawn_local;

use super::wire::{self, Acks, CORRELATION_ID_AT, Partition, Record};
use crate::load::{Counters, Kind, Options, all, connect};
use crate::window::Window;

const TOPIC_TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC_POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Connection {
    socket: BufReader<TcpStream>,
    response: Vec<u8>,
}

impl Connection {
    async fn open(broker: &str) -> io::Result<Connection> {
        Ok(Connection { socket: BufReader::with_capacity(64 << 10, connect(broker).await?), response: Vec::new() })
    }

    async fn receive(&mut self) -> io::Result<&[u8]> {
        self.response.resize(self.socket.read_u32().await? as usize, 0);
        self.socket.read_exact(&mut self.response).await?;
        Ok(&self.response)
    }

    async fn call(&mut self, request: &[u8]) -> io::Result<&[u8]> {
        self.socket.write_all(request).await?;
        self.receive().await
    }
}

/// Creates the topic if necessary, and waits until its partitions have a leader.
pub(crate) async fn create_topic(options: &Options) -> io::Result<()> {
    create_topic_with(&wire::metadata(&options.topic), &options.broker, &options.topic, options.queues).await
}

/// Repeats the request `creation` until `broker` leads all partitions, because it fails while nodes are still starting.
pub(super) async fn create_topic_with(creation: &[u8], broker: &str, topic: &str, partitions: u32) -> io::Result<()> {
    let mut connection = Connection::open(broker).await?;
    let deadline = Instant::now() + TOPIC_TIMEOUT;
    for index in 0..partitions {
        let request = wire::fetch(Partition { topic, index }, 0, 1, Duration::ZERO);
        while let Err(code) = wire::fetched(connection.call(&request).await?) {
            if Instant::now() >= deadline {
                return Err(io::Error::other(format!("partition {index} is not ready: error {code}")));
            }
            connection.call(creation).await?;
            tokio::time::sleep(TOPIC_POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Runs a load until `end`.
pub(crate) async fn run(options: &Options, end: Instant, counters: &Rc<Counters>) -> io::Result<()> {
    let mut tasks = Vec::new();
    match options.kind {
        Kind::Send { conns, window, size, batch, requests, .. } => {
            let value = vec![b'x'; size];
            let record = Record { key: None, value: &value };
            for first in 0..conns as u32 {
                let request =
                    |index| wire::produce(Partition { topic: &options.topic, index }, record, batch, Acks::Leader);
                let frames = (0..options.queues).map(|queue| request((first + queue) % options.queues)).collect();
                let window = Window::new(window, requests, end);
                let connection = Connection::open(&options.broker).await?;
                tasks.push(spawn_local(send(connection, frames, window, batch as u64, counters.clone())));
            }
        }
        Kind::Pull { max, again: true } => {
            for index in 0..options.queues {
                let (connection, topic) = (Connection::open(&options.broker).await?, options.topic.clone());
                let counters = counters.clone();
                tasks.push(spawn_local(async move {
                    pull(connection, Partition { topic: &topic, index }, max, end, &counters).await
                }));
            }
        }
        _ => return Err(io::Error::other("Kafka has only the loads `send` and `pull --again`")),
    }
    all(tasks).await
}

async fn send(
    mut connection: Connection,
    frames: Vec<Vec<u8>>,
    mut window: Window,
    batch: u64,
    counters: Rc<Counters>,
) -> io::Result<()> {
    let mut out = Vec::new();
    loop {
        out.clear();
        window.fill(|id| {
            let id_at = out.len() + CORRELATION_ID_AT;
            out.extend_from_slice(&frames[id as usize % frames.len()]);
            out[id_at..id_at + 4].copy_from_slice(&id.to_be_bytes());
        });
        if window.is_empty() {
            return Ok(());
        }
        connection.socket.write_all(&out).await?;
        if connection.socket.fill_buf().await?.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        while !connection.socket.buffer().is_empty() {
            let (id, error) = wire::produced(connection.receive().await?);
            match error {
                0 => counters.add(batch),
                _ => counters.failed(),
            }
            counters.took(window.complete(id).as_micros());
        }
    }
}

/// Kafka limits a fetch by bytes, so the first batch tells how many bytes `max` messages have.
async fn pull(
    mut connection: Connection,
    partition: Partition<'_>,
    max: u32,
    end: Instant,
    counters: &Counters,
) -> io::Result<()> {
    let mut fetch = async |offset, max_bytes| {
        let response = connection.call(&wire::fetch(partition, offset, max_bytes, Duration::ZERO)).await?;
        wire::fetched(response).map_err(|code| io::Error::other(format!("a fetch failed with error {code}")))
    };
    let first = fetch(0, 1).await?;
    let max_bytes = (first.bytes as u64 * u64::from(max) / first.records.max(1)) as u32;
    let mut offset = 0;
    while Instant::now() < end {
        let records = fetch(offset, max_bytes).await?.records;
        counters.add(records);
        offset = if records == 0 { 0 } else { offset + records };
    }
    Ok(())
}
