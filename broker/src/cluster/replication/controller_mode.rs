//! Replication in controller mode: the epochs of the log, the replicas in sync, and the confirm offset.
//!
//! [`Replicas`] and [`Epochs`] make the decisions; this file applies them to the store. The controller's answers come
//! in by [`ControllerMode::become_master`], [`ControllerMode::become_slave`], [`ControllerMode::take_set`] and
//! [`ControllerMode::set_refused`]. [`ControllerMode::wanted_set`] is what it is asked for.

mod truncation;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use config::{Config, Live, MessageStoreConfig};
use parking_lot::Mutex;
use remoting::body::replica_report::MasterReport;
use remoting::body::sync_state::SyncStateSet;
use store::epochs::{Epoch, EpochFile, Epochs};
use store::{Store, StoreError, Watermark};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use workers::inline::WakeScope;

use super::acks::Slave;
use super::claims::Claims;
use super::clock;
use super::confirmed::{Confirmed, ConfirmedFile, ConfirmedTruncation};
use super::divergence::{Apart, Removal};
use super::feeder::FrameInfo;
use super::handshake::{Hello, MasterLog};
use super::lease::{Contact, Lease};
use super::stalls::{Tolerance, awaited_end};
use super::sync_set::{Policy, Replicas};
use crate::cluster::inherited_tail::InheritedTail;

/// The interval at which lagging replicas and epochs of deleted messages are looked for, and the confirm offset is
/// fsynced.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a master that stops waits for its replicas.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(3);
/// A replica's heartbeat may be late by this time.
const HEARTBEAT_GRACE_MILLIS: u64 = 4000;
const POSITION_POLL_INTERVAL: Duration = Duration::from_millis(1);

pub struct ControllerMode {
    config: Arc<Live<MessageStoreConfig>>,
    store: Arc<Store>,
    /// The lock is held while this broker becomes the master, and while the copying from another one changes anything.
    file: Mutex<EpochFile>,
    epochs: ArcSwap<Epochs>,
    replicas: Mutex<Replicas>,
    claims: Claims,
    /// Whether messages are confirmed without another replica.
    alone: AtomicBool,
    /// The number of brokers in the confirmed set.
    in_sync: AtomicI32,
    /// The number of those that are connected and keep up, including this one; 0 on a slave.
    connected_in_sync: AtomicI32,
    /// Notified when that number changes.
    in_sync_changed: Notify,
    /// Whether an election makes this broker a provisional master, see [`Replicas::set_provisional`].
    begins_provisional: AtomicBool,
    lease: Lease,
    /// From this time on, all in-sync replicas have missed a heartbeat.
    replicas_silent_at: AtomicU64,
    confirmed: ConfirmedFile,
    inherited: Arc<InheritedTail>,
    /// The truncation that waits for an operator.
    blocked: Mutex<Option<ConfirmedTruncation>>,
    /// All required replicas have the log up to here. Outdated while this broker is alone.
    confirm_offset: Watermark,
    /// Changes when all slaves have to connect again.
    generation: AtomicU32,
    proposed: watch::Sender<Option<BTreeSet<i64>>>,
    is_master: watch::Sender<bool>,
    removal: watch::Sender<Option<Removal>>,
}

impl ControllerMode {
    /// Reads the epochs of the store. The broker is a slave without a master.
    ///
    /// # Errors
    /// The disk, or damaged epochs.
    pub fn open(config: Arc<Live<MessageStoreConfig>>, store: Arc<Store>) -> Result<ControllerMode, StoreError> {
        let file = EpochFile::of(&config.load());
        let mut epochs = file.read()?;
        // The end of the log may be lost, while its epochs are on disk.
        if epochs.cut(store.log_range().end + 1) {
            file.write(&epochs)?;
        }
        let confirmed = ConfirmedFile::open(&config.load(), store.log_range())?;
        let inherited = Arc::<InheritedTail>::default();
        if ControllerMode::hides_rest(&config.load()) {
            inherited.hide(confirmed.get().offset..store.log_range().end);
        }
        Ok(ControllerMode {
            config,
            store,
            file: Mutex::new(file),
            epochs: ArcSwap::from_pointee(epochs),
            replicas: Mutex::default(),
            claims: Claims::default(),
            alone: AtomicBool::new(false),
            in_sync: AtomicI32::new(0),
            connected_in_sync: AtomicI32::new(0),
            in_sync_changed: Notify::new(),
            begins_provisional: AtomicBool::new(false),
            lease: Lease::default(),
            replicas_silent_at: AtomicU64::new(0),
            confirmed,
            inherited,
            blocked: Mutex::default(),
            confirm_offset: Watermark::default(),
            generation: AtomicU32::new(0),
            proposed: watch::Sender::default(),
            is_master: watch::Sender::default(),
            removal: watch::Sender::default(),
        })
    }

