//! Periodic snapshots of the cluster, for rates, charts and diagnoses.
//!
//! Each account has its own, taken with its credentials, so nobody sees what the brokers would not show them. Sampling
//! begins with the account's first page and ends when it has not looked for a while.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use admin::audit::Audit;
use admin::diagnosis::{Finding, Thresholds, diagnose_audited};
use admin::history::{History, Series};
use admin::snapshot::{Scope, Snapshot};
use admin::{Admin, Broker};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::access::{Account, Activity};
use crate::response::Failure;
use crate::ui::chart::Point;

const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// A larger cluster is sampled less often, so that the share of CPU time stays the same.
const INTERVAL_PER_TOPIC_OR_QUEUE: Duration = Duration::from_micros(500);
/// An audit reads all metadata, so in a larger cluster it serves for so many intervals.
const INTERVALS_PER_AUDIT: u32 = 6;
/// In a small cluster, where that takes no noticeable time, a click takes a new sample if the last one is older.
const MAX_AGE_FOR_CLICK: Duration = Duration::from_secs(1);
/// How long a page waits for a new sample before it shows the previous one.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// How long it waits if there is none, or if that would hide the effect of an action.
const MAX_WAIT_WITHOUT_SAMPLE: Duration = Duration::from_secs(30);
/// Sampling ends, and the history is dropped, this long after the last page.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// A further account displaces the one that has not looked for the longest time.
const MAX_SAMPLERS: usize = 8;
const MAX_HISTORY_BYTES: usize = 4 << 20;
const BROKER_LIST_INTERVAL: Duration = Duration::from_secs(60);

/// The state of the cluster at one time.
pub(crate) struct Sample {
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) audit: Arc<Audit>,
    /// The most severe first.
    pub(crate) findings: Vec<Finding>,
    pub(crate) audit_state: AuditState,
    /// Whether the history may be too short for rates.
    pub(crate) is_measuring: bool,
    history: Arc<Mutex<History>>,
    started: Instant,
    interval: Duration,
}

/// How well the audit of a sample, and so its findings, fit its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditState {
    Current,
    /// The audit is that of an earlier snapshot, which was taken at this time.
    Reused(Instant),
    /// A new audit is running. The sample's audit is empty, or predates an action or a change of the masters.
    Running,
}

struct CompletedAudit {
    audit: Arc<Audit>,
    snapshot_time: Instant,
    reporting_masters: Vec<Broker>,
}

impl Sample {
    pub(crate) fn is_auditing(&self) -> bool {
        self.audit_state == AuditState::Running
    }

    /// The points of a chart, oldest first.
    pub(crate) fn series(&self, series: Series<'_>) -> Vec<Point> {
        self.history.lock().series(series).into_iter().map(|point| (point.timestamp, point.value)).collect()
    }
}

/// The samplers of all accounts, the most recently used first.
#[derive(Default)]
pub(crate) struct Samplers(Mutex<VecDeque<(Arc<Sampler>, AbortOnDropHandle<()>)>>);

struct Sampler {
    account: Weak<Account>,
    latest: watch::Sender<Option<Arc<Sample>>>,
    wake: Notify,
    viewed: Mutex<Instant>,
    /// Samples from before the last action are out of date.
    changed: watch::Sender<Instant>,
}

impl Samplers {
    pub(crate) async fn sample(&self, account: &Arc<Account>, activity: Activity) -> Result<Arc<Sample>, Failure> {
        let (sampler, now) = (self.sampler(account), Instant::now());
        *sampler.viewed.lock() = now;
        let mut latest = sampler.latest.subscribe();
        let previous = latest.borrow().clone();
        let is_valid = |sample: &Sample| sample.started >= *sampler.changed.borrow();
        let is_current = |sample: &Sample| {
            let is_quick_click = activity == Activity::User && sample.interval == MIN_INTERVAL;
            let max_age = if is_quick_click { MAX_AGE_FOR_CLICK } else { 2 * sample.interval };
            is_valid(sample) && sample.started.elapsed() < max_age
        };
        if !previous.as_deref().is_some_and(is_current) {
            if previous.is_some() {
                sampler.wake.notify_one();
            }
            // An action can start the next sample before its page asks for one.
            let is_new = |sample: &Sample| previous.is_none() || sample.started >= now || is_current(sample);
            let wait = if previous.as_deref().is_some_and(is_valid) { MAX_WAIT } else { MAX_WAIT_WITHOUT_SAMPLE };
            let _ = timeout(wait, latest.wait_for(|sample| sample.as_deref().is_some_and(is_new))).await;
        }
        latest.borrow().clone().ok_or_else(|| Failure::unavailable("The cluster has not responded yet."))
    }

    /// Returns the account's last sample, and neither starts nor waits for a new one.
    pub(crate) fn last_sample(&self, account: &Arc<Account>) -> Option<Arc<Sample>> {
        let (samplers, account) = (self.0.lock(), Arc::downgrade(account));
        let (sampler, _) = samplers.iter().find(|(sampler, _)| sampler.account.ptr_eq(&account))?;
        sampler.latest.borrow().clone()
    }

