//! A connection that keeps several requests in flight.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use remoting::frame::{self, Split};
use remoting::{Command, SerializeType};

const MAX_FRAME: usize = 64 << 20;

/// A connection to the broker.
pub struct Connection {
    socket: TcpStream,
    buffer: Vec<u8>,
    opaque: i32,
    /// Requests of the broker that arrived before a response.
    requests: Vec<Command>,
}

impl Connection {
    /// Connects.
    ///
    /// # Errors
    /// The error of the system.
    pub fn open(address: &str) -> io::Result<Connection> {
        // The limit keeps a hanging broker from blocking the test.
        Connection::open_within(address, Duration::from_secs(60))
    }

    /// Connects. No call and no answer may take longer than `limit`.
    ///
    /// # Errors
    /// The error of the system.
    pub fn open_within(address: &str, limit: Duration) -> io::Result<Connection> {
        let address = address.parse().map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
        let socket = TcpStream::connect_timeout(&address, limit)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(limit))?;
        Ok(Connection { socket, buffer: Vec::new(), opaque: 0, requests: Vec::new() })
    }

    /// Sends all requests at once, and calls `each` with the number of the request and its answer in the order
    /// of arrival.
    ///
    /// # Errors
    /// The connection closed. The broker may have handled requests without an answer.
    pub fn call_all(&mut self, requests: Vec<Command>, mut each: impl FnMut(usize, Command)) -> io::Result<()> {
        let first = self.opaque;
        let count = requests.len();
        let mut bytes = Vec::new();
        for mut request in requests {
            request.opaque = self.opaque;
            self.opaque += 1;
            request.encode(SerializeType::Json, &mut bytes);
        }
        // If the connection closes during the write, answers to the written part may still arrive, so they are
        // read first.
        let written = self.socket.write_all(&bytes);
        for _ in 0..count {
            let answer = self.answer()?;
            let number = usize::try_from(answer.opaque - first).map_err(|_| io::Error::from(ErrorKind::InvalidData))?;
            each(number, answer);
        }
        written
    }

    /// Sends one request and returns its answer.
    ///
    /// # Errors
    /// The same as [`Connection::call_all`].
    pub fn call(&mut self, request: Command) -> io::Result<Command> {
        let mut answer = None;
        self.call_all(vec![request], |_, command| answer = Some(command))?;
        answer.ok_or_else(|| ErrorKind::UnexpectedEof.into())
    }

    /// Returns the requests that the broker has sent since the last call.
    pub fn take_requests(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.requests)
    }

    fn answer(&mut self) -> io::Result<Command> {
        loop {
            let bad = |error: String| io::Error::new(ErrorKind::InvalidData, error);
            if let Split::Frame { total, header, serialize, body } =
                frame::split(&self.buffer, MAX_FRAME).map_err(|error| bad(error.to_string()))?
            {
                let answer = Command::decode(serialize, header, Bytes::copy_from_slice(body));
                let answer = answer.map_err(|error| bad(error.to_string()))?;
                self.buffer.drain(..total);
                if answer.is_response() {
                    return Ok(answer);
                }
                self.requests.push(answer);
                continue;
            }
            let mut bytes = [0; 64 << 10];
            match self.socket.read(&mut bytes)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => self.buffer.extend_from_slice(&bytes[..count]),
            }
        }
    }
}
