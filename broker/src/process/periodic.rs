//! The background tasks of a broker. Operators see their names in `/health`, `doctor` and the metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::Directory;
use program::off_worker;
use tokio_util::sync::CancellationToken;
use workers::clock::{Step, StepDetector};
use workers::{Now, Periodic, Tasks};

use crate::access::clients::ScanClock;
use crate::base::names::DLQ_PREFIX;
use crate::consume::pop::deadlines::PopDeadlines;
use crate::consume::pull::cold_limits;
use crate::consume::reset_notifier::ResetNotifier;
use crate::reports::backlog::{GroupActivity, RetentionGuard};
use crate::requests::handlers::restore_subscriptions;
use crate::roles::failover::{CopiedCounter, LogRepair};
use crate::roles::member_expiry::MemberExpiry;
use crate::wiring::last_filters::LastFilters;
use crate::wiring::parts::Parts;
use crate::wiring::retry_transfer::RetryTransfer;

const SECOND: Duration = Duration::from_secs(1);
/// How often retry topics are checked for missing owners without a change, and a failed deletion is retried.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(30);
/// The longest time from startup to the first save of consumer offsets.
const MAX_FIRST_SAVE_DELAY: Duration = Duration::from_secs(10);

/// Starts the tasks.
pub(crate) fn spawn(parts: &Arc<Parts>, tasks: &Tasks) {
    let spawner = TaskSpawner { parts, tasks };
    spawner.spawn_services();
    spawner.spawn_replication();
    spawner.spawn_periodic_jobs();
    if parts.tables.store_config.load().enable_lmq {
        spawner.spawn_lite();
    }
    if parts.users.directory.as_ref().is_some_and(Directory::follows_plain_acl) {
        let reload =
            |parts: &Parts, _| off_worker(|| parts.users.directory.iter().for_each(Directory::reload_plain_acl));
        spawner.every("acl-files-reload", |_| SECOND / 2, reload);
    }
}

struct TaskSpawner<'a> {
    parts: &'a Arc<Parts>,
    tasks: &'a Tasks,
}

