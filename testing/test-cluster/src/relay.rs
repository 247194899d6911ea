//! A TCP relay between one application and a cluster. It can drop connections silently, as a NAT gateway does.
//!
//! The application gets the relay's address of the name server. The relay replaces the brokers' addresses in routes
//! with its own, so no server needs a setting and the test needs no root.

mod trace;

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use remoting::Command;
use remoting::frame::{self, DEFAULT_MAX_FRAME, Split};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use self::trace::{Sender, Trace};

const READ_BYTES: usize = 16 * 1024;

/// Dropping a relay closes all its connections. It has its own thread, so a test that blocks does not delay it.
pub struct Relay {
    name: String,
    runtime: Option<Runtime>,
    log: Arc<File>,
    silence: watch::Sender<()>,
}

#[derive(Clone)]
enum Protocol {
    /// Remoting frames, in whose bodies each first address is replaced with the second.
    Remoting(Arc<[(String, String)]>),
    Opaque,
}

impl Relay {
    /// Creates a relay without a port. It appends the requests that decide who consumes a queue to the file `log`.
    pub fn new(name: &str, log: &Path) -> Relay {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let log = Arc::new(File::options().create(true).append(true).open(log).unwrap());
        Relay { name: name.to_owned(), runtime: Some(runtime), log, silence: watch::Sender::new(()) }
    }

    /// Relays a name server and its brokers, and returns the address for `namesrvAddr`.
    pub fn relay_cluster(&self, name_server: SocketAddr, brokers: &[SocketAddr]) -> SocketAddr {
        let relay_broker = |(number, broker): (usize, &SocketAddr)| {
            let own = self.listen(&format!("broker-{number}"), *broker, Protocol::Remoting(Arc::new([])));
            (format!("\"{broker}\""), format!("\"{own}\""))
        };
        self.listen("namesrv", name_server, Protocol::Remoting(brokers.iter().enumerate().map(relay_broker).collect()))
    }

    /// Relays the bytes of any protocol, and returns the address for clients.
    pub fn relay_port(&self, server: SocketAddr) -> SocketAddr {
        self.listen("proxy", server, Protocol::Opaque)
    }

    /// Makes all open connections silent for ever. Neither side learns that the other has closed. New connections work.
    pub fn silence_connections(&self) {
        self.silence.send_replace(());
    }

    fn listen(&self, server_name: &str, server: SocketAddr, protocol: Protocol) -> SocketAddr {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let addr = listener.local_addr().unwrap();
        let name = format!("{} {server_name}", self.name);
        let log = self.log.clone();
        let silence = self.silence.clone();
        self.runtime.as_ref().expect("a runtime").spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            while let Ok((client, peer)) = listener.accept().await {
                let trace = Trace::new(format!("{name} :{}", peer.port()), log.clone());
                tokio::spawn(serve(client, server, protocol.clone(), trace, silence.subscribe()));
            }
        });
        addr
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

async fn serve(
    mut client: TcpStream,
    server: SocketAddr,
    protocol: Protocol,
    trace: Trace,
    mut silence: watch::Receiver<()>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    trace.write("connected");
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let both_directions = async {
        tokio::join!(
            forward(Sender::Client, from_client, to_server, &protocol, &trace),
            forward(Sender::Server, from_server, to_client, &protocol, &trace),
        )
    };
    tokio::select! {
        biased;
        _ = silence.changed() => {
            trace.write("silenced");
            std::future::pending().await
        }
        _ = both_directions => Ok(()),
    }
}

/// Forwards one direction until its sender closes the connection.
async fn forward(sender: Sender, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, protocol: &Protocol, trace: &Trace) {
    let mut bytes = BytesMut::with_capacity(READ_BYTES);
    while from.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
        let output = match protocol {
            Protocol::Remoting(addresses) => take_frames(&mut bytes, addresses, |frame| trace.observe(sender, frame)),
            Protocol::Opaque => bytes.split().to_vec(),
        };
        // If the receiver is gone, the other direction notices it.
        _ = to.write_all(&output).await;
        bytes.reserve(READ_BYTES);
    }
    trace.write(&format!("closed by the {sender:?}"));
    _ = to.shutdown().await;
}

/// Removes the complete frames from `bytes`, and returns them with the addresses replaced.
fn take_frames(bytes: &mut BytesMut, addresses: &[(String, String)], observe: impl Fn(&Command)) -> Vec<u8> {
    let mut output = Vec::new();
    while let Split::Frame { total, header, serialize, body } = frame::split(bytes, DEFAULT_MAX_FRAME).unwrap() {
        let command = Command::decode(serialize, header, Bytes::copy_from_slice(body)).unwrap();
        observe(&command);
        let frame = bytes.split_to(total);
        match str::from_utf8(&command.body) {
            Ok(body) if addresses.iter().any(|(old, _)| body.contains(old)) => {
                let body = addresses.iter().fold(body.to_owned(), |body, (old, new)| body.replace(old, new));
                command.body(body).encode(serialize, &mut output);
            }
            _ => output.extend_from_slice(&frame),
        }
    }
    output
}
