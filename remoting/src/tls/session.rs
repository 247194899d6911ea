//! The encryption of one connection, without its socket.

use std::io::{self, BufRead, Write};

use bytes::BytesMut;
use rustls::{Connection, Error};

/// The state of one side of an encrypted connection.
pub(crate) struct Session(Connection);

/// The state of the connection after some bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The handshake needs more bytes.
    Handshake,
    /// Requests can come.
    Open,
    /// The peer sends nothing more.
    Closed,
}

impl Session {
    pub(super) fn new(mut connection: Connection) -> Session {
        // The connection's backlog has a limit of its own.
        connection.set_buffer_limit(None);
        Session(connection)
    }

    /// Takes bytes from the peer and appends what they say to `plain`. Appends to `answers` what the peer must get,
    /// also after an error.
    ///
    /// # Errors
    /// The peer breaks the rules, or its certificate is refused; the connection cannot be used any more.
    pub(crate) fn receive(
        &mut self,
        mut bytes: &[u8],
        plain: &mut BytesMut,
        answers: &mut Vec<u8>,
    ) -> Result<Progress, Error> {
        while !bytes.is_empty() {
            self.0.read_tls(&mut bytes).map_err(|error| Error::General(error.to_string()))?;
            let state = self.0.process_new_packets();
            self.take_records(answers);
            let state = state?;
            let mut left = state.plaintext_bytes_to_read();
            let mut reader = self.0.reader();
            while left > 0 {
                let part = reader.fill_buf().map_err(|error| Error::General(error.to_string()))?;
                let len = part.len();
                plain.extend_from_slice(part);
                reader.consume(len);
                left -= len;
            }
            if state.peer_has_closed() {
                return Ok(Progress::Closed);
            }
        }
        Ok(if self.is_handshaking() { Progress::Handshake } else { Progress::Open })
    }

    /// Returns the records with the encrypted `bytes`. Before the end of the handshake the bytes are kept, and leave
    /// with its last answer.
    pub(crate) fn encrypt(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.0.writer().write_all(bytes)?;
        let mut records = Vec::with_capacity(bytes.len() + 64 * (bytes.len() / (16 * 1024) + 1));
        self.take_records(&mut records);
        Ok(records)
    }

    pub(crate) fn has_peer_certificate(&self) -> bool {
        self.0.peer_certificates().is_some_and(|chain| !chain.is_empty())
    }

    /// Whether the handshake is unfinished.
    pub(crate) fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    /// Appends what the peer must get.
    pub(super) fn take_records(&mut self, out: &mut Vec<u8>) {
        // Writing to memory cannot fail.
        while self.0.wants_write() && self.0.write_tls(out).is_ok() {}
    }
}