impl TaskSpawner<'_> {
    fn spawn_services(&self) {
        let TaskSpawner { parts, tasks } = self;
        self.run("watchdog", |_, stop| crate::process::watchdog::run(stop));
        self.run("registration", async |parts, stop| parts.link.run(stop).await);
        self.run("pull-long-polling", async |parts, stop| parts.puller.serve_waiting(stop).await);
        self.run("pop-long-polling", async |parts, stop| parts.popper.serve_waiting(stop).await);
        self.run("pop-order-timeouts", async |parts, stop| parts.popper.free_ordered_queues(stop).await);
        self.run("static-topics-cleanup", async |parts, stop| parts.static_cleaner.run(stop).await);
        self.run("queue-layouts", async |parts, stop| _ = stop.run_until_cancelled(parts.layout_sync.run()).await);
        self.run("topic-moves", async |parts, stop| _ = stop.run_until_cancelled(parts.move_follower().run()).await);
        self.run("store-host-lookup", async |parts, stop| {
            if let Some(host) = stop.run_until_cancelled(parts.tables.identity.corrected_store_host()).await.flatten() {
                tracing::info!(%host, "brokerIP1 is resolved: new messages and their ids have this address");
                parts.store.correct_store_host(host);
            }
        });
        if let Some(tls) = parts.tables.identity.tls.clone() {
            tasks.spawn("tls-reload", tls.watch(tasks.stop_token()));
        }
    }

    fn spawn_replication(&self) {
        let TaskSpawner { parts, tasks } = self;
        self.run("acting-master", async |parts, stop| parts.acting_master.run(stop).await);
        if let Some(controller_link) = parts.controller_link.clone() {
            tasks.spawn("controller-link", controller_link.run(tasks.stop_token()));
        }
        if let Some(relay) = parts.send_relay.clone() {
            let restore = restore_subscriptions(parts, relay.clone());
            tasks.spawn_until_stop("forwarding", async move { _ = tokio::join!(relay.run(), restore) });
        }
        if let Some(state_log) = parts.state_log.clone() {
            tasks.spawn("state-snapshots", state_log.clone().serve_snapshots(parts.ha.snapshots(), tasks.stop_token()));
            tasks.spawn("state-log", state_log.run(tasks.stop_token()));
        }
        let log_repair = Arc::new(LogRepair {
            identity: parts.tables.identity.clone(),
            store_config: parts.tables.store_config.clone(),
            store: parts.store.clone(),
            link: parts.link.clone(),
            ha: parts.ha.clone(),
            slave: parts.slave.clone(),
        });
        parts.ha.set_master_log(Arc::<LogRepair>::downgrade(&log_repair));
        tasks.spawn("log-repair", log_repair.run(tasks.stop_token()));
        self.run("replication-client", |parts, stop| parts.ha.clone().follow(stop));
        self.run("metadata-replication", async |parts, stop| parts.slave.run(stop).await);
        if parts.tables.identity.role.is_shadow() {
            self.run("shadow", async |parts, stop| {
                _ = stop.run_until_cancelled(parts.slave.follow_source(&parts.link)).await
            });
        }
        self.run("retention-replication", async |parts, stop| {
            _ = stop.run_until_cancelled(follow_retention(&parts)).await
        });
        let mut copied =
            CopiedCounter::new(parts.tables.identity.clone(), parts.store.clone(), parts.tables.stats.clone());
        self.every("replication-statistics", |_| SECOND, move |_, _| off_worker(|| copied.count()));
    }

    #[rustfmt::skip]
    fn spawn_periodic_jobs(&self) {
        self.every("pop-flush", |_| SECOND / 5, |parts, now| parts.popper.settle(now.wall_millis, false));
        self.every("pop-order-save", |_| 10 * SECOND, |parts, _| parts.popper.save_order());
        self.every("pop-deadlines", |_| SECOND, limit_invisible_times());
        self.every("pop-cleanup", |_| 60 * SECOND, |parts, now| parts.popper.clean(now.wall_millis));
        self.every("shared-queues", |_| SECOND / 2, |parts, now| parts.shared_groups.expire(now.monotonic));
        self.every("client-expiry", |_| 10 * SECOND, expire_clients());
        self.every("consumer-notifications", notification_interval, |parts, _| parts.clients.consumers.tell_waiting());
        self.every("broadcast-offsets", |_| 5 * SECOND, |parts, _| off_worker(|| parts.puller.commit_broadcast_offsets()));
        self.every("reused-offsets", |_| 60 * SECOND, |parts, _| parts.puller.expire_reuses());
        self.every("reset-notifications", |_| SECOND, notify_resets(self.parts));
        self.every("cold-read-limits", |_| cold_limits::PERIOD, |parts, now| parts.cold.end_period(now.wall_millis));
        self.every("filters-save", |_| 10 * SECOND, save_filters);
        self.every("last-filters", |_| 5 * SECOND, record_last_filters());
        self.every("lag-samples-cleanup", |_| 60 * SECOND, |parts, _| parts.tables.stats.lag_samples.remove_idle());
        self.every("groups-save", |_| SECOND, |parts, _| parts.tables.groups.persist_if_due());
        self.every("topics-save", |_| SECOND, retry_topic_saves);
        self.every("retry-topic-owners", |_| SECOND, reconcile_retry_topics(self.parts));
        let mut members = MemberExpiry::new(self.parts.deleter());
        let interval = |parts: &Parts| millis(parts.tables.config.load().subscription_expired_timeout / 10).min(60 * SECOND);
        self.every("member-group-expiry", interval, move |_, now| off_worker(|| members.run(now.monotonic)));
        let retries = RetryTransfer::new(self.parts);
        self.every("retry-transfer", |_| SECOND, move |_, _| retries.run());
        let mut guard = RetentionGuard::new(self.parts);
        self.every("retention-guard", |_| SECOND / 5, move |_, _| guard.poll());
        let activity = GroupActivity::new(self.parts);
        self.every("group-presence", |_| 10 * SECOND, move |_, _| _ = off_worker(|| activity.record()));
        self.every("retention-losses-cleanup", |_| 60 * SECOND, remove_deleted_losses);
        self.every("clock-gap-save", |_| SECOND, save_clock_gap());
        self.every("timer-counts-cleanup", |_| 180 * SECOND, remove_deleted_timer_counts);
        self.every("transaction-ops", |parts| millis(parts.tables.config.load().transaction_op_batch_interval), flush_ops);
        let interval = |parts: &Parts| millis(parts.tables.config.load().transaction_metric_flush_interval);
        self.every("transaction-counts-save", interval, |parts, _| parts.tables.transactions.persist());
        self.every("statistics", |_| SECOND, update_statistics());
        self.tasks.spawn_job("offsets-save", save_offsets(self.parts));
    }

    fn spawn_lite(&self) {
        self.run("lite-long-polling", async |parts, stop| parts.lite.run(stop).await);
        self.run("lite-overflows", async |parts, stop| {
            let runtime = tokio::runtime::Handle::current();
            let run = move || runtime.block_on(parts.lite.run_overflows(stop));
            let _ = tokio::task::spawn_blocking(|| workers::supervise("lite-overflows", run)).await;
        });
        let stop = self.tasks.stop_token();
        let interval = |parts: &Parts| millis(parts.tables.config.load().lite_ttl_check_interval);
        self.every("lite-topic-expiry", interval, move |parts, _| off_worker(|| parts.lite.expire(&stop)));
        let interval = |parts: &Parts| millis(parts.tables.config.load().lite_subscription_check_interval);
        self.every("lite-subscription-expiry", interval, |parts, _| off_worker(|| parts.lite.expire_subscriptions()));
    }

    /// Spawns a task that ends when its token is cancelled.
    fn run<F>(&self, name: &'static str, task: impl FnOnce(Arc<Parts>, CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(name, task(self.parts.clone(), self.tasks.stop_token()));
    }

    fn every(
        &self,
        name: &'static str,
        interval: fn(&Parts) -> Duration,
        mut work: impl FnMut(&Parts, Now) + Send + 'static,
    ) {
        let parts = self.parts.clone();
        let interval = move || interval(&parts);
        let parts = self.parts.clone();
        self.tasks.spawn_job(name, Periodic::new(interval, move |now| work(&parts, now)));
    }
}

