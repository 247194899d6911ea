//! The master's connections: accepts slaves and sends each of them the log. In controller mode a slave has an id, and
//! waits until this broker is the master. It counts as a replica once its id is confirmed; see [`super::claims`].
//!
//! Without TLS, bytes go from the mapped files to the socket without a copy. The store calls [`Slaves::push`] on the
//! appending thread after each read batch, and as much is sent there as the socket takes. So a slave that keeps
//! up needs no wake-up of another thread, and a frame contains all messages of a batch. The task of the
//! connection reads the reports, and sends heartbeats and the rest of the log.
//!
//! A slave that is far behind is served by its task alone, in small portions, with pauses while messages
//! arrive. The pages are read on the blocking pool first, so that a worker of the runtime never waits for the
//! disk here.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
use std::time::Duration;

use arc_swap::ArcSwap;
use config::network_policy::Peer;
use config::{Live, MessageStoreConfig};
use parking_lot::Mutex;
use remoting::body::shadow::SHADOW_ACK_OFFSET;
use remoting::server::{Listener, Priority, accept, unmapped};
use store::Store;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::acks::{Acks, Slave};
use super::admission::ReplicaAdmission;
use super::awaited_slaves::AwaitedSlaves;
use super::controller_mode::ControllerMode;
use super::feeder::{Close, Feeder};
use super::group_commit::{GroupCommit, Start};
use super::handshake::{self, Hello};
use super::link::{Link, LinkReader};
use super::pump::{MasterSource, Pump, Turn};
use super::wire::Format;
use super::{clock, encryption, stalls};

/// The number of bytes that are read from the disk at a time.
const READ_IN: u64 = 4 << 20;
/// The number of bytes that a task sends before it yields.
const TURN: u64 = 2 << 20;
/// The number of bytes that an appending thread sends.
const PUSHED: u64 = 256 << 10;
/// The pause between two portions for a slave that is far behind, while messages arrive. It protects the
/// latency of sends.
const PACE: Duration = Duration::from_millis(4);
/// How long a slave waits for this broker to become the master. A Java slave repeats its handshake after 5 s.
const ELECTION_TIME: Duration = Duration::from_secs(4);
/// The settings are read again at least this often.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// The slaves of a master.
pub(crate) struct Slaves {
    pub(super) admission: ReplicaAdmission,
    store: Arc<Store>,
    log: MasterSource,
    acks: Arc<Acks>,
    pub(super) awaited: AwaitedSlaves,
    connections: ArcSwap<Vec<Arc<Connection>>>,
    /// The number of connected slaves.
    connected: Arc<AtomicUsize>,
    /// This signal fires when a slave connects, and keeps one permit for its only listener.
    pub(super) has_connected: Notify,
    pub(super) snapshots: Arc<super::Snapshots>,
}

/// The connection of one slave.
struct Connection {
    slave: Arc<Slave>,
    /// Whether the slave counts as a replica.
    counts: AtomicBool,
    /// In controller mode: the end of the slave's snapshot. It is not in sync before it has that.
    snapshot_end: AtomicU64,
    /// In controller mode, see [`ControllerMode::generation`].
    generation: u32,
    pump: Mutex<Pump>,
    /// Set when the log may have grown since the last look of the sending thread.
    asked: AtomicBool,
    /// Wakes the task of the connection.
    task: Arc<Notify>,
}

impl Slaves {
    /// Creates the list for a master with this store.
    pub(super) fn new(
        admission: ReplicaAdmission,
        store: &Arc<Store>,
        config: Arc<Live<MessageStoreConfig>>,
        acks: Arc<Acks>,
        controller_mode: Option<Arc<ControllerMode>>,
    ) -> Slaves {
        let (connections, connected, snapshots) = Default::default();
        let group_commit = controller_mode.clone().map(|mode| GroupCommit::new(store.clone(), mode));
        Slaves {
            admission,
            log: MasterSource { source: store.source(), config, controller_mode, group_commit },
            store: store.clone(),
            acks,
            awaited: AwaitedSlaves::default(),
            connections,
            connected,
            has_connected: Notify::new(),
            snapshots,
        }
    }

    /// The number of connected slaves.
    pub(crate) fn connected(&self) -> Arc<AtomicUsize> {
        self.connected.clone()
    }

