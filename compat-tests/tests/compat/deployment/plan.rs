//! The groups of the test, and what a seed chooses.

use test_cluster::workload::{Consumer, Flow, FlowKind, GroupId, Producer, all};

use super::member::Client;

/// The last broker is the one that is added.
pub(super) const BROKERS: usize = 3;
pub(super) const QUEUES_PER_BROKER: u64 = 2;
/// The queues of all brokers are numbered through. A message's number modulo this count is its queue.
pub(super) const QUEUES: u64 = BROKERS as u64 * QUEUES_PER_BROKER;

pub(super) const FLOWS: &[Flow] = &[Flow::new(
    "Orders",
    Producer::Remoting,
    FlowKind::Normal,
    &[
        all(Consumer::JavaPush),
        all(Consumer::JavaOrderly),
        all(Consumer::JavaLitePull),
        all(Consumer::JavaPush),
        all(Consumer::JavaOrderly),
        all(Consumer::JavaLitePull),
        all(Consumer::JavaSdk),
    ],
)
.queues(QUEUES)];

pub(super) fn topic() -> String {
    FLOWS[0].topic(0)
}

/// Where a group asks to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    First,
    Last,
    /// The middle of the old messages.
    Timestamp,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    index: usize,
    pub(super) client: Client,
    pub(super) position: Position,
}

impl Group {
    pub(super) fn id(self) -> GroupId {
        GroupId::new(0, self.index)
    }

    pub(super) fn name(self) -> String {
        FLOWS[0].group_name(self.index)
    }

    pub(super) fn consumer(self) -> Consumer {
        FLOWS[0].groups[self.index].consumer
    }
}

/// An *instance* is one member of each group. Two instances run before and after each event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// For each instance in turn, a new one starts and then the old one stops gracefully.
    Rollout,
    /// An instance gets SIGKILL, and a new one starts.
    Crash,
    /// An instance gets SIGSTOP, and later SIGCONT.
    Freeze,
    /// A broker stops gracefully, and starts again.
    BrokerRestart,
    /// A broker gets SIGSTOP, and later SIGCONT.
    BrokerHang,
    /// A third master gets the groups and the topic, and at once its first messages.
    AddBroker,
    /// The connections of an instance become silent.
    LostConnection,
    /// The remoting groups get `consume.mode=SHARED`, on one master some seconds before the others.
    Share,
    /// They lose the attribute in the same way.
    StopSharing,
}

impl Event {
    const ALL: [Event; 7] = [
        Event::Rollout,
        Event::Crash,
        Event::Freeze,
        Event::BrokerRestart,
        Event::BrokerHang,
        Event::AddBroker,
        Event::LostConnection,
    ];

    fn parse(name: &str) -> Event {
        let all = [&Event::ALL[..], &[Event::Share, Event::StopSharing]].concat();
        let event = all.iter().find(|event| format!("{event:?}") == name);
        *event.unwrap_or_else(|| panic!("{name} is none of {all:?}"))
    }
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) groups: Vec<Group>,
    /// Each event has a target, 0 or 1: the instance or the broker that it hits first.
    pub(super) events: Vec<(Event, usize)>,
}

impl Plan {
    pub(super) fn from_environment() -> Plan {
        let seed = std::env::var("DEPLOYMENT_SEED").map_or(0, |seed| seed.parse().expect("a number as the seed"));
        let mut plan = Plan::new(seed);
        if let Ok(names) = std::env::var("DEPLOYMENT_EVENTS") {
            plan.events = names.split_terminator(',').map(Event::parse).zip([0, 1].into_iter().cycle()).collect();
        }
        plan
    }

    /// Shares the queues before the first event, and interrupts that for some events in the middle.
    pub(super) fn with_mode_changes(mut self) -> Plan {
        let mut random = fastrand::Rng::with_seed(self.seed);
        let stop = random.usize(0..=self.events.len());
        let resume = (stop + random.usize(0..2)).min(self.events.len().saturating_sub(1));
        for (index, event) in [(resume, Event::Share), (stop.min(resume), Event::StopSharing), (0, Event::Share)] {
            self.events.insert(index, (event, random.usize(0..2)));
        }
        self
    }

    fn new(seed: u64) -> Plan {
        let mut random = fastrand::Rng::with_seed(seed);
        // Each remoting client has all positions, and each kind of consumer has two different ones.
        let mut positions = [Position::First, Position::Last, Position::Timestamp];
        random.shuffle(&mut positions);
        let mut groups = Vec::from_iter(positions.map(|position| (Client::V4_9, position)));
        positions.rotate_left(random.usize(1..=2));
        groups.extend(positions.map(|position| (Client::V5_5, position)));
        // The SDK has no setting for its start.
        groups.push((Client::Grpc, Position::Last));
        let groups =
            groups.into_iter().enumerate().map(|(index, (client, position))| Group { index, client, position });

        // A broker keeps a silent connection for two minutes, which would distort the next events. So that event is last.
        let mut events = Event::ALL;
        random.shuffle(&mut events[..Event::ALL.len() - 1]);
        Plan { seed, groups: groups.collect(), events: events.map(|event| (event, random.usize(0..2))).to_vec() }
    }
}
