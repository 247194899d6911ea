//! Remoting consumers that pull: clustering, broadcasting, orderly, and with retries.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use remoting::body::lock::LockBatchResult;
use remoting::header::PullMessage;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};
use store::record::RecordView;
use tokio::time::sleep;

use super::connection::{Connection, number, rejection};
use crate::requests::{self, set};
use crate::workload::checker::Delivery;
use crate::workload::flows::Filter;
use crate::workload::{Consumer, FoundMessage, GroupId, Workload};

pub(super) const DEAD_LETTER_GROUP: &str = "DeadLetters";
/// The flags of a pull that waits for messages and carries its subscription.
const SUSPEND_WITH_SUBSCRIPTION: i32 = PullMessage::SUSPEND_FLAG | PullMessage::SUBSCRIPTION_FLAG;
const LONG_POLLING_TIME: Duration = Duration::from_mins(1);
/// Short enough for an orderly consumer to renew its lock in time.
const ORDERLY_POLLING_TIME: Duration = Duration::from_secs(5);
/// The pause while a queue is locked by another member, or does not exist yet.
const QUEUE_RETRY_INTERVAL: Duration = Duration::from_secs(3);
const MAX_RETRIES: i32 = 2;

/// The offsets of a broadcasting consumer by queue, which outlive its sessions.
#[derive(Default)]
pub(super) struct LocalOffsets(RefCell<HashMap<u64, i64>>);

struct Session<'a> {
    workload: &'a Workload,
    connection: Connection,
    client_id: String,
    group: GroupId,
    group_name: String,
    consumer: Consumer,
    filter: Filter,
    offsets: &'a LocalOffsets,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Topic,
    Retries,
    DeadLetters,
}

struct Queue {
    topic: String,
    id: u64,
    source: Source,
}

pub(super) async fn run(workload: &Workload, group: GroupId, offsets: &LocalOffsets) -> io::Result<()> {
    let session = Session::open(workload, group, offsets).await?;
    let flow = &workload.flows[group.flow];
    let mut queues: Vec<Queue> = (0..flow.topics * flow.queues)
        .map(|index| Queue { topic: flow.topic(index / flow.queues), id: index % flow.queues, source: Source::Topic })
        .collect();
    if session.consumer == Consumer::Retrying {
        queues.push(Queue { topic: format!("%RETRY%{}", session.group_name), id: 0, source: Source::Retries });
    }
    let topics = queues.iter().filter(|queue| queue.id == 0).map(|queue| queue.topic.as_str());
    let model = if session.consumer == Consumer::Broadcast { "BROADCASTING" } else { "CLUSTERING" };
    let heartbeat = heartbeat(&session.client_id, &session.group_name, model, topics, session.filter);
    session.connection.heartbeat(&heartbeat).await?;
    let consumers = try_join_all(queues.iter().map(|queue| session.consume(queue)));
    tokio::try_join!(session.connection.keep_alive(&heartbeat), consumers).map(drop)
}

/// Consumes the group's dead letters on its behalf.
pub(super) async fn read_dead_letters(workload: &Workload, group: GroupId) -> io::Result<()> {
    let offsets = LocalOffsets::default();
    let mut session = Session::open(workload, group, &offsets).await?;
    let queue = Queue { topic: format!("%DLQ%{}", session.group_name), id: 0, source: Source::DeadLetters };
    (session.consumer, session.group_name) = (Consumer::Pull, DEAD_LETTER_GROUP.to_owned());
    session.consume(&queue).await
}

pub(super) fn heartbeat<'a>(
    client: &str,
    group: &str,
    model: &str,
    topics: impl Iterator<Item = &'a str>,
    filter: Filter,
) -> Value {
    let (kind, expression) = filter.expression();
    let subscription =
        |topic| json!({"topic": topic, "subString": expression, "expressionType": kind, "subVersion": 1});
    json!({"clientID": client, "consumerDataSet": [{
        "groupName": group, "consumeType": "CONSUME_PASSIVELY", "messageModel": model,
        "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": topics.map(subscription).collect::<Vec<_>>(),
    }]})
}

pub(super) fn request(group: &str, topic: &str, queue: u64, offset: i64, filter: Filter, wait: Duration) -> Command {
    let (kind, expression) = filter.expression();
    let request = set(requests::pull(group, topic, queue as i32, offset, expression), "expressionType", kind);
    let request = set(set(request, "sysFlag", SUSPEND_WITH_SUBSCRIPTION), "suspendTimeoutMillis", wait.as_millis());
    set(set(request, "maxMsgNums", 128), "subVersion", 1)
}

impl Connection {
    /// Reads a queue from an offset to its end, for an audit.
    pub async fn read_queue(&self, topic: &str, queue: i32, mut offset: i64) -> io::Result<Vec<FoundMessage>> {
        let mut found = Vec::new();
        loop {
            let request = requests::pull("TOOLS_CONSUMER", topic, queue, offset, "*");
            let response = self.call(set(request, "maxMsgNums", 512)).await?;
            match ResponseCode(response.code) {
                ResponseCode::SUCCESS => offset = number(&response, "nextBeginOffset")?,
                ResponseCode::PULL_NOT_FOUND | ResponseCode::TOPIC_NOT_EXIST => return Ok(found),
                _ => return Err(rejection(&response)),
            }
            found.extend(records(&response.body)?.iter().map(|record| FoundMessage::of_record(topic, record)));
            if offset == number(&response, "maxOffset")? {
                return Ok(found);
            }
        }
    }
}