    /// Accepts slaves until `stop`, and then closes their connections.
    pub(crate) async fn serve(self: Arc<Self>, listener: Listener, stop: CancellationToken) {
        let tasks = TaskTracker::new();
        tasks.spawn(workers::supervised("group-commit", self.clone().release_batches(stop.clone())));
        loop {
            let (stream, addr) = tokio::select! {
                () = stop.cancelled() => break,
                accepted = accept(&listener, Priority::High) => accepted,
            };
            let Ok(local) = stream.local_addr() else { continue };
            let peer = Peer::new(unmapped(addr), unmapped(local));
            let (slaves, stop) = (self.clone(), stop.clone());
            tasks.spawn(async move {
                match stop.run_until_cancelled(slaves.admission.admit(peer)).await {
                    Some(Ok(())) => slaves.feed(stream, peer.remote, stop).await,
                    Some(Err(error)) => {
                        tracing::info!(target: "audit::denied", slave = %peer.remote, %error, "a connection for replication was refused");
                    }
                    None => {}
                }
            });
        }
        tasks.close();
        tasks.wait().await;
    }

    /// Sends new messages as far as the sockets take them. May be called on any thread.
    pub(crate) fn push(&self) {
        if self.group_commit().is_none_or(|group_commit| group_commit.appended() == Start::Now) {
            self.push_now();
        }
    }

    /// Returns `None` without controller mode.
    pub(super) fn group_commit(&self) -> Option<&GroupCommit> {
        self.log.group_commit.as_ref()
    }

    async fn release_batches(self: Arc<Self>, stop: CancellationToken) {
        if let Some(group_commit) = self.group_commit() {
            stop.run_until_cancelled(group_commit.run(|| self.push_now())).await;
            group_commit.stop();
        }
    }

    fn push_now(&self) {
        self.connections.load().iter().for_each(|connection| connection.push(self));
    }

    async fn feed(&self, stream: TcpStream, addr: SocketAddr, stop: CancellationToken) {
        let _ = stream.set_nodelay(true);
        let needs_snapshot = !self.snapshots.has_disk_failed();
        let (link, hello, generation) = match stop.run_until_cancelled(self.open(stream)).await {
            Some(Ok(opened)) => opened,
            Some(Err(error)) => return tracing::warn!(slave = %addr, %error, "a connection for replication has failed"),
            None => return,
        };
        let controller_mode = self.log.controller_mode.as_deref();
        let feeder = match controller_mode {
            None => Feeder::new(clock::now()),
            Some(mode) => Feeder::with_epochs(hello.from_last_file, mode.frame_info(), clock::now()),
        };
        let task = Arc::<Notify>::default();
        let connection = Arc::new(Connection {
            slave: Arc::new(Slave { initial_end: self.log.source.range().end, ..Slave::new(addr, hello.id) }),
            counts: AtomicBool::new(controller_mode.is_none()),
            snapshot_end: AtomicU64::new(if needs_snapshot { u64::MAX } else { 0 }),
            generation,
            pump: Mutex::new(Pump::new(feeder, link.writer, task.clone())),
            asked: AtomicBool::new(false),
            task,
        });
        tracing::info!(slave = %addr, id = (hello.id > 0).then_some(hello.id), "a slave has connected");
        self.acks.joined(connection.slave.clone());
        self.change(|list| list.push(connection.clone()));
        self.connected.fetch_add(1, Ordering::SeqCst);
        self.has_connected.notify_one();
        let result = tokio::select! {
            () = stop.cancelled() => Ok(()),
            result = connection.run(self, link.reader) => result,
            ended = self.confirm(&connection, hello.learner) => Err(ended),
            never = self.check_stalls() => match never {},
        };
        self.connected.fetch_sub(1, Ordering::SeqCst);
        self.change(|list| list.retain(|other| !Arc::ptr_eq(other, &connection)));
        self.acks.left(&connection.slave);
        match controller_mode {
            Some(controller_mode) => controller_mode.left(&connection.slave),
            None => self.awaited.left(addr, &self.store, clock::now()),
        }
        match result {
            Ok(()) => tracing::info!(slave = %addr, "the slave's connection is closed"),
            Err(error) => tracing::warn!(slave = %addr, %error, "the slave's connection is closed"),
        }
    }

    async fn check_stalls(&self) -> Infallible {
        loop {
            tokio::time::sleep(stalls::CHECK_INTERVAL).await;
            match &self.log.controller_mode {
                Some(controller_mode) => controller_mode.check_stalls(),
                None => self.awaited.check(&self.store, clock::now()),
            }
        }
    }

