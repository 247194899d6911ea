//! gRPC producers. They never repeat a send, so a second copy is the broker's fault.

use std::io;
use std::time::SystemTime;

use grpc::proto::telemetry_command::Command;
use grpc::proto::{self, ClientType, Code, MessageType, TransactionResolution, TransactionSource};
use grpc_client::Call;

use super::Context;
use super::context::Resolution;
use super::grpc_session::{Session, lite_topic, require};
use crate::checker::Outcome;
use crate::flows::{Flow, Kind};
use crate::message::Id;

pub async fn run(context: &Context, flow: usize) -> io::Result<()> {
    let (session, telemetry) =
        Session::open(context, ClientType::Producer, &context.flows[flow].topic(0), None).await?;
    // Neither of the others ends the session, which would leave a send without an outcome.
    let background = async {
        _ = tokio::join!(session.keep_alive(), respond_to_checks(context, &session, telemetry));
        std::future::pending().await
    };
    tokio::select! {
        result = produce(context, flow, &session) => result,
        result = background => result,
    }
}

async fn produce(context: &Context, flow: usize, session: &Session) -> io::Result<()> {
    let settings = &context.flows[flow];
    let mut pace = tokio::time::interval(context.send_interval(flow));
    loop {
        pace.tick().await;
        let ids = context.begin_send(flow);
        let Some(&first) = ids.first() else { continue };
        let request =
            proto::SendMessageRequest { messages: ids.iter().map(|id| message(settings, session, *id)).collect() };
        let response = session.call::<proto::SendMessageResponse>("SendMessage", &request).await;
        let status = response.as_ref().ok().and_then(|response| response.status.as_ref());
        let outcome = status.map_or(Outcome::Unknown, outcome);
        let resolution = context.end_send(&ids, outcome);
        let mut response = response?;
        let mut result = require(response.status);
        if let Some((resolution, entry)) = resolution.zip(response.entries.pop()) {
            result = end_transaction(session, first, entry.transaction_id, resolution, TransactionSource::SourceClient)
                .await;
        }
        result.unwrap_or_else(|error| context.error(settings.name, &error));
    }
}

fn outcome(status: &proto::Status) -> Outcome {
    match status.code() {
        Code::Ok => Outcome::Acked,
        Code::MultipleResults
        | Code::ProxyTimeout
        | Code::MasterPersistenceTimeout
        | Code::SlavePersistenceTimeout
        | Code::HaNotAvailable => Outcome::Unknown,
        // Without the code of a broker's response, a replica has lost its connection to the master during the call.
        Code::InternalServerError if !status.message.starts_with("CODE: ") => Outcome::Unknown,
        _ => Outcome::Void,
    }
}

async fn respond_to_checks(context: &Context, session: &Session, mut telemetry: Call) {
    while let Ok(Some(command)) = telemetry.message::<proto::TelemetryCommand>().await {
        if let Some(Command::RecoverOrphanedTransactionCommand(check)) = command.command
            && let Some(id) = check.message.and_then(|message| Id::of_body(&message.body))
            && let Some(resolution) = context.resolution(id)
            && let Err(error) =
                end_transaction(session, id, check.transaction_id, resolution, TransactionSource::SourceServerCheck)
                    .await
        {
            context.error(context.flows[id.flow].name, &error);
        }
    }
}

async fn end_transaction(
    session: &Session,
    id: Id,
    transaction_id: String,
    resolution: Resolution,
    source: TransactionSource,
) -> io::Result<()> {
    let resolution = match resolution {
        Resolution::Commit => TransactionResolution::Commit,
        Resolution::Rollback => TransactionResolution::Rollback,
    };
    let request = proto::EndTransactionRequest {
        topic: session.topic.clone(),
        message_id: id.unique_key(),
        transaction_id,
        resolution: resolution.into(),
        source: source.into(),
        ..Default::default()
    };
    require(session.call::<proto::EndTransactionResponse>("EndTransaction", &request).await?.status)
}

fn message(flow: &Flow, session: &Session, id: Id) -> proto::Message {
    let (now, key) = (SystemTime::now(), flow.key(id.number));
    let message_type = match flow.kind {
        Kind::Normal | Kind::Batch | Kind::Oneway => MessageType::Normal,
        Kind::Fifo => MessageType::Fifo,
        Kind::Delayed | Kind::Scheduled => MessageType::Delay,
        Kind::Transaction => MessageType::Transaction,
        Kind::Lite => MessageType::Lite,
    };
    let properties = proto::SystemProperties {
        tag: Some(id.tag().to_owned()),
        message_id: id.unique_key(),
        body_encoding: proto::Encoding::Identity.into(),
        message_type: message_type.into(),
        born_timestamp: Some(now.into()),
        message_group: (message_type == MessageType::Fifo).then(|| key.to_string()),
        lite_topic: (message_type == MessageType::Lite).then(|| lite_topic(key)),
        delivery_timestamp: (message_type == MessageType::Delay).then(|| (now + flow.delay(id.number)).into()),
        ..Default::default()
    };
    proto::Message {
        topic: session.topic.clone(),
        user_properties: [("digit".to_owned(), id.digit().to_string())].into_iter().collect(),
        system_properties: Some(properties),
        body: id.body().into(),
    }
}
