//! A remoting connection with concurrent calls. Unlike `remoting::client` it never reconnects, so that a session
//! notices every restart.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use auth::{ACCESS_KEY, Password, SIGNATURE, Signed, Signer};
use bytes::{Buf, Bytes, BytesMut};
use compat_tests::harness::servers::ADMIN;
use remoting::frame::{self, Split};
use remoting::wire::FLAG_ONEWAY;
use remoting::{Command, RequestCode, SerializeType};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{sleep, timeout};

use super::{APPLICATION, Credentials, HEARTBEAT_INTERVAL};

/// Includes the time of a long poll.
pub const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);
const MAX_FRAME_SIZE: usize = 64 << 20;
const MAX_QUEUED_CHECKS: usize = 1024;

/// The calls that wait for a response, by opaque; `None` once the connection is closed.
struct Calls(RefCell<Option<HashMap<i32, oneshot::Sender<Command>>>>);

pub struct Connection {
    writer: Mutex<OwnedWriteHalf>,
    calls: Rc<Calls>,
    checks: Mutex<mpsc::Receiver<Command>>,
    opaque: Cell<i32>,
    reader: AbortHandle,
    user: Credentials,
}

impl Connection {
    pub async fn open(address: SocketAddr) -> io::Result<Connection> {
        Connection::open_as(APPLICATION, address).await
    }

    pub async fn open_as_admin(address: SocketAddr) -> io::Result<Connection> {
        Connection::open_as(ADMIN, address).await
    }

    async fn open_as(user: Credentials, address: SocketAddr) -> io::Result<Connection> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let (reader, writer) = socket.into_split();
        let calls = Rc::new(Calls(RefCell::new(Some(HashMap::new()))));
        let (sender, checks) = mpsc::channel(MAX_QUEUED_CHECKS);
        let waiting = calls.clone();
        let reader = spawn_local(async move {
            // The calls report that the connection is closed.
            _ = read(reader, &waiting, &sender).await;
            waiting.0.take();
        });
        let reader = reader.abort_handle();
        Ok(Connection { writer: writer.into(), calls, checks: checks.into(), opaque: Cell::new(0), reader, user })
    }

    /// Returns the response, whatever its code.
    pub async fn call(&self, mut request: Command) -> io::Result<Command> {
        let closed = || io::Error::from(ErrorKind::ConnectionAborted);
        request.opaque = self.opaque.replace(self.opaque.get().wrapping_add(1));
        let (sender, response) = oneshot::channel();
        self.calls.0.borrow_mut().as_mut().ok_or_else(closed)?.insert(request.opaque, sender);
        self.write(&request).await?;
        timeout(REQUEST_TIMEOUT, response).await?.map_err(|_| closed())
    }

    /// Returns the response if it is a success.
    pub async fn require(&self, request: Command) -> io::Result<Command> {
        let response = self.call(request).await?;
        if response.code == 0 { Ok(response) } else { Err(rejection(&response)) }
    }

    pub async fn oneway(&self, request: Command) -> io::Result<()> {
        self.write(&Command { flag: FLAG_ONEWAY, ..request }).await
    }

    /// Sends a heartbeat periodically, beginning after one interval.
    pub async fn keep_alive(&self, heartbeat: &Value) -> io::Result<()> {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            self.heartbeat(heartbeat).await?;
        }
    }

    pub async fn heartbeat(&self, body: &Value) -> io::Result<()> {
        self.require(Command::request(RequestCode::HEART_BEAT).body(body.to_string())).await.map(drop)
    }

    /// Waits for a transaction check; `None` once the connection is closed.
    pub async fn next_check(&self) -> Option<Command> {
        self.checks.lock().await.recv().await
    }

    async fn write(&self, request: &Command) -> io::Result<()> {
        let bytes = encode(self.user, request.clone());
        timeout(REQUEST_TIMEOUT, async { self.writer.lock().await.write_all(&bytes).await }).await?
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Returns the frame of a signed request.
pub fn encode((name, password): Credentials, request: Command) -> Vec<u8> {
    let request = request.field(ACCESS_KEY, name);
    let fields = request.fields.iter().map(|(name, value)| (name, value.as_str()));
    let content = Signed { version: request.version, body: &request.body };
    let signature = Signer::new(name, &Password::new(password)).sign(fields, content);
    let mut bytes = Vec::new();
    request.field(SIGNATURE, signature).encode(SerializeType::Json, &mut bytes);
    bytes
}

pub fn rejection(response: &Command) -> io::Error {
    io::Error::other(format!("code {}: {}", response.code, response.remark.as_deref().unwrap_or_default()))
}

/// Returns a numeric field of a response.
pub fn number(response: &Command, name: &str) -> io::Result<i64> {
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
                if let Some(call) = calls.0.borrow_mut().as_mut().and_then(|calls| calls.remove(&command.opaque)) {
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