    /// In controller mode: once the slave's id is confirmed, it replaces its older connections. Unless it is a learner,
    /// it counts as a replica from then on.
    async fn confirm(&self, connection: &Arc<Connection>, is_learner: bool) -> Ended {
        if let Some(controller_mode) =
            self.log.controller_mode.as_ref().filter(|_| connection.slave.id != Hello::SHADOW.id)
        {
            let (slave, log_end) = (&connection.slave, self.log.source.range().end);
            controller_mode.claims().counts(slave.id, slave.addr).await;
            self.close_older(connection);
            if !is_learner {
                connection.counts.store(true, Ordering::Relaxed);
                controller_mode.joined(slave, connection.generation);
            }
            if connection.snapshot_end.load(Ordering::Relaxed) > 0 {
                tokio::select! {
                    biased;
                    () = self.snapshots.disk_fails() => return Ended::NoSnapshot,
                    end = self.snapshots.since(log_end) => connection.snapshot_end.store(end, Ordering::Relaxed),
                }
            }
            let pump = connection.pump.lock();
            let (acked, copied) = (pump.feeder.acked(), pump.feeder.copied());
            drop(pump);
            connection.reported(self, acked, copied);
        }
        std::future::pending().await
    }

    /// Encrypts the connection, and in controller mode exchanges the handshake. Also returns the
    /// [`ControllerMode::generation`] of that time.
    async fn open(&self, stream: TcpStream) -> io::Result<(Link, Hello, u32)> {
        let format = if self.log.controller_mode.is_some() { Format::Epochs } else { Format::Plain };
        let limit = Duration::from_millis(self.log.settings().housekeeping);
        let mut link = encryption::accept(stream, self.admission.identity.tls.as_deref(), format, limit).await?;
        let Some(controller_mode) = &self.log.controller_mode else { return Ok((link, Hello::default(), 0)) };
        let hello = handshake::receive(&mut link, limit).await?;
        if !controller_mode.becomes_master(ELECTION_TIME).await {
            return Err(io::Error::other("this broker is not the master"));
        }
        let generation = controller_mode.generation();
        link.writer.send(&controller_mode.log().encode()).await?;
        Ok((link, hello, generation))
    }

    /// Closes the other connections of a slave. The system may not have reported their end.
    fn close_older(&self, connection: &Arc<Connection>) {
        for other in self.connections.load().iter() {
            if other.slave.id == connection.slave.id && !Arc::ptr_eq(other, connection) {
                other.pump.lock().failed = Some(io::Error::other("the slave has connected again"));
                other.task.notify_one();
            }
        }
    }

    fn change(&self, change: impl Fn(&mut Vec<Arc<Connection>>)) {
        self.connections.rcu(|list| {
            let mut list = Vec::clone(list);
            change(&mut list);
            list
        });
    }
}

impl Connection {
    /// Runs on the appending thread.
    fn push(&self, slaves: &Slaves) {
        self.asked.store(true, Ordering::SeqCst);
        loop {
            // The flag is set before the lock is tried here, and the lock is released before the flag is read
            // there.
            fence(Ordering::SeqCst);
            let Some(mut pump) = self.pump.try_lock() else { return };
            self.asked.store(false, Ordering::SeqCst);
            if pump.blocked {
                return;
            }
            if pump.is_far(&slaves.log) {
                drop(pump);
                return self.task.notify_one();
            }
            pump.set_info(&slaves.log);
            let turn = pump.turn(&slaves.log, PUSHED);
            self.note(&pump);
            drop(pump);
            if turn != Turn::Done {
                self.task.notify_one();
                return;
            }
            // A request that came after the last look and before the unlock would be lost otherwise.
            fence(Ordering::SeqCst);
            if !self.asked.load(Ordering::SeqCst) {
                return;
            }
        }
    }

    /// The task of the connection; returns when the connection has ended.
    async fn run(&self, slaves: &Slaves, mut reader: LinkReader) -> Result<(), Ended> {
        let mut buffer = [0; 4096];
        let mut end = slaves.log.source.range().end;
        loop {
            let before = std::mem::replace(&mut end, slaves.log.source.range().end);
            let (turn, wakes_at) = self.turn(slaves)?;
            if turn != Turn::Done && end > before && self.pump.lock().is_far(&slaves.log) {
                tokio::time::sleep(PACE).await;
            }
            if let Turn::Cold(offset) = turn {
                let source = slaves.log.source.clone();
                // After a panic the next round finds the pages unchanged.
                let _ = tokio::task::spawn_blocking(move || source.read_in(offset..offset + READ_IN)).await;
                self.pump.lock().read_in = offset + READ_IN;
                continue;
            }
            let sleep = Duration::from_millis(wakes_at.saturating_sub(clock::now())).min(LONGEST_SLEEP);
            tokio::select! {
                biased;
                len = reader.read(&mut buffer) => match len? {
                    0 => return Ok(()),
                    len => self.received(slaves, &buffer[..len])?,
                },
                () = tokio::task::yield_now(), if turn == Turn::More => {}
                () = self.task.notified() => {}
                () = tokio::time::sleep(sleep) => {}
            }
        }
    }

