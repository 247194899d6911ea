//! Remoting producers. They never repeat a send, so a second copy is the broker's fault.

use std::io;

use remoting::{Command, RequestCode, ResponseCode};
use serde_json::json;
use store::record::{MessageId, RecordView};

use super::Context;
use super::connection::{Connection, number, rejection};
use super::context::Resolution;
use crate::checker::Outcome;
use crate::flows::{Flow, Kind, QUEUES_PER_TOPIC};
use crate::message::Id;

const TRANSACTION_PREPARED: i32 = 4;
const TRANSACTION_COMMIT: i32 = 8;
const TRANSACTION_ROLLBACK: i32 = 12;

pub async fn run(context: &Context, flow: usize) -> io::Result<()> {
    let connection = Connection::open(context.addresses.broker).await?;
    let groups = json!([{"groupName": context.flows[flow].name}]);
    let heartbeat = json!({"clientID": context.new_client_id(), "producerDataSet": groups});
    connection.heartbeat(&heartbeat).await?;
    // Neither of the others ends the session, which would leave a send without an outcome.
    let background = async {
        _ = tokio::join!(connection.keep_alive(&heartbeat), respond_to_checks(context, &connection));
        std::future::pending().await
    };
    tokio::select! {
        result = produce(context, flow, &connection) => result,
        result = background => result,
    }
}

/// Sends one request, records its outcome, and ends its transaction.
pub async fn send(context: &Context, connection: &Connection, ids: &[Id], request: Command) -> io::Result<()> {
    let flow = &context.flows[ids[0].flow];
    if flow.kind == Kind::Oneway {
        context.end_send(ids, Outcome::Unknown);
        return connection.oneway(request).await;
    }
    let response = connection.call(request).await;
    let outcome = response.as_ref().map_or(Outcome::Unknown, outcome);
    let resolution = context.end_send(ids, outcome);
    let response = response?;
    if outcome != Outcome::Acked {
        context.error(flow.name, &rejection(&response));
    }
    if let Some(resolution) = resolution {
        let stored = response.get("msgId").and_then(MessageId::parse).ok_or_else(|| io::Error::other("no msgId"))?;
        let end = end_transaction(flow, ids[0], resolution).field("commitLogOffset", stored.phys_offset);
        connection.oneway(end.field("tranStateTableOffset", number(&response, "queueOffset")?)).await?;
    }
    Ok(())
}

fn outcome(response: &Command) -> Outcome {
    let remark = response.remark.as_deref().unwrap_or_default();
    match ResponseCode(response.code) {
        ResponseCode::SUCCESS => Outcome::Acked,
        ResponseCode::FLUSH_DISK_TIMEOUT | ResponseCode::FLUSH_SLAVE_TIMEOUT | ResponseCode::SLAVE_NOT_AVAILABLE => {
            Outcome::Unknown
        }
        ResponseCode::SYSTEM_ERROR if remark.starts_with("the master may have stored") => Outcome::Unknown,
        _ => Outcome::Void,
    }
}

/// Builds the send of one message, or of a batch.
pub fn request(flow: &Flow, topic: &str, ids: &[Id]) -> Command {
    let (code, properties, body) = match ids {
        [id] => (RequestCode::SEND_MESSAGE_V2, properties(flow, *id), id.body().into_bytes()),
        _ => (RequestCode::SEND_BATCH_MESSAGE, String::new(), batch(flow, ids)),
    };
    Command::request(code)
        .field("a", flow.name)
        .field("b", topic)
        .field("c", "TBW102")
        .field("d", QUEUES_PER_TOPIC)
        .field("e", flow.key(ids[0].number) % QUEUES_PER_TOPIC)
        .field("f", if flow.kind == Kind::Transaction { TRANSACTION_PREPARED } else { 0 })
        .field("g", store::clock::now_millis())
        .field("h", 0)
        .field("i", properties)
        .field("j", 0)
        .field("m", ids.len() > 1)
        .body(body)
}

async fn produce(context: &Context, flow: usize, connection: &Connection) -> io::Result<()> {
    let settings = &context.flows[flow];
    let mut pace = tokio::time::interval(context.send_interval(flow));
    loop {
        pace.tick().await;
        let ids = context.begin_send(flow);
        if let Some(first) = ids.first() {
            send(context, connection, &ids, request(settings, &settings.destination(first.number), &ids)).await?;
        }
    }
}

async fn respond_to_checks(context: &Context, connection: &Connection) -> io::Result<()> {
    while let Some(check) = connection.next_check().await {
        let id = RecordView::parse(&check.body).ok().and_then(|record| Id::of_body(record.body()));
        if let Some((id, resolution)) = id.and_then(|id| Some((id, context.resolution(id)?))) {
            let end = end_transaction(&context.flows[id.flow], id, resolution)
                .field("commitLogOffset", number(&check, "commitLogOffset")?)
                .field("tranStateTableOffset", number(&check, "tranStateTableOffset")?);
            connection.oneway(end.field("fromTransactionCheck", true)).await?;
        }
    }
    Ok(())
}

fn end_transaction(flow: &Flow, id: Id, resolution: Resolution) -> Command {
    let flag = if resolution == Resolution::Commit { TRANSACTION_COMMIT } else { TRANSACTION_ROLLBACK };
    Command::request(RequestCode::END_TRANSACTION)
        .field("producerGroup", flow.name)
        .field("commitOrRollback", flag)
        .field("msgId", id.unique_key())
}

fn properties(flow: &Flow, id: Id) -> String {
    let delay = flow.delay(id.number).as_secs();
    let of_kind = match flow.kind {
        Kind::Delayed => format!("DELAY\u{1}{delay}\u{2}"),
        Kind::Scheduled => format!("TIMER_DELAY_SEC\u{1}{delay}\u{2}"),
        Kind::Transaction => format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}{}\u{2}", flow.name),
        _ => String::new(),
    };
    let (key, tag, digit) = (id.unique_key(), id.tag(), id.digit());
    format!("UNIQ_KEY\u{1}{key}\u{2}TAGS\u{1}{tag}\u{2}digit\u{1}{digit}\u{2}{of_kind}")
}

fn batch(flow: &Flow, ids: &[Id]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for id in ids {
        let (body, properties) = (id.body(), properties(flow, *id));
        bytes.extend(((22 + body.len() + properties.len()) as u32).to_be_bytes());
        // The broker ignores magic, body CRC and flag.
        bytes.extend([0; 12]);
        bytes.extend((body.len() as u32).to_be_bytes());
        bytes.extend(body.as_bytes());
        bytes.extend((properties.len() as u16).to_be_bytes());
        bytes.extend(properties.as_bytes());
    }
    bytes
}
