//! gRPC producers. They never repeat a send, so a second copy is the broker's fault.

use std::io;
use std::time::SystemTime;

use grpc::proto::telemetry_command::Command;
use grpc::proto::{self, ClientType, Code, MessageType, TransactionResolution, TransactionSource};
use grpc_client::Call;

use super::grpc_session::{Session, lite_topic, require};
use crate::workload::{FlowKind, Resolution, SendId, SendOutcome, Workload};

pub(super) async fn run(workload: &Workload, flow: usize) -> io::Result<()> {
    let (session, telemetry) =
        Session::open(workload, ClientType::Producer, &workload.flows[flow].topic(0), None).await?;
    // Neither of the others ends the session, which would leave a send without an outcome.
    let background = async {
        _ = tokio::join!(session.keep_alive(), respond_to_checks(workload, &session, telemetry));
        std::future::pending().await
    };
    tokio::select! {
        result = produce(workload, flow, &session) => result,
        result = background => result,
    }
}

async fn produce(workload: &Workload, flow: usize, session: &Session) -> io::Result<()> {
    let settings = &workload.flows[flow];
    let mut pace = tokio::time::interval(workload.send_interval(flow));
    loop {
        pace.tick().await;
        let ids = workload.begin_send(flow);
        let Some(&first) = ids.first() else { continue };
        let request =
            proto::SendMessageRequest { messages: ids.iter().map(|id| message(workload, session, *id)).collect() };
        let response = session.call::<proto::SendMessageResponse>("SendMessage", &request).await;
        let status = response.as_ref().ok().and_then(|response| response.status.as_ref());
        let outcome = status.map_or(SendOutcome::Unknown, outcome);
        let resolution = workload.end_send(&ids, outcome).filter(|_| !first.awaits_check());
        let mut response = response?;
        let mut result = require(response.status);
        if let Some((resolution, entry)) = resolution.zip(response.entries.pop()) {
            result = end_transaction(session, first, entry.transaction_id, resolution, TransactionSource::SourceClient)
                .await;
        }
        result.unwrap_or_else(|error| workload.error(settings.name, &error));
    }
}

fn outcome(status: &proto::Status) -> SendOutcome {
    match status.code() {
        Code::Ok => SendOutcome::Acked,
        Code::MultipleResults
        | Code::ProxyTimeout
        | Code::MasterPersistenceTimeout
        | Code::SlavePersistenceTimeout
        | Code::HaNotAvailable => SendOutcome::Unknown,
        // Without the code of a broker's response, a replica has lost its connection to the master during the call.
        Code::InternalServerError if !status.message.starts_with("CODE: ") => SendOutcome::Unknown,
        _ => SendOutcome::Void,
    }
}

async fn respond_to_checks(workload: &Workload, session: &Session, mut telemetry: Call) {
    while let Ok(Some(command)) = telemetry.message::<proto::TelemetryCommand>().await {
        if let Some(Command::RecoverOrphanedTransactionCommand(check)) = command.command
            && let Some(id) = check.message.and_then(|message| SendId::of_body(&message.body))
            && let Some(resolution) = workload.resolution(id)
            && let Err(error) =
                end_transaction(session, id, check.transaction_id, resolution, TransactionSource::SourceServerCheck)
                    .await
        {
            workload.error(workload.flows[id.flow].name, &error);
        }
    }
}

async fn end_transaction(
    session: &Session,
    id: SendId,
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

fn message(workload: &Workload, session: &Session, id: SendId) -> proto::Message {
    let flow = &workload.flows[id.flow];
    let (now, key) = (SystemTime::now(), flow.key(id.number));
    let message_type = match flow.kind {
        FlowKind::Normal | FlowKind::Batch | FlowKind::Oneway => MessageType::Normal,
        FlowKind::Fifo => MessageType::Fifo,
        FlowKind::Delayed | FlowKind::Scheduled => MessageType::Delay,
        FlowKind::Transaction => MessageType::Transaction,
        FlowKind::Lite => MessageType::Lite,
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
        body: id.body(workload.settings.max_padding).into(),
    }
}
