//! The state of one client.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use remoting::server::{Budget, Held};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::outbox::{self, Commands, Outbox};
use super::receipts::{Origin, Receipt, Receipts};
use super::{MAX_PROFILE_SIZE, Profile, hold};
use crate::backend::{Connection, ReceiptHandle};
use crate::proto::telemetry_command::Command;
use crate::proto::{Code, TelemetryCommand};
use crate::{Caller, Credentials, Error, Peer, Rpc};

/// The approximate memory of a session without its profile and links, in bytes.
const SESSION_SIZE: usize = 1024;
/// The approximate memory of a link with its connection.
const LINK_SIZE: usize = 2048;
/// The approximate memory of an unacknowledged lite message.
const UNACKNOWLEDGED_SIZE: usize = 64;
/// The approximate memory of a key of [`Session::set_started`], and the limit for their number.
const STARTED_SIZE: usize = 16;
const MAX_STARTED: usize = 1 << 16;

/// For this time after its termination, calls that were already under way do not register a client again.
const TERMINATION_DELAY: Duration = Duration::from_secs(10);

/// A client has gone if it has closed its telemetry stream, and makes no call for this time.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The limit for requests of administrators that wait for one client.
const MAX_AWAITED_RESPONSES: usize = 64;

pub(in crate::service) struct Session {
    pub id: Arc<str>,
    /// When it was opened (ms since the epoch).
    pub opened_millis: i64,
    owner: Owner,
    budget: Arc<Budget>,
    state: Mutex<State>,
    /// A call has used the session since the last check of its expiry.
    was_used: AtomicBool,
    /// This signal fires when a lite message no longer counts as unacknowledged.
    acknowledged: Notify,
}

/// The parts of a [`Caller`] that identify a user. A clone would keep the buffers of its connection alive.
struct Owner {
    peer: Peer,
    user: Box<str>,
    signature: Box<str>,
    content: Box<str>,
}

impl Owner {
    fn of(caller: &Caller) -> Owner {
        let Credentials { user, signature, content } = caller.credentials();
        Owner { peer: caller.peer, user: user.into(), signature: signature.into(), content: content.into() }
    }

    fn size(&self) -> usize {
        self.user.len() + self.signature.len() + self.content.len()
    }
}

struct State {
    phase: Phase,
    /// When the client last had an open telemetry stream, or made a call.
    last_contact: Instant,
    profile: Arc<Profile>,
    links: Vec<Link>,
    /// One for each telemetry stream, the newest last.
    outboxes: Vec<Outbox>,
    /// The receivers of the client's responses, by nonce.
    awaited: Vec<(String, oneshot::Sender<TelemetryCommand>)>,
    /// The lite messages under automatic renewal, by broker and commit log offset, with the time of their receive.
    unacknowledged: HashMap<(Arc<str>, i64), Instant>,
    receipts: Receipts,
    /// See [`Session::set_started`].
    started: BTreeSet<u64>,
    memory: Held,
    /// The bytes in `memory`.
    size: usize,
}

#[derive(Clone, Copy)]
enum Phase {
    Active { last_heartbeat: Instant },
    Terminated { at: Instant },
    Closed,
}

/// Whether commands can reach a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::service) enum StreamState {
    /// The client has opened no telemetry stream in this session.
    NeverOpened,
    Open,
    Lost,
}

impl State {
    fn stream_state(&self) -> StreamState {
        match &self.outboxes[..] {
            [] => StreamState::NeverOpened,
            outboxes if outboxes.iter().any(Outbox::is_open) => StreamState::Open,
            _ => StreamState::Lost,
        }
    }
}

/// A client's connection to one broker.
#[derive(Clone)]
pub(in crate::service) struct Link {
    pub broker: Arc<str>,
    pub connection: Arc<dyn Connection>,
    /// The revision of the profile that the broker has accepted.
    pub revision: u64,
    last_success: Instant,
}

impl Session {
    pub(super) fn new(id: &str, caller: &Caller, budget: &Arc<Budget>) -> Result<Session, Error> {
        let owner = Owner::of(caller);
        let size = SESSION_SIZE + id.len() + owner.size();
        let state = State {
            phase: Phase::Active { last_heartbeat: Instant::now() },
            last_contact: Instant::now(),
            profile: Arc::default(),
            links: Vec::new(),
            outboxes: Vec::new(),
            awaited: Vec::new(),
            unacknowledged: HashMap::new(),
            receipts: Receipts::default(),
            started: BTreeSet::new(),
            memory: hold(budget, size)?,
            size,
        };
        Ok(Session {
            id: id.into(),
            opened_millis: store::clock::now_millis(),
            owner,
            budget: budget.clone(),
            state: Mutex::new(state),
            was_used: AtomicBool::new(false),
            acknowledged: Notify::new(),
        })
    }

    pub(super) fn is_owned_by(&self, caller: &Caller) -> bool {
        *self.owner.user == *caller.credentials().user
    }

    pub(crate) fn profile(&self) -> Arc<Profile> {
        self.state.lock().profile.clone()
    }

