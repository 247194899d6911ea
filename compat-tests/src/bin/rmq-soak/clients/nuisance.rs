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
use super::{APPLICATION, Context, pull, spawn};
use crate::flows::{Filter, Kind};

pub(super) const GROUP: &str = "Nuisance";
pub(super) const GRPC_GROUP: &str = "GrpcNuisance";
/// Their responses are more than the sockets and the broker's limit for unread responses hold.
const UNREAD_PULLS: usize = 200;

pub fn spawn_all(context: &'static Context) {
    spawn(context, "the client that does not read".to_owned(), async || stop_reading(context).await);
    spawn(context, "the client that stops in a frame".to_owned(), async || stop_writing(context).await);
    spawn(context, "the vanishing remoting client".to_owned(), async || vanish_in_pull(context).await);
    spawn(context, "the vanishing gRPC client".to_owned(), async || vanish_in_receive(context).await);
}

async fn stop_reading(context: &Context) -> io::Result<()> {
    let topic = topic_of(context, Kind::Batch);
    let offset =
        queue_offset(&Connection::open(context.addresses.broker).await?, RequestCode::GET_MIN_OFFSET, &topic).await?;
    let mut socket = TcpStream::connect(context.addresses.broker).await?;
    let pull = encode(APPLICATION, pull::request(GROUP, &topic, 0, offset, Filter::All, Duration::ZERO));
    socket.write_all(&pull.repeat(UNREAD_PULLS)).await?;
    pause(context, 40).await;
    Ok(())
}

async fn stop_writing(context: &Context) -> io::Result<()> {
    let mut socket = TcpStream::connect(context.addresses.broker).await?;
    let frame = encode(APPLICATION, Command::request(RequestCode::SEND_MESSAGE_V2).body(vec![0; 256 << 10]));
    socket.write_all(&frame[..context.random(1..frame.len() as u64) as usize]).await?;
    pause(context, 20).await;
    Ok(())
}

/// Joins a group, and leaves long polls on a queue that rarely gets a message.
async fn vanish_in_pull(context: &Context) -> io::Result<()> {
    let Some(flow) = context.flows.iter().find(|flow| flow.topics > 1) else { return Ok(()) };
    let topic = flow.topic(context.random(0..flow.topics));
    let connection = Connection::open(context.addresses.broker).await?;
    let topics = std::iter::once(&*topic);
    connection.heartbeat(&pull::heartbeat(&context.new_client_id(), GROUP, "CLUSTERING", topics, Filter::Sql)).await?;
    let end = queue_offset(&connection, RequestCode::GET_MAX_OFFSET, &topic).await?;
    let pull = connection.call(pull::request(GROUP, &topic, 0, end, Filter::Sql, Duration::from_mins(1)));
    tokio::select! {
        response = pull => response.map(drop),
        () = pause(context, 1) => Ok(()),
    }
}

/// Receives with automatic renewal, and acknowledges nothing.
async fn vanish_in_receive(context: &Context) -> io::Result<()> {
    let Some(flow) = context.flows.iter().find(|flow| flow.topics > 1) else { return Ok(()) };
    let subscription = Some((GRPC_GROUP, Filter::All));
    let (session, _telemetry) = Session::open(context, ClientType::PushConsumer, &flow.topic(0), subscription).await?;
    let _call = session.receive().await?;
    pause(context, 2).await;
    Ok(())
}

fn topic_of(context: &Context, kind: Kind) -> String {
    context.flows.iter().find(|flow| flow.kind == kind).expect("a flow of each kind").topic(0)
}

async fn queue_offset(connection: &Connection, code: RequestCode, topic: &str) -> io::Result<i64> {
    number(&connection.require(Command::request(code).field("topic", topic).field("queueId", 0)).await?, "offset")
}

async fn pause(context: &Context, max_seconds: u64) {
    sleep(Duration::from_millis(context.random(0..max_seconds * 1000))).await;
}
