//! The clients of the tier's benchmark. They share the cores with the servers, so they do as little as they can.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use remoting::{RequestCode, ResponseCode};
use test_support::{S3Server, block_on};
use tokio::io::AsyncWriteExt;

use crate::frames::{Answer, Answers, Template, records};
use crate::load::connect;

pub(super) const QUEUES: u64 = 1000;
const TOPIC: &str = "T00000";
const READERS: usize = 4;
const SENDS_IN_FLIGHT: u64 = 128;
/// A template has this placeholder for each number that changes.
const NUMBER: &str = "00000000";
const RELAY_BUFFER_BYTES: usize = 256 << 10;
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// An object in the bucket.
pub(super) struct Object {
    pub(super) name: String,
    pub(super) bytes: f64,
}

/// Sends messages with distinct keys to the queues in turn.
pub(super) async fn send(broker: &str, messages: u64, body_bytes: usize) -> io::Result<()> {
    let key = "K".repeat(32);
    let fields = [
        ("producerGroup", "PG"),
        ("topic", TOPIC),
        ("defaultTopic", "TBW102"),
        ("defaultTopicQueueNums", "4"),
        ("queueId", NUMBER),
        ("sysFlag", "0"),
        ("bornTimestamp", "1700000000000"),
        ("flag", "0"),
        ("properties", &format!("UNIQ_KEY\x01{key}\x02TAGS\x01tag\x02")),
        ("reconsumeTimes", "0"),
    ];
    let fields = fields.map(|(name, value)| (name, value.to_owned()));
    let mut template = Template::new(RequestCode::SEND_MESSAGE, &fields, &vec![b'x'; body_bytes]);
    let (queue_place, key_place) = (template.place("queueId"), template.find(key.as_bytes()));
    let mut client = Client::connect(broker).await?;
    for first in (0..messages).step_by(SENDS_IN_FLIGHT as usize) {
        for number in first..messages.min(first + SENDS_IN_FLIGHT) {
            template.set(queue_place, NUMBER.len(), number % QUEUES);
            template.set(key_place, key.len(), number);
            client.push(&mut template);
        }
        client.call(|_| ()).await?;
    }
    Ok(())
}

/// [`read_topic`] returns these measurements.
pub(super) struct TopicRead {
    pub(super) bytes_per_second: f64,
    /// The broker has rejected this many pulls as busy.
    pub(super) retried_pulls: u64,
}

/// Each reader pulls from its share of the queues in turn.
pub(super) fn read_topic(broker: &str, messages_per_queue: u64) -> io::Result<TopicRead> {
    let retries = AtomicU64::new(0);
    let bytes_per_second = in_parallel(|reader| block_on(read_queues(broker, reader, messages_per_queue, &retries)))?;
    Ok(TopicRead { bytes_per_second, retried_pulls: retries.into_inner() })
}

