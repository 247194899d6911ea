//! Periodic work of a broker.

use std::sync::Arc;
use std::time::Duration;

use chrono::{Local, NaiveDate};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clients::ScanClock;
use crate::failover::{CopiedCounter, LogRepair};
use crate::handlers::restore_subscriptions;
use crate::parts::Parts;
use crate::pull::cold_limits;
use crate::stats::{Stats, now_millis};
use crate::tables::topics::TopicTable;

/// How often clients without heartbeats are searched for.
const SCAN_PERIOD: Duration = Duration::from_secs(10);
/// How often the members of large groups get notices of changes.
const CROWD_PERIOD: Duration = Duration::from_secs(1);
/// How often all members get them with `realTimeNotifyConsumerChange=false`.
const TELL_PERIOD: Duration = Duration::from_secs(15);
/// How often automatically created groups are saved.
const GROUPS_PERIOD: Duration = Duration::from_secs(1);
/// How often a failed save of topics is retried.
const SAVE_RETRY_PERIOD: Duration = Duration::from_secs(1);
/// How often retry topics are checked for missing or several owners, if topics, groups or the role have changed.
const RETRY_OWNERS_PERIOD: Duration = Duration::from_secs(1);
/// How often they are checked without a change, and a failed deletion is retried.
const RECONCILE_PERIOD: Duration = Duration::from_secs(30);
/// How often a slave counts the copied messages.
const COPIED_PERIOD: Duration = Duration::from_secs(1);
/// How often a configured pause is read again while it lasts.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// How often the timer's counters of deleted topics are removed.
const TIMER_COUNTS_PERIOD: Duration = Duration::from_secs(180);
/// How often the offsets of pop groups move over acknowledged messages.
const SETTLE_PERIOD: Duration = Duration::from_millis(200);
/// How often the state of topics without pops is removed.
const SHARED_TOPICS_PERIOD: Duration = Duration::from_secs(60);
/// How often changed filter expressions are saved.
const FILTERS_PERIOD: Duration = Duration::from_secs(10);
/// How often the state of ordered pops is saved.
const ORDER_PERIOD: Duration = Duration::from_secs(10);
/// How often the offsets of broadcasting consumers are committed and expired.
const BROADCAST_INTERVAL: Duration = Duration::from_secs(5);
/// Time from the start to the first save of consumer offsets.
const FIRST_SAVE: Duration = Duration::from_secs(10);

