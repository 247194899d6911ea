//! The two directions of a replication connection, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use remoting::tls::STREAM_BUFFER_BYTES;
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) struct Link {
    pub(super) reader: LinkReader,
    pub(super) writer: LinkWriter,
}

impl Link {
    pub(super) fn plain(stream: TcpStream) -> Link {
        let (reader, writer) = stream.into_split();
        Link { reader: LinkReader(Box::pin(reader)), writer: LinkWriter { stream: Box::pin(writer), plaintext: None } }
    }

    pub(super) fn encrypted(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Link {
        let (reader, writer) = tokio::io::split(stream);
        let writer = LinkWriter { stream: Box::pin(writer), plaintext: Some(Vec::new()) };
        Link { reader: LinkReader(Box::pin(reader)), writer }
    }
}

pub(super) struct LinkReader(Pin<Box<dyn AsyncRead + Send>>);

impl LinkReader {
    /// Returns 0 if the peer has closed the connection. A cancelled call loses no bytes.
    pub(super) async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer).await {
            // Brokers send no TLS alert before they close, because the frames have lengths.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            result => result,
        }
    }

    pub(super) async fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact(buffer).await.map(drop)
    }
}

pub(super) struct LinkWriter {
    stream: Pin<Box<dyn AsyncWrite + Send>>,
    /// Mapped bytes are copied to this buffer before they are encrypted. It is `None` without TLS.
    plaintext: Option<Vec<u8>>,
}

impl LinkWriter {
    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Writes the beginning of `parts`, which may lie in mapped files, and returns its length.
    ///
    /// The store replaces a page that this process cannot read with zeros, and these must not reach a replica. So
    /// `check_files` runs between the copy of the parts and their encryption.
    pub(super) fn poll_write_mapped(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
        check_files: impl FnOnce() -> io::Result<()>,
    ) -> Poll<io::Result<usize>> {
        let Some(plaintext) = &mut self.plaintext else {
            let written = ready!(self.stream.as_mut().poll_write_vectored(cx, parts));
            if written.as_ref().is_err_and(|error| Errno::from_io_error(error) == Some(Errno::FAULT)) {
                // The kernel could not read a page. Our own read makes the store mark the file as corrupt, so that the
                // next connection gets no data from it.
                parts.iter().for_each(|part| _ = std::hint::black_box(part.to_vec()));
            }
            return Poll::Ready(written);
        };
        ready!(self.stream.as_mut().poll_flush(cx))?;
        plaintext.clear();
        for part in parts {
            plaintext.extend_from_slice(&part[..part.len().min(STREAM_BUFFER_BYTES - plaintext.len())]);
        }
        check_files()?;
        self.stream.as_mut().poll_write(cx, plaintext)
    }

    /// Writes the encrypted bytes that the socket has not accepted yet.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(cx)
    }
}
