//! Three brokers in controller mode, their controller, and an unreliable network.
//!
//! In the first part of a run, the network loses data in single directions, and messages of the controller come late
//! and twice. Brokers are killed or lose power with all that is not synced, and brokers and controller stand still and
//! go on. Masters are replaced, also while they do not know it. All brokers go down and return in any order. In some
//! runs disks lose acknowledged messages: the tail of the log, or all of it. In the second part everything works, and
//! all logs must become the same.
//!
//! [`invariants`] has one file for each rule that holds at any time.

mod broker;
mod controller;
mod copying;
mod invariants;
mod network;
mod registration;
mod trouble;

use self::broker::{Broker, Rules};
use self::controller::Controller;
use self::copying::Link;
use self::invariants::Invariants;
use self::network::{CONTROLLER, Message, Network};
use self::registration::Change;
use crate::log::LONGEST_BODY;
use crate::random::Random;
use crate::seeds::Counts;

const BROKERS: usize = 3;
const COUNTED: &[&str] = &[
    "masters",
    "messages",
    "refused messages",
    "acknowledged messages",
    "losses of power",
    "lost tails",
    "lost logs",
    "outages of all brokers",
    "elections of former members",
    "elections of incomplete logs",
    "deletions of files",
    "cuts",
    "removed logs",
];
/// The number of steps of the first part.
const TROUBLED: u64 = 4000;
/// The number of steps of the second part during which messages are sent.
const BUSY: u64 = 300;
/// The number of steps after which everything must be whole again.
const REPAIR: u64 = 4000;

struct World {
    random: Random,
    /// The time in milliseconds.
    now: u64,
    /// The last number of a message, a request or a connection.
    number: u64,
    rules: Rules,
    brokers: [Broker; BROKERS],
    links: Vec<Link>,
    controller: Controller,
    network: Network,
    invariants: Invariants,
    counts: Counts,
    /// Whether it tells what happens.
    tells: bool,
}

/// Runs a seed. Panics if an invariant is broken.
pub(crate) fn run(seed: u64, tells: bool) -> Counts {
    let mut world = World::new(seed, tells);
    for step in 0..TROUBLED {
        world.trouble();
        world.step(true);
        if step % 20 == 0 {
            invariants::epochs::check(&world.brokers);
        }
    }
    world.end_of_trouble();
    (0..BUSY).for_each(|_| world.step(true));
    let mut steps = 0;
    while let Err(reason) = invariants::repaired::check(&world.brokers, world.controller.group()) {
        assert!(steps < REPAIR, "{reason}, although everything has worked for {steps} steps");
        (0..50).for_each(|_| world.step(false));
        (0..BROKERS).for_each(|place| world.override_truncation(place));
        steps += 50;
    }
    invariants::epochs::check(&world.brokers);
    world.invariants.check_master(&world.brokers[0].log);
    world.counts
}

impl World {
    fn new(seed: u64, tells: bool) -> World {
        let mut random = Random::new(seed);
        let rules = Rules {
            all_ack: !random.one_in(4),
            sync_flush: random.one_in(2),
            loses_data: random.one_in(2),
            min_in_sync: 1 + random.below(2) as usize,
        };
        let world = World {
            random,
            now: 0,
            number: 0,
            rules,
            brokers: std::array::from_fn(|place| Broker::new(rules, place.to_string())),
            links: Vec::new(),
            controller: Controller::new(),
            network: Network::default(),
            invariants: Invariants::new(rules),
            counts: Counts::of(COUNTED),
            tells,
        };
        world.say(|| format!("{rules:?}"));
        world
    }

    /// Tells what happens when a single seed is repeated.
    fn say(&self, what: impl FnOnce() -> String) {
        if self.tells {
            println!("{:>7} {}", self.now, what());
        }
    }

