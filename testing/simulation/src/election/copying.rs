//! The connection over which a slave copies its master's log. The decisions of both sides are the real ones; this file
//! carries the bytes.

use std::net::SocketAddr;

use broker::replication::divergence::{Begin, by_epochs};
use broker::replication::feeder::{Feeder, FrameInfo, LogState, Settings};
use broker::replication::follower::Follower;
use broker::replication::handshake::MasterLog;
use store::epochs::Epochs;

use super::broker::Broker;
use crate::log::{FILE, MemoryLog};
use crate::pipe::Pipe;
use crate::random::Random;

const SETTINGS: Settings = Settings { heartbeat: 5000, housekeeping: 20_000, batch: 700, per_second: None };
/// The number of bytes that wait in the socket of a master.
const SOCKET: usize = 3000;

/// A connection. A side that is `None` is closed.
pub(super) struct Link {
    pub(super) slave: usize,
    pub(super) master: usize,
    /// The start of the master's log when it last sent something. The slave may read that after the master's restart.
    pub(super) master_start: u64,
    /// The end of the master's log at the handshake.
    master_end: u64,
    /// The slave's id.
    id: i64,
    addr: SocketAddr,
    up: Pipe,
    down: Pipe,
    pub(super) feeder: Option<Feeder>,
    pub(super) reading: Option<Reading>,
}

/// The slave's side.
pub(super) enum Reading {
    /// The handshake of the master is on its way.
    Handshake(MasterLog),
    Log(Box<Follower>),
}

impl Link {
    /// The slave has connected, and the master has sent its handshake. `port` tells the connections apart.
    pub(super) fn open(places: (usize, usize), id: i64, port: u16, master: &mut Broker, now: u64) -> Link {
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        let log = MasterLog { end: master.log.end(), epochs: Epochs::clone(&master.log.epochs) };
        let feeder = Feeder::with_epochs(false, frame_info(master), now);
        master.process.replicas.joined(id, addr, now);
        master.update(now);
        Link {
            slave: places.0,
            master: places.1,
            master_start: master.log.start(),
            master_end: master.log.end(),
            id,
            addr,
            up: Pipe::default(),
            down: Pipe::default(),
            feeder: Some(feeder),
            reading: Some(Reading::Handshake(log)),
        }
    }

    /// The master closes its side.
    pub(super) fn close_feeder(&mut self, master: &mut Broker, now: u64) {
        if self.feeder.take().is_some() {
            master.process.replicas.left(self.id, self.addr);
            master.update(now);
        }
    }

    /// The master sends. Returns false if it closes the connection.
    pub(super) fn feed(&mut self, master: &Broker, now: u64) -> bool {
        let Some(feeder) = &mut self.feeder else { return true };
        self.master_start = master.log.start();
        feeder.set_info(frame_info(master));
        if feeder.check(log_state(&master.log)).is_err() {
            return false;
        }
        let Ok(beat) = feeder.tick(self.down.is_empty(), &SETTINGS, now) else { return false };
        if let Some(beat) = beat {
            self.down.push(&beat.header);
        }
        while let Some(next) = feeder.next()
            && self.down.len() < SOCKET
        {
            let end = master.log.end().min((next / FILE + 1) * FILE);
            let there = if next < master.log.start() { 0 } else { end.saturating_sub(next) };
            let Some(frame) = feeder.frame(there, &SETTINGS, now) else { break };
            self.down.push(&frame.header);
            self.down.push(master.log.part(frame.offset, frame.offset + frame.len));
        }
        true
    }

    /// The master receives reports, or the end of the connection. Returns false if it closes its side.
    pub(super) fn hear(&mut self, master: &mut Broker, random: &mut Random, now: u64) -> bool {
        let Some(feeder) = &mut self.feeder else { return true };
        if self.up.is_empty() {
            return self.reading.is_some();
        }
        let state = log_state(&master.log);
        let bytes = self.up.take(30, random);
        if bytes.is_empty() {
            return true;
        }
        let received = feeder.received(bytes, state, now);
        if received == Ok(true) {
            master.process.replicas.reported(self.id, self.addr, feeder.copied(), state.end, now);
            master.update(now);
        }
        received.is_ok()
    }

    /// The slave receives. Returns why it closes the connection.
    pub(super) fn read(&mut self, slave: &mut Broker, random: &mut Random, now: u64) -> Result<(), String> {
        let own = &mut slave.log;
        let follower = match &mut self.reading {
            None => return Ok(()),
            Some(Reading::Handshake(master)) => {
                let master = std::mem::take(master);
                let compared = by_epochs(&own.epochs, own.start()..own.end(), &master);
                slave.note(compared).map_err(|apart| apart.to_string())?;
                let own = &slave.log;
                let follower = Follower::new(own.start()..own.end(), own.tail(), FILE, now).with_epochs(master.epochs);
                self.reading = Some(Reading::Log(Box::new(slave.process.begin.apply(follower, &own.epochs))));
                return Ok(());
            }
            Some(Reading::Log(follower)) => follower,
        };
        if self.down.is_empty() {
            if self.feeder.is_some() {
                return Ok(());
            }
            slave.process.begin = Begin::LastPart;
            return Err("the master has closed the connection".to_owned());
        }
        let bytes = self.down.take(2000, random);
        if bytes.is_empty() {
            return Ok(());
        }
        if let Err(close) = follower.received(bytes, own, now) {
            slave.dispatch();
            let apart = slave.close(&close, follower.start()).err();
            return Err(apart.map_or(close.to_string(), |apart| apart.to_string()));
        }
        if let Some(offset) = follower.confirm_offset() {
            slave.master_confirmed(offset, follower.position());
        }
        Ok(())
    }

    /// The slave reports. Returns false if it closes the connection.
    pub(super) fn report(&mut self, slave: &mut Broker, now: u64) -> bool {
        let Some(Reading::Log(follower)) = &mut self.reading else { return true };
        follower.set_durable(slave.safe_end());
        slave.confirmed.is_complete |= follower.durable_position() >= self.master_end;
        if let Some(report) = follower.report(SETTINGS.heartbeat, now) {
            self.up.push(&report);
        }
        let Err(close) = follower.tick(SETTINGS.housekeeping, now) else { return true };
        // Nothing must be removed because of a silent master.
        let _ = slave.close(&close, follower.start());
        false
    }
}

fn log_state(log: &MemoryLog) -> LogState {
    LogState { oldest_file: log.start(), newest_file: log.newest_file(), end: log.end() }
}

fn frame_info(master: &Broker) -> FrameInfo {
    FrameInfo { epochs: master.log.epochs.clone(), confirm_offset: master.confirm_offset() }
}
