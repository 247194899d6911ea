//! A broker: what it has on disk, and its process. The replicas in sync and the log's epochs are the real ones; this
//! file applies them to the log as `broker::replication::ControllerMode` does.

use std::ops::Range;
use std::sync::Arc;

use broker::controller_link::registration::Stage;
use broker::replication::confirmed::Confirmed;
use broker::replication::divergence::{Apart, Begin, Removal, has_record};
use broker::replication::follower::Close;
use broker::replication::sync_set::{Policy, Replicas, Tolerance};
use store::epochs::Epochs;

use super::registration::{Proposals, Registration};
use crate::log::MemoryLog;

/// `haMaxTimeSlaveNotCatchup`
const LONGEST_LAG: u64 = 15_000;

/// The configuration of all brokers in a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// `allAckInSyncStateSet`. Without it a master waits for no replica, and its last messages may be lost.
    pub(super) all_ack: bool,
    /// `flushDiskType=SYNC_FLUSH`: only synced data counts.
    pub(super) sync_flush: bool,
    /// Whether disks lose acknowledged messages: the unsynced tail in a power loss, any tail, or the whole log.
    pub(super) loses_data: bool,
    /// `minInSyncReplicas`
    pub(super) min_in_sync: usize,
}

pub(super) struct Broker {
    pub(super) rules: Rules,
    /// Its address for clients.
    pub(super) address: String,
    pub(super) log: MemoryLog,
    /// The log is on disk up to here.
    pub(super) synced: u64,
    /// What it knows about its log; the file may be older, see [`Broker::save`].
    pub(super) confirmed: Confirmed,
    saved: Confirmed,
    pub(super) stage: Stage,
    /// The time of the next start, while no process runs.
    pub(super) starts_at: Option<u64>,
    /// The process does nothing before this time.
    pub(super) stands_still_until: u64,
    pub(super) process: Process,
}

/// What a broker forgets when its process ends.
#[derive(Default)]
pub(super) struct Process {
    /// The epoch of its role; `None` before the first one.
    pub(super) epoch: Option<i32>,
    pub(super) leads: bool,
    /// The address of the master whose log it copies.
    pub(super) master: Option<String>,
    pub(super) replicas: Replicas,
    /// Whether messages are acknowledged without a replica.
    is_alone: bool,
    /// The number of connected in-sync replicas, including this broker.
    connected_in_sync: usize,
    /// All required replicas have the log up to here.
    confirmed: u64,
    /// Consumers get the log up to here at most. Those that read from a slave before its first frame are left out: the
    /// store shows them the whole log.
    read_limit: u64,
    /// Consumers can read the log up to here.
    pub(super) readable: u64,
    waiting: Vec<Sent>,
    /// The ends of messages whose producers have an answer since the last look.
    pub(super) acknowledged: Vec<u64>,
    /// How the next connection to a master begins.
    pub(super) begin: Begin,
    /// What must be removed from the log.
    pub(super) removal: Option<Removal>,
    /// A removal of confirmed messages, which waits for an operator.
    pub(super) blocked: Option<Removal>,
    /// The time at which the process ends for a removal.
    pub(super) stops_at: Option<u64>,
    /// The master whose log is another one. The next connection is to another master, or after the restart.
    pub(super) apart_from: Option<String>,
    /// The connection to the controllers for heartbeats.
    pub(super) heartbeats: Option<u64>,
    pub(super) registration: Registration,
    pub(super) proposals: Proposals,
}

/// A message whose producer waits.
#[derive(Clone, Copy, Debug)]
struct Sent {
    end: u64,
    /// Whether it waits for replicas, and not only for the disk.
    needs_replicas: bool,
}

impl Broker {
    pub(super) fn new(rules: Rules, address: String) -> Broker {
        Broker {
            rules,
            address,
            log: MemoryLog::default(),
            synced: 0,
            confirmed: Confirmed::default(),
            saved: Confirmed::default(),
            stage: Stage::New,
            starts_at: None,
            stands_still_until: 0,
            process: Process::default(),
        }
    }

