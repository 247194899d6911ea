//! A client's connection in controller mode.
//!
//! A session keeps the client's last heartbeat. It is the first request on each connection to a master, which so knows
//! the client's groups and subscriptions before the client knows that master.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use remoting::client::{Client, ClientError};
use remoting::server::ConnHandle;
use remoting::{Command, Request, RequestCode};
use serde::Deserialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use super::long_polls::LongPolls;
use super::queue::{Job, Queue};
use super::upstream::Upstream;
use crate::identity::Identity;

/// A client that has sent nothing for the master for so long has refreshed its route.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the master may take for a heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// What a kept request and each of its fields cost besides their text.
const OVERHEAD_BYTES: usize = 128;
/// The most unregistrations that are kept behind a heartbeat.
const MAX_UNREGISTRATIONS: usize = 64;

/// See the module documentation.
pub(super) struct Session {
    pub(super) conn: ConnHandle,
    pub(super) identity: Arc<Identity>,
    template: Client,
    /// Held while a connection to the master is opened.
    connecting: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last heartbeat with subscriptions, and the unregistrations since.
    membership: Vec<Arc<Kept>>,
    /// Grows with each change of `membership`.
    version: u64,
    upstream: Option<Arc<Upstream>>,
    last_forwarded: Option<Instant>,
    /// The sender to the task of the [`Queue`], which ends when this is dropped and its work is done.
    jobs: Option<mpsc::UnboundedSender<Job>>,
    is_closed: bool,
}

struct Kept {
    request: Command,
    _bytes: OwnedSemaphorePermit,
}

impl Session {
    pub(super) fn new(conn: ConnHandle, identity: Arc<Identity>, template: Client) -> Session {
        Session { conn, identity, template, connecting: tokio::sync::Mutex::new(()), state: Mutex::default() }
    }

    /// Adds a request behind the others of this connection.
    pub(super) fn enqueue(self: &Arc<Self>, job: Job, long_polls: &LongPolls) {
        let mut state = self.state.lock();
        let jobs = state.jobs.get_or_insert_with(|| {
            let (jobs, received) = mpsc::unbounded_channel();
            tokio::spawn(Queue::new(self.clone(), long_polls.clone()).run(received));
            jobs
        });
        // The task ends only after the sender.
        let _ = jobs.send(job);
        if state.is_closed {
            state.jobs = None;
        }
    }

    /// Keeps a heartbeat or an unregistration, and passes it on if there is a connection to the master.
    pub(super) fn mirror(&self, request: &Request<'_>, budget: &Arc<Semaphore>) {
        let is_heartbeat = request.code == RequestCode::HEART_BEAT.0;
        let is_kept = !is_heartbeat || has_subscriptions(request.body);
        let request = Command { remark: None, ..Command::from(request) };
        let header: usize = request.fields.iter().map(|(name, value)| name.len() + value.len() + OVERHEAD_BYTES).sum();
        let bytes = u32::try_from(OVERHEAD_BYTES + header + request.body.len()).unwrap_or(u32::MAX);
        let mut state = self.state.lock();
        if let Some(upstream) = &state.upstream {
            upstream.push(&request);
        }
        if !is_kept || (!is_heartbeat && state.membership.is_empty()) {
            return;
        }
        state.version += 1;
        if is_heartbeat {
            state.membership.clear();
        }
        match budget.clone().try_acquire_many_owned(bytes) {
            Ok(bytes) if state.membership.len() <= MAX_UNREGISTRATIONS => {
                state.membership.push(Arc::new(Kept { request, _bytes: bytes }));
            }
            _ => state.membership.clear(),
        }
    }

    /// Whether the client has groups, and may take this broker for the master, which it was until `last_local`.
    pub(super) fn needs_introduction(&self, last_local: Option<Instant>) -> bool {
        let state = self.state.lock();
        !state.membership.is_empty() && (is_recent(last_local) || is_recent(state.last_forwarded))
    }

    /// The connection to `master`, which knows the client.
    ///
    /// # Errors
    /// The master does not respond to the client's heartbeat.
    pub(super) async fn upstream(&self, master: &Arc<str>) -> Result<Arc<Upstream>, ClientError> {
        let _connecting = self.connecting.lock().await;
        {
            let mut state = self.state.lock();
            state.last_forwarded = Some(Instant::now());
            state.upstream.take_if(|upstream| !upstream.leads_to(master));
            if let Some(upstream) = &state.upstream {
                return Ok(upstream.clone());
            }
        }
        let upstream = Arc::new(Upstream::new(&self.template, master.clone(), self.conn.clone()));
        let (membership, version) = {
            let state = self.state.lock();
            (state.membership.clone(), state.version)
        };
        for kept in membership {
            upstream.call(&kept.request, HEARTBEAT_TIMEOUT).await?;
        }
        let mut state = self.state.lock();
        if state.version != version {
            state.membership.iter().for_each(|kept| upstream.push(&kept.request));
        }
        if !state.is_closed {
            state.upstream = Some(upstream.clone());
        }
        Ok(upstream)
    }

    /// Requests in flight keep the connection until they end.
    pub(super) fn close_idle_upstream(&self) {
        let mut state = self.state.lock();
        if !is_recent(state.last_forwarded) {
            state.upstream = None;
        }
    }

    /// The client has disconnected.
    pub(super) fn close(&self) {
        *self.state.lock() = State { is_closed: true, ..State::default() };
    }
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < IDLE_TIMEOUT)
}

/// A client with `useHeartbeatV2` leaves out the subscriptions that the broker has.
fn has_subscriptions(heartbeat: &[u8]) -> bool {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Flags {
        #[serde(default)]
        without_sub: bool,
    }
    !remoting::body::fastjson::from_slice::<Flags>(heartbeat).is_ok_and(|flags| flags.without_sub)
}
