//! Requests that do not finish on their connection's task: those of the blocking lane, and those with a later
//! answer.
//!
//! The [`Budget`] limits both. If the limit is reached, the caller answers with SYSTEM_BUSY before the handler
//! runs.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::Semaphore;

use crate::frame::{self, Split};
use crate::reply::Reply;
use crate::server::budget::{Budget, Held};
use crate::server::handle::ConnHandle;
use crate::server::meter::Timing;
use crate::server::reply_to::ReplyTo;
use crate::server::response_queue::ResponseQueue;
use crate::server::router::{Cx, Entry, Outcome};
use crate::wire::Request;

/// Maximum number of blocking threads.
const THREADS: usize = 16;
/// And those for one connection: however many requests it has sent, those of others are soon handled.
pub(crate) const OWN_THREADS: usize = 4;

/// Runs requests of the blocking lane and sends later answers.
#[derive(Clone)]
pub(crate) struct Lanes {
    threads: Arc<Semaphore>,
    pub(crate) budget: Arc<Budget>,
    pub(super) responses: Arc<ResponseQueue>,
}

/// A request that runs outside its connection's task. Dropping it returns its share of the budget.
pub(crate) struct Admitted {
    conn: ConnHandle,
    /// Counts the copy of the request.
    held: Held,
}

impl Admitted {
    pub(crate) fn new(conn: &ConnHandle) -> Admitted {
        conn.0.budget.requests.enter(&conn.0.deferred);
        Admitted { conn: conn.clone(), held: Held::new(&conn.0.budget) }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.conn.0.budget.requests.leave(&self.conn.0.deferred);
        if self.conn.0.draining.load(Ordering::Acquire) {
            self.conn.0.wake();
        }
    }
}

impl Lanes {
    pub(crate) fn new(budget: Arc<Budget>) -> Lanes {
        Lanes { threads: Arc::new(Semaphore::new(THREADS)), budget, responses: Arc::default() }
    }

    /// Waits until no handler runs on a blocking thread. After that none begins.
    pub(crate) async fn finish(&self) {
        if let Ok(_all) = self.threads.acquire_many(THREADS as u32).await {
            self.threads.close();
        }
    }

    /// Whether the connection may have another such request.
    pub(crate) fn has_room(&self, conn: &ConnHandle) -> bool {
        self.budget.requests.has_room(&conn.0.deferred)
    }

    /// Copies the frame and handles it on a blocking thread. Returns false without starting if too many
    /// requests wait.
    pub(crate) fn blocking(&self, conn: &ConnHandle, entry: &Entry, raw: &[u8], max_frame: usize) -> bool {
        if !self.has_room(conn) {
            return false;
        }
        let mut admitted = Admitted::new(conn);
        if !admitted.held.set_for_request(raw.len(), conn.0.deferred.load(Ordering::Relaxed)) {
            return false;
        }
        let (lanes, conn, entry, raw) = (self.clone(), conn.clone(), entry.clone(), raw.to_vec());
        let timing = Timing::start(entry.meter.as_ref()).to_owned();
        tokio::spawn(async move {
            // First its own: a connection waits for the common threads with a few requests only.
            lanes.budget.unstarted.fetch_add(1, Ordering::Relaxed);
            let own = conn.0.threads().clone().acquire_owned().await;
            let common = lanes.threads.clone().acquire_owned().await;
            lanes.budget.unstarted.fetch_sub(1, Ordering::Relaxed);
            let (Ok(own), Ok(common)) = (own, common) else { return };
            let work = tokio::task::spawn_blocking(move || {
                workers::delay::point("blocking-request");
                let later = serve_copy(&conn, &entry, &raw, max_frame, timing.borrow());
                drop((own, common));
                later
            });
            if let Ok(Some((future, to))) = work.await {
                to.send(&future.await);
            }
            drop(admitted);
        });
        true
    }
}

type Deferred = (Pin<Box<dyn Future<Output = Reply> + Send>>, ReplyTo);

/// Handles a copied frame on this thread and sends the answer. Returns the future of an answer that comes
/// later.
fn serve_copy(conn: &ConnHandle, entry: &Entry, raw: &[u8], max_frame: usize, timing: Timing<'_>) -> Option<Deferred> {
    // The connection's task has already decoded these bytes, so they are a frame.
    let Ok(Split::Frame { header, serialize, body, .. }) = frame::split(raw, max_frame) else { return None };
    let Ok(request) = Request::decode(serialize, header, body) else { return None };
    if !conn.is_open() && !request.is_oneway() {
        // The answer has no reader.
        return None;
    }
    let mut out = Vec::new();
    let mut cx = Cx::new(conn, &request, &mut out, timing);
    match entry.handler.serve(&mut cx) {
        Outcome::Done | Outcome::Parked => conn.0.send(&out),
        Outcome::Reply(reply) => cx.reply_to().send(&reply),
        Outcome::Later(future) => return Some((future, cx.reply_to())),
    }
    None
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_end_waits_for_running_handlers_and_lets_no_other_begin() {
        let lanes = Lanes::new(Budget::process());
        let running = lanes.threads.clone().acquire_owned().await.unwrap();
        assert!(tokio::time::timeout(Duration::ZERO, lanes.finish()).await.is_err());
        drop(running);
        lanes.finish().await;
        assert!(lanes.threads.acquire().await.is_err());
    }
}
