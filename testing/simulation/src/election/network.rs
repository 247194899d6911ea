//! The network between the brokers and the controller. In the first part of a run it loses data in single directions,
//! and messages come late and twice.

use broker::controller_link::registration::{Answer, Stage};
use controller::alive::LogReport;
use controller::elect::Progress;
use remoting::body::sync_state::SyncStateSet;

use super::BROKERS;
use crate::random::Random;

/// The place of the controller in the network. Brokers have the places before it.
pub(super) const CONTROLLER: usize = BROKERS;
const PLACES: usize = BROKERS + 1;

/// A message between a broker and the controller. A request and its answer have the same number.
#[derive(Clone, Debug)]
pub(super) enum Message {
    Ask(u64, Request),
    Answer(u64, Reply),
    /// The group has a new master (1008).
    Elected,
}

/// What a broker reports about itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeat {
    /// The connection for heartbeats, if it has one.
    pub(super) connection: Option<u64>,
    pub(super) progress: Progress,
    pub(super) log: LogReport,
}

/// A request to the controller.
#[derive(Clone, Debug)]
pub(super) enum Request {
    /// The request of a stage of the registration. Before an election a heartbeat precedes it.
    Stage(Stage, Heartbeat),
    /// A master proposes other replicas in sync (1001).
    AlterSet { master: i64, epoch: i32, set: SyncStateSet, number: i64 },
}

/// An answer of the controller.
#[derive(Clone, Debug)]
pub(super) enum Reply {
    Stage(Answer),
    /// The new replicas in sync.
    Set(SyncStateSet),
    /// The replicas in sync are not changed.
    SetRefused,
    /// The request is refused for another reason.
    Refused,
}

#[derive(Debug)]
struct Mail {
    arrives_at: u64,
    from: usize,
    to: usize,
    message: Message,
}

#[derive(Default)]
pub(super) struct Network {
    /// Directions in which nothing arrives.
    cut: [[bool; PLACES]; PLACES],
    mail: Vec<Mail>,
    is_reliable: bool,
}

impl Network {
    /// Whether data from one place arrives at another one.
    pub(super) fn passes(&self, from: usize, to: usize) -> bool {
        !self.cut[from][to]
    }

    pub(super) fn cut(&mut self, from: usize, to: usize) {
        self.cut[from][to] = true;
    }

    pub(super) fn heal(&mut self) {
        self.cut = Default::default();
    }

    /// A broker starts. Its previous process has no connections any more, apart from late requests for a set.
    pub(super) fn forget_requests(&mut self, place: usize) {
        self.mail.retain(|mail| mail.from != place || !matches!(mail.message, Message::Ask(_, Request::Stage(..))));
    }

    /// From now on everything arrives soon.
    pub(super) fn become_reliable(&mut self) {
        self.heal();
        self.is_reliable = true;
    }

    pub(super) fn send(&mut self, now: u64, random: &mut Random, way: (usize, usize), message: Message) {
        let (from, to) = way;
        let comes_twice = from == CONTROLLER || matches!(message, Message::Ask(_, Request::AlterSet { .. }));
        if !self.is_reliable && comes_twice && random.one_in(20) {
            self.mail.push(Mail { arrives_at: now + random.below(60_000), from, to, message: message.clone() });
        }
        let longest = match random.below(10) {
            0 if !self.is_reliable => 6000,
            _ => 200,
        };
        self.mail.push(Mail { arrives_at: now + random.below(longest), from, to, message });
    }

    /// Takes a message that has arrived at a place that is ready for it.
    pub(super) fn arrived(&mut self, now: u64, is_ready: impl Fn(usize) -> bool) -> Option<(usize, usize, Message)> {
        let has_arrived = |mail: &Mail| mail.arrives_at <= now && is_ready(mail.to);
        while let Some(at) = self.mail.iter().position(has_arrived) {
            let Mail { from, to, message, .. } = self.mail.swap_remove(at);
            if self.passes(from, to) {
                return Some((from, to, message));
            }
        }
        None
    }
}
