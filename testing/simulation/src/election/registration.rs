//! What a broker asks the controller, and what it does with the answers. The decisions are the real ones; this file
//! follows them as `broker::controller_link` and `RoleSwitch` do.

use broker::controller_link::registration::{Answer, Current, Duty, Group, Stage};
use controller::alive::LogReport;
use controller::elect::Progress;
use controller::groups::LogStatus;
use store::epochs::Epoch;

use super::broker::Broker;
use super::network::{Heartbeat, Reply, Request};

/// The time limit of a request.
const TIMEOUT: u64 = 3000;
/// The pause before a request is repeated.
const RETRY: u64 = 1000;
/// `syncBrokerMetadataPeriod`
const PERIOD: u64 = 5000;

/// The request that waits for an answer: its number and its time.
#[derive(Default)]
struct Call {
    asked: Option<(u64, u64)>,
    /// The time of the next request.
    next: u64,
}

impl Call {
    /// Whether a request is due. One without an answer in time is repeated after a pause.
    fn is_due(&mut self, now: u64) -> bool {
        if self.asked.is_some_and(|(_, since)| now - since > TIMEOUT) {
            (self.asked, self.next) = (None, now + RETRY);
        }
        self.asked.is_none() && now >= self.next
    }

    /// Whether this answers the request. Late answers do not.
    fn takes(&mut self, number: u64) -> bool {
        self.asked.take_if(|(asked, _)| *asked == number).is_some()
    }
}

/// The questions who is the master, as `ControllerLink::follow`.
#[derive(Default)]
pub(super) struct Registration(Call);

/// The proposals of replicas in sync, as `ControllerLink::report_sets`.
#[derive(Default)]
pub(super) struct Proposals {
    call: Call,
    /// After a refusal the broker asks which replicas are in sync.
    is_refused: bool,
    /// The master's epoch in the last proposal.
    epoch: i32,
}

/// A change of the role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    None,
    /// The broker is the master of a new epoch. `goes_on`: its slaves need not connect again.
    Leads {
        goes_on: bool,
    },
    Follows,
    /// It needs a new election, so the controllers must consider it dead.
    Resigns,
}

impl Broker {
    /// Returns the next request to the controller, if one is due.
    pub(super) fn next_request(&mut self, number: u64, now: u64) -> Option<Request> {
        let call = &mut self.process.registration.0;
        if call.is_due(now) {
            call.asked = Some((number, now));
            if let Stage::Electing(_) = self.stage {
                // Only living brokers are elected.
                self.process.heartbeats.get_or_insert(number);
            }
            return Some(Request::Stage(self.stage.clone(), self.heartbeat()));
        }
        let proposals = &mut self.process.proposals;
        if !proposals.call.is_due(now) {
            return None;
        }
        let id = self.stage.id().filter(|_| self.process.heartbeats.is_some())?;
        let request = if std::mem::take(&mut proposals.is_refused) {
            Request::Stage(Stage::Member(id), self.heartbeat())
        } else {
            let (epoch, set) = self.process.replicas.proposal()?;
            proposals.epoch = epoch;
            Request::AlterSet { master: id, epoch, set, number: number as i64 }
        };
        self.process.proposals.call.asked = Some((number, now));
        Some(request)
    }

    /// As `ControllerLink::heartbeat`.
    pub(super) fn heartbeat(&self) -> Heartbeat {
        let status = if self.confirmed.is_complete { LogStatus::Complete } else { LogStatus::Incomplete };
        let (epoch, end, confirmed) = match self.log.is_empty() && status == LogStatus::Incomplete {
            true => (0, 0, 0),
            false => (self.last_epoch(), self.log.end(), self.confirm_offset()),
        };
        Heartbeat {
            connection: self.process.heartbeats,
            progress: Progress { epoch, max_offset: end as i64, priority: 0 },
            log: LogReport { status, confirmed: confirmed as i64 },
        }
    }

    /// Asks the controller as soon as possible, because there may be another master.
    pub(super) fn ask_soon(&mut self, now: u64) {
        let call = &mut self.process.registration.0;
        call.next = call.next.min(now);
    }

