//! The responses of all connections that wait for ordered [barriers](super::Barrier).
//!
//! One task waits for the oldest barrier, and then sends every response whose barrier is passed too. So an fsync costs
//! one wakeup and one timer, however many connections wait for it.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::Mutex;

use super::lanes::Admitted;
use super::reply_to::ReplyTo;
use crate::code::ResponseCode;
use crate::command::Command;
use crate::frame::{self, Split};
use crate::header::WriteHeader;
use crate::reply::{self, Reply};
use crate::wire::SerializeType;

/// The response to a send usually fits into this many bytes.
const USUAL_FRAME_BYTES: usize = 384;
/// The thread that has ended the wait writes to this many connections itself. More would delay its next fsync.
const MAX_INLINE_WRITES: usize = 4;
/// A task of the runtime writes to this many connections, so that several workers can share a large batch.
const WRITES_PER_TASK: usize = 32;

type Passed = Pin<Box<dyn Future<Output = ResponseCode> + Send>>;

/// The queue is `None` while no task serves it.
#[derive(Default)]
pub(super) struct ResponseQueue(Mutex<Option<VecDeque<(Passed, Responses)>>>);

impl ResponseQueue {
    pub(super) fn push(self: &Arc<Self>, passed: Passed, responses: Responses) {
        match &mut *self.0.lock() {
            Some(queue) => return queue.push_back((passed, responses)),
            idle => *idle = Some(VecDeque::new()),
        }
        let (queue, mut oldest) = (self.clone(), Some((passed, responses)));
        workers::inline::spawn(poll_fn(move |cx| queue.poll_send(&mut oldest, cx)));
    }

    /// The task must end after `None`.
    fn pop(&self) -> Option<(Passed, Responses)> {
        let mut queue = self.0.lock();
        queue.take_if(|queue| queue.is_empty());
        queue.as_mut()?.pop_front()
    }

    fn poll_send(&self, oldest: &mut Option<(Passed, Responses)>, cx: &mut Context<'_>) -> Poll<()> {
        let mut ready = Vec::new();
        while let Some(Poll::Ready(code)) = oldest.as_mut().map(|(passed, _)| passed.as_mut().poll(cx)) {
            ready.extend(std::mem::replace(oldest, self.pop()).map(|(_, responses)| responses.finish(code)));
        }
        send_all(ready);
        if oldest.is_none() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Writes once to each connection.
fn send_all(mut ready: Vec<Responses>) {
    ready.sort_by_key(Responses::connection_id);
    ready.dedup_by(|later, earlier| {
        let is_same_connection = later.connection_id() == earlier.connection_id();
        if is_same_connection {
            earlier.frames.append(&mut later.frames);
            earlier.requests.append(&mut later.requests);
        }
        is_same_connection
    });
    while ready.len() > MAX_INLINE_WRITES {
        let part = ready.split_off(ready.len().saturating_sub(WRITES_PER_TASK));
        tokio::spawn(async move { part.into_iter().for_each(Responses::send) });
    }
    ready.into_iter().for_each(Responses::send);
}

/// Holds encoded responses for one connection. A graceful shutdown waits until they are sent.
#[derive(Default)]
pub(super) struct Responses {
    /// The frames have the code SUCCESS until [`Responses::finish`].
    frames: Vec<u8>,
    requests: Vec<(ReplyTo, Admitted)>,
}

impl Responses {
    pub(super) fn add(&mut self, to: ReplyTo, serialize: SerializeType, header: &dyn WriteHeader) {
        self.frames.reserve(USUAL_FRAME_BYTES);
        reply::encode(&mut self.frames, serialize, to.opaque, ResponseCode::SUCCESS.0, None, header, |_| {});
        let admitted = Admitted::new(to.conn());
        self.requests.push((to, admitted));
    }

    /// Sets the code of all responses, and records their latency.
    pub(super) fn finish(mut self, code: ResponseCode) -> Responses {
        self.requests.iter().for_each(|(to, _)| to.end_timing(code.0));
        if code != ResponseCode::SUCCESS {
            self.frames = with_code(&self.frames, code);
        }
        self
    }

    pub(super) fn send(self) {
        if let Some((to, _)) = self.requests.first() {
            to.conn.0.send(&self.frames);
        }
    }

    fn connection_id(&self) -> Option<u64> {
        self.requests.first().map(|(to, _)| to.conn.id())
    }
}

#[cold]
fn with_code(mut frames: &[u8], code: ResponseCode) -> Vec<u8> {
    let mut out = Vec::new();
    while let Ok(Split::Frame { total, header, serialize, .. }) = frame::split(frames, usize::MAX)
        && let Ok(response) = Command::decode(serialize, header, Bytes::new())
    {
        let opaque = response.opaque;
        Reply { code: code.0, ..response.into() }.encode(serialize, opaque, &mut out);
        frames = &frames[total..];
    }
    out
}
