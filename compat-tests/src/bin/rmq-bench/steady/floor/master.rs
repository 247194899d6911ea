//! The floor's requests. One thread reads all ready connections, appends their sends as one batch, and then writes each
//! connection's responses at once. Pulls are served from memory.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use remoting::frame::{self, DEFAULT_MAX_FRAME, Split};
use remoting::header::{PullMessageResponse, SendMessageResponse};
use remoting::{Reply, Request, RequestCode, ResponseCode, SerializeType, reply};
use rustix::event::{PollFd, PollFlags, poll};
use serde_json::{Value, json};
use store::record::{NewRecord, Version, crc32};

use super::log::RingLog;
use crate::steady::Error;
use crate::steady::loads::{QUEUES_PER_TOPIC, TOPIC};

const READ_BYTES: usize = 1 << 20;
/// A consumer with more lag than this in a queue misses messages.
const RETAINED_RECORDS: usize = 4096;

pub(super) fn serve(listener: &TcpListener, mut log: RingLog) -> Result<(), Error> {
    let mut topic = MemoryTopic { address: listener.local_addr()?, queues: Default::default(), batch: Vec::new() };
    let (mut connections, mut buffer) = (Vec::<Connection>::new(), vec![0; READ_BYTES]);
    loop {
        let sockets = connections.iter().map(|connection| PollFd::new(&connection.socket, PollFlags::IN));
        let mut sockets: Vec<_> = sockets.chain([PollFd::new(listener, PollFlags::IN)]).collect();
        rustix::io::retry_on_intr(|| poll(&mut sockets, None))?;
        let mut is_ready: Vec<_> = sockets.iter().rev().map(|socket| !socket.revents().is_empty()).collect();
        connections.retain_mut(|it| is_ready.pop() == Some(false) || it.read(&mut buffer, &mut topic).is_ok());
        if is_ready.pop() == Some(true) {
            let socket = listener.accept()?.0;
            socket.set_nodelay(true)?;
            connections.push(Connection { socket, input: Vec::new(), session: Session::default() });
        }
        if !topic.batch.is_empty() {
            log.append(&topic.batch)?;
            topic.batch.clear();
        }
        connections.retain_mut(|connection| connection.write(&topic).is_ok());
    }
}

struct Connection {
    socket: TcpStream,
    input: Vec<u8>,
    session: Session,
}

impl Connection {
    fn read(&mut self, buffer: &mut [u8], topic: &mut MemoryTopic) -> Result<(), Error> {
        match self.socket.read(buffer)? {
            0 => return Err("the client has closed the connection".into()),
            count => self.input.extend_from_slice(&buffer[..count]),
        }
        let mut used = 0;
        while let Split::Frame { total, header, serialize, body } =
            frame::split(&self.input[used..], DEFAULT_MAX_FRAME)?
        {
            self.session.handle(&Request::decode(serialize, header, body)?, topic).ok_or("an invalid request")?;
            used += total;
        }
        self.input.drain(..used);
        Ok(())
    }

    fn write(&mut self, topic: &MemoryTopic) -> std::io::Result<()> {
        let Session { pulls, output, .. } = &mut self.session;
        for pull in pulls.extract_if(.., |pull| pull.offset < topic.queues[pull.queue].end) {
            topic.queues[pull.queue].respond(&pull, output);
        }
        self.socket.write_all(output.drain(..).as_slice())
    }
}

#[derive(Default)]
struct Session {
    client_id: Value,
    pulls: Vec<WaitingPull>,
    output: Vec<u8>,
}

struct WaitingPull {
    opaque: i32,
    queue: usize,
    offset: usize,
    max_messages: u16,
}

