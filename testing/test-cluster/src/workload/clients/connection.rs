//! A remoting connection with concurrent calls. Unlike `remoting::client` it never reconnects, so that a session
//! notices every restart.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use remoting::frame::{self, Split};
use remoting::wire::FLAG_ONEWAY;
use remoting::{Command, RequestCode, SerializeType};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::HEARTBEAT_INTERVAL;
use crate::workload::settings::Credentials;
use crate::{ADMIN, requests};

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);
const MAX_FRAME_SIZE: usize = 64 << 20;
const MAX_QUEUED_CHECKS: usize = 1024;

/// The calls that wait for a response, by opaque; `None` once the connection is closed.
struct Calls(parking_lot::Mutex<Option<HashMap<i32, oneshot::Sender<Command>>>>);

/// A remoting connection whose failures are results, as the clients of a fault test need it.
pub struct Connection {
    writer: Mutex<OwnedWriteHalf>,
    calls: Arc<Calls>,
    checks: Mutex<mpsc::Receiver<Command>>,
    opaque: AtomicI32,
    reader: AbortHandle,
    user: Option<Credentials>,
    limit: Duration,
}

impl Connection {
    /// Connects as [`ADMIN`], with a long timeout.
    pub async fn open_as_admin(address: SocketAddr) -> io::Result<Connection> {
        Connection::open(address, Some(ADMIN), REQUEST_TIMEOUT).await
    }

    /// Connects. `limit` is the timeout for that and for each call, in addition to its long polling.
    pub async fn open(address: SocketAddr, user: Option<Credentials>, limit: Duration) -> io::Result<Connection> {
        let socket = timeout(limit, TcpStream::connect(address)).await??;
        socket.set_nodelay(true)?;
        let (reader, writer) = socket.into_split();
        let calls = Arc::new(Calls(parking_lot::Mutex::new(Some(HashMap::new()))));
        let (sender, checks) = mpsc::channel(MAX_QUEUED_CHECKS);
        let waiting = calls.clone();
        let reader = tokio::spawn(async move {
            // The calls report that the connection is closed.
            _ = read(reader, &waiting, &sender).await;
            waiting.0.lock().take();
        });
        let reader = reader.abort_handle();
        Ok(Connection { writer: writer.into(), calls, checks: checks.into(), opaque: 0.into(), reader, user, limit })
    }

    /// Returns the response, whatever its code.
    pub async fn call(&self, request: Command) -> io::Result<Command> {
        self.call_all(vec![request]).await.remove(0)
    }

    /// Sends the requests in one write, and returns their results in the same order.
    pub async fn call_all(&self, requests: Vec<Command>) -> Vec<io::Result<Command>> {
        let mut bytes = Vec::new();
        let mut pending = Vec::new();
        for mut request in requests {
            request.opaque = self.opaque.fetch_add(1, Ordering::Relaxed);
            let (sender, response) = oneshot::channel();
            if let Some(calls) = &mut *self.calls.0.lock() {
                calls.insert(request.opaque, sender);
            }
            pending.push((Instant::now() + self.limit + polling_time(&request), response));
            bytes.append(&mut encode(self.user, request));
        }
        // After a failed write, responses to its first part may still arrive. The other calls fail by themselves.
        _ = self.write(&bytes).await;
        let mut results = Vec::new();
        for (deadline, response) in pending {
            let response = timeout_at(deadline, response).await.map_err(io::Error::from);
            results.push(response.and_then(|response| response.map_err(|_| ErrorKind::ConnectionAborted.into())));
        }
        results
    }

    /// Returns the response if it is a success.
    pub async fn require(&self, request: Command) -> io::Result<Command> {
        let response = self.call(request).await?;
        if response.code == 0 { Ok(response) } else { Err(rejection(&response)) }
    }

    pub(super) async fn oneway(&self, request: Command) -> io::Result<()> {
        self.write(&encode(self.user, Command { flag: FLAG_ONEWAY, ..request })).await
    }

    /// Sends a heartbeat periodically, beginning after one interval.
    pub(super) async fn keep_alive(&self, heartbeat: &Value) -> io::Result<()> {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            self.heartbeat(heartbeat).await?;
        }
    }

    pub(super) async fn heartbeat(&self, body: &Value) -> io::Result<()> {
        self.require(Command::request(RequestCode::HEART_BEAT).body(body.to_string())).await.map(drop)
    }

    /// Waits for a transaction check; `None` once the connection is closed.
    pub(super) async fn next_check(&self) -> Option<Command> {
        self.checks.lock().await.recv().await
    }

    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        timeout(self.limit, async { self.writer.lock().await.write_all(bytes).await }).await?
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Returns the frame of a request, which is signed if there is a user.
pub(super) fn encode(user: Option<Credentials>, request: Command) -> Vec<u8> {
    let request = if let Some(user) = user { requests::signed(user, request) } else { request };
    let mut bytes = Vec::new();
    request.encode(SerializeType::Json, &mut bytes);
    bytes
}

fn polling_time(request: &Command) -> Duration {
    let millis = request.get("pollTime").or(request.get("suspendTimeoutMillis"));
    Duration::from_millis(millis.and_then(|millis| millis.parse().ok()).unwrap_or(0))
}

pub(super) fn rejection(response: &Command) -> io::Error {
    io::Error::other(format!("code {}: {}", response.code, response.remark.as_deref().unwrap_or_default()))
}

/// Returns a numeric field of a response.
pub(super) fn number(response: &Command, name: &str) -> io::Result<i64> {
    let value = response.get(name).and_then(|value| value.parse().ok());
    value.ok_or_else(|| io::Error::other(format!("a response without {name}")))
}

async fn read(mut socket: OwnedReadHalf, calls: &Calls, checks: &mpsc::Sender<Command>) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        while let Split::Frame { total, header, serialize, body } =
            frame::split(&buffer, MAX_FRAME_SIZE).map_err(io::Error::other)?
        {
            let command = Command::decode(serialize, header, Bytes::copy_from_slice(body)).map_err(io::Error::other)?;
            buffer.advance(total);
            if command.is_response() {
                if let Some(call) = calls.0.lock().as_mut().and_then(|calls| calls.remove(&command.opaque)) {
                    _ = call.send(command);
                }
            } else if command.code == RequestCode::CHECK_TRANSACTION_STATE.0 {
                // The broker repeats a check that is dropped.
                _ = checks.try_send(command);
            }
        }
        buffer.reserve(16 << 10);
        if socket.read_buf(&mut buffer).await? == 0 {
            return Ok(());
        }
    }
}
