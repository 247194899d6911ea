//! Short-lived clients that stall or vanish. They have groups of their own, and must leave nothing behind.

use std::io;
use std::time::Duration;

use grpc::proto::ClientType;
use remoting::{Command, RequestCode};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::connection::{Connection, encode, number};
use super::grpc_session::Session;
use super::{Workload, pull, spawn};
use crate::workload::FlowKind;
use crate::workload::flows::Filter;

pub(super) const GROUP: &str = "Nuisance";
pub(super) const GRPC_GROUP: &str = "GrpcNuisance";
/// Their responses are more than the sockets and the broker's limit for unread responses hold.
const UNREAD_PULLS: usize = 200;

pub(super) fn spawn_all(workload: &'static Workload) {
    spawn(workload, "the client that does not read".to_owned(), async || stop_reading(workload).await);
    spawn(workload, "the client that stops in a frame".to_owned(), async || stop_writing(workload).await);
    spawn(workload, "the vanishing remoting client".to_owned(), async || vanish_in_pull(workload).await);
    spawn(workload, "the vanishing gRPC client".to_owned(), async || vanish_in_receive(workload).await);
}

async fn stop_reading(workload: &Workload) -> io::Result<()> {
    let topic = topic_of(workload, FlowKind::Batch);
    let offset = queue_offset(&workload.connect().await?, RequestCode::GET_MIN_OFFSET, &topic).await?;
    let mut socket = TcpStream::connect(workload.broker().await?).await?;
    let pull = encode(workload.settings.user, pull::request(GROUP, &topic, 0, offset, Filter::All, Duration::ZERO));
    socket.write_all(&pull.repeat(UNREAD_PULLS)).await?;
    pause(workload, 40).await;
    Ok(())
}

async fn stop_writing(workload: &Workload) -> io::Result<()> {
    let mut socket = TcpStream::connect(workload.broker().await?).await?;
    let frame = encode(workload.settings.user, Command::request(RequestCode::SEND_MESSAGE_V2).body(vec![0; 256 << 10]));
    socket.write_all(&frame[..workload.random(1..frame.len() as u64) as usize]).await?;
    pause(workload, 20).await;
    Ok(())
}

/// Joins a group, and leaves long polls on a queue that rarely gets a message.
async fn vanish_in_pull(workload: &Workload) -> io::Result<()> {
    let Some(flow) = workload.flows.iter().find(|flow| flow.topics > 1) else { return Ok(()) };
    let topic = flow.topic(workload.random(0..flow.topics));
    let connection = workload.connect().await?;
    let topics = std::iter::once(&*topic);
    connection.heartbeat(&pull::heartbeat(&workload.new_client_id(), GROUP, "CLUSTERING", topics, Filter::Sql)).await?;
    let end = queue_offset(&connection, RequestCode::GET_MAX_OFFSET, &topic).await?;
    let pull = connection.call(pull::request(GROUP, &topic, 0, end, Filter::Sql, Duration::from_mins(1)));
    tokio::select! {
        response = pull => response.map(drop),
        () = pause(workload, 1) => Ok(()),
    }
}

/// Receives with automatic renewal, and acknowledges nothing.
async fn vanish_in_receive(workload: &Workload) -> io::Result<()> {
    let Some(flow) = workload.flows.iter().find(|flow| flow.topics > 1) else { return Ok(()) };
    let subscription = Some((GRPC_GROUP, Filter::All));
    let (session, _telemetry) = Session::open(workload, ClientType::PushConsumer, &flow.topic(0), subscription).await?;
    let _call = session.receive().await?;
    pause(workload, 2).await;
    Ok(())
}

fn topic_of(workload: &Workload, kind: FlowKind) -> String {
    workload.flows.iter().find(|flow| flow.kind == kind).expect("a flow of each kind").topic(0)
}

async fn queue_offset(connection: &Connection, code: RequestCode, topic: &str) -> io::Result<i64> {
    number(&connection.require(Command::request(code).field("topic", topic).field("queueId", 0)).await?, "offset")
}

async fn pause(workload: &Workload, max_seconds: u64) {
    sleep(Duration::from_millis(workload.random(0..max_seconds * 1000))).await;
}