    /// Promises the controllers that this broker, once elected, confirms nothing before they have decided on its first
    /// proposal. The caller must send them [`ControllerMode::proposal`].
    pub(crate) fn begin_provisional(&self) {
        self.begins_provisional.store(true, Ordering::Relaxed);
    }

    /// Hides the unconfirmed end of the log from pulls. To be called before the store makes it readable for a new master.
    pub(crate) fn hide_unconfirmed(&self) {
        let _replicas = self.replicas.lock();
        if ControllerMode::hides_rest(&self.config.load()) && !self.is_alone() {
            self.inherited.hide(self.confirm_offset.get().max(self.confirmed.get().offset)..u64::MAX);
        }
    }

    /// The unconfirmed messages that the store has made readable.
    pub(crate) fn inherited_tail(&self) -> Arc<InheritedTail> {
        self.inherited.clone()
    }

    /// This broker, with the id `me`, is the master of `epoch` from the end of its log on. `set`: the replicas in sync
    /// that the controller has confirmed. On return the epoch is on disk. To be called after the copying has stopped,
    /// and before the first message is taken. A repeated call is harmless.
    ///
    /// # Errors
    /// The disk, or the log has a newer epoch. The broker must take no messages.
    pub fn become_master(&self, me: i64, epoch: i32, set: SyncStateSet) -> io::Result<()> {
        let last = self.check_epoch(epoch)?;
        if last == epoch && *self.is_master.borrow() {
            self.inherited.ends_at(self.store.log_range().end);
            self.take_set(set);
            return Ok(());
        }
        let file = self.file.lock();
        let range = self.store.log_range();
        let change = |epochs: &mut Epochs| {
            epochs.append(Epoch { number: epoch, start: range.end });
            epochs.cover(range.start);
        };
        self.change_epochs(&file, change).map_err(io::Error::other)?;
        let current = self.epochs.load().last().unwrap_or(Epoch { number: epoch, start: range.end });
        self.inherited.ends_at(range.end);
        self.update(|replicas, now| {
            if !replicas.become_master(me, current, set, range.end, now) {
                self.generation.fetch_add(1, Ordering::Relaxed);
            }
            if self.begins_provisional.load(Ordering::Relaxed) {
                replicas.set_provisional();
            }
        });
        // The log of the elected master is the one that counts.
        self.caught_up();
        *self.blocked.lock() = None;
        self.removal.send_replace(None);
        self.is_master.send_replace(true);
        self.claims.ask();
        Ok(())
    }

    /// This broker is a slave in `epoch`. Sends that wait for replicas go on waiting until their time limit.
    ///
    /// # Errors
    /// The log has a newer epoch, so the master of this one does not have what the controller relies on. The broker
    /// must not copy it.
    pub fn become_slave(&self, epoch: i32) -> io::Result<()> {
        self.check_epoch(epoch)?;
        self.is_master.send_replace(false);
        *self.blocked.lock() = None;
        self.update(|replicas, _| replicas.become_slave());
        Ok(())
    }