/// Tells a replica's store where the master's commit log starts, while the store has expired files.
async fn follow_retention(parts: &Parts) {
    let sync = &parts.slave.sync;
    loop {
        let interval = millis(parts.tables.store_config.load().clean_resource_interval);
        tokio::time::sleep(interval.clamp(SECOND, 10 * SECOND)).await;
        let Some(master) = sync.master().filter(|_| parts.store.awaits_master_retention()) else { continue };
        match sync.client().log_start(&master).await {
            Ok(start) => parts.store.set_master_log_start(start),
            Err(error) => {
                tracing::warn!(master, %error, "this replica keeps its expired files until the master responds")
            }
        }
    }
}

/// Converts a configured interval, which counts as at least 10 ms.
fn millis(configured: impl Into<i64>) -> Duration {
    Duration::from_millis(configured.into().max(10).unsigned_abs())
}

/// With real-time notifications, only the members of large groups wait for the job.
fn notification_interval(parts: &Parts) -> Duration {
    if parts.tables.config.load().real_time_notify_consumer_change { SECOND } else { 15 * SECOND }
}

fn notify_resets(parts: &Parts) -> impl FnMut(&Parts, Now) + use<> {
    let mut notifier =
        ResetNotifier::new(parts.tables.clone(), parts.clients.consumers.clone(), parts.popper.runtime.clone());
    move |_, now| notifier.run(now.monotonic)
}

fn expire_clients() -> impl FnMut(&Parts, Now) {
    let mut clock = ScanClock::default();
    move |parts, now| {
        if clock.is_steady(now.wall_millis) {
            parts.clients.scan(now.wall_millis);
        }
    }
}