    fn number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn step(&mut self, sends: bool) {
        self.now += self.random.below(300);
        self.deliver();
        if self.random.one_in(4) && self.now >= self.controller.stands_still_until {
            self.controller.look(self.now);
            self.announce();
        }
        for place in 0..BROKERS {
            if self.brokers[place].starts_at.is_some_and(|time| time <= self.now) {
                self.network.forget_requests(place);
            }
            self.brokers[place].start(self.now);
            if self.brokers[place].works(self.now) {
                self.work(place, sends);
            }
            if self.brokers[place].process.stops_at.is_some_and(|time| time <= self.now) {
                self.remove_messages(place);
            }
        }
        for at in (0..self.links.len()).rev() {
            self.copy(at);
        }
        self.links.retain(|link| link.feeder.is_some() || link.reading.is_some());
    }

    /// Tells the brokers that there was an election.
    fn announce(&mut self) {
        if std::mem::take(&mut self.controller.has_elected) {
            self.counts.add("elections of former members", std::mem::take(&mut self.controller.former_elected));
            for place in 0..BROKERS {
                self.network.send(self.now, &mut self.random, (CONTROLLER, place), Message::Elected);
            }
        }
    }

    fn deliver(&mut self) {
        loop {
            let (now, brokers, controller) = (self.now, &self.brokers, &self.controller);
            let is_ready = |place: usize| match brokers.get(place) {
                Some(broker) => now >= broker.stands_still_until,
                None => now >= controller.stands_still_until,
            };
            let Some((from, to, message)) = self.network.arrived(now, is_ready) else { return };
            self.say(|| format!("{from} to {to}: {message:?}"));
            match message {
                Message::Ask(number, request) => {
                    let reply = self.controller.answer(&self.brokers[from].address, request, now);
                    self.network.send(now, &mut self.random, (to, from), Message::Answer(number, reply));
                    self.announce();
                }
                Message::Answer(..) | Message::Elected if !self.brokers[to].runs() => {}
                Message::Elected => self.brokers[to].ask_soon(now),
                Message::Answer(number, reply) => {
                    let was_complete = self.brokers[to].confirmed.is_complete;
                    let change = self.brokers[to].take_reply(number, reply, now);
                    if !was_complete && matches!(change, Change::Leads { .. }) {
                        self.counts.add("elections of incomplete logs", 1);
                    }
                    self.change_role(to, change);
                    self.observe(to);
                }
            }
        }
    }

    /// Does what follows from the new role of a broker outside of it.
    fn change_role(&mut self, place: usize, change: Change) {
        if let Change::None = change {
            return;
        }
        self.say(|| format!("{place}: {change:?}"));
        if change == Change::Resigns {
            return self.hang_up(place);
        }
        let number = self.number();
        let process = &mut self.brokers[place].process;
        process.heartbeats.get_or_insert(number);
        self.close_reading(place);
        if let Change::Leads { goes_on } = change {
            if !goes_on {
                self.close_feeders(place);
            }
            self.counts.add("masters", 1);
            let broker = &self.brokers[place];
            self.invariants.one_master.add(broker.last_epoch(), place);
            // A master that was replaced before it learned of its election confirms nothing.
            if self.controller.group().is_some_and(|group| group.master == broker.id()) {
                self.invariants.check_master(&broker.log);
            }
        }
    }

    /// The heartbeats of a broker end. The controller sees this if the network lets it.
    fn hang_up(&mut self, place: usize) {
        if let Some(connection) = self.brokers[place].process.heartbeats.take()
            && self.network.passes(place, CONTROLLER)
        {
            self.controller.closed(connection);
        }
    }

    /// A turn of a running broker.
    fn work(&mut self, place: usize, sends: bool) {
        let (now, number) = (self.now, self.number());
        let broker = &mut self.brokers[place];
        if sends && broker.process.leads && self.random.one_in(3) {
            let longest = if self.random.one_in(5) { LONGEST_BODY } else { 200 };
            let is_taken = broker.send(number, self.random.below(longest));
            self.counts.add(if is_taken { "messages" } else { "refused messages" }, 1);
        }
        if self.random.one_in(5) {
            broker.look(now);
        }
        if self.random.one_in(4) {
            broker.sync();
        }
        if let Some(request) = broker.next_request(number, now) {
            self.network.send(now, &mut self.random, (place, CONTROLLER), Message::Ask(number, request));
        }
        if let (Some(_), Some(id)) = (broker.process.heartbeats, broker.id())
            && self.random.one_in(5)
            && self.network.passes(place, CONTROLLER)
            && now >= self.controller.stands_still_until
        {
            self.controller.beat(id, &broker.address, broker.heartbeat(), now);
        }
        if broker.process.epoch.is_some() && self.random.one_in(5) {
            self.invariants.reads(&broker.log, broker.readable_and_confirmed());
        }
        self.observe(place);
        if self.random.one_in(6) {
            self.connect(place);
        }
    }