async fn read_queues(broker: &str, reader: usize, messages_per_queue: u64, retries: &AtomicU64) -> io::Result<f64> {
    let fields = [
        ("consumerGroup", "G"),
        ("topic", TOPIC),
        ("queueId", NUMBER),
        ("queueOffset", NUMBER),
        ("maxMsgNums", "256"),
        ("sysFlag", "4"),
        ("commitOffset", "0"),
        ("suspendTimeoutMillis", "0"),
        ("subscription", "*"),
        ("subVersion", "1"),
    ];
    let mut template = Template::new(RequestCode::PULL_MESSAGE, &fields.map(|(name, it)| (name, it.to_owned())), &[]);
    let (queue_place, offset_place) = (template.place("queueId"), template.place("queueOffset"));
    let (mut client, mut bytes) = (Client::connect(broker).await?, 0);
    let mut queues: Vec<_> = (0..QUEUES).skip(reader).step_by(READERS).map(|queue| (queue, 0)).collect();
    let mut last_success = Instant::now();
    while !queues.is_empty() {
        for (queue, offset) in &mut queues {
            template.set(queue_place, NUMBER.len(), *queue);
            template.set(offset_place, NUMBER.len(), *offset);
            client.push(&mut template);
            match client.call(|body| *offset += records(body, |record| bytes += record.len())).await {
                // The tier was too slow for this pull. Like a consumer, the reader retries it later.
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy && last_success.elapsed() < RETRY_TIMEOUT => {
                    retries.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => return Err(error),
                Ok(()) => last_success = Instant::now(),
            }
        }
        queues.retain(|(_, offset)| *offset < messages_per_queue);
    }
    Ok(bytes as f64)
}

/// Returns the bytes per second, when as many readers download whole data objects.
pub(super) fn plain_gets(s3: &S3Server, objects: &[Object]) -> io::Result<f64> {
    get_all(s3, objects, |_| Ok(()))
}

/// As [`plain_gets`], through threads that only receive each byte and send it on. A broker has to do at least that.
pub(super) fn relayed_gets(s3: &S3Server, objects: &[Object]) -> io::Result<f64> {
    get_all(s3, objects, |curl| {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let server = TcpStream::connect(s3.endpoint().trim_start_matches("http://"))?;
        curl.arg("--connect-to").arg(format!("::{}", listener.local_addr()?));
        // An error of this thread closes the connection, and curl reports that.
        std::thread::spawn(move || {
            let (client, _) = listener.accept()?;
            std::thread::scope(|scope| {
                scope.spawn(|| relay(&client, &server));
                relay(&server, &client)
            })
        });
        Ok(())
    })
}

/// Unlike [`io::copy`], this function never lets the kernel move the bytes, because a broker has to verify them.
fn relay(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    let mut buffer = vec![0; RELAY_BUFFER_BYTES];
    to.set_nodelay(true)?;
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        to.write_all(&buffer[..len])?;
    }
    to.shutdown(Shutdown::Both)
}

fn get_all(
    s3: &S3Server,
    objects: &[Object],
    route: impl Fn(&mut Command) -> io::Result<()> + Sync,
) -> io::Result<f64> {
    let get = |object: &Object| {
        let mut curl = s3.curl(&format!("/{}", object.name));
        route(curl.args(["--output", "/dev/null"]))?;
        curl.status()?.success().then_some(object.bytes).ok_or_else(|| io::Error::other("a GET has failed"))
    };
    let data = || objects.iter().filter(|object| object.name.ends_with(".data"));
    in_parallel(|reader| data().skip(reader).step_by(READERS).map(get).sum())
}

/// Runs the readers, each of which returns its bytes. Returns the bytes per second.
fn in_parallel(read: impl Fn(usize) -> io::Result<f64> + Sync) -> io::Result<f64> {
    let (start, read) = (Instant::now(), &read);
    let bytes: io::Result<f64> = std::thread::scope(|scope| {
        let readers: Vec<_> = (0..READERS).map(|reader| scope.spawn(move || read(reader))).collect();
        readers.into_iter().map(|reader| reader.join().map_err(|_| io::Error::other("a reader has panicked"))?).sum()
    });
    Ok(bytes? / start.elapsed().as_secs_f64())
}

/// A connection that sends its requests in batches.
struct Client {
    socket: tokio::net::TcpStream,
    answers: Answers,
    requests: Vec<u8>,
    pending: usize,
}

impl Client {
    async fn connect(broker: &str) -> io::Result<Client> {
        Ok(Client { socket: connect(broker).await?, answers: Answers::new(), requests: Vec::new(), pending: 0 })
    }

    fn push(&mut self, request: &mut Template) {
        request.write(self.pending as u32, &mut self.requests);
        self.pending += 1;
    }

    /// Sends the batch, and passes the body of each response to `receive`. Each request must succeed.
    async fn call(&mut self, mut receive: impl FnMut(&[u8])) -> io::Result<()> {
        self.socket.write_all(&self.requests).await?;
        self.requests.clear();
        let mut result = Ok(());
        while self.pending > 0 {
            let check = |answer: Answer<'_>| match answer.code() {
                0 => receive(answer.body),
                code if code == i64::from(ResponseCode::SYSTEM_BUSY.0) => {
                    result = Err(io::ErrorKind::ResourceBusy.into())
                }
                code => result = Err(io::Error::other(format!("a request has failed with code {code}"))),
            };
            self.pending -= self.answers.read(&mut self.socket, check).await?;
        }
        result
    }
}
