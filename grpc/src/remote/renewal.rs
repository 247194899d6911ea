//! Automatic renewal for brokers that do not offer it (Java).
//!
//! Each renewal replaces the receipt handle, so the table maps the client's first handle to the newest. It is not
//! stored: after a restart the messages are redelivered when their invisible time ends.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use config::ProxyConfig;
use parking_lot::Mutex;
use remoting::client::hold;
use remoting::server::Held;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{millis, pop};
use crate::Caller;
use crate::backend::{Connection, Delivery, Lease, ReceiptHandle, Receive, ReceiveId, ReceiveMode, Redelivery};

/// Further messages of a broker are not renewed.
const MAX_MESSAGES: usize = 100_000;
/// What a message in the table counts against the memory limit.
const MESSAGE_BYTES: usize = 512;
const MAX_CONCURRENT_RENEWALS: usize = 128;

/// The renewed messages of one broker.
pub(super) struct Renewals {
    config: Arc<ProxyConfig>,
    state: Mutex<State>,
    unconfirmed: Unconfirmed,
}

/// The receives whose messages are not renewed yet. Locked after the state.
type Unconfirmed = Arc<Mutex<HashSet<ReceiveId>>>;

#[derive(Default)]
struct State {
    messages: HashMap<Key, Arc<Message>>,
    /// The number of connections by client id.
    clients: HashMap<String, usize>,
    is_task_running: bool,
}

/// The group, and the fields of the first handle that identify a delivery.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    group: String,
    log_offset: i64,
    /// The queue id and the offset, for the messages of Java's tier, which have no log offset.
    position: (i32, i64),
    pop_time: i64,
}

impl Key {
    fn new(group: &str, handle: &ReceiptHandle) -> Key {
        Key {
            group: group.to_owned(),
            log_offset: handle.log_offset,
            position: (handle.queue_id, handle.offset),
            pop_time: handle.pop_time,
        }
    }
}

/// What the messages of one receive share.
struct Batch {
    connection: Arc<dyn Connection>,
    caller: Caller,
    client_id: String,
    topic: String,
    invisible_time: Duration,
    limit: Instant,
    /// Whether the client had a connection at the time of the receive.
    was_connected: bool,
    id: ReceiveId,
    unconfirmed: Unconfirmed,
    _held: Held,
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.unconfirmed.lock().remove(&self.id);
    }
}

struct Message {
    batch: Arc<Batch>,
    lite_topic: Option<String>,
    /// Locked during every request about the message. `None` after it has left the table.
    current: Arc<tokio::sync::Mutex<Option<Current>>>,
}

struct Current {
    handle: ReceiptHandle,
    visible_at: Instant,
}

/// Keeps the messages of a client renewed until it is dropped.
pub(super) struct Presence {
    pub(super) renewals: Arc<Renewals>,
    client_id: String,
}

impl Drop for Presence {
    fn drop(&mut self) {
        let clients = &mut self.renewals.state.lock().clients;
        match clients.get_mut(&self.client_id) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(clients.remove(&self.client_id)),
        }
    }
}

/// Exclusive access to a renewed message. Its renewal continues unless [`Claim::end`] is called.
pub(super) struct Claim<'a> {
    renewals: &'a Renewals,
    key: Key,
    /// The newest handle.
    pub(super) handle: ReceiptHandle,
    current: OwnedMutexGuard<Option<Current>>,
}

impl Claim<'_> {
    /// Ends the renewal.
    pub(super) fn end(mut self) {
        *self.current = None;
        self.renewals.state.lock().messages.remove(&self.key);
    }
}

impl Renewals {
    pub(super) fn new(config: Arc<ProxyConfig>) -> Arc<Renewals> {
        Arc::new(Renewals { config, state: Mutex::default(), unconfirmed: Arc::default() })
    }

    /// Starts the renewal of receives whose responses have arrived.
    pub(super) fn confirm(&self, ids: impl Iterator<Item = ReceiveId>) {
        ids.for_each(|id| _ = self.unconfirmed.lock().remove(&id));
    }

    pub(super) fn connect(self: &Arc<Self>, client_id: &str) -> Presence {
        *self.state.lock().clients.entry(client_id.to_owned()).or_default() += 1;
        Presence { renewals: self.clone(), client_id: client_id.to_owned() }
    }