/// Splits the body of a response.
pub fn records(mut body: &[u8]) -> io::Result<Vec<RecordView<'_>>> {
    let mut records = Vec::new();
    while !body.is_empty() {
        let record = crate::responses::delivered_record(body).map_err(io::Error::other)?;
        body = &body[record.size()..];
        records.push(record);
    }
    Ok(records)
}

impl<'a> Session<'a> {
    async fn open(workload: &'a Workload, group: GroupId, offsets: &'a LocalOffsets) -> io::Result<Session<'a>> {
        let flow = &workload.flows[group.flow];
        Ok(Session {
            workload,
            connection: workload.connect().await?,
            client_id: workload.new_client_id(),
            group,
            group_name: flow.group_name(group.index),
            consumer: flow.groups[group.index].consumer,
            filter: flow.groups[group.index].filter,
            offsets,
        })
    }

    async fn consume(&self, queue: &Queue) -> io::Result<()> {
        let mut position = None;
        loop {
            let offset = match position {
                _ if self.consumer == Consumer::Orderly && !self.lock(queue).await? => None,
                None => self.committed_offset(queue).await?,
                known => known,
            };
            position = match offset {
                Some(offset) => self.pull(queue, offset).await?,
                None => None,
            };
            sleep(if position.is_some() { self.workload.settings.poll_interval } else { QUEUE_RETRY_INTERVAL }).await;
        }
    }

    /// Consumes and commits one batch. Returns the next offset, or `None` if the topic does not exist yet.
    async fn pull(&self, queue: &Queue, offset: i64) -> io::Result<Option<i64>> {
        let wait = if self.consumer == Consumer::Orderly { ORDERLY_POLLING_TIME } else { LONG_POLLING_TIME };
        let requested_at = Instant::now();
        let request = request(&self.group_name, &queue.topic, queue.id, offset, self.filter, wait);
        let response = self.connection.call(request).await?;
        match ResponseCode(response.code) {
            ResponseCode::SUCCESS | ResponseCode::PULL_NOT_FOUND | ResponseCode::PULL_RETRY_IMMEDIATELY => {}
            // The checker notices if that skips or repeats messages.
            ResponseCode::PULL_OFFSET_MOVED => {}
            ResponseCode::TOPIC_NOT_EXIST if queue.source != Source::Topic => return Ok(None),
            _ => return Err(rejection(&response)),
        }
        let (received_at, next) = (Instant::now(), number(&response, "nextBeginOffset")?);
        let mut handled = Vec::new();
        for record in records(&response.body)? {
            let position = (queue.source == Source::Topic).then(|| (record.queue_id(), record.queue_offset()));
            let delivery = Delivery { requested_at, received_at, position, invisible_time: Duration::ZERO };
            let Some(id) = self.workload.checker().delivered(self.group, record.body(), delivery) else { continue };
            handled.push(id);
            if self.consumer == Consumer::Retrying && record.reconsume_times() < id.failures() {
                self.workload.checker().returned(self.group, id);
                self.send_back(&record).await?;
            } else {
                self.workload.checker().consumed(self.group, id);
            }
        }
        if next != offset {
            self.commit(queue, next).await?;
        }
        handled.into_iter().for_each(|id| self.workload.checker().confirmed(self.group, id, Instant::now()));
        Ok(Some(next))
    }

    /// Returns `None` if the topic does not exist yet.
    async fn committed_offset(&self, queue: &Queue) -> io::Result<Option<i64>> {
        if self.consumer == Consumer::Broadcast {
            return Ok(Some(self.offsets.0.borrow().get(&queue.id).copied().unwrap_or(0)));
        }
        let response = self.connection.call(self.about(RequestCode::QUERY_CONSUMER_OFFSET, queue)).await?;
        match ResponseCode(response.code) {
            ResponseCode::SUCCESS => number(&response, "offset").map(Some),
            ResponseCode::QUERY_NOT_FOUND => Ok(Some(0)),
            ResponseCode::TOPIC_NOT_EXIST if queue.source != Source::Topic => Ok(None),
            _ => Err(rejection(&response)),
        }
    }

    async fn commit(&self, queue: &Queue, offset: i64) -> io::Result<()> {
        if self.consumer == Consumer::Broadcast {
            self.offsets.0.borrow_mut().insert(queue.id, offset);
            return Ok(());
        }
        let request = self.about(RequestCode::UPDATE_CONSUMER_OFFSET, queue).field("commitOffset", offset);
        self.connection.require(request).await.map(drop)
    }

    /// Takes or renews the queue's lock; false if another member has it.
    async fn lock(&self, queue: &Queue) -> io::Result<bool> {
        let queues =
            json!([{"topic": queue.topic, "brokerName": self.workload.settings.broker_name, "queueId": queue.id}]);
        let body = json!({"consumerGroup": self.group_name, "clientId": self.client_id, "mqSet": queues});
        let response =
            self.connection.require(Command::request(RequestCode::LOCK_BATCH_MQ).body(body.to_string())).await?;
        Ok(!serde_json::from_slice::<LockBatchResult>(&response.body)?.locked.is_empty())
    }

    async fn send_back(&self, record: &RecordView<'_>) -> io::Result<()> {
        let request = set(requests::send_back(&self.group_name, record.phys_offset()), "delayLevel", 0)
            .field("maxReconsumeTimes", MAX_RETRIES);
        self.connection.require(request).await.map(drop)
    }

    fn about(&self, code: RequestCode, queue: &Queue) -> Command {
        Command::request(code)
            .field("consumerGroup", &self.group_name)
            .field("topic", &queue.topic)
            .field("queueId", queue.id)
    }
}