    /// Sends heartbeats and data on the task of the connection, and returns the time of the next call (ms). It
    /// also sends for threads that found the lock taken.
    fn turn(&self, slaves: &Slaves) -> Result<(Turn, u64), Ended> {
        if slaves.log.controller_mode.as_ref().is_some_and(|mode| mode.generation() != self.generation) {
            return Err(Ended::Outdated);
        }
        loop {
            let mut pump = self.pump.lock();
            self.asked.store(false, Ordering::SeqCst);
            if let Some(error) = pump.failed.take() {
                return Err(error.into());
            }
            pump.blocked = false;
            pump.set_info(&slaves.log);
            pump.feeder.check(slaves.log.state())?;
            let (idle, settings) = (pump.frames.is_empty(), slaves.log.settings());
            if let Some(beat) = pump.feeder.tick(idle, &settings, clock::now())? {
                pump.frames.push_back((beat, None));
            }
            let turn = pump.turn(&slaves.log, TURN);
            let wakes_at = pump.feeder.wakes_at(&settings);
            self.note(&pump);
            drop(pump);
            fence(Ordering::SeqCst);
            if turn != Turn::Done || !self.asked.load(Ordering::SeqCst) {
                return Ok((turn, wakes_at));
            }
        }
    }

    /// Handles the bytes of reports.
    fn received(&self, slaves: &Slaves, bytes: &[u8]) -> Result<(), Ended> {
        let mut pump = self.pump.lock();
        let asked = pump.feeder.next();
        let reported = pump.feeder.received(bytes, slaves.log.state(), clock::now())?;
        let (acked, copied, next) = (pump.feeder.acked(), pump.feeder.copied(), pump.feeder.next());
        drop(pump);
        if asked.is_none()
            && let Some(from) = next
        {
            let range = slaves.log.source.range();
            tracing::info!(slave = %self.slave.addr, reported = acked, from, "the slave receives the log from this offset on");
            if from < range.start {
                tracing::error!(
                    slave = %self.slave.addr, from, start = range.start,
                    "the slave needs log files that this broker has deleted: unless it starts over by itself, \
                     stop it, delete its store, and start it again"
                );
            }
        }
        if reported {
            self.reported(slaves, acked, copied);
        }
        Ok(())
    }

    /// Handles the last report, see [`Feeder::acked`] and [`Feeder::copied`].
    fn reported(&self, slaves: &Slaves, acked: i64, copied: u64) {
        if acked == SHADOW_ACK_OFFSET {
            // A shadow is no replica, so it is in no status, metric or alert of its source.
            slaves.awaited.left(self.slave.addr, &slaves.store, clock::now());
            return slaves.acks.left(&self.slave);
        }
        let counts = self.counts.load(Ordering::Relaxed);
        slaves.acks.reported(&self.slave, acked, if counts { copied } else { 0 });
        if let (None, Ok(position)) = (&slaves.log.controller_mode, u64::try_from(acked)) {
            slaves.awaited.reported(self.slave.addr, position, copied, &slaves.store, clock::now());
        }
        let has_snapshot = copied >= self.snapshot_end.load(Ordering::Relaxed);
        if let Some(controller_mode) = slaves.log.controller_mode.as_ref().filter(|_| counts && has_snapshot) {
            controller_mode.reported(&self.slave, copied);
        }
    }

    fn note(&self, pump: &Pump) {
        let next = pump.feeder.next().and_then(|next| i64::try_from(next).ok());
        self.slave.next.store(next.unwrap_or(-1), Ordering::Relaxed);
        self.slave.per_second.store(pump.feeder.per_second(clock::now()), Ordering::Relaxed);
    }
}

/// Why a connection has ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("the group had another master meanwhile, so the slave has to compare its log again")]
    Outdated,
    #[error("the disk has failed, so the slave has to connect again and poll the tables")]
    NoSnapshot,
    #[error(transparent)]
    Close(#[from] Close),
    #[error(transparent)]
    Io(#[from] io::Error),
}
