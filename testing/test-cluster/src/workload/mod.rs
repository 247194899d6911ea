//! The load and the loss checker of fault tests.
//!
//! A test lists its [`Flow`]s and creates a [`Workload`]. [`Workload::start`] runs their clients in the background
//! while the test injects faults. A test that needs its requests in a fixed order calls [`Workload::send`] and
//! [`Popper`] itself. The [`Checker`] judges each delivery at once, and the content of queues in [`Checker::audit`].

mod checker;
mod clients;
mod flows;
mod message;
mod settings;
mod violations;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use self::checker::CLOCK_TOLERANCE;
pub use self::checker::audit::{AuditReport, FoundMessage, StorePosition};
pub use self::checker::pauses::{EventReport, Impact};
pub use self::checker::starts::{Start, StartReport};
pub use self::checker::{Checker, FlowCounts, GroupId, LossWindows, SendOutcome};
pub use self::clients::RunningClients;
pub use self::clients::connection::Connection;
pub use self::clients::pop::{PoppedMessage, Popper};
pub use self::clients::producer::SendReceipt;
pub use self::clients::pull::records;
use self::flows::BATCH_SIZE;
pub use self::flows::{Consumer, Flow, FlowKind, Group, Producer, all, sql, tags};
pub use self::message::SendId;
pub use self::settings::WorkloadSettings;
pub use self::violations::{Violation, Violations};

/// For so long after a fault, errors are expected. The broker notices free space within 10 s.
const RECOVERY_TIME: Duration = Duration::from_secs(15);
const MAX_PRINTED_ERRORS_PER_CLIENT: u64 = 5;

/// What the clients of a test share.
pub struct Workload {
    /// The index of a flow here is its name in all calls.
    pub flows: &'static [Flow],
    settings: WorkloadSettings,
    producing: AtomicBool,
    checker: Mutex<Checker>,
    random: Mutex<fastrand::Rng>,
    /// When the last fault has been over for [`RECOVERY_TIME`]; `None` during a fault.
    recovered_at: Mutex<Option<Instant>>,
    errors: Mutex<BTreeMap<String, u64>>,
}

/// What a transactional producer does after the half message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resolution {
    Commit,
    Rollback,
}

impl Workload {
    /// Creates a workload without starting a client. It is never freed, so any thread or task can use it.
    pub fn new(flows: &'static [Flow], settings: WorkloadSettings) -> &'static Workload {
        Box::leak(Box::new(Workload {
            flows,
            producing: AtomicBool::new(true),
            checker: Mutex::new(Checker::new(flows)),
            random: Mutex::new(fastrand::Rng::with_seed(settings.seed)),
            recovered_at: Mutex::new(Some(Instant::now())),
            errors: Mutex::default(),
            settings,
        }))
    }

    /// Ends the sends. Consumers go on, and producers still respond to transaction checks.
    pub fn stop_producers(&self) {
        self.producing.store(false, Ordering::Relaxed);
    }

    /// Whether [`Workload::stop_producers`] has not been called.
    pub fn is_producing(&self) -> bool {
        self.producing.load(Ordering::Relaxed)
    }

    /// Locks the checker.
    pub fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock()
    }

    /// Stops counting the clients' errors.
    pub fn fault_begins(&self) {
        *self.recovered_at.lock() = None;
    }

    /// Counts the clients' errors again, after a time for the recovery.
    pub fn fault_ends(&self) {
        *self.recovered_at.lock() = Some(Instant::now() + RECOVERY_TIME);
    }

    /// The number of errors that no fault explains, by client. They are no violations: a busy broker may reject
    /// requests.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// Counts a client's error, unless a fault explains it.
    pub fn error(&self, client: &str, error: &dyn Display) {
        if self.recovered_at.lock().is_some_and(|time| time < Instant::now()) {
            let mut errors = self.errors.lock();
            let count = errors.entry(client.to_owned()).or_default();
            *count += 1;
            if *count <= MAX_PRINTED_ERRORS_PER_CLIENT {
                println!("error of {client}: {error}");
            }
        }
    }

    fn random(&self, range: Range<u64>) -> u64 {
        self.random.lock().u64(range)
    }

    fn new_client_id(&self) -> String {
        format!("workload@{:x}", self.random(0..u64::MAX))
    }

    /// The time between two requests of the flow's producer.
    pub fn send_interval(&self, flow: usize) -> Duration {
        Duration::from_secs(100 * self.request_size(flow)) / self.settings.rate / self.flows[flow].percent
    }

    /// Registers the messages of the flow's next request; none while the producer has to pause.
    pub fn begin_send(&self, flow: usize) -> Vec<SendId> {
        let mut checker = self.checker();
        let sends = self.is_producing() && !checker.is_backlogged(flow);
        let count = if sends { self.request_size(flow) } else { 0 };
        (0..count).map(|_| checker.begin(flow, Instant::now())).collect()
    }

    /// Records the result of a request. For an acknowledged half message, returns how to end its transaction.
    fn end_send(&self, ids: &[SendId], outcome: SendOutcome) -> Option<Resolution> {
        let first = *ids.first()?;
        if self.flows[first.flow].kind != FlowKind::Transaction {
            ids.iter().for_each(|id| self.checker().sent(*id, outcome));
            return None;
        }
        let commits = outcome == SendOutcome::Acked && !first.number.is_multiple_of(7);
        self.checker().sent(first, if commits { SendOutcome::Acked } else { SendOutcome::Void });
        self.resolution(first).filter(|_| outcome == SendOutcome::Acked)
    }

    /// The response to a transaction check.
    fn resolution(&self, id: SendId) -> Option<Resolution> {
        match self.checker().outcome(id)? {
            SendOutcome::Acked => Some(Resolution::Commit),
            SendOutcome::Void => Some(Resolution::Rollback),
            SendOutcome::Pending | SendOutcome::Unknown => None,
        }
    }

    /// Records a successful ack, unless the message may have become visible before it.
    fn confirm_before(&self, deadline: Instant, group: GroupId, id: SendId) {
        let now = Instant::now();
        if now + CLOCK_TOLERANCE < deadline {
            self.checker().confirmed(group, id, now);
        }
    }

    fn request_size(&self, flow: usize) -> u64 {
        if self.flows[flow].kind == FlowKind::Batch { BATCH_SIZE } else { 1 }
    }
}