    /// Returns the last epoch of the log, which must not be newer than `epoch`.
    fn check_epoch(&self, epoch: i32) -> io::Result<i32> {
        let last = self.epochs.load().last().map_or(-1, |last| last.number);
        if last > epoch {
            let what = format!("the role of epoch {epoch} is outdated: the log has epoch {last}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        Ok(last)
    }

    /// Takes the set that the controller has, from any of its answers.
    pub fn take_set(&self, set: SyncStateSet) {
        self.update(|replicas, _| replicas.take_set(set));
    }

    /// The controller has refused the proposal, see [`Replicas::set_refused`]. After a time-out nothing is known, and
    /// the same proposal has to be repeated.
    pub(crate) fn set_refused(&self, master_epoch: i32, set: SyncStateSet) -> bool {
        let mut counts = false;
        self.update(|replicas, now| counts = replicas.set_refused(master_epoch, set, now));
        counts
    }

    /// The present proposal, see [`Replicas::proposal`].
    pub fn proposal(&self) -> Option<(i32, SyncStateSet)> {
        self.replicas.lock().proposal()
    }

    /// The replicas in sync that this master proposes to the controller; `None`: it proposes no change. A proposal
    /// stays until its answer.
    pub fn wanted_set(&self) -> watch::Receiver<Option<BTreeSet<i64>>> {
        self.proposed.subscribe()
    }

    /// The slaves that want to count as replicas.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// The epochs of the log.
    pub fn epochs(&self) -> Arc<Epochs> {
        self.epochs.load_full()
    }

    /// What controllers that have lost their data need from a master. `None` on a replica.
    pub(crate) fn master_report(&self) -> Option<MasterReport> {
        self.replicas.lock().master_report()
    }

    /// The set that the controller has confirmed.
    pub(crate) fn known_set(&self) -> SyncStateSet {
        self.replicas.lock().known_set().clone()
    }

    /// The offset up to which all replicas in sync have the log.
    pub fn confirm_offset(&self) -> u64 {
        // The end is read first: messages that arrive once a replica is required are not confirmed.
        let end = self.store.log_range().end;
        if self.is_alone() { end } else { self.confirm_offset.get() }
    }

    /// The log offset before which this broker does not truncate without an operator. It outlasts a restart.
    pub(crate) fn confirmed_end(&self) -> u64 {
        self.confirm_offset().max(self.confirmed.get().offset)
    }

    /// The confirm offset, with `SYNC_FLUSH` as far as the log is on disk.
    pub(crate) fn durable_confirm_offset(&self) -> u64 {
        let flushed = if self.store.is_sync_flush() { self.store.flushed().get() } else { u64::MAX };
        self.confirm_offset().min(flushed)
    }

    /// Whether the log has all that this broker has acknowledged, see [`super::confirmed`].
    pub(crate) fn is_log_complete(&self) -> bool {
        self.confirmed.get().is_complete
    }

    /// This slave has all that its master had when it connected.
    pub(super) fn caught_up(&self) {
        self.confirmed.update(|confirmed| confirmed.is_complete = true);
    }

    /// The time for which the controllers elect no other master.
    pub(crate) fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Who shows that this broker is still the master.
    #[inline]
    pub(crate) fn contact(&self) -> Contact {
        if self.is_alone() {
            Contact::Controller
        } else {
            let now = clock::now();
            self.lease
                .contact(self.connected_in_sync() > 1 && now < self.replicas_silent_at.load(Ordering::Relaxed), now)
        }
    }

    /// Lists the slow replicas as `ID@HOST`. The list is empty if a stalled disk keeps the lock taken.
    pub(crate) fn slow_replicas(&self) -> Vec<String> {
        let replicas = self.replicas.try_lock_for(INTERVAL);
        replicas.iter().flat_map(|it| it.slow(clock::now())).map(|(id, addr)| format!("{id}@{}", addr.ip())).collect()
    }

    /// On a master: the number of in-sync replicas that are connected and keep up, including this broker.
    #[inline]
    pub fn connected_in_sync(&self) -> i32 {
        self.connected_in_sync.load(Ordering::SeqCst)
    }

    /// The ids of the other replicas that [`ControllerMode::connected_in_sync`] counts.
    pub(super) fn connected_in_sync_ids(&self) -> BTreeSet<i64> {
        let longest_lag = u64::try_from(self.config.load().ha_max_time_slave_not_catchup).unwrap_or(0);
        self.replicas.lock().in_sync(clock::now(), longest_lag).map(|(id, _)| id).collect()
    }

    /// Whether this broker is the master, with `minInSyncReplicas` connected in-sync replicas.
    pub(crate) fn has_enough_in_sync(&self) -> bool {
        self.connected_in_sync() >= self.config.load().min_in_sync_replicas.max(1)
    }

    /// Waits for [`ControllerMode::has_enough_in_sync`], without a timeout.
    pub(crate) async fn enough_in_sync(&self) {
        loop {
            let changed = self.in_sync_changed.notified();
            if self.has_enough_in_sync() {
                return;
            }
            changed.await;
        }
    }

    /// The size of the SyncStateSet, which may have members that are not connected.
    pub fn in_sync(&self) -> i32 {
        self.in_sync.load(Ordering::SeqCst)
    }

    /// Whether this broker is the only replica that must have a message.
    #[inline]
    pub fn is_alone(&self) -> bool {
        self.alone.load(Ordering::SeqCst)
    }

    /// Waits until all required replicas have the log up to `end`. Returns false if fewer than `least` brokers are in
    /// sync then, including this one.
    pub async fn confirmed_by(&self, least: i32, end: u64) -> bool {
        if self.connected_in_sync() < self.in_sync() {
            // A lost member leaves the set once a message waits for it.
            self.update(|_, _| ());
        }
        self.confirm_offset.reached(end).await && self.in_sync() >= least
    }

    /// On a master that takes no messages any more: waits until all required replicas have the whole log.
    pub(crate) async fn hand_over(&self) {
        let end = self.store.log_range().end;
        let is_done = !self.has_enough_in_sync() || self.is_alone();
        if !is_done && tokio::time::timeout(HAND_OVER_LIMIT, self.confirmed_by(0, end)).await.is_err() {
            tracing::warn!("the replicas have not copied the last messages of this master");
        }
    }

    /// On a master that takes no messages any more: waits until its connected in-sync replicas have the whole log, at
    /// most until `deadline`. Returns the replicas that have it.
    pub(crate) async fn replicas_at_end(&self, deadline: Instant) -> BTreeSet<i64> {
        let end = self.store.log_range().end;
        loop {
            {
                let replicas = self.replicas.lock();
                let is_awaited = |(id, position)| position < end && replicas.known_set().sync_state_set.contains(&id);
                if !replicas.positions().any(is_awaited) || Instant::now() >= deadline {
                    return replicas.positions().filter(|(_, position)| *position >= end).map(|(id, _)| id).collect();
                }
            }
            tokio::time::sleep(POSITION_POLL_INTERVAL).await;
        }
    }

    /// Does the periodic work until `stop`.
    pub(super) async fn run(&self, stop: &CancellationToken) {
        stop.run_until_cancelled(self.check_periodically()).await;
        self.save_offsets();
        self.confirmed.sync();
    }

    /// All required replicas have the log up to `offset`. It is saved before the senders that wait for it go on.
    fn confirm(&self, offset: u64) {
        if offset > self.confirm_offset.get() {
            self.save_offsets_with(offset);
            self.confirm_offset.advance(offset);
        }
        self.inherited.confirm(offset);
    }

    /// Saves the confirm offset and the end of the log.
    pub(super) fn save_offsets(&self) -> Confirmed {
        self.save_offsets_with(self.confirm_offset())
    }

    fn save_offsets_with(&self, confirm_offset: u64) -> Confirmed {
        self.confirmed.update(|saved| {
            let end = if self.store.is_sync_flush() { self.store.flushed().get() } else { self.store.log_range().end };
            saved.offset = saved.offset.max(confirm_offset.min(end));
            saved.end = match *self.removal.borrow() {
                // A log that is about to be truncated is not expected to keep its length.
                Some(Removal::From(offset)) => end.min(offset),
                Some(Removal::All) | None => end,
            };
        })
    }

    /// Looks for stalled replicas.
    pub(super) fn check_stalls(&self) {
        self.update(|_, _| ());
    }

    /// Looks at the replicas and the epochs each second.
    async fn check_periodically(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.update(|_, _| ());
            // The configuration may have changed.
            self.in_sync_changed.notify_waiters();
            self.save_offsets();
            self.confirmed.sync();
            let start = self.store.log_range().start;
            if self.epochs.load().list().get(1).is_some_and(|second| second.start <= start)
                && let Err(error) = self.change_epochs(&self.file.lock(), |epochs| _ = epochs.forget(start))
            {
                tracing::error!(%error, "the epochs of deleted messages could not be removed");
            }
        }
    }

    /// Waits until this broker is the master; false: it is not within `limit`.
    pub(super) async fn becomes_master(&self, limit: Duration) -> bool {
        let mut is_master = self.is_master.subscribe();
        tokio::time::timeout(limit, is_master.wait_for(|is_master| *is_master)).await.is_ok_and(|found| found.is_ok())
    }

    /// Whether consumers get confirmed messages only.
    pub(crate) fn hides_rest(config: &MessageStoreConfig) -> bool {
        !config.read_un_committed
    }

    /// What the frames of a master carry besides the log. With `SYNC_FLUSH` the confirm offset covers only what is on
    /// the master's disk, so consumers of a slave read no message that the master may lose.
    pub(super) fn frame_info(&self) -> FrameInfo {
        FrameInfo { epochs: self.epochs(), confirm_offset: self.durable_confirm_offset() }
    }

    /// What this broker says about its log.
    pub(super) fn log(&self) -> MasterLog {
        MasterLog { end: self.store.log_range().end, epochs: Epochs::clone(&self.epochs.load()) }
    }

    /// What this broker tells its master.
    pub(super) fn hello(&self, id: i64) -> Hello {
        let config = self.config.load();
        Hello { id, from_last_file: config.sync_from_last_file, learner: config.async_learner }
    }

    /// Changes the replicas, and applies what follows from that.
    fn update(&self, change: impl FnOnce(&mut Replicas, u64)) {
        let config = self.config.load();
        let hides_rest = ControllerMode::hides_rest(&config);
        let longest_lag = u64::try_from(config.ha_max_time_slave_not_catchup).unwrap_or(0);
        let min_in_sync = usize::try_from(config.min_in_sync_replicas).unwrap_or(0);
        let end = || self.store.log_range().end;
        let responses = WakeScope::open();
        let mut replicas = self.replicas.lock();
        let now = clock::now();
        self.lease.note_running(now);
        replicas.set_policy(Policy { all_ack: config.all_ack_in_sync_state_set, min_in_sync });
        change(&mut replicas, now);
        if !replicas.is_alone() && self.alone.swap(false, Ordering::SeqCst) && hides_rest {
            self.store.set_confirm_offset(end(), true);
        }
        let has_stated_lag = config.is_stated("haMaxTimeSlaveNotCatchup");
        let tolerance =
            if config.is_stated("allAckInSyncStateSet") { Tolerance::Requested } else { Tolerance::Default };
        replicas.check_stalls((!has_stated_lag).then(|| awaited_end(&self.store)), tolerance, now);
        // Senders that were alone have appended before this end.
        replicas.settle(end(), now, longest_lag);
        let is_alone = replicas.is_alone();
        // Senders look at the number after the offset is confirmed.
        let in_sync = i32::try_from(replicas.known_set().sync_state_set.len()).unwrap_or(i32::MAX);
        self.in_sync.store(in_sync, Ordering::SeqCst);
        self.alone.store(is_alone, Ordering::SeqCst);
        let timeout = u64::try_from(config.ha_send_heartbeat_interval).unwrap_or(0) + HEARTBEAT_GRACE_MILLIS;
        self.replicas_silent_at.store(replicas.last_report().map_or(0, |time| time + timeout), Ordering::Relaxed);
        let connected = if replicas.is_master() { 1 + replicas.in_sync(now, longest_lag).count() } else { 0 };
        let connected = i32::try_from(connected).unwrap_or(i32::MAX);
        if self.connected_in_sync.swap(connected, Ordering::SeqCst) != connected {
            self.in_sync_changed.notify_waiters();
        }
        if replicas.is_confirming() {
            // Senders that were not alone wait for an offset before this end.
            self.confirm(if is_alone { end() } else { replicas.confirm_offset() });
        }
        self.proposed.send_if_modified(|proposed| {
            let changed = proposed.as_ref() != replicas.proposed();
            if changed {
                *proposed = replicas.proposed().cloned();
            }
            changed
        });
        let readable = replicas.is_master() && {
            let hides_rest = hides_rest && !is_alone;
            self.store.set_confirm_offset(if hides_rest { replicas.confirm_offset() } else { end() }, hides_rest)
        };
        drop(replicas);
        // Producers get their responses before the dispatch serves the consumers.
        drop(responses);
        if readable {
            self.store.dispatch_confirmed();
        }
    }

    /// The number of times that all slaves had to connect again.
    pub(super) fn generation(&self) -> u32 {
        self.generation.load(Ordering::Relaxed)
    }

    /// A slave has connected in a [`ControllerMode::generation`].
    pub(super) fn joined(&self, slave: &Slave, generation: u32) {
        self.update(|replicas, now| {
            if generation == self.generation() {
                replicas.joined(slave.id, slave.addr, now);
            }
        });
    }

    /// A slave's connection has ended.
    pub(super) fn left(&self, slave: &Slave) {
        self.claims.closed(slave.id, slave.addr);
        self.update(|replicas, _| replicas.left(slave.id, slave.addr));
    }

    /// A slave has the log up to `position`.
    pub(super) fn reported(&self, slave: &Slave, position: u64) {
        let end = self.store.log_range().end;
        self.update(|replicas, now| replicas.reported(slave.id, slave.addr, position, end, now));
    }

    /// The master has confirmed its log up to `offset`, which is readable after the next dispatch. `position`: the part
    /// that this slave has.
    pub(super) fn master_confirmed(&self, offset: u64, position: u64) {
        let replicas = self.replicas.lock();
        if replicas.is_master() {
            return;
        }
        self.confirm(offset.min(position));
        self.store.set_confirm_offset(offset, ControllerMode::hides_rest(&self.config.load()));
    }

    /// Takes the epochs of a master of whose log this one is a part. The next record goes to `end`.
    ///
    /// # Errors
    /// The disk, or this broker is the master now.
    pub(super) fn adopt(&self, master: &Epochs, end: u64) -> io::Result<()> {
        let file = self.file.lock();
        if *self.is_master.borrow() {
            return Err(io::Error::other(Apart::Elected));
        }
        self.change_epochs(&file, |epochs| _ = epochs.adopt(master, end)).map_err(io::Error::other)
    }

    /// Changes the epochs on disk, then in memory.
    fn change_epochs(&self, file: &EpochFile, change: impl FnOnce(&mut Epochs)) -> Result<(), StoreError> {
        let before = self.epochs.load_full();
        let mut epochs = Epochs::clone(&before);
        change(&mut epochs);
        if epochs != *before {
            file.write(&epochs)?;
            self.epochs.store(Arc::new(epochs));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use store::StoreOptions;

    use super::*;

    #[test]
    fn the_end_of_the_copying_does_not_change_a_new_master() {
        let dir = tempfile::tempdir().unwrap();
        let store_path_root_dir = dir.path().to_str().unwrap().into();
        let config = Arc::new(Live::new(MessageStoreConfig { store_path_root_dir, ..MessageStoreConfig::default() }));
        let store_host = SocketAddr::from(([127, 0, 0, 1], 10911));
        let options = StoreOptions::new(config.clone(), store_host);
        let store = Store::open(options).unwrap();
        let controller_mode = ControllerMode::open(config, store.clone()).unwrap();
        let old = MasterLog { end: 5, epochs: Epochs::of([Epoch { number: 1, start: 0 }]) };
        controller_mode.adopt(&old.epochs, 0).unwrap();
        assert_eq!(controller_mode.compare(0..10, &old), Err(Apart::Cut(5)));
        controller_mode
            .become_master(2, 2, SyncStateSet { sync_state_set: [2].into(), sync_state_set_epoch: 1 })
            .unwrap();
        let epochs = controller_mode.epochs();
        assert_eq!(controller_mode.compare(0..10, &old), Err(Apart::Elected));
        assert!(controller_mode.adopt(&old.epochs, 0).is_err());
        assert_eq!((controller_mode.epochs(), *controller_mode.removal().borrow()), (epochs, None));
        store.close();
    }
}
