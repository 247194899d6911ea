//! The remoting loads in which the broker keeps track of each message: pops, and pulls from shared queues.

use std::collections::HashMap;
use std::task::Context;
use std::time::{Duration, Instant};

use admin::Error;
use admin::load::{Connection, Deliveries, Driver, Exchange, RemotingDriver, Task, Window};
use remoting::frame::{self, Split};
use remoting::header::PullMessage;
use remoting::wire::FLAG_RESPONSE;
use remoting::{Command, Request, RequestCode, ResponseCode, SerializeType};
use store::record::RecordView;
use test_cluster::requests::{self, set, without};

use crate::backlog::push_consumer_report;
use crate::grpc::driver::{CONSUMERS as POP_CONSUMERS, HEARTBEAT_INTERVAL};
use crate::steady::loads::{APPLICATION_USER, QUEUES_PER_TOPIC, TOPIC};

/// Each member has one pull in flight for each queue.
const SHARING_MEMBERS: usize = 4;
const LONG_POLL: Duration = Duration::from_secs(15);
/// The responses to acknowledgements and heartbeats need no state, so these requests share an opaque.
const STATELESS_OPAQUE: i32 = -1;

/// Says how the consumers of a [`GroupDriver`] get their messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupMode {
    Pop,
    SharedQueues,
}

/// This driver sends as its [`RemotingDriver`] does, and has other consumers.
pub(super) struct GroupDriver {
    pub(super) sends: RemotingDriver,
    pub(super) mode: GroupMode,
}

impl Driver for GroupDriver {
    fn producers(&self) -> Vec<String> {
        self.sends.producers()
    }

    fn consumers(&self) -> usize {
        if self.mode == GroupMode::Pop { POP_CONSUMERS } else { SHARING_MEMBERS }
    }

    async fn producer(&self, number: usize, window: Window) -> Result<Task, Error> {
        self.sends.producer(number, window).await
    }

    async fn consumer(&self, number: usize, deliveries: Deliveries) -> Result<Task, Error> {
        let RemotingDriver { queues, settings, group, .. } = &self.sends;
        let connection = Connection::open(&queues[0].address, settings).await?;
        let mut consumer = GroupConsumer {
            mode: self.mode,
            client_id: format!("member-{number}"),
            group: group.clone(),
            broker: queues[0].broker.clone(),
            deliveries,
            output: Vec::new(),
            offsets: HashMap::new(),
            heartbeat_at: Instant::now(),
        };
        consumer.start();
        Ok(connection.serve(consumer))
    }
}

/// A pop has the opaque 0, and a pull has the id of its queue.
struct GroupConsumer {
    mode: GroupMode,
    client_id: String,
    group: String,
    broker: String,
    deliveries: Deliveries,
    output: Vec<u8>,
    /// The offset of the pull in flight, by queue id.
    offsets: HashMap<i32, i64>,
    heartbeat_at: Instant,
}

impl GroupConsumer {
    fn start(&mut self) {
        if self.mode == GroupMode::Pop {
            return self.pop();
        }
        self.heartbeat();
        for queue_id in 0..QUEUES_PER_TOPIC as i32 {
            self.pull(queue_id, 0);
        }
    }

    /// The header is JSON, because a binary one has no room for the code of a pop.
    fn send(&mut self, opaque: i32, request: Command) {
        Command { opaque, ..requests::signed(APPLICATION_USER, request) }.encode(SerializeType::Json, &mut self.output);
    }

    fn heartbeat(&mut self) {
        self.heartbeat_at = Instant::now();
        self.send(STATELESS_OPAQUE, requests::heartbeat(&self.client_id, &self.group, &[TOPIC]));
    }

    fn pop(&mut self) {
        let request = set(requests::pop(&self.group, TOPIC, -1), "pollTime", LONG_POLL.as_millis());
        self.send(0, set(request, "bornTime", store::clock::now_millis()));
    }

    /// As in a push consumer, the pull leaves before the listener has run. So it commits the offset of the previous pull.
    fn pull(&mut self, queue_id: i32, offset: i64) {
        let commit = self.offsets.insert(queue_id, offset).unwrap_or(0);
        let request = without(requests::pull(&self.group, TOPIC, queue_id, offset, ""), "subscription");
        let request = set(request, "sysFlag", PullMessage::COMMIT_OFFSET_FLAG | PullMessage::SUSPEND_FLAG);
        let request = set(set(request, "commitOffset", commit), "subVersion", 100);
        self.send(queue_id, set(request, "suspendTimeoutMillis", LONG_POLL.as_millis()));
    }

    /// Acknowledges each message of a pop with a request of its own.
    fn acknowledge(&mut self, response: &Command) {
        let field = |name| response.get(name).unwrap_or_default();
        let [pop_time, invisible_time, revive_queue] = ["popTime", "invisibleTime", "reviveQid"].map(field);
        let rows = |name| field(name).split_terminator(';').filter_map(|row| row.rsplit_once(' '));
        for ((queue, start), (_, offsets)) in rows("startOffsetInfo").zip(rows("msgOffsetInfo")) {
            let (kind, queue_id) = queue.split_once(' ').unwrap_or_default();
            let prefix =
                format!("{start} {pop_time} {invisible_time} {revive_queue} {kind} {} {queue_id}", self.broker);
            for offset in offsets.split(',') {
                self.send(STATELESS_OPAQUE, requests::ack(&self.group, TOPIC, &format!("{prefix} {offset}")));
            }
        }
    }

    fn record(&self, mut records: &[u8]) -> Result<(), Error> {
        while !records.is_empty() {
            let record = RecordView::parse(records).map_err(|error| Error::Failed(error.to_string()))?;
            self.deliveries.record(record.body());
            records = &records[record.size()..];
        }
        Ok(())
    }
}

impl Exchange for GroupConsumer {
    fn write(&mut self, _: &Context<'_>, output: &mut Vec<u8>) {
        if self.mode == GroupMode::SharedQueues && self.heartbeat_at.elapsed() > HEARTBEAT_INTERVAL {
            self.heartbeat();
        }
        output.append(&mut self.output);
    }

    fn read(&mut self, bytes: &[u8]) -> Result<(), Error> {
        const NO_MESSAGES: [ResponseCode; 3] =
            [ResponseCode::PULL_NOT_FOUND, ResponseCode::PULL_RETRY_IMMEDIATELY, ResponseCode::POLLING_TIMEOUT];
        let Ok(Split::Frame { header, serialize, body, .. }) = frame::split(bytes, usize::MAX) else {
            return Err(Error::Failed("a response is not a frame".to_owned()));
        };
        let frame = Request::decode(serialize, header, &[]).map_err(|error| Error::Failed(error.to_string()))?;
        let (frame, code) = (Command::from(&frame), ResponseCode(frame.code));
        if !frame.is_response() {
            if frame.code == RequestCode::GET_CONSUMER_RUNNING_INFO.0 {
                let report = Command { code: 0, flag: FLAG_RESPONSE, ..frame }.body(push_consumer_report());
                report.encode(serialize, &mut self.output);
            }
            return Ok(());
        }
        if code != ResponseCode::SUCCESS && !NO_MESSAGES.contains(&code) {
            return Err(Error::Failed(format!("a consumer has got {code:?}: {:?}", frame.remark)));
        }
        if frame.opaque == STATELESS_OPAQUE {
            return Ok(());
        }
        self.record(body)?;
        if self.mode == GroupMode::Pop {
            self.pop();
            self.acknowledge(&frame);
        } else {
            self.pull(frame.opaque, test_cluster::responses::number(&frame, "nextBeginOffset"));
        }
        Ok(())
    }
}