    /// Handles an answer of the controller.
    pub(super) fn take_reply(&mut self, number: u64, reply: Reply, now: u64) -> Change {
        if self.process.registration.0.takes(number) {
            self.process.registration.0.next = now + RETRY;
            return match reply {
                Reply::Stage(answer) => self.take_answer(&answer, now),
                _ => Change::None,
            };
        }
        let proposals = &mut self.process.proposals;
        if !proposals.call.takes(number) {
            return Change::None;
        }
        match reply {
            Reply::Set(set) => self.process.replicas.take_set(set),
            Reply::SetRefused => {
                proposals.is_refused = true;
                return Change::None;
            }
            Reply::Stage(Answer::Group(group)) => {
                if group.epoch != proposals.epoch || !self.process.replicas.set_refused(group.epoch, group.set, now) {
                    proposals.call.next = now + RETRY;
                }
                self.ask_soon(now);
            }
            Reply::Stage(_) | Reply::Refused => proposals.call.next = now + RETRY,
        }
        self.update(now);
        Change::None
    }

    /// As `ControllerLink::step`.
    fn take_answer(&mut self, answer: &Answer, now: u64) -> Change {
        let next = self.stage.after(answer, || format!("{};{now}", self.address));
        let is_new = next != self.stage;
        self.stage = next;
        let mut change = Change::None;
        if let (Answer::Group(group), Some(id)) = (answer, self.stage.id()) {
            change = self.take_role(id, group, now);
            if change == Change::Resigns {
                self.stage = Stage::Joining(id);
                return change;
            }
        }
        let pause = match (&self.stage, answer) {
            (_, Answer::NoCandidate) => RETRY,
            (Stage::Member(_), _) => PERIOD,
            _ if is_new => 0,
            _ => RETRY,
        };
        self.process.registration.0.next = now + pause;
        change
    }

    /// As `ControllerLink::take_role`.
    fn take_role(&mut self, id: i64, group: &Group, now: u64) -> Change {
        let (epoch, is_master, follows) = (self.process.epoch, self.process.leads, self.process.master.as_deref());
        let current = Current { id, addr: &self.address, epoch, is_master, follows, last_epoch: self.last_epoch() };
        let duty = current.duty(group);
        if let Duty::BecomeMaster | Duty::Follow(_) = duty {
            assert!(self.last_epoch() <= group.epoch, "broker {id} has a log of a later epoch than {group:?}");
        }
        match duty {
            Duty::Keep => Change::None,
            Duty::Confirm => {
                self.process.replicas.take_set(group.set.clone());
                self.update(now);
                Change::None
            }
            Duty::BecomeMaster => self.lead(id, group, now),
            Duty::Follow(master) => {
                self.process.replicas.become_slave();
                self.update(now);
                (self.process.epoch, self.process.leads) = (Some(group.epoch), false);
                self.process.master = Some(master.addr);
                Change::Follows
            }
            Duty::Resign => Change::Resigns,
            Duty::GiveWay(master) => panic!("broker {id} is also {master:?}"),
        }
    }

    /// As `ControllerMode::become_master`.
    fn lead(&mut self, id: i64, group: &Group, now: u64) -> Change {
        if !self.process.leads {
            self.accept_messages();
        }
        let (start, end) = (self.log.start(), self.log.end());
        let epochs = self.epochs();
        epochs.append(Epoch { number: group.epoch, start: end });
        epochs.cover(start);
        let epoch = epochs.last().unwrap_or(Epoch { number: group.epoch, start: end });
        let goes_on = self.process.replicas.become_master(id, epoch, group.set.clone(), end, now);
        (self.process.epoch, self.process.leads, self.process.master) = (Some(group.epoch), true, None);
        self.process.replicas.set_provisional();
        (self.process.removal, self.process.blocked, self.confirmed.is_complete) = (None, None, true);
        self.update(now);
        Change::Leads { goes_on }
    }
}