    pub(super) fn runs(&self) -> bool {
        self.starts_at.is_none()
    }

    pub(super) fn works(&self, now: u64) -> bool {
        self.runs() && now >= self.stands_still_until
    }

    pub(super) fn id(&self) -> Option<i64> {
        self.stage.id()
    }

    pub(super) fn epochs(&mut self) -> &mut Epochs {
        Arc::make_mut(&mut self.log.epochs)
    }

    pub(super) fn last_epoch(&self) -> i32 {
        self.log.epochs.last().map_or(0, |last| last.number)
    }

    /// Returns the end of the log that survives what may happen.
    pub(super) fn safe_end(&self) -> u64 {
        if self.rules.sync_flush { self.synced } else { self.log.end() }
    }

    /// The process ends, and another one starts at a time.
    pub(super) fn end(&mut self, starts_at: u64) {
        self.process = Process::default();
        (self.starts_at, self.stands_still_until) = (Some(starts_at), 0);
    }

    /// Writes the file of the confirm offset.
    pub(super) fn save(&mut self) {
        self.confirmed.offset = self.confirmed.offset.max(self.confirm_offset());
        self.confirmed.end = match self.process.removal {
            Some(Removal::From(offset)) => self.safe_end().min(offset),
            _ => self.safe_end(),
        };
        self.saved = self.confirmed;
    }

    /// The file has the present end of the log.
    pub(super) fn note_end(&mut self) {
        self.saved.end = self.saved.end.max(self.log.end());
    }

    /// The machine has lost power, as `note_power_loss`.
    pub(super) fn note_power_loss(&mut self) {
        self.saved.is_complete &= self.rules.sync_flush || !self.rules.all_ack;
    }

    /// Starts when it is time.
    pub(super) fn start(&mut self, now: u64) {
        if self.starts_at.is_some_and(|time| time <= now) {
            self.starts_at = None;
            let end = self.log.end();
            self.epochs().cut(end + 1);
            self.confirmed = self.saved.recovered(self.log.start()..end);
            self.saved = self.confirmed;
            self.stage = match &self.stage {
                Stage::Electing(id) | Stage::Member(id) => Stage::Joining(*id),
                stage => stage.clone(),
            };
        }
    }

    /// The disk has the whole log.
    pub(super) fn sync(&mut self) {
        self.synced = self.log.end();
        self.answer_producers();
    }

    /// A producer sends a message. It is refused while too few replicas are in sync.
    pub(super) fn send(&mut self, serial: u64, len: u64) -> bool {
        let Rules { all_ack, sync_flush, min_in_sync, .. } = self.rules;
        if self.process.connected_in_sync < min_in_sync {
            return false;
        }
        self.log.send(serial, len);
        let end = self.log.end();
        let needs_replicas = all_ack && (min_in_sync > 1 || !self.process.is_alone);
        if needs_replicas || sync_flush {
            self.process.waiting.push(Sent { end, needs_replicas });
        } else {
            self.process.acknowledged.push(end);
        }
        self.dispatch();
        true
    }

    fn in_sync(&self) -> usize {
        self.process.replicas.known_set().sync_state_set.len()
    }

    /// Answers the producers of messages that are where they should be. If fewer replicas are in sync meanwhile than
    /// there must be, the answer is a timeout.
    fn answer_producers(&mut self) {
        let (safe, is_enough) = (self.safe_end(), self.in_sync() >= self.rules.min_in_sync);
        let Process { waiting, acknowledged, confirmed, .. } = &mut self.process;
        waiting.retain(|sent| {
            let is_done = sent.end <= safe && (!sent.needs_replicas || sent.end <= *confirmed);
            if is_done && (is_enough || !sent.needs_replicas) {
                acknowledged.push(sent.end);
            }
            !is_done
        });
    }

