//! What monitoring does: scrapes the metrics, and asks for the broker's status and a group's consumer lag.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use remoting::{Command, RequestCode};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::connection::{Connection, REQUEST_TIMEOUT};
use crate::workload::Workload;

const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);

pub(super) async fn run(workload: &Workload, metrics: SocketAddr) -> io::Result<()> {
    sleep(SCRAPE_INTERVAL).await;
    let mut socket = TcpStream::connect(metrics).await?;
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    timeout(REQUEST_TIMEOUT, tokio::io::copy(&mut socket, &mut tokio::io::sink())).await??;

    let connection = Connection::open_as_admin(workload.broker().await?).await?;
    connection.require(Command::request(RequestCode::GET_BROKER_RUNTIME_INFO)).await?;
    let flow = &workload.flows[workload.random(0..workload.flows.len() as u64) as usize];
    let lag = Command::request(RequestCode::GET_CONSUME_STATS).field("consumerGroup", flow.group_name(0));
    connection.require(lag).await.map(drop)
}