/// Starts all periodic work; it ends when `stop` is cancelled.
pub fn spawn(parts: &Arc<Parts>, workers: &TaskTracker, stop: &CancellationToken) {
    workers.spawn(crate::watchdog::run(stop.clone()));
    let (link, token) = (parts.link.clone(), stop.clone());
    workers.spawn(async move { link.run(token).await });
    let (identity, store, token) = (parts.identity.clone(), parts.store.clone(), stop.clone());
    workers.spawn(async move {
        if let Some(host) = token.run_until_cancelled(identity.corrected_store_host()).await.flatten() {
            tracing::info!(%host, "brokerIP1 is resolved: new messages and their ids have this address");
            store.correct_store_host(host);
        }
    });
    let (layout_sync, token) = (parts.layout_sync().clone(), stop.clone());
    workers.spawn(async move { _ = token.run_until_cancelled(layout_sync.run()).await });
    let (puller, token) = (parts.puller.clone(), stop.clone());
    workers.spawn(async move { puller.serve_waiting(token).await });
    let (popper, token) = (parts.popper.clone(), stop.clone());
    workers.spawn(async move { popper.serve_waiting(token).await });
    let (popper, token) = (parts.popper.clone(), stop.clone());
    workers.spawn(async move { popper.free_ordered_queues(token).await });
    let popper = parts.popper.clone();
    workers.spawn(every(ORDER_PERIOD, ORDER_PERIOD, stop.clone(), move || popper.save_order()));
    let popper = parts.popper.clone();
    workers.spawn(every(SETTLE_PERIOD, SETTLE_PERIOD, stop.clone(), move || popper.settle(now_millis(), false)));
    let popper = parts.popper.clone();
    workers.spawn(every(SHARED_TOPICS_PERIOD, SHARED_TOPICS_PERIOD, stop.clone(), move || popper.clean(now_millis())));
    if parts.store_config.load().enable_lmq {
        spawn_lite(parts, workers, stop);
    }

    let (acting_master, token) = (parts.acting_master.clone(), stop.clone());
    workers.spawn(async move { acting_master.run(token).await });
    if let Some(controller_link) = parts.controller_link.clone() {
        let token = stop.clone();
        workers.spawn(async move { controller_link.run(token).await });
    }
    if let Some(relay) = parts.send_relay.clone() {
        let (token, restore) = (stop.clone(), restore_subscriptions(parts, relay.clone()));
        workers.spawn(async move { _ = token.run_until_cancelled(async { tokio::join!(relay.run(), restore) }).await });
    }
    if let Some(state_log) = parts.state_log().cloned() {
        workers.spawn(state_log.clone().serve_snapshots(parts.ha.snapshots(), stop.clone()));
        workers.spawn(state_log.run(stop.clone()));
    }
    let log_repair = Arc::new(LogRepair {
        identity: parts.identity.clone(),
        store_config: parts.store_config.clone(),
        store: parts.store.clone(),
        link: parts.link.clone(),
        ha: parts.ha.clone(),
        slave: parts.slave.clone(),
    });
    parts.ha.set_master_log(Arc::<LogRepair>::downgrade(&log_repair));
    workers.spawn(log_repair.run(stop.clone()));
    let (ha, token) = (parts.ha.clone(), stop.clone());
    workers.spawn(async move { ha.follow(token).await });
    let (slave, token) = (parts.slave.clone(), stop.clone());
    workers.spawn(async move { slave.run(token).await });
    let mut copied = CopiedCounter::new(parts.identity.clone(), parts.store.clone(), parts.stats.clone());
    let count = move || program::off_worker(|| copied.count());
    workers.spawn(every(COPIED_PERIOD, COPIED_PERIOD, stop.clone(), count));

    if let Some(tls) = parts.identity.tls.clone() {
        workers.spawn(tls.watch(stop.clone()));
    }

    let (cleaner, token) = (parts.static_cleaner.clone(), stop.clone());
    workers.spawn(async move { cleaner.run(token).await });

    let (clients, mut scan_clock) = (parts.clients.clone(), ScanClock::default());
    let scan = move || {
        let now = now_millis();
        if scan_clock.is_steady(now) {
            clients.scan(now);
        }
    };
    workers.spawn(every(SCAN_PERIOD, SCAN_PERIOD, stop.clone(), scan));
    let (consumers, config) = (parts.clients.consumers.clone(), parts.config.clone());
    let pause = move || if config.load().real_time_notify_consumer_change { CROWD_PERIOD } else { TELL_PERIOD };
    workers.spawn(every_as_set(pause, stop.clone(), move || consumers.tell_waiting()));

    let offsets = parts.offsets.clone();
    let millis = u64::try_from(parts.config.load().flush_consumer_offset_interval).unwrap_or(0).max(1);
    let interval = Duration::from_millis(millis);
    workers.spawn(every(FIRST_SAVE.min(interval), interval, stop.clone(), move || {
        if let Err(error) = offsets.persist_if_due(Instant::now().into_std()) {
            tracing::error!(%error, "cannot save the consumers' offsets");
        }
    }));
    let filters = parts.filters.clone();
    workers.spawn(every(FILTERS_PERIOD, FILTERS_PERIOD, stop.clone(), move || {
        if let Err(error) = filters.persist() {
            tracing::error!(%error, "cannot save the consumers' expressions");
        }
    }));
    let puller = parts.puller.clone();
    let commit = move || program::off_worker(|| puller.commit_broadcast_offsets());
    workers.spawn(every(BROADCAST_INTERVAL, BROADCAST_INTERVAL, stop.clone(), commit));
    let cold = parts.cold.clone();
    workers.spawn(every(cold_limits::PERIOD, cold_limits::PERIOD, stop.clone(), move || cold.end_period(now_millis())));
    let groups = parts.groups.clone();
    workers.spawn(every(GROUPS_PERIOD, GROUPS_PERIOD, stop.clone(), move || groups.persist_if_due()));
    let (topics, static_topics) = (parts.topics.clone(), parts.static_topics.clone());
    workers.spawn(every(SAVE_RETRY_PERIOD, SAVE_RETRY_PERIOD, stop.clone(), move || {
        topics.retry_save();
        static_topics.retry_save();
    }));
    let (deleter, mut seen) = (parts.deleter(), None);
    workers.spawn(every(RETRY_OWNERS_PERIOD, RETRY_OWNERS_PERIOD, stop.clone(), move || {
        let state = (deleter.topics.generation(), deleter.groups.data_version(), deleter.identity.role.is_slave());
        program::off_worker(|| {
            if seen.is_none_or(|(known, until)| known != state || Instant::now() >= until) {
                seen = Some((state, Instant::now() + RECONCILE_PERIOD));
                deleter.reconcile();
            }
            deleter.split_shared_retry_topics();
        });
    }));
    if let Some(timer) = parts.timer.clone() {
        let topics = parts.topics.clone();
        let forget = move || timer.counts().retain(|topic| topics.contains(topic));
        workers.spawn(every(TIMER_COUNTS_PERIOD, TIMER_COUNTS_PERIOD, stop.clone(), forget));
    }
    let config = parts.config.clone();
    let (ops, store) = (parts.ops.clone(), parts.store.clone());
    let interval = move || pause_of(i64::from(config.load().transaction_op_batch_interval));
    workers.spawn(every_as_set(interval, stop.clone(), move || {
        if ops.flush() {
            store.dispatch();
        }
    }));
    let (config, transactions) = (parts.config.clone(), parts.transactions.clone());
    let interval = move || pause_of(config.load().transaction_metric_flush_interval);
    workers.spawn(every_as_set(interval, stop.clone(), move || transactions.persist()));
    let mut clock = StatsClock { stats: parts.stats.clone(), topics: parts.topics.clone(), second: 0, day: today() };
    workers.spawn(every(Duration::from_secs(1), Duration::from_secs(1), stop.clone(), move || clock.tick()));
}