    /// Changes the profile. After an error it is unchanged.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Profile)) -> Result<(), Error> {
        let mut state = self.state.lock();
        let mut profile = Profile::clone(&state.profile);
        change(&mut profile);
        profile.revision += 1;
        if profile.size() > MAX_PROFILE_SIZE {
            let reason = format!("the topics and filters of a client may have at most {MAX_PROFILE_SIZE} bytes");
            return Err(Error::new(Code::PayloadTooLarge, reason));
        }
        let growth = profile.size().saturating_sub(state.profile.size());
        self.reserve(&mut state, growth)?;
        state.profile = Arc::new(profile);
        Ok(())
    }

    /// Postpones the expiry, and reactivates a terminated session.
    pub(crate) fn keep_alive(&self) {
        let mut state = self.state.lock();
        if !matches!(state.phase, Phase::Closed) {
            state.phase = Phase::Active { last_heartbeat: Instant::now() };
        }
    }

    pub(crate) fn is_terminated(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Terminated { .. })
    }

    /// Forgets the client, and returns what it was registered as and where. Its telemetry streams stay open for a
    /// while, because SDKs reopen a stream that the server ends.
    pub(crate) fn terminate(&self) -> (Arc<Profile>, Vec<Link>) {
        let mut state = self.state.lock();
        state.phase = Phase::Terminated { at: Instant::now() };
        state.unacknowledged = HashMap::new();
        (std::mem::take(&mut state.profile), std::mem::take(&mut state.links))
    }

    pub(super) fn mark_used(&self) {
        self.was_used.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_expired(&self, now: Instant, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        if self.was_used.swap(false, Ordering::Relaxed) || state.stream_state() != StreamState::Lost {
            state.last_contact = now;
        }
        match state.phase {
            Phase::Active { last_heartbeat } => {
                now - last_heartbeat >= timeout || now - state.last_contact >= DISCONNECT_TIMEOUT
            }
            Phase::Terminated { at } => now - at >= TERMINATION_DELAY.min(timeout),
            Phase::Closed => true,
        }
    }

    /// The caller who opened the session, for requests outside of a call.
    pub(crate) fn owner(&self) -> Caller {
        let Owner { peer, user, signature, content } = &self.owner;
        let authorization = format!("MQv2-HMAC-SHA1 Credential={user}, Signature={signature}");
        let fields = [("authorization", &*authorization), ("x-mq-date-time", content), ("x-mq-client-id", &self.id)];
        let metadata = fields.into_iter().filter_map(|(name, value)| Some((name.parse().ok()?, value.parse().ok()?)));
        Caller::new(Rpc::NotifyClientTermination, *peer, None, metadata.collect())
    }

    /// Ends the telemetry streams, and returns what the client was registered as and where.
    pub(crate) fn close(&self) -> (Arc<Profile>, Vec<Link>) {
        let mut state = self.state.lock();
        state.phase = Phase::Closed;
        state.outboxes.clear();
        (state.profile.clone(), std::mem::take(&mut state.links))
    }

    /// The link to a broker. `connect` is called if there is none.
    pub(crate) fn link(&self, broker: &Arc<str>, connect: impl FnOnce() -> Arc<dyn Connection>) -> Result<Link, Error> {
        let mut state = self.state.lock();
        if let Some(link) = state.links.iter().find(|link| link.broker == *broker) {
            return Ok(link.clone());
        }
        self.reserve(&mut state, LINK_SIZE)?;
        let link = Link { broker: broker.clone(), connection: connect(), revision: 0, last_success: Instant::now() };
        state.links.push(link.clone());
        Ok(link)
    }

    /// Drops the links that have not worked for `timeout`, and returns the others.
    pub(crate) fn live_links(&self, timeout: Duration) -> Vec<Link> {
        let mut state = self.state.lock();
        let links = std::mem::take(&mut state.links);
        state.links.extend(links.iter().filter(|link| link.last_success.elapsed() < timeout).cloned());
        let live = state.links.clone();
        // Closing a connection calls into the broker.
        drop(state);
        live
    }

    /// Notes that a broker has accepted a revision of the profile.
    pub(crate) fn confirm(&self, link: &Link, revision: u64) {
        let mut state = self.state.lock();
        if let Some(own) = state.links.iter_mut().find(|own| Arc::ptr_eq(&own.connection, &link.connection)) {
            own.revision = revision;
            own.last_success = Instant::now();
        }
    }

    /// Adds a telemetry stream. It gets the commands until it is dropped or a newer one is added.
    pub(crate) fn attach(&self) -> Commands {
        let (outbox, commands) = Outbox::new();
        let mut state = self.state.lock();
        // A load balancer may keep the stream of a lost connection open.
        if !state.outboxes.is_empty() {
            state.receipts.on_disconnect();
        }
        state.outboxes.retain(Outbox::is_open);
        if !matches!(state.phase, Phase::Closed) {
            state.outboxes.push(outbox);
        }
        commands
    }

    pub(crate) fn stream_state(&self) -> StreamState {
        self.state.lock().stream_state()
    }

    /// Queues a command for the client.
    pub(crate) fn send(&self, command: Command) -> Result<(), Error> {
        let state = self.state.lock();
        let outbox = state.outboxes.iter().rfind(|outbox| outbox.is_open()).ok_or_else(outbox::no_stream)?;
        outbox.send(TelemetryCommand { status: None, command: Some(command) }, &self.budget)
    }

    /// Queues a command with a new nonce, and returns the receiver of the client's response.
    pub(crate) fn ask(
        &self,
        command: impl FnOnce(String) -> Command,
    ) -> Result<oneshot::Receiver<TelemetryCommand>, Error> {
        let nonce = format!("{:016x}", fastrand::u64(..));
        let (sender, receiver) = oneshot::channel();
        {
            let mut state = self.state.lock();
            state.awaited.retain(|(_, sender)| !sender.is_closed());
            if state.awaited.len() >= MAX_AWAITED_RESPONSES {
                return Err(Error::new(Code::TooManyRequests, "too many requests are waiting for the client"));
            }
            state.awaited.push((nonce.clone(), sender));
        }
        self.send(command(nonce)).map(|()| receiver)
    }

    /// Takes the receiver of the response with this nonce.
    pub(crate) fn take_awaited(&self, nonce: &str) -> Option<oneshot::Sender<TelemetryCommand>> {
        let mut state = self.state.lock();
        let index = state.awaited.iter().position(|(awaited, _)| awaited == nonce)?;
        Some(state.awaited.swap_remove(index).1)
    }

    /// Keeps the receipt of a response that was sent, or that a broker could not be told of. At the memory limit its
    /// messages are not renewed.
    pub(crate) fn add_receipt(&self, receipt: Receipt) {
        let mut state = self.state.lock();
        if self.reserve(&mut state, 2 * size_of::<Receipt>()).is_ok() {
            state.receipts.add(receipt);
        }
    }

    /// See [`Receipts::on_receive`].
    pub(crate) fn receipts_for_receive(&self, origin: Origin, broker: &str, now: Instant) -> Vec<Receipt> {
        self.state.lock().receipts.on_receive(origin, broker, now)
    }

    /// See [`Receipts::on_heartbeat`].
    pub(crate) fn receipts_for_heartbeat(&self, broker: &str) -> Vec<Receipt> {
        self.state.lock().receipts.on_heartbeat(broker, Instant::now())
    }

    /// See [`Receipts::on_disconnect`].
    pub(crate) fn on_disconnect(&self) {
        self.state.lock().receipts.on_disconnect();
    }

    /// Whether [`Session::set_started`] was called with this key, unless it is forgotten.
    pub(crate) fn has_started(&self, key: u64) -> bool {
        self.state.lock().started.contains(&key)
    }

    /// Notes that a broker knows where a group starts in a topic. The key is a hash of the three names.
    pub(crate) fn set_started(&self, key: u64) {
        let mut state = self.state.lock();
        if state.started.len() < MAX_STARTED && self.reserve(&mut state, STARTED_SIZE).is_ok() {
            state.started.insert(key);
        }
    }

    /// Counts lite messages as unacknowledged.
    pub(crate) fn add_unacknowledged<'a>(
        &self,
        handles: impl ExactSizeIterator<Item = &'a ReceiptHandle>,
    ) -> Result<(), Error> {
        let mut state = self.state.lock();
        self.reserve(&mut state, handles.len() * UNACKNOWLEDGED_SIZE)?;
        let now = Instant::now();
        state.unacknowledged.extend(handles.map(|handle| ((handle.broker.clone(), handle.log_offset), now)));
        Ok(())
    }

    pub(crate) fn remove_unacknowledged(&self, handle: &ReceiptHandle) {
        self.state.lock().unacknowledged.remove(&(handle.broker.clone(), handle.log_offset));
        self.acknowledged.notify_waiters();
    }

    /// Waits until [`Session::unacknowledged`] is at most `limit`.
    pub(crate) async fn wait_for_acknowledgements(&self, limit: usize, max_age: Duration) {
        loop {
            // The future is created before the count, so that it misses no acknowledgement.
            let acknowledged = self.acknowledged.notified();
            if self.unacknowledged(max_age) <= limit {
                return;
            }
            acknowledged.await;
        }
    }

    /// The number of unacknowledged lite messages that were received less than `max_age` ago.
    pub(crate) fn unacknowledged(&self, max_age: Duration) -> usize {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.unacknowledged.retain(|_, received| now - *received < max_age);
        state.unacknowledged.len()
    }

    /// Makes the session's share of the budget cover `growth` more bytes than it uses. The share never shrinks.
    fn reserve(&self, state: &mut State, growth: usize) -> Result<(), Error> {
        let fixed = SESSION_SIZE + self.id.len() + self.owner.size();
        let entries = state.links.len() * LINK_SIZE + state.unacknowledged.len() * UNACKNOWLEDGED_SIZE;
        let size = fixed
            + entries
            + state.started.len() * STARTED_SIZE
            + state.receipts.bytes()
            + state.profile.size()
            + growth;
        if size > state.size {
            state.memory = hold(&self.budget, size)?;
            state.size = size;
        }
        Ok(())
    }
}
