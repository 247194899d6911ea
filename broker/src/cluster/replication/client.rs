//! The slave's connection: connects to the master, appends the received log, and sends reports.
//!
//! After a disconnect it reconnects, soon at first and later every five seconds as in Java. A new address is
//! used at once.
//!
//! In controller mode nothing is copied until messages that the master lacks are cut off; see [`super::divergence`]. A
//! slave whose messages the master has deleted starts over. Without controllers only a [new slave](super::initial_copy)
//! does that.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use store::epochs::Epochs;
use store::replicate::Sink;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::confirmed::ConfirmedTruncation;
use super::controller_mode::ControllerMode;
use super::divergence::{Apart, Begin, Removal};
use super::flow::Flow;
use super::follower::{self, Close, Follower};
use super::handshake::Hello;
use super::initial_copy::{InitialCopy, MasterState, Overtaken};
use super::link::Link;
use super::master_corruption::MasterCorruption;
use super::prerequisite::Gated;
use super::reporter::Reporter;
use super::unconfirmed::Unconfirmed;
use super::wire::Format;
use super::{Ha, clock, encryption, handshake};
use crate::cluster::shadow::Source;
use crate::metadata::stats::now_millis;
use program::off_worker;

/// The longest pause between two attempts.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The first pause.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Time limit for connecting, and for the master's answer to the question for TLS.
const CONNECT_LIMIT: Duration = Duration::from_secs(3);
/// Time limit for the handshake of controller mode. A new master answers once it has its role.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(6);
/// Size of the read buffer.
const READ_SIZE: usize = 256 * 1024;
/// The settings are read again at least this often.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// Why a connection ended or could not be opened.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Close(#[from] Close),
    #[error(transparent)]
    Apart(#[from] Apart),
    #[error(transparent)]
    Blocked(ConfirmedTruncation),
    #[error(transparent)]
    Overtaken(#[from] Overtaken),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the master's commit log is corrupt from {} to {}: replication continues after it", .0.start, .0.end)]
    MasterCorrupt(Range<u64>),
    #[error(
        "the master has sent other bytes for offset {0}, and may have repaired them since: the logs are compared again"
    )]
    UnconfirmedDivergence(u64),
    #[error("the master has closed the connection")]
    ByMaster,
    #[error("the master rejects this replica: {0}")]
    Rejected(String),
    #[error("no answer")]
    TimedOut,
}

/// The log of this slave.
struct OwnLog<'a> {
    sink: Sink,
    controller_mode: Option<&'a ControllerMode>,
    corruption: &'a mut MasterCorruption,
    /// Only the shadow of a master with controllers has this.
    unconfirmed: Option<Unconfirmed>,
}

impl OwnLog<'_> {
    fn write(&mut self, offset: u64, records: &[u8]) -> Result<(), String> {
        let malformed = Sink::first_malformed(records);
        let records = &records[..malformed.unwrap_or(records.len())];
        if !records.is_empty() {
            self.sink.append(offset, records).map_err(|error| error.to_string())?;
        }
        self.corruption.malformed = malformed.map(|at| offset + at as u64);
        self.corruption.malformed.map_or(Ok(()), |at| Err(Close::NotARecord(at).to_string()))
    }

    fn write_confirmed(&mut self, confirm_offset: Option<u64>) -> Result<(), Close> {
        while let Some((offset, records)) = self.unconfirmed.as_mut().and_then(|held| held.pop(confirm_offset?)) {
            self.write(offset, &records).map_err(|why| Close::Refused(offset, why))?;
        }
        Ok(())
    }
}

impl follower::Log for OwnLog<'_> {
    fn start(&self) -> u64 {
        self.sink.range().start
    }

    fn matches(&self, offset: u64, bytes: &[u8]) -> bool {
        self.corruption.matches(&self.sink, offset, bytes)
    }

    fn append(&mut self, offset: u64, records: &[u8]) -> Result<(), String> {
        match &mut self.unconfirmed {
            Some(unconfirmed) => unconfirmed.push(offset, records),
            None => self.write(offset, records),
        }
    }

    fn set_epochs(&mut self, master: &Epochs, end: u64) -> Result<(), String> {
        let Some(controller_mode) = self.controller_mode else { return Ok(()) };
        off_worker(|| controller_mode.adopt(master, end)).map_err(|error| error.to_string())
    }
}

