//! What goes wrong in the first part of a run.

use broker::replication::divergence::Removal;

use super::{BROKERS, World, invariants};
use crate::log::FILE;

impl World {
    /// Something goes wrong, or is repaired.
    pub(super) fn trouble(&mut self) {
        if !self.random.one_in(12) {
            return;
        }
        let place = self.random.below(BROKERS as u64) as usize;
        match self.random.below(24) {
            0..4 => {
                let other = self.random.below(BROKERS as u64 + 1) as usize;
                self.network.cut(place, other);
                if self.random.one_in(2) {
                    self.network.cut(other, place);
                }
                self.say(|| format!("the network loses data from {place} to {other}"));
            }
            4..8 => {
                self.network.heal();
                self.say(|| "the network works".to_owned());
            }
            8 => {
                let time = self.random.below(3000);
                self.restart(place, time);
            }
            9 if self.rules.sync_flush || self.rules.loses_data => self.lose_power(place),
            10 => {
                let until = self.now + self.random.below(30_000);
                self.brokers[place].stands_still_until = until;
                self.say(|| format!("{place} stands still until {until}"));
            }
            11 => {
                let until = self.now + self.random.below(30_000);
                self.controller.stands_still_until = until;
                self.say(|| format!("the controller stands still until {until}"));
            }
            12 => {
                self.controller.replace_leader(self.now);
                self.say(|| "another controller leads".to_owned());
            }
            13 if let Some(id) = self.brokers[place].id() => {
                self.controller.move_master(id, self.now);
                self.say(|| format!("an administrator wants {place} as the master"));
                self.announce();
            }
            14..16 => self.delete_files(place),
            16 if self.rules.loses_data && self.random.one_in(2) => self.damage(place),
            17 if self.random.one_in(3) => self.take_all_down(),
            18 => self.override_truncation(place),
            _ => {}
        }
    }

    /// Ends the process of a broker, which starts again after a time.
    fn restart(&mut self, place: usize, time: u64) {
        self.say(|| format!("{place} restarts, {time} ms"));
        self.hang_up(place);
        self.close_reading(place);
        self.close_feeders(place);
        self.brokers[place].end(self.now + time);
    }

    /// As [`World::restart`], and what the broker has sent to its slaves no longer arrives.
    fn crash_machine(&mut self, place: usize, time: u64) {
        self.restart(place, time);
        self.links.retain(|link| link.master != place);
    }

    /// A machine loses power, and all that is not synced. Some of it may be on disk.
    fn lose_power(&mut self, place: usize) {
        let time = self.random.below(20_000);
        self.crash_machine(place, time);
        let broker = &mut self.brokers[place];
        let (synced, end) = (broker.synced, broker.log.end());
        broker.log.cut(synced + self.random.below(end - synced + 1));
        broker.synced = broker.log.end();
        broker.note_power_loss();
        self.invariants.forget_lost(&self.brokers);
        self.counts.add("losses of power", 1);
        self.say(|| format!("{place} loses power, and of its log {synced}..{end}"));
    }

    /// A broker is killed, and its disk loses the tail of the log or all of it.
    fn damage(&mut self, place: usize) {
        let time = self.random.below(20_000);
        // A disk that loses fsynced data is not noticed if the file of the offsets is older than that data.
        self.brokers[place].note_end();
        self.crash_machine(place, time);
        let broker = &mut self.brokers[place];
        let is_whole = self.random.one_in(3);
        let before = broker.log.start()..broker.log.end();
        broker.log.cut(if is_whole { 0 } else { before.end.saturating_sub(self.random.below(2 * FILE)) });
        let end = broker.log.end();
        broker.synced = broker.synced.min(end);
        self.invariants.forget_lost(&self.brokers);
        self.counts.add(if is_whole { "lost logs" } else { "lost tails" }, 1);
        self.say(|| format!("{place} loses its log {before:?} from {end} on"));
    }

