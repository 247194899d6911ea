//! What monitoring does: scrapes the metrics, and asks for the broker's status and a group's consumer lag.

use std::io;
use std::time::Duration;

use remoting::{Command, RequestCode};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::Context;
use super::connection::{Connection, REQUEST_TIMEOUT};

const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);

pub async fn run(context: &Context) -> io::Result<()> {
    sleep(SCRAPE_INTERVAL).await;
    let mut socket = TcpStream::connect(context.addresses.metrics).await?;
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    timeout(REQUEST_TIMEOUT, tokio::io::copy(&mut socket, &mut tokio::io::sink())).await??;

    let connection = Connection::open_as_admin(context.addresses.broker).await?;
    connection.require(Command::request(RequestCode::GET_BROKER_RUNTIME_INFO)).await?;
    let flow = &context.flows[context.random(0..context.flows.len() as u64) as usize];
    let lag = Command::request(RequestCode::GET_CONSUME_STATS).field("consumerGroup", flow.group_name(0));
    connection.require(lag).await.map(drop)
}