impl Session {
    /// Returns `None` for an invalid request.
    fn handle(&mut self, request: &Request<'_>, topic: &mut MemoryTopic) -> Option<()> {
        let text = |name| request.fields.get(name)?.as_plain();
        let queue = |name| text(name)?.parse().ok().filter(|queue| *queue < QUEUES_PER_TOPIC);
        let reply = match RequestCode(request.code) {
            RequestCode::SEND_MESSAGE_V2 => return topic.append(queue("e")?, request, &mut self.output),
            RequestCode::PULL_MESSAGE => {
                let (queue, offset) = (queue("queueId")?, text("queueOffset")?.parse().ok()?);
                let max_messages = text("maxMsgNums")?.parse().ok()?;
                self.pulls.push(WaitingPull { opaque: request.opaque, queue, offset, max_messages });
                return Some(());
            }
            RequestCode::GET_ROUTEINFO_BY_TOPIC if text("topic") == Some(TOPIC) => Reply::ok().body(topic.route()),
            RequestCode::GET_ROUTEINFO_BY_TOPIC => Reply::code(ResponseCode::TOPIC_NOT_EXIST),
            RequestCode::HEART_BEAT => {
                self.client_id = serde_json::from_slice::<Value>(request.body).ok()?.get_mut("clientID")?.take();
                Reply::ok()
            }
            // Each consumer is alone in its group.
            RequestCode::GET_CONSUMER_LIST_BY_GROUP => {
                Reply::ok().body(json!({"consumerIdList": [self.client_id]}).to_string())
            }
            RequestCode::QUERY_CONSUMER_OFFSET => Reply::ok().field("offset", 0),
            _ => Reply::ok(),
        };
        if !request.is_oneway() {
            reply.encode(SerializeType::Json, request.opaque, &mut self.output);
        }
        Some(())
    }
}

struct MemoryTopic {
    address: SocketAddr,
    queues: [MemoryQueue; QUEUES_PER_TOPIC],
    /// The records that the log does not have yet.
    batch: Vec<u8>,
}

impl MemoryTopic {
    fn route(&self) -> String {
        let broker = json!({"cluster": "floor", "brokerName": "floor", "brokerAddrs": {"0": self.address}});
        let queues = json!({"brokerName": "floor", "readQueueNums": QUEUES_PER_TOPIC, "writeQueueNums": QUEUES_PER_TOPIC, "perm": 6});
        json!({"brokerDatas": [broker], "queueDatas": [queues]}).to_string()
    }

    fn append(&mut self, queue: usize, request: &Request<'_>, output: &mut Vec<u8>) -> Option<()> {
        let (queue_id, queue) = (queue as i32, &mut self.queues[queue]);
        let (queue_offset, properties) = (queue.end as i64, request.fields.get("i")?.to_cow());
        let record = NewRecord {
            version: Version::for_topic(TOPIC.len()),
            body_crc: crc32(request.body),
            queue_id,
            flag: 0,
            queue_offset,
            phys_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: self.address,
            store_timestamp: 0,
            store_host: self.address,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: request.body,
            topic: TOPIC,
            properties: properties.as_bytes(),
            crc_property: false,
            hidden_checksum: None,
        };
        let mut bytes = vec![0; record.encoded_len()];
        record.encode(&mut bytes);
        self.batch.extend_from_slice(&bytes);
        queue.push(bytes);
        let header = SendMessageResponse {
            msg_id: "7F000001000000000000000000000000".into(),
            queue_id,
            queue_offset,
            ..Default::default()
        };
        reply::encode(output, SerializeType::Json, request.opaque, ResponseCode::SUCCESS.0, None, &header, |_| {});
        Some(())
    }
}

#[derive(Default)]
struct MemoryQueue {
    records: VecDeque<Vec<u8>>,
    /// The offset after the last record.
    end: usize,
}

impl MemoryQueue {
    fn push(&mut self, record: Vec<u8>) {
        if self.records.len() == RETAINED_RECORDS {
            self.records.pop_front();
        }
        self.records.push_back(record);
        self.end += 1;
    }

    fn respond(&self, pull: &WaitingPull, output: &mut Vec<u8>) {
        let oldest = self.end - self.records.len();
        let first = pull.offset.max(oldest);
        let next = self.end.min(first + usize::from(pull.max_messages));
        let header =
            PullMessageResponse { next_begin_offset: next as i64, max_offset: self.end as i64, ..Default::default() };
        reply::encode(output, SerializeType::Json, pull.opaque, ResponseCode::SUCCESS.0, None, &header, |body| {
            self.records.range(first - oldest..next - oldest).for_each(|record| body.extend_from_slice(record));
        });
    }
}
