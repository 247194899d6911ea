//! What all clients share.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::broker::Addresses;
use crate::checker::{CLOCK_TOLERANCE, Checker, GroupId, Outcome};
use crate::flows::{BATCH_SIZE, Flow, Kind};
use crate::message::Id;

/// For so long after a fault, errors are expected. The broker notices free space within 10 s.
const RECOVERY_TIME: Duration = Duration::from_secs(15);
const MAX_PRINTED_ERRORS_PER_CLIENT: u64 = 5;

pub struct Context {
    pub flows: &'static [Flow],
    pub addresses: Addresses,
    pub producing: AtomicBool,
    /// A signal has asked the run to end.
    pub interrupted: AtomicBool,
    rate: NonZeroU32,
    checker: Mutex<Checker>,
    random: Mutex<fastrand::Rng>,
    /// When the last fault has been over for [`RECOVERY_TIME`]; `None` during a fault.
    recovered_at: Mutex<Option<Instant>>,
    errors: Mutex<BTreeMap<String, u64>>,
}

/// What a transactional producer does after the half message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resolution {
    Commit,
    Rollback,
}

impl Context {
    pub fn new(flows: &'static [Flow], addresses: Addresses, rate: NonZeroU32, seed: u64) -> Self {
        Context {
            flows,
            addresses,
            producing: AtomicBool::new(true),
            interrupted: AtomicBool::new(false),
            rate,
            checker: Mutex::new(Checker::new(flows)),
            random: Mutex::new(fastrand::Rng::with_seed(seed)),
            recovered_at: Mutex::new(Some(Instant::now())),
            errors: Mutex::default(),
        }
    }

    pub fn checker(&self) -> MutexGuard<'_, Checker> {
        lock(&self.checker)
    }

    pub fn fault_begins(&self) {
        *lock(&self.recovered_at) = None;
    }

    pub fn fault_ends(&self) {
        *lock(&self.recovered_at) = Some(Instant::now() + RECOVERY_TIME);
    }

    /// The number of errors that no fault explains, by client. They are no violations: a busy broker may reject requests.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        lock(&self.errors).clone()
    }

    pub(super) fn error(&self, client: &str, error: &dyn Display) {
        if lock(&self.recovered_at).is_some_and(|time| time < Instant::now()) {
            let mut errors = lock(&self.errors);
            let count = errors.entry(client.to_owned()).or_default();
            *count += 1;
            if *count <= MAX_PRINTED_ERRORS_PER_CLIENT {
                println!("error of {client}: {error}");
            }
        }
    }

    pub(super) fn random(&self, range: Range<u64>) -> u64 {
        lock(&self.random).u64(range)
    }

    pub(super) fn new_client_id(&self) -> String {
        format!("soak@{:x}", self.random(0..u64::MAX))
    }

    /// The time between two requests of the flow's producer.
    pub(super) fn send_interval(&self, flow: usize) -> Duration {
        Duration::from_secs(100 * self.request_size(flow)) / self.rate.get() / self.flows[flow].percent
    }

    /// Registers the messages of the flow's next request; none while the producer has to pause.
    pub(super) fn begin_send(&self, flow: usize) -> Vec<Id> {
        let mut checker = self.checker();
        let sends = self.producing.load(Ordering::Relaxed) && !checker.is_backlogged(flow);
        let count = if sends { self.request_size(flow) } else { 0 };
        (0..count).map(|_| checker.begin(flow, Instant::now())).collect()
    }

    /// Records the result of a request. For a transaction, returns how to end it now; a tenth waits for the check.
    pub(super) fn end_send(&self, ids: &[Id], outcome: Outcome) -> Option<Resolution> {
        let first = *ids.first()?;
        if self.flows[first.flow].kind != Kind::Transaction {
            ids.iter().for_each(|id| self.checker().sent(*id, outcome));
            return None;
        }
        let commits = outcome == Outcome::Acked && !first.number.is_multiple_of(7);
        self.checker().sent(first, if commits { Outcome::Acked } else { Outcome::Void });
        self.resolution(first).filter(|_| outcome == Outcome::Acked && first.digit() != 3)
    }

    /// The response to a transaction check.
    pub(super) fn resolution(&self, id: Id) -> Option<Resolution> {
        match self.checker().outcome(id)? {
            Outcome::Acked => Some(Resolution::Commit),
            Outcome::Void => Some(Resolution::Rollback),
            Outcome::Pending | Outcome::Unknown => None,
        }
    }

    /// Records a successful ack, unless the message may have become visible before it.
    pub(super) fn confirm_before(&self, deadline: Instant, group: GroupId, id: Id) {
        let now = Instant::now();
        if now + CLOCK_TOLERANCE < deadline {
            self.checker().confirmed(group, id, now);
        }
    }

    fn request_size(&self, flow: usize) -> u64 {
        if self.flows[flow].kind == Kind::Batch { BATCH_SIZE } else { 1 }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
