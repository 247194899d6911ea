//! One connection. It reads only while a caller waits for a frame, so a test can be a slow reader.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicI32, Ordering};

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use remoting::Command;
use remoting::frame::{self, DEFAULT_MAX_FRAME, Split};
use rustix::net::{Shutdown, shutdown};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Notify;

const READ_BYTES: usize = 16 * 1024;
/// Lower numbers are left to frames that a test encodes itself.
const FIRST_OPAQUE: i32 = 101;

pub(super) struct Connection {
    stream: TcpStream,
    /// Held while a frame is written.
    writing: tokio::sync::Mutex<()>,
    inbox: Mutex<Inbox>,
    /// Notified after each read, whose frames may be for other callers.
    has_read: Notify,
    next_opaque: AtomicI32,
}

#[derive(Default)]
struct Inbox {
    bytes: BytesMut,
    frames: VecDeque<Command>,
}

impl Connection {
    pub(super) async fn open(socket: TcpSocket, addr: SocketAddr) -> io::Result<Connection> {
        let stream = socket.connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream,
            writing: tokio::sync::Mutex::new(()),
            inbox: Mutex::default(),
            has_read: Notify::new(),
            next_opaque: AtomicI32::new(FIRST_OPAQUE),
        })
    }

    pub(super) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    pub(super) fn next_opaque(&self) -> i32 {
        self.next_opaque.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) async fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        while !bytes.is_empty() {
            self.stream.writable().await?;
            match self.stream.try_write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Waits for the first frame that is `wanted`, and keeps the others.
    pub(super) async fn take(&self, wanted: impl Fn(&Command) -> bool) -> io::Result<Command> {
        loop {
            let mut has_read = pin!(self.has_read.notified());
            has_read.as_mut().enable();
            if let Some(frame) = self.try_take(&wanted)? {
                return Ok(frame);
            }
            tokio::select! {
                () = has_read => {}
                readable = self.stream.readable() => readable?,
            }
        }
    }

    /// Returns the first frame that is `wanted` among those that have arrived.
    pub(super) fn try_take(&self, wanted: impl Fn(&Command) -> bool) -> io::Result<Option<Command>> {
        let Inbox { bytes, frames } = &mut *self.inbox.lock();
        loop {
            if let Some(index) = frames.iter().position(&wanted) {
                return Ok(frames.remove(index));
            }
            bytes.reserve(READ_BYTES);
            match self.stream.try_read_buf(bytes) {
                Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")),
                Ok(_) => self.has_read.notify_waiters(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error),
            }
            while let Split::Frame { total, header, serialize, body } = frame::split(bytes, DEFAULT_MAX_FRAME).unwrap()
            {
                frames.push_back(Command::decode(serialize, header, Bytes::copy_from_slice(body)).unwrap());
                bytes.advance(total);
            }
        }
    }

    /// Whether the server is known to have closed the connection.
    pub(super) fn is_closed(&self) -> bool {
        self.try_take(|_| false).is_err()
    }

    /// Closes the connection, which fails the calls that wait on it.
    pub(super) fn close(&self) {
        // It fails if the server was first.
        let _ = shutdown(&self.stream, Shutdown::Both);
    }
}
