//! What happens to a machine.

use rustix::process::Signal;

use super::machine::Machine;
use super::network::{Cut, Network};

/// A fault of one machine.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The broker is killed.
    KillBroker,
    /// The broker is stopped cleanly.
    StopBroker,
    /// The broker stands still.
    FreezeBroker,
    /// All servers are killed.
    KillMachine,
    /// No packet gets in or out.
    CutOff,
    /// Only the clients reach it, not the other machines.
    CutFromMachines,
    /// It sends, but receives nothing.
    Deaf,
    /// It receives, but sends nothing.
    Mute,
}

/// All faults.
pub const ALL: [Fault; 8] = [
    Fault::KillBroker,
    Fault::StopBroker,
    Fault::FreezeBroker,
    Fault::KillMachine,
    Fault::CutOff,
    Fault::CutFromMachines,
    Fault::Deaf,
    Fault::Mute,
];

impl Fault {
    /// Whether the other machines learn of it at once, because connections close.
    pub fn closes_connections(self) -> bool {
        matches!(self, Fault::KillBroker | Fault::StopBroker | Fault::KillMachine)
    }

    fn cut(self) -> Option<Cut> {
        let cut = |incoming, outgoing, clients| Some(Cut { incoming, outgoing, clients });
        match self {
            Fault::CutOff => cut(true, true, true),
            Fault::CutFromMachines => cut(true, true, false),
            Fault::Deaf => cut(true, false, true),
            Fault::Mute => cut(false, true, true),
            _ => None,
        }
    }

    /// Lets it happen.
    pub fn begin(self, number: usize, machine: &mut Machine, network: &Network) {
        match self {
            Fault::KillBroker => machine.kill_broker(),
            Fault::StopBroker => machine.stop_broker(),
            Fault::FreezeBroker => machine.signal_broker(Signal::STOP),
            Fault::KillMachine => machine.kill(),
            _ => self.cut().into_iter().for_each(|cut| network.cut(number, cut)),
        }
    }

    /// Repairs it.
    pub fn end(self, number: usize, machine: &mut Machine, network: &Network) {
        match self {
            Fault::FreezeBroker => machine.signal_broker(Signal::CONT),
            _ if self.cut().is_some() => network.heal(number),
            _ => machine.start(network),
        }
    }
}