fn spawn_lite(parts: &Parts, workers: &TaskTracker, stop: &CancellationToken) {
    let (lite, token) = (parts.lite().clone(), stop.clone());
    workers.spawn(async move { lite.run(token).await });
    let (lite, token) = (parts.lite().clone(), stop.clone());
    let runtime = tokio::runtime::Handle::current();
    workers.spawn_blocking(move || runtime.block_on(lite.run_overflows(token)));
    let (lite, config, token) = (parts.lite().clone(), parts.config.clone(), stop.clone());
    let interval = move || pause_of(config.load().lite_ttl_check_interval);
    workers.spawn(every_as_set(interval, stop.clone(), move || program::off_worker(|| lite.expire(&token))));
    let (lite, config) = (parts.lite().clone(), parts.config.clone());
    let interval = move || pause_of(config.load().lite_subscription_check_interval);
    workers.spawn(every_as_set(interval, stop.clone(), move || program::off_worker(|| lite.expire_subscriptions())));
}

/// Runs `work` after `first` and then each `period`, until `stop`.
async fn every(first: Duration, period: Duration, stop: CancellationToken, mut work: impl FnMut()) {
    let mut timer = interval_at(Instant::now() + first, period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = timer.tick() => work(),
        }
    }
}

/// Runs `work` repeatedly until `stop`. The pause between two runs may change at any time.
async fn every_as_set(pause: impl Fn() -> Duration, stop: CancellationToken, mut work: impl FnMut()) {
    loop {
        let mut left = pause();
        while !left.is_zero() {
            let part = left.min(LONGEST_PAUSE);
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(part) => {}
            }
            // A shorter pause takes effect at once, a longer one after the next run.
            left = (left - part).min(pause());
        }
        work();
    }
}

/// Converts a configured pause in milliseconds; at least 10.
fn pause_of(configured: i64) -> Duration {
    Duration::from_millis(u64::try_from(configured).unwrap_or(0).max(10))
}

/// Updates the statistics every second.
struct StatsClock {
    stats: Arc<Stats>,
    topics: Arc<TopicTable>,
    second: u64,
    day: NaiveDate,
}

impl StatsClock {
    fn tick(&mut self) {
        self.second += 1;
        let topics = || self.topics.snapshot().iter().map(|topic| topic.stats.clone()).collect();
        // With very many topics and groups this takes long.
        program::off_worker(|| self.stats.tick(self.second, topics));
        let day = today();
        if day != self.day {
            self.day = day;
            self.stats.midnight();
        }
    }
}

/// The local date, for the daily totals.
fn today() -> NaiveDate {
    Local::now().date_naive()
}