    /// The brokers go down one after the other within seconds, and return in any order.
    fn take_all_down(&mut self) {
        let first = self.random.below(BROKERS as u64) as usize;
        let step = 1 + self.random.below(BROKERS as u64 - 1) as usize;
        for place in (0..BROKERS).map(|turn| (first + turn * step) % BROKERS) {
            match self.random.below(3) {
                0 if self.rules.loses_data => self.damage(place),
                1 if self.rules.loses_data || self.rules.sync_flush => self.lose_power(place),
                _ => self.restart(place, 0),
            }
            self.brokers[place].starts_at = Some(self.now + 5000 + self.random.below(30_000));
            let sends = self.random.one_in(2);
            (0..self.random.below(12)).for_each(|_| self.step(sends));
        }
        self.counts.add("outages of all brokers", 1);
    }

    /// An operator permits a blocked truncation. Only a log that a lost one has replaced can need that.
    pub(super) fn override_truncation(&mut self, place: usize) {
        let Some(removal) = self.brokers[place].process.blocked.take() else { return };
        assert!(self.rules.loses_data, "broker {place} must remove confirmed messages: {removal:?}");
        self.say(|| format!("an operator lets {place} remove {removal:?}"));
        self.brokers[place].process.removal = Some(removal);
        self.must_remove(place, 0);
    }

    /// Log files expire. As in the store, the file with the last record that consumers can read stays.
    fn delete_files(&mut self, place: usize) {
        let (start, readable) = (self.brokers[place].log.start(), self.brokers[place].readable_and_confirmed());
        let before = start + self.random.below(readable.saturating_sub(start) + 1);
        let before = if self.random.one_in(2) { readable } else { before };
        let before = before.min(readable.saturating_sub(1)) / FILE * FILE;
        if before > start {
            let log = &mut self.brokers[place].log;
            self.invariants.deletes(log, before);
            log.delete_files(before);
            self.counts.add("deletions of files", 1);
            self.say(|| format!("{place} deletes its log before {before}"));
        }
    }

    /// A slave has compared its log with that of a master. If something must be removed, its process ends soon.
    pub(super) fn must_remove(&mut self, place: usize, master_start: u64) {
        let Some(removal) = self.brokers[place].process.removal else { return };
        invariants::removed_logs::check(&self.brokers[place], removal, master_start);
        let time = self.now + self.random.below(5000);
        let process = &mut self.brokers[place].process;
        process.stops_at.get_or_insert(time);
        process.apart_from = process.master.clone();
    }

    /// A broker restarts without what must be removed from its log, as `Running::restart`.
    pub(super) fn remove_messages(&mut self, place: usize) {
        let (time, removal) = (self.random.below(1000), self.brokers[place].process.removal);
        self.brokers[place].save();
        self.restart(place, time);
        let Some(removal) = removal else { return };
        let is_killed = self.random.one_in(5);
        let broker = &mut self.brokers[place];
        let before = broker.log.start()..broker.log.end();
        match removal {
            Removal::From(offset) => broker.log.cut(offset),
            // The oldest files are deleted first.
            Removal::All if is_killed => broker.log.delete_files(self.random.below(before.end)),
            Removal::All => broker.log.cut(0),
        }
        let end = broker.log.end();
        broker.synced = end;
        // The epochs are cut last.
        if !is_killed {
            broker.epochs().cut(end);
        }
        if removal == Removal::All {
            // These messages have expired.
            self.invariants.forget_lost(&self.brokers);
        }
        self.counts.add(if removal == Removal::All { "removed logs" } else { "cuts" }, 1);
        self.say(|| format!("{place} removes {removal:?} of its log {before:?}, which ends at {end} now"));
    }

    /// From now on everything works.
    pub(super) fn end_of_trouble(&mut self) {
        self.network.become_reliable();
        self.controller.stands_still_until = 0;
        self.brokers.iter_mut().for_each(|broker| broker.stands_still_until = 0);
        self.say(|| "everything works".to_owned());
    }
}
