//! The task of a connection after the HTTP/2 preface: it moves bytes between the socket and the handler's future.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use super::{Opening, READS, Task};
use crate::server::buffers::with_scratch;
use crate::server::handle::ConnHandle;
use crate::server::http2::{Account, Flow, Pipe, Serving};

/// The beginning of the preface. As the length of a frame it would be 1.3 GB.
const PREFACE: &[u8] = b"PRI ";

/// What the task keeps for such a connection.
pub(super) struct Http2 {
    /// `None` after its end, while the last bytes are written.
    serving: Option<Serving>,
    pipe: Pipe,
    account: Arc<Account>,
    wakeup: Arc<Wakeup>,
    waker: Waker,
}

/// The waker of the handler's future. Each response wakes that future while it is polled. The task then polls it again
/// by itself, because the runtime would wake another worker for a task that has woken itself.
struct Wakeup {
    state: AtomicU8,
    conn: ConnHandle,
}

const WAITING: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == WAITING {
            self.conn.0.wake();
        }
    }
}

impl Http2 {
    /// Polls the future once, and writes its output. Returns ready if it needs no further poll for now.
    fn poll(&mut self, flow: Flow) -> Poll<()> {
        let Some(serving) = &mut self.serving else { return Poll::Ready(()) };
        let conn = &self.wakeup.conn.0;
        self.wakeup.state.swap(POLLING, Ordering::AcqRel);
        if conn.draining.load(Ordering::Acquire) {
            self.account.draining().cancel();
        }
        let ended = with_scratch(|output| {
            let ended =
                self.pipe.collect(flow, output, || serving.as_mut().poll(&mut Context::from_waker(&self.waker)));
            conn.send(output);
            ended
        });
        if ended.is_ready() {
            self.serving = None;
        }
        // After the write, because it may answer many waiting consumers.
        self.account.end_batch();
        match self.wakeup.state.compare_exchange(POLLING, WAITING, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => Poll::Ready(()),
            Err(_) => Poll::Pending,
        }
    }
}

impl Task {
    /// Decides between remoting and HTTP/2 by the first plain bytes, if there are enough.
    pub(super) fn detect_protocol(&mut self, bytes: &[u8]) {
        let known = bytes.len().min(PREFACE.len());
        let Some(handler) = self.shared.router.http2.as_ref().filter(|_| bytes[..known] == PREFACE[..known]) else {
            self.opening = Opening::Over;
            return;
        };
        if known < PREFACE.len() {
            return;
        }
        self.opening = Opening::Http2;
        match Account::open(&self.conn, &self.shared.router) {
            Ok(account) => {
                let (pipe, other_end) = Pipe::pair();
                let serving = Some(handler(other_end, account.clone()));
                let wakeup = Arc::new(Wakeup { state: AtomicU8::new(WOKEN), conn: self.conn.clone() });
                self.http2 = Some(Box::new(Http2 { serving, pipe, account, waker: wakeup.clone().into(), wakeup }));
            }
            Err(error) => {
                tracing::warn!(peer = %self.conn.peer(), "gRPC connection rejected: {error}");
                self.shared.lanes.budget.refused.overload.fetch_add(1, Ordering::Relaxed);
                self.conn.close();
            }
        }
    }

    /// Passes plain bytes on to the handler.
    pub(super) fn feed_http2(&self, bytes: &[u8]) {
        if let Some(http2) = &self.http2 {
            http2.pipe.feed(bytes);
        }
    }

    fn fail_http2(&self) -> Poll<()> {
        self.http2.iter().for_each(|http2| http2.account.health().fail());
        Poll::Ready(())
    }

    /// Works until it has to wait. Returns ready when the connection is finished.
    pub(super) fn work_http2(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (mut due, mut flow) = (true, Flow::Open);
        // Each read takes two turns: the second one finds that the handler has nothing left to do.
        for _ in 0..2 * READS {
            if self.flush(cx).is_break() {
                return self.fail_http2();
            }
            let Some(http2) = self.http2.as_ref().filter(|http2| http2.serving.is_some()) else {
                return if self.conn.queued() == 0 { Poll::Ready(()) } else { Poll::Pending };
            };
            let unread = http2.pipe.unread();
            self.held.set(unread);
            let previous_flow = std::mem::replace(&mut flow, if self.throttled() { Flow::Paused } else { Flow::Open });
            due |= flow != previous_flow;
            if unread == 0 && flow == Flow::Open {
                match self.poll_read(cx) {
                    Poll::Ready(true) => due = true,
                    // A socket has no peer after a reset.
                    Poll::Ready(false) if self.reader.peer_addr().is_err() => return self.fail_http2(),
                    Poll::Ready(false) => return Poll::Ready(()),
                    Poll::Pending => {}
                }
            }
            let Some(http2) = self.http2.as_mut().filter(|_| due) else { return Poll::Pending };
            // A read has replaced it.
            http2.account.publish_oldest_transfer();
            due = http2.poll(flow).is_pending();
        }
        // This wakes the task again after the others.
        _ = std::pin::pin!(tokio::task::yield_now()).poll(cx);
        Poll::Pending
    }
}
