//! One broker schedules messages and exits while it delivers some of them. The next one delivers the rest.

use compat_tests::harness::{ServerKind, until};

use super::{Exit, Feature, Turn};
use crate::scenarios_timer::{count, runtime};

/// Gives the timer log several files.
pub(super) const SETTINGS: [(&str, &str); 1] = [("mappedFileSizeTimerLog", "20800")];

pub(super) struct Timers;

fn topic(number: usize) -> String {
    format!("Timers{number}")
}

impl Feature for Timers {
    fn write(&mut self, turn: &Turn<'_>) {
        if turn.is_last {
            return;
        }
        let topic = topic(turn.number);
        // The late ones outlast the shutdown of a Java broker.
        for (prefix, count, after) in [("soon", 2000, 6000), ("late", 300, 25_000)] {
            let scenarios = turn.topic(&topic).option("prefix", prefix).option("count", count);
            scenarios.option("after", after).option("spread", 8000).run("timer-produce");
        }
        until("the messages to be scheduled", || runtime(turn.broker, "timerOffsetBehind") == 0);
        assert!(runtime(turn.broker, "timerCongestNum") > 0, "nothing waits any more");
        until("some delivered messages", || count(turn.broker, &topic) >= 400);
    }

    fn verify(&mut self, turn: &Turn<'_>) {
        // After a kill, a Java broker repeats the messages of the last second.
        let exact = turn.exit == Exit::Shutdown || turn.broker.kind() != ServerKind::Java;
        turn.topic(&topic(turn.number - 1)).option("exact", exact).run("timer-verify");
    }

    fn writes_last(&self) -> bool {
        true
    }
}
