//! The plain bytes between a connection's task and the HTTP/2 handler that it polls.
//!
//! No waker is stored: the task polls the handler after each read and each write of the socket.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The output is written to the socket once it has this many bytes.
const MAX_OUTPUT: usize = 256 * 1024;

/// The bytes of an HTTP/2 connection, from its preface on. Only the handler's own future may use it. All that one poll
/// of that future writes goes to the socket together.
pub struct Pipe(Arc<Mutex<Buffers>>);

#[derive(Default)]
struct Buffers {
    input: BytesMut,
    output: Vec<u8>,
    flow: Flow,
}

/// Says whether the handler can read and write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Flow {
    #[default]
    Open,
    /// The peer does not read its responses. The calls continue, because one may hold something that other connections wait for.
    Paused,
}

impl Pipe {
    /// Returns both ends.
    pub(crate) fn pair() -> (Pipe, Pipe) {
        let buffers = Arc::<Mutex<Buffers>>::default();
        (Pipe(buffers.clone()), Pipe(buffers))
    }

    /// Adds received bytes.
    pub(crate) fn feed(&self, bytes: &[u8]) {
        self.0.lock().input.extend_from_slice(bytes);
    }

    /// Returns the number of bytes that the handler has not read.
    pub(crate) fn unread(&self) -> usize {
        self.0.lock().input.len()
    }

    /// Appends to `output` what `poll` writes, so that an idle connection needs no buffer.
    pub(crate) fn collect<R>(&self, flow: Flow, output: &mut Vec<u8>, poll: impl FnOnce() -> R) -> R {
        let mut buffers = self.0.lock();
        buffers.flow = flow;
        std::mem::swap(&mut buffers.output, output);
        drop(buffers);
        let result = poll();
        std::mem::swap(&mut self.0.lock().output, output);
        result
    }
}

impl AsyncRead for Pipe {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Buffers { input, flow, .. } = &mut *self.0.lock();
        if input.is_empty() || *flow == Flow::Paused {
            return Poll::Pending;
        }
        let len = input.len().min(buffer.remaining());
        buffer.put_slice(&input[..len]);
        input.advance(len);
        if input.is_empty() {
            *input = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Buffers { output, flow, .. } = &mut *self.0.lock();
        if *flow == Flow::Paused {
            return Poll::Pending;
        }
        if output.len() >= MAX_OUTPUT {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let len = bytes.len().min(MAX_OUTPUT);
        output.extend_from_slice(&bytes[..len]);
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