/// Looks for pops from the future after each step back of the clock, and when this broker has become the master.
fn limit_invisible_times() -> impl FnMut(&Parts, Now) {
    workers::clock::record_steps();
    let (mut steps, mut deadlines, mut last_epoch) = (StepDetector::default(), PopDeadlines::default(), None);
    move |parts, now| {
        workers::clock::record_steps();
        let role = &parts.tables.identity.role;
        let epoch = (!role.is_slave() && parts.master_services.are_running()).then(|| role.epoch());
        let (is_new_role, step) = (std::mem::replace(&mut last_epoch, epoch) != epoch, steps.poll());
        if epoch.is_none() {
            deadlines = PopDeadlines::default();
        } else if is_new_role || step == Some(Step::Back) {
            off_worker(|| {
                deadlines = PopDeadlines::find(&parts.popper);
                parts.lite.limit_invisible_times();
            });
        }
        deadlines.release_due(&parts.popper, now.monotonic);
    }
}

fn save_offsets(parts: &Parts) -> Periodic<'static> {
    let offsets = parts.tables.offsets.clone();
    let millis = u64::try_from(parts.tables.config.load().flush_consumer_offset_interval).unwrap_or(0).max(1);
    let save = move |now: Now| {
        if let Err(error) = offsets.persist_if_due(now.monotonic) {
            tracing::error!(%error, "cannot save the consumers' offsets");
        }
    };
    Periodic::new(move || Duration::from_millis(millis), save).first_within(MAX_FIRST_SAVE_DELAY)
}

fn save_filters(parts: &Parts, _: Now) {
    if let Err(error) = parts.filters.persist() {
        tracing::error!(%error, "cannot save the consumers' expressions");
    }
}

fn record_last_filters() -> impl FnMut(&Parts, Now) {
    let mut last_run = 0;
    move |parts, now| {
        // A request notes its time just before its filter, and the clock may have stepped back.
        let since = std::mem::replace(&mut last_run, now.wall_millis).min(now.wall_millis) - 1000;
        off_worker(|| LastFilters::new(parts).record_requests(since));
    }
}

fn retry_topic_saves(parts: &Parts, _: Now) {
    parts.tables.topics.retry_save();
    parts.tables.static_topics.retry_save();
}

/// Checks retry topics for missing or several owners when topics, groups or the role have changed.
fn reconcile_retry_topics(parts: &Parts) -> impl FnMut(&Parts, Now) + use<> {
    let deleter = parts.deleter();
    let mut last_check: Option<(_, Instant)> = None;
    move |parts, now| {
        let state = (
            parts.tables.topics.generation(),
            parts.tables.groups.data_version(),
            parts.tables.identity.role.is_slave(),
        );
        off_worker(|| {
            if last_check.is_none_or(|(checked, time)| checked != state || now.monotonic - time >= RECONCILE_INTERVAL) {
                last_check = Some((state, now.monotonic));
                deleter.reconcile();
            }
            deleter.split_shared_retry_topics();
        });
    }
}

fn remove_deleted_timer_counts(parts: &Parts, _: Now) {
    parts.timer.iter().for_each(|timer| timer.counts().retain(|topic| parts.tables.topics.contains(topic)));
}

fn save_clock_gap() -> impl FnMut(&Parts, Now) {
    let mut had_gap = true;
    move |parts, _| {
        let has_gap = !workers::clock::untrusted_step().is_zero();
        if std::mem::replace(&mut had_gap, has_gap) || has_gap {
            off_worker(|| crate::base::clock_gap::save(&parts.tables.store_config.load().root_dir()));
        }
    }
}

fn remove_deleted_losses(parts: &Parts, _: Now) {
    // The dead letters of member groups count under the name of their parent's topic, which need not exist.
    let exists = |topic: &str| parts.tables.topics.contains(topic) || topic.starts_with(DLQ_PREFIX);
    parts.tables.stats.expired.retain(|topic, group| exists(topic) && parts.tables.groups.contains(group));
}

fn flush_ops(parts: &Parts, _: Now) {
    if parts.ops.flush() {
        parts.store.dispatch();
    }
}

fn update_statistics() -> impl FnMut(&Parts, Now) {
    let mut second = 0;
    let mut day = config::time_zone::now().date_naive();
    move |parts, _| {
        second += 1;
        let topics = || parts.tables.topics.snapshot().iter().map(|topic| topic.stats.clone()).collect();
        // With very many topics and groups this takes long.
        off_worker(|| parts.tables.stats.tick(second, topics));
        let today = config::time_zone::now().date_naive();
        if std::mem::replace(&mut day, today) != today {
            parts.tables.stats.midnight();
        }
    }
}
