//! The state of a lite group and its clients.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use remoting::server::ConnHandle;

use super::Name;
use super::cursor::Delivery;
use super::overflow::Overflow;
use crate::base::limits::{LITE_SUBSCRIPTIONS, LimitExceeded, Priority, Reservation};

const CLIENT_BYTES: usize = 1024;
/// A subscription or an eviction, with its entry in a ready list.
pub(super) const SUBSCRIPTION_BYTES: usize = 192;

pub(super) struct Group {
    pub(super) name: Arc<str>,
    pub(super) parent: Arc<str>,
    /// In a wildcard group, the ready list that all clients share.
    pub(super) wildcard: Option<ReadyList>,
    pub(super) clients: HashMap<Arc<str>, Client>,
    pub(super) lag: GroupLag,
    /// The number of its passive cursors.
    pub(super) passive: usize,
    pub(super) overflow: Option<Overflow>,
}

pub(super) struct Client {
    pub(super) id: Arc<str>,
    pub(super) topics: HashSet<Name>,
    /// Lite topics that another client has taken over, until this one has dropped them too.
    pub(super) evicted: HashSet<Name>,
    /// The connection of its last subscription request; `None` if it has only popped.
    pub(super) conn: Option<ConnHandle>,
    pub(super) ready: ReadyList,
    /// The lite topics that it has in flight, by the attempt id of their pop.
    pub(super) attempts: BTreeSet<(Arc<str>, Name)>,
    /// The times of its last subscription request, pop, and pop with messages (ms since the epoch).
    pub(super) synced_at: i64,
    pub(super) polled_at: Option<i64>,
    pub(super) consumed_at: Option<i64>,
    memory: Reservation,
}

impl Group {
    /// A client, added if the memory limit has room.
    pub(super) fn client(&mut self, id: &str, now: i64) -> Result<&mut Client, LimitExceeded> {
        let id = match self.clients.get(id) {
            Some(known) => known.id.clone(),
            None => LITE_SUBSCRIPTIONS.check(CLIENT_BYTES + id.len(), Priority::Normal).map(|()| id.into())?,
        };
        Ok(self.clients.entry(id.clone()).or_insert_with(|| Client {
            topics: HashSet::new(),
            evicted: HashSet::new(),
            conn: None,
            ready: ReadyList::default(),
            attempts: BTreeSet::new(),
            synced_at: now,
            polled_at: None,
            consumed_at: None,
            memory: LITE_SUBSCRIPTIONS.reserve(CLIENT_BYTES + id.len()),
            id,
        }))
    }

    /// The lite topics that a client can pop.
    pub(super) fn ready_list(&self, client: &str) -> Option<&ReadyList> {
        let client = self.clients.get(client)?;
        Some(self.wildcard.as_ref().filter(|_| client.conn.is_some()).unwrap_or(&client.ready))
    }

    pub(super) fn is_subscribed(&self, client: &str, name: &str) -> bool {
        let is_wildcard = |client: &Client| self.wildcard.is_some() && client.conn.is_some();
        self.clients.get(client).is_some_and(|client| is_wildcard(client) || client.topics.contains(name))
    }

    pub(super) fn forget_attempt(&mut self, delivery: &Delivery, name: &Name) {
        if let Some((client, attempt)) = self.clients.get_mut(&delivery.client).zip(delivery.attempt.clone()) {
            client.attempts.remove(&(attempt, name.clone()));
        }
    }

    /// Calls `change` with the ready lists of a lite topic's subscribers.
    pub(super) fn change_lists(&mut self, subscribers: &[Arc<str>], mut change: impl FnMut(&mut ReadyList)) {
        self.wildcard.iter_mut().for_each(&mut change);
        for id in subscribers {
            self.clients.get_mut(id).into_iter().for_each(|client| change(&mut client.ready));
        }
    }
}

impl Client {
    /// Accounts for a change of `topics` or `evicted`.
    pub(super) fn resize(&mut self) {
        let entries = self.topics.len() + self.evicted.len();
        self.memory.resize(CLIENT_BYTES + self.id.len() + entries * SUBSCRIPTION_BYTES);
    }
}

/// The place of a lite topic in ready lists. The one that has been ready for longest comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

impl Ticket {
    pub(super) fn issue(&mut self) -> Ticket {
        self.0 += 1;
        *self
    }
}

/// The lite topics that have messages for a client and are not blocked.
#[derive(Default)]
pub(super) struct ReadyList {
    topics: BTreeMap<Ticket, Name>,
    pub(super) poll: Arc<Poll>,
}

/// What the pops of one ready list wait for. It changes only under the lock of the index.
#[derive(Default)]
pub(super) struct Poll {
    pub(super) waiters: AtomicUsize,
    /// The list has lite topics, or is closed.
    is_ready: AtomicBool,
}

/// Polls that have become ready while pops were waiting.
pub(super) type Woken = VecDeque<Arc<Poll>>;

impl Poll {
    pub(super) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    fn wake(self: &Arc<Self>, woken: &mut Woken) {
        if !self.is_ready.swap(true, Ordering::Relaxed) && self.waiters.load(Ordering::SeqCst) > 0 {
            woken.push_back(self.clone());
        }
    }
}

impl ReadyList {
    pub(super) fn first(&self) -> Option<&Name> {
        self.topics.values().next()
    }

    pub(super) fn insert(&mut self, ticket: Ticket, name: &Name, woken: &mut Woken) {
        self.topics.insert(ticket, name.clone());
        self.poll.wake(woken);
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.topics.remove(&ticket);
        self.poll.is_ready.store(!self.topics.is_empty(), Ordering::Relaxed);
    }

    /// Makes the waiting pops look up their list again.
    pub(super) fn close(self, woken: &mut Woken) {
        self.poll.wake(woken);
    }
}

/// The unconsumed messages of a group in one lite topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    /// The queue offset of the first one, and its offset in the commit log.
    pub(super) offset: i64,
    pub(super) phys: i64,
    pub(super) count: i64,
    pub(super) in_flight: i64,
}

/// The lite topics in which a group lags.
#[derive(Default)]
pub(super) struct GroupLag {
    pub(super) total: i64,
    pub(super) in_flight: i64,
    pub(super) by_count: BTreeSet<(Reverse<i64>, Name)>,
    pub(super) by_age: BTreeSet<(i64, Name)>,
}

impl GroupLag {
    pub(super) fn replace(&mut self, name: &Name, old: Option<Lag>, new: Option<Lag>) {
        if let Some(old) = old {
            self.total -= old.count;
            self.in_flight -= old.in_flight;
            self.by_count.remove(&(Reverse(old.count), name.clone()));
            self.by_age.remove(&(old.phys, name.clone()));
        }
        if let Some(new) = new {
            self.total += new.count;
            self.in_flight += new.in_flight;
            self.by_count.insert((Reverse(new.count), name.clone()));
            self.by_age.insert((new.phys, name.clone()));
        }
    }
}
