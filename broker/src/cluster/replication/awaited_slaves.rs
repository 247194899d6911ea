//! The slaves that a `SYNC_MASTER` without a stated `inSyncReplicas` waits for. It has no socket and no clock.
//!
//! A slave is awaited from the time that it keeps up, until it disconnects or [stalls](super::stalls). A send needs one
//! slave while any is awaited, and none otherwise. Controller mode has [`super::sync_set`] instead.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering, fence};

use parking_lot::Mutex;
use store::{Store, Watermark};

use super::catch_up::{CatchUp, Progress};
use super::stalls::{Stalls, Tolerance, awaited_end};

struct Slave {
    position: u64,
    catch_up: CatchUp,
    stalls: Stalls,
    /// Sends wait for the slave since the log has ended at this offset.
    awaited_from: Option<u64>,
}

#[derive(Default)]
struct State {
    connected: BTreeMap<SocketAddr, Slave>,
    /// A slave has no id here, so the next connection from its host inherits its history.
    disconnected: HashMap<IpAddr, Stalls>,
}

#[derive(Default)]
pub(crate) struct AwaitedSlaves {
    state: Mutex<State>,
    has_any: AtomicBool,
    /// The sends up to this offset wait no longer.
    released: Watermark,
}

impl AwaitedSlaves {
    /// Returns whether sends wait for a slave.
    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::SeqCst)
    }

    /// Waits until a slave has the log up to `end`, or until no slave is awaited. The message must be in the log.
    pub(crate) async fn reached(&self, end: u64) -> bool {
        !self.has_any() || self.released.reached(end).await
    }

    /// Returns whether a slave is awaited, and has everything that was acknowledged before that.
    pub(super) fn is_in_sync(&self, addr: SocketAddr) -> bool {
        let state = self.state.lock();
        state.connected.get(&addr).is_some_and(|slave| slave.awaited_from.is_some_and(|from| slave.position >= from))
    }

    /// Handles a report. The slave claims `position`, and `copied` is [`super::feeder::Feeder::copied`]. The claim makes
    /// it awaited, because an idle Java slave reports only every 5 s.
    pub(super) fn reported(&self, addr: SocketAddr, position: u64, copied: u64, store: &Store, now: u64) {
        self.released.advance(copied);
        self.update(store, now, |State { connected, disconnected }| {
            let slave = connected.entry(addr).or_insert_with(|| {
                let stalls = disconnected.remove(&addr.ip()).unwrap_or_default();
                Slave { position, catch_up: CatchUp::new(now), stalls, awaited_from: None }
            });
            slave.position = position;
            let end = store.log_range().end;
            if slave.catch_up.reported(position, end, now) == Progress::KeepsUp && !slave.stalls.is_stalled() {
                slave.awaited_from.get_or_insert(end);
            }
        });
    }

    /// Removes a slave whose connection has ended, or that has turned out to be a shadow.
    pub(super) fn left(&self, addr: SocketAddr, store: &Store, now: u64) {
        self.update(store, now, |State { connected, disconnected }| {
            if let Some(mut slave) = connected.remove(&addr).filter(|slave| slave.stalls.is_recent(now)) {
                slave.stalls.reconnected();
                disconnected.insert(addr.ip(), slave.stalls);
            }
            disconnected.retain(|_, stalls| stalls.is_recent(now));
        });
    }

    /// Looks for stalled slaves. The caller must do that at each [`super::stalls::CHECK_INTERVAL`].
    pub(super) fn check(&self, store: &Store, now: u64) {
        self.update(store, now, |_| ());
    }

    fn update(&self, store: &Store, now: u64, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let end = awaited_end(store);
        for (addr, slave) in &mut state.connected {
            let was_stalled = slave.stalls.is_stalled();
            slave.stalls.check(slave.position, end, slave.awaited_from.is_some(), Tolerance::Default, now);
            match (was_stalled, slave.stalls.is_stalled()) {
                (false, true) => {
                    slave.awaited_from = None;
                    tracing::warn!(slave = %addr, "the slave acknowledges too late, so it is out of sync");
                }
                (true, false) => {
                    // An idle slave reports seldom, so the master does not wait for its next report.
                    slave.awaited_from = (slave.position >= end).then(|| store.log_range().end);
                    tracing::info!(slave = %addr, "the slave acknowledges in time again");
                }
                _ => {}
            }
        }
        let has_any = state.connected.values().any(|slave| slave.awaited_from.is_some());
        let had_any = self.has_any.swap(has_any, Ordering::SeqCst);
        // A sender appends before it reads the flag, so each one that has seen a slave is before this end.
        fence(Ordering::SeqCst);
        let log_end = store.log_range().end;
        drop(state);
        if had_any && !has_any {
            self.released.advance(log_end);
        }
    }
}