    pub(super) fn has_waiting_producers(&self) -> bool {
        !self.process.waiting.is_empty()
    }

    /// Makes the log readable as far as consumers may see it.
    pub(super) fn dispatch(&mut self) {
        let end = self.safe_end().min(self.process.read_limit);
        self.process.readable = self.process.readable.max(end);
    }

    /// Returns the end of what pulls get: not the unconfirmed tail of a new master, as with `InheritedTail`.
    pub(super) fn readable_and_confirmed(&self) -> u64 {
        self.process.readable.min(self.confirm_offset().max(self.confirmed.offset))
    }

    /// The store changes from copies to messages, as `Store::set_copied_after`: the whole log becomes readable first.
    pub(super) fn accept_messages(&mut self) {
        self.sync();
        self.process.read_limit = u64::MAX;
        self.dispatch();
    }

    /// Applies what follows from a change of the replicas, as `ControllerMode::update`.
    pub(super) fn update(&mut self, now: u64) {
        let end = self.log.end();
        let process = &mut self.process;
        let replicas = &mut process.replicas;
        replicas.set_policy(Policy { all_ack: self.rules.all_ack, min_in_sync: self.rules.min_in_sync });
        replicas.check_stalls(Some(end), Tolerance::Default, now);
        replicas.settle(end, now, LONGEST_LAG);
        process.connected_in_sync = 1 + replicas.in_sync(now, LONGEST_LAG).count();
        process.is_alone = replicas.is_alone();
        let confirmed = if process.is_alone { end } else { replicas.confirm_offset() };
        if replicas.is_confirming() {
            process.confirmed = process.confirmed.max(confirmed);
        }
        if replicas.is_master() {
            process.read_limit = if process.is_alone { u64::MAX } else { replicas.confirm_offset() };
        }
        self.dispatch();
        self.answer_producers();
    }

    /// Returns the confirm offset that a master tells its slaves.
    pub(super) fn confirm_offset(&self) -> u64 {
        self.safe_end().min(if self.process.is_alone { u64::MAX } else { self.process.confirmed })
    }

    /// Notes what must be removed after a comparison with a master's log, as `ControllerMode::note`.
    pub(super) fn note<T>(&mut self, found: Result<T, Apart>) -> Result<T, Apart> {
        if self.process.leads {
            return Err(Apart::Elected);
        }
        self.confirmed.offset = self.confirmed.offset.max(self.confirm_offset());
        let removal = found.as_ref().err().and_then(Apart::removal);
        self.process.blocked = removal.filter(|removal| self.rules.all_ack && self.confirmed.check(*removal).is_err());
        self.process.removal = removal.filter(|_| self.process.blocked.is_none());
        found
    }

    /// Closes the connection to the master, which had compared the logs from `from` on, as `ControllerMode::after`.
    pub(super) fn close(&mut self, close: &Close, from: u64) -> Result<(), Apart> {
        let log = &self.log;
        let has_record = |part: Range<u64>| {
            let start = part.start.max(log.start());
            has_record(log.part(start, part.end), start)
        };
        let next = self.process.begin.next(close, from, &log.epochs, log.start(), has_record);
        self.process.begin = self.note(next)?;
        Ok(())
    }

    /// What a running broker does each second, as `ControllerMode::run`.
    pub(super) fn look(&mut self, now: u64) {
        self.update(now);
        self.save();
        let start = self.log.start();
        if self.log.epochs.list().get(1).is_some_and(|second| second.start <= start) {
            self.epochs().forget(start);
        }
    }

    /// The master has confirmed its log up to `offset`, and this slave has the part up to `position`.
    pub(super) fn master_confirmed(&mut self, offset: u64, position: u64) {
        self.process.confirmed = self.process.confirmed.max(offset.min(position));
        self.process.read_limit = offset;
        self.dispatch();
        self.answer_producers();
    }
}