    /// Makes the next page of every account wait for a new sample.
    pub(crate) fn invalidate(&self) {
        self.0.lock().iter().for_each(|(sampler, _)| _ = sampler.changed.send_replace(Instant::now()));
    }

    fn sampler(&self, account: &Arc<Account>) -> Arc<Sampler> {
        let (mut samplers, account) = (self.0.lock(), Arc::downgrade(account));
        samplers.retain(|(sampler, task)| !task.is_finished() && sampler.account.strong_count() > 0);
        let position = samplers.iter().position(|(sampler, _)| sampler.account.ptr_eq(&account));
        let (sampler, task) = position.and_then(|position| samplers.remove(position)).unwrap_or_else(|| {
            let viewed = Mutex::new(Instant::now());
            let changed = watch::Sender::new(Instant::now());
            let latest = watch::Sender::new(None);
            let sampler = Arc::new(Sampler { account, latest, wake: Notify::new(), viewed, changed });
            (
                sampler.clone(),
                AbortOnDropHandle::new(tokio::spawn(workers::supervised("console-sampler", sampler.run()))),
            )
        });
        samplers.push_front((sampler.clone(), task));
        samplers.truncate(MAX_SAMPLERS);
        sampler
    }
}

impl Sampler {
    async fn run(self: Arc<Self>) {
        let (history, began) = (Arc::new(Mutex::new(History::new(MAX_HISTORY_BYTES))), Instant::now());
        let mut last_audit: Option<CompletedAudit> = None;
        while self.viewed.lock().elapsed() < IDLE_TIMEOUT
            && let Some(admin) = self.account.upgrade().map(|account| account.admin.clone())
        {
            let (started, previous) = (Instant::now(), history.lock().latest());
            let snapshot = admin.snapshot(&Scope::Cluster, previous.as_deref()).await;
            drop(previous);
            let snapshot = history.lock().record(snapshot);
            let interval = interval(&snapshot);
            let publish = |audit: Arc<Audit>, audit_state| {
                self.latest.send_replace(Some(Arc::new(Sample {
                    snapshot: snapshot.clone(),
                    findings: diagnose_audited(&snapshot, &audit, &Thresholds::default()),
                    audit,
                    audit_state,
                    is_measuring: started < began + MIN_INTERVAL,
                    history: history.clone(),
                    started,
                    interval,
                })));
            };
            let is_large = interval > MIN_INTERVAL;
            let mut reporting_masters = snapshot.masters();
            reporting_masters.retain(|master| !snapshot.unreported.contains(&master.name));
            let reusable_since = last_audit
                .as_ref()
                .filter(|last| is_large && last.reporting_masters == reporting_masters)
                .map(|last| last.snapshot_time)
                .filter(|time| *time >= *self.changed.borrow());
            if is_large {
                // An audit asks for the route of each topic, which takes longer than a page may wait.
                let audit = last_audit.as_ref().map(|last| last.audit.clone()).unwrap_or_default();
                publish(audit, reusable_since.map_or(AuditState::Running, AuditState::Reused));
            }
            if reusable_since.is_none_or(|time| time.elapsed() >= interval * INTERVALS_PER_AUDIT) {
                let audit = tokio::select! {
                    audit = admin.audit(&snapshot, &Scope::Cluster) => Arc::new(audit),
                    () = self.action_after(started), if is_large => continue,
                };
                publish(audit.clone(), AuditState::Current);
                last_audit = Some(CompletedAudit { audit, snapshot_time: started, reporting_masters });
            }
            drop(admin);
            // Credentials that are no longer valid must not fill the brokers' audit logs, so then only pages ask.
            let is_denied = !snapshot.complete && snapshot.gaps.iter().any(|gap| gap.denied);
            let _ = timeout(if is_denied { IDLE_TIMEOUT } else { interval }, self.wake.notified()).await;
        }
        self.latest.send_replace(None);
    }

    /// Waits for an action that makes a sample of this time out of date.
    async fn action_after(&self, time: Instant) {
        let _ = self.changed.subscribe().wait_for(|changed| *changed > time).await;
    }
}

/// Lists the brokers while nobody looks, too. The client remembers them, so the first visitor after a crash sees the gap.
pub(crate) async fn watch_brokers(admin: Admin) {
    loop {
        let _ = admin.cluster().await;
        tokio::time::sleep(BROKER_LIST_INTERVAL).await;
    }
}

fn interval(snapshot: &Snapshot) -> Duration {
    let queues: usize = snapshot.groups.iter().map(|group| 1 + group.queues().count()).sum();
    let size = u32::try_from(snapshot.topics.len() + queues).unwrap_or(u32::MAX);
    MIN_INTERVAL.max(INTERVAL_PER_TOPIC_OR_QUEUE * size)
}