/// Copies the log of the current master until `stop`.
pub(super) async fn follow(ha: Arc<Ha>, stop: CancellationToken) {
    let mut address = ha.master.subscribe();
    let mut pause = FIRST_PAUSE;
    let mut last = String::new();
    let mut begin = Begin::default();
    let mut corruption = MasterCorruption::default();
    let mut initial_copy = None;
    loop {
        ha.compared.store(false, Ordering::Release);
        let master = address.borrow_and_update().clone();
        let changed = async {
            // The sender lives as long as `ha`.
            let _ = address.changed().await;
        };
        let Some(master) = master else {
            tokio::select! {
                () = stop.cancelled() => return,
                () = changed => continue,
            }
        };
        let before = ha.store.log_range().end;
        let work = async {
            let began = Instant::now();
            let error = copy(&ha, &master, &mut begin, &mut corruption, &mut initial_copy).await;
            let error = match (error, ha.controller_mode().and_then(|mode| mode.blocked_truncation())) {
                (Ended::Apart(_), Some(truncation)) => Ended::Blocked(truncation),
                (error, _) => error,
            };
            ha.compared.store(false, Ordering::Release);
            if ha.store.log_range().end > before {
                pause = FIRST_PAUSE;
                last.clear();
            } else if began.elapsed() > LONGEST_PAUSE
                || matches!(error, Ended::MasterCorrupt(_) | Ended::UnconfirmedDivergence(_))
                    && error.to_string() != last
            {
                pause = FIRST_PAUSE;
            }
            let text = error.to_string();
            ha.shadow().inspect(|shadow| shadow.progress.set_error(Some(text.clone())));
            if text == last {
                tracing::debug!(master, error = text, "still not connected to the master");
            } else if matches!(error, Ended::Close(_) | Ended::Blocked(_)) {
                tracing::error!(master, error = text, "the connection to the master is closed");
            } else {
                tracing::warn!(master, error = text, "no connection to the master");
            }
            last = text;
            if let Ended::Apart(apart) = &error
                && apart.removal().is_some()
            {
                // The broker restarts without these messages.
                std::future::pending().await
            }
            if matches!(error, Ended::Overtaken(_)) && ha.store.log_range().end > 0 {
                ha.removal.send_replace(Some(Removal::All));
                std::future::pending().await
            }
            if let Ended::Blocked(_) = error {
                // Only another master or an operator changes this, and each connection costs the master a snapshot.
                std::future::pending().await
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = changed => (),
            () = work => continue,
        }
        // The last append of the old connection.
        ha.store.dispatch();
        corruption = MasterCorruption::default();
        pause = FIRST_PAUSE;
    }
}

/// Runs one connection until it ends. `begin` is for this connection, and then for the next one. It changes in
/// controller mode only.
async fn copy(
    ha: &Arc<Ha>,
    master: &str,
    begin: &mut Begin,
    corruption: &mut MasterCorruption,
    initial_copy: &mut Option<InitialCopy>,
) -> Ended {
    let source = match ha.shadow() {
        Some(shadow) => match shadow.await_pending_sends(master, ha.store.log_range().end).await {
            Ok(source) => Some(source),
            Err(error) => return error.into(),
        },
        None => None,
    };
    let connected = match &source {
        Some(source) => Ok(source.connect(CONNECT_LIMIT).await),
        None => tokio::time::timeout(CONNECT_LIMIT, TcpStream::connect(&*config::resolvable(master))).await,
    };
    let stream = match connected {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return error.into(),
        Err(_) => return Ended::TimedOut,
    };
    if let Err(error) = stream.peer_addr().and_then(|peer| ha.identity.check_broker(peer.ip())) {
        return error.into();
    }
    let local = stream.local_addr().map(|address| address.ip().to_canonical());
    let announce = async || ha.master_log.get()?.upgrade()?.announce_replica(*local.as_ref().ok()?).await.ok()?;
    if ha.identity.signer.is_some() {
        announce().await;
    }
    match replicate(ha, master, stream, source, begin, corruption, initial_copy).await {
        // The replication port cannot say why it has closed a connection.
        ended @ (Ended::ByMaster | Ended::Io(_)) if !ha.is_compared() => {
            announce().await.map_or(ended, Ended::Rejected)
        }
        ended => ended,
    }
}

/// Does the work of [`copy`] on an open connection. Only a shadow has a `source`.
async fn replicate(
    ha: &Arc<Ha>,
    master: &str,
    stream: TcpStream,
    source: Option<Source>,
    begin: &mut Begin,
    corruption: &mut MasterCorruption,
    initial_copy: &mut Option<InitialCopy>,
) -> Ended {
    let _ = stream.set_nodelay(true);
    let controller_mode = ha.controller_mode().map(|controller_mode| &**controller_mode);
    let unconfirmed = source.as_ref().is_some_and(Source::has_controllers).then(Unconfirmed::default);
    let format = if controller_mode.is_some() || unconfirmed.is_some() { Format::Epochs } else { Format::Plain };
    let tls = ha.identity.tls.as_deref();
    let mut link = match encryption::connect(stream, tls, format, CONNECT_LIMIT, &ha.encrypted).await {
        Ok(link) => link,
        Err(error) => return error.into(),
    };
    let sink = ha.store.sink();
    let mut follower = Follower::new(sink.range(), sink.tail(), sink.file_len(), clock::now());
    let mut master_end = 0;
    if let Some(controller_mode) = controller_mode {
        let mut hello = controller_mode.hello(ha.identity.role.id());
        hello.from_last_file &= !matches!(begin, Begin::OldestFile(_));
        let master = match handshake::exchange(&mut link, hello, HANDSHAKE_LIMIT).await {
            Ok(master) => master,
            Err(error) => return error.into(),
        };
        let prerequisite = ha.prerequisite.get().and_then(Weak::upgrade);
        if let Some(prerequisite) = &prerequisite
            && let Err(why) = prerequisite.verify_master().await
        {
            return io::Error::other(why).into();
        }
        if let Err(apart) = controller_mode.compare(sink.range(), &master) {
            return apart.into();
        }
        if let Some(prerequisite) = &prerequisite
            && let Err(why) = prerequisite.connected().await
        {
            return io::Error::other(why).into();
        }
        if let Some(prerequisite) = &prerequisite
            && controller_mode.epochs().common_end(sink.range().end, &master.epochs, master.end).is_some()
            && prerequisite.needs_resync().await
        {
            controller_mode.resync();
            // The broker restarts without its log.
            return std::future::pending().await;
        }
        master_end = master.end;
        follower = begin.apply(follower.with_epochs(master.epochs), &controller_mode.epochs());
    }
    if let Some((shadow, source)) = ha.shadow().zip(source) {
        (follower, master_end) = (follower.for_shadow().copying_from(source.log.start), source.log.end);
        if source.has_controllers() {
            match handshake::exchange(&mut link, Hello::SHADOW, HANDSHAKE_LIMIT).await {
                Ok(master) => follower = follower.with_epochs(master.epochs),
                Err(error) => return error.into(),
            }
        }
        if let Err(error) = shadow.confirm(&source).await {
            return error.into();
        }
        shadow.progress.set_error(None);
    }
    if controller_mode.is_none() && ha.shadow().is_none() {
        match prepare_initial_copy(ha, initial_copy).await {
            Ok(Some(master_start)) => follower = follower.copying_from(master_start),
            Ok(None) => {}
            Err(ended) => return ended,
        }
    }
    tracing::info!(master, ?begin, from = follower.start(), end = sink.range().end, "connected to the master");
    ha.client.lock().last_read_timestamp = now_millis();
    let mut log = OwnLog { sink, controller_mode, corruption, unconfirmed };
    let Err(ended) = run(ha, link, &mut follower, master_end, &mut log, initial_copy).await;
    ha.client.lock().transferred_byte_in_second = 0;
    if let (Ended::Close(close), Some(master_log)) = (&ended, ha.master_log.get().and_then(Weak::upgrade)) {
        let prerequisite = ha.prerequisite.get().and_then(Weak::upgrade);
        match log.corruption.explain(close, &*master_log, prerequisite.as_deref(), &mut log.sink).await {
            Ok(Some(range)) => return Ended::MasterCorrupt(range),
            Ok(None) => {}
            Err(why) => return io::Error::other(format!("{close}; cannot ask the master about it: {why}")).into(),
        }
        if let Close::Diverged(range) = close
            && !log.corruption.confirm_divergence(range.start)
        {
            return Ended::UnconfirmedDivergence(range.start);
        }
    }
    let Some(controller_mode) = controller_mode else { return ended };
    let next = match &ended {
        Ended::Close(close) => controller_mode.after(*begin, close, follower.start()),
        _ => Ok(Begin::LastPart),
    };
    match next {
        Ok(next) => *begin = next,
        Err(apart) => return apart.into(),
    }
    ended
}

/// Begins or continues the initial copy of a new slave. Returns the start of the master's log if it copies from there.
async fn prepare_initial_copy(ha: &Ha, initial_copy: &mut Option<InitialCopy>) -> Result<Option<u64>, Ended> {
    let own_end = ha.store.log_range().end;
    let is_new = own_end == 0 && !ha.store_config.load().sync_from_last_file;
    let Some(mut copy) = initial_copy.take().or_else(|| is_new.then(InitialCopy::default)) else { return Ok(None) };
    let result = match master_state(ha).await {
        // The newest file of an empty log is also its oldest.
        Ok(Some(master)) if master.log.is_empty() => return Ok(None),
        Ok(Some(master)) => {
            let start = master.log.start;
            copy.update(master, if own_end == 0 { start } else { own_end })?;
            Ok(Some(start))
        }
        _ if own_end > 0 => Ok(None),
        // With `haMasterAddress` the slave connects before the name servers have named its master.
        Ok(None) if ha.fixed && copy.may_retry() => Err(io::Error::other("the name servers have named no master yet")),
        Err(why) if copy.may_retry() => Err(io::Error::other(format!("cannot ask where the log starts: {why}"))),
        _ => {
            tracing::warn!("the master does not say where its log starts, so this slave begins with its newest file");
            return Ok(None);
        }
    };
    *initial_copy = Some(copy);
    Ok(result?)
}

async fn master_state(ha: &Ha) -> Result<Option<MasterState>, String> {
    match ha.master_log.get().and_then(Weak::upgrade) {
        Some(master_log) => master_log.state().await,
        None => Ok(None),
    }
}

/// `master_end`: in controller mode and on a shadow, the end of the master's log at the handshake.
async fn run(
    ha: &Arc<Ha>,
    Link { mut reader, writer }: Link,
    follower: &mut Follower,
    master_end: u64,
    log: &mut OwnLog<'_>,
    initial_copy: &mut Option<InitialCopy>,
) -> Result<std::convert::Infallible, Ended> {
    let reporter = Reporter::start(ha, writer, master_end);
    let mut buffer = vec![0; READ_SIZE];
    let mut flow = Flow::default();
    let mut warned = false;
    let prerequisite = ha.prerequisite.get().and_then(Weak::upgrade);
    loop {
        if initial_copy.take_if(|copy| copy.is_complete(follower.position())).is_some() {
            tracing::info!(range = ?log.sink.range(), "this new slave has copied the master's whole log");
        }
        // A Java master stays silent about files that it has deleted.
        if let Some(copy) = initial_copy
            && copy.begin_poll(Instant::now())
            && let Ok(Some(master)) = master_state(ha).await
        {
            copy.update(master, log.sink.range().end.max(follower.start()))?;
        }
        let (heartbeat, housekeeping) = intervals(ha);
        let now = clock::now();
        // A master that does not read is treated like one that does not send.
        let report = reporter.report(follower, heartbeat, now);
        let written = tokio::time::timeout(Duration::from_millis(housekeeping), report).await;
        written.map_err(|_| Close::Silent(housekeeping))??;
        // After the report, because no client waits for the queues.
        log.sink.dispatch();
        follower.tick(housekeeping, now)?;
        let sleep = Duration::from_millis(follower.wakes_at(heartbeat, housekeeping).saturating_sub(now));
        let Ok(read) = tokio::time::timeout(sleep.min(LONGEST_SLEEP), reader.read(&mut buffer)).await else { continue };
        let len = read?;
        if len == 0 {
            return Err(Ended::ByMaster);
        }
        let now = clock::now();
        flow.add(len as u64, now);
        {
            let mut client = ha.client.lock();
            client.last_read_timestamp = now_millis();
            client.transferred_byte_in_second = flow.per_second(now) as i64;
        }
        let range = log.sink.range();
        let mut gated = Gated::new(log, prerequisite.as_ref(), range);
        let received = follower.received(buffer.get(..len).unwrap_or_default(), &mut gated, now);
        let released = gated.release().await.map_err(|why| Close::Refused(log.sink.range().end, why));
        let received = released.and(log.write_confirmed(follower.confirm_offset())).and(received);
        if received.is_err() {
            log.sink.dispatch();
        }
        received?;
        let (offset, incomplete) = follower.incomplete_record();
        if Sink::first_malformed(incomplete).is_some() {
            // Its rest may never come.
            return Err(Close::NotARecord(offset).into());
        }
        if let (Some(controller_mode), Some(offset)) = (log.controller_mode, follower.confirm_offset()) {
            controller_mode.master_confirmed(offset, follower.position());
        }
        ha.compared.store(follower.position() > 0, Ordering::Release);
        if follower.master_is_behind() && !warned {
            warned = true;
            tracing::warn!(
                end = log.sink.range().end,
                "the master's log is shorter than the log of this slave: the master has lost messages"
            );
        }
        let pause = match ha.shadow() {
            Some(shadow) => shadow.copy_rate.pause_after(len).filter(|_| follower.position() < master_end),
            None => initial_copy.as_mut().and_then(|copy| copy.pause_after(len)),
        };
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        } else if len == READ_SIZE {
            // The slave is far behind: clients of this process get a turn.
            tokio::task::yield_now().await;
        }
    }
}

/// `haSendHeartbeatInterval` and `haHousekeepingInterval` in milliseconds.
fn intervals(ha: &Ha) -> (u64, u64) {
    let config = ha.store_config.load();
    let number = |value: i32| u64::try_from(value).unwrap_or(0);
    (number(config.ha_send_heartbeat_interval), number(config.ha_housekeeping_interval))
}