    /// Checks what a broker has just done.
    fn observe(&mut self, place: usize) {
        let acknowledged = std::mem::take(&mut self.brokers[place].process.acknowledged);
        if !acknowledged.is_empty() {
            self.counts.add("acknowledged messages", acknowledged.len() as u64);
        }
        for end in acknowledged.into_iter().filter(|_| self.rules.all_ack) {
            // With a disk that has lost the message since, the acknowledgement may be late.
            if !self.rules.loses_data {
                invariants::copies::check(&self.brokers, place, end, &self.controller);
            }
            self.invariants.acknowledged.add(&self.brokers[place].log, end);
        }
        self.invariants.confirm_offset.check(place, &self.brokers[place]);
    }

    /// A slave connects to its master.
    fn connect(&mut self, slave: usize) {
        let broker = &self.brokers[slave];
        let (Some(id), Some(master)) = (broker.id(), &broker.process.master) else { return };
        if broker.process.apart_from.as_ref() == Some(master) {
            return;
        }
        let Some(master) = self.brokers.iter().position(|other| other.address == *master) else { return };
        let passes = self.network.passes(slave, master) && self.network.passes(master, slave);
        let is_connected = self.links.iter().any(|link| link.slave == slave && link.reading.is_some());
        if is_connected || !passes || !self.brokers[master].works(self.now) || !self.brokers[master].process.leads {
            return;
        }
        let port = self.number() as u16;
        let link = Link::open((slave, master), id, port, &mut self.brokers[master], self.now);
        // The master appends a snapshot of its state for each slave that connects. It matters if the log has nothing else.
        if self.brokers[master].log.is_empty() {
            self.brokers[master].log.send(port.into(), 0);
        }
        // The master closes the older connection of this slave.
        self.links.retain(|link| (link.slave, link.master) != (slave, master));
        self.links.push(link);
        self.say(|| {
            let log = |place: usize| {
                let log = &self.brokers[place].log;
                format!("{place} ({}..{}, {:?})", log.start(), log.end(), log.epochs.list())
            };
            format!("{} copies the log of {}", log(slave), log(master))
        });
        self.observe(master);
    }

    fn close_reading(&mut self, slave: usize) {
        self.links.iter_mut().filter(|link| link.slave == slave).for_each(|link| link.reading = None);
    }

    fn close_feeders(&mut self, master: usize) {
        self.links.iter_mut().filter(|link| link.master == master).for_each(|link| link.feeder = None);
    }

    /// A turn of a connection.
    fn copy(&mut self, at: usize) {
        let (now, random, link) = (self.now, &mut self.random, &mut self.links[at]);
        let (slave, master) = (link.slave, link.master);
        let works = |place: usize| self.brokers[place].works(now);
        let (master_works, slave_works) = (works(master), works(slave));
        let (to_master, to_slave) = (self.network.passes(slave, master), self.network.passes(master, slave));
        match random.below(4) {
            0 if master_works && !link.feed(&self.brokers[master], now) => {
                link.close_feeder(&mut self.brokers[master], now);
            }
            1 if master_works && to_master => {
                if !link.hear(&mut self.brokers[master], random, now) {
                    link.close_feeder(&mut self.brokers[master], now);
                }
                self.observe(master);
            }
            2 if slave_works && to_slave => {
                let result = link.read(&mut self.brokers[slave], random, now);
                self.observe(slave);
                if let Err(reason) = result {
                    self.links[at].reading = None;
                    self.say(|| format!("{slave} closes its connection to {master}: {reason}"));
                    self.must_remove(slave, self.links[at].master_start);
                }
            }
            3 if slave_works && !link.report(&mut self.brokers[slave], now) => link.reading = None,
            _ => {}
        }
    }
}