    /// Renews the messages of a receive for at most `limit`, and marks their handles. Does nothing at the memory limit.
    pub(super) fn add(
        self: &Arc<Self>,
        connection: Arc<dyn Connection>,
        caller: &Caller,
        request: &Receive<'_>,
        id: ReceiveId,
        limit: Duration,
        deliveries: &mut [Delivery],
    ) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let has_room = state.messages.len() + deliveries.len() <= MAX_MESSAGES;
        let Some(held) = hold((deliveries.len() + 1) * MESSAGE_BYTES).filter(|_| has_room) else { return };
        let batch = Arc::new(Batch {
            connection,
            caller: caller.clone(),
            client_id: request.client_id.to_owned(),
            topic: request.topic.to_owned(),
            invisible_time: request.invisible_time,
            limit: now + limit,
            was_connected: state.clients.contains_key(request.client_id),
            id,
            unconfirmed: self.unconfirmed.clone(),
            _held: held,
        });
        self.unconfirmed.lock().insert(id);
        for delivery in deliveries {
            let current = Current { handle: delivery.handle.clone(), visible_at: now + request.invisible_time };
            let lite_topic = pop::lite_topic(delivery).filter(|_| matches!(request.mode, ReceiveMode::Lite { .. }));
            let message = Message { batch: batch.clone(), lite_topic, current: Arc::new(Some(current).into()) };
            state.messages.insert(Key::new(request.group, &delivery.handle), Arc::new(message));
            delivery.handle.is_auto_renewed = true;
        }
        if !std::mem::replace(&mut state.is_task_running, true) {
            tokio::spawn(workers::supervised("grpc-renewal", self.clone().run()));
        }
    }

    /// Waits for a renewal in progress. `None` if the message is not in the table.
    pub(super) async fn claim(&self, lease: Lease<'_>) -> Option<Claim<'_>> {
        let key = lease.handle.is_auto_renewed.then(|| Key::new(lease.group, lease.handle))?;
        let message =
            self.state.lock().messages.get(&key).filter(|message| message.batch.topic == lease.topic)?.clone();
        let current = message.current.clone().lock_owned().await;
        Some(Claim { renewals: self, key, handle: current.as_ref()?.handle.clone(), current })
    }

    /// Runs while the table has messages.
    async fn run(self: Arc<Self>) {
        // Two rounds fit into the time that a renewal may be early.
        let period = millis(self.config.renew_schedule_period_millis).min(self.ahead() / 2);
        let mut tasks = JoinSet::new();
        loop {
            tokio::time::sleep(period.max(Duration::from_millis(10))).await;
            let Some(due) = self.due() else { return };
            for (key, message) in due {
                if tasks.len() >= MAX_CONCURRENT_RENEWALS {
                    tasks.join_next().await;
                }
                tasks.spawn(self.clone().renew(key, message));
            }
            while tasks.join_next().await.is_some() {}
        }
    }

    fn ahead(&self) -> Duration {
        millis(self.config.renew_ahead_time_millis).min(millis(self.config.default_invisible_time_mills) / 2)
    }

    /// The messages that need a request; `None` if the table is empty.
    fn due(&self) -> Option<Vec<(Key, Arc<Message>)>> {
        let (horizon, mut state) = (Instant::now() + self.ahead(), self.state.lock());
        if state.messages.is_empty() {
            state.messages.shrink_to_fit();
            state.is_task_running = false;
            return None;
        }
        let is_due = |message: &Message| {
            let is_abandoned = message.batch.was_connected && !state.clients.contains_key(&message.batch.client_id);
            let is_expiring = |current: &Current| current.visible_at <= horizon;
            is_abandoned || message.current.try_lock().is_ok_and(|current| current.as_ref().is_some_and(is_expiring))
        };
        let due = state.messages.iter().filter(|(_, message)| is_due(message));
        Some(due.map(|(key, message)| (key.clone(), message.clone())).collect())
    }

    async fn renew(self: Arc<Self>, key: Key, message: Arc<Message>) {
        let (batch, mut guard) = (&message.batch, message.current.lock().await);
        let Some(current) = &mut *guard else { return };
        let now = Instant::now();
        let is_connected = self.state.lock().clients.contains_key(&batch.client_id);
        let is_abandoned = batch.was_connected && !is_connected;
        let mut is_over = is_abandoned || now >= current.visible_at;
        let is_renewed = is_connected && now < batch.limit && !self.unconfirmed.lock().contains(&batch.id);
        if now < current.visible_at && (is_abandoned || is_renewed) {
            let time =
                if is_abandoned { millis(self.config.invisible_time_millis_when_clear) } else { batch.invisible_time };
            let lite_topic = message.lite_topic.as_deref();
            let lease = Lease { group: &key.group, topic: &batch.topic, lite_topic, handle: &current.handle };
            match pop::change_visibility(&*batch.connection, &batch.caller, lease, time, Redelivery::Retry).await {
                Ok(handle) => *current = Current { handle, visible_at: now + time },
                Err(error) => {
                    tracing::debug!(group = key.group, %error, "cannot renew a message");
                    is_over |= error.code == crate::proto::Code::InvalidReceiptHandle;
                }
            }
        }
        if is_over {
            *guard = None;
            self.state.lock().messages.remove(&key);
        }
    }
}
