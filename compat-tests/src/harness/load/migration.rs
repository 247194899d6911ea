//! Runs `java-clients/migration/MigrationLoad.java` with the client of an old server's own version.

use std::process::Command;
use std::time::Instant;

use test_support::java::{ClassPath, Java};
use test_support::{LoggedProcess, maven::rocketmq_servers};

use super::events::{Events, now};
use super::{DELIVERY_TIMEOUT, MIN_SENDS, POLL_INTERVAL};
use crate::harness::{Scratch, maven};

/// A consumer processes at most so many messages during the shutdowns of a test.
const MAX_IN_FLIGHT: usize = 10;

/// A producer and a consumer for each flow.
pub struct MigrationLoad {
    version: &'static str,
    flows: Vec<&'static str>,
    /// The end of the warm-up.
    since: u64,
    _process: LoggedProcess,
    scratch: Scratch,
}

impl MigrationLoad {
    /// Returns the flows that a version supports. Each needs a topic with its name.
    pub fn flows(version: &str) -> Vec<&'static str> {
        let newer = ["scheduled", "popped"].into_iter().filter(|_| !version.starts_with("4."));
        ["plain", "ordered", "delayed", "transactional", "retried"].into_iter().chain(newer).collect()
    }

    /// Downloads the client of a version, and compiles the load with it.
    pub fn compile(version: &str) -> ClassPath {
        let jars = rocketmq_servers(version);
        maven::program("migration/MigrationLoad", &format!("java-migration-{version}"), &jars, &jars)
    }

    /// Starts the clients, and waits until every flow delivers.
    pub fn start(version: &'static str, namesrv: &str, user: (&str, &str)) -> MigrationLoad {
        MigrationLoad::start_with(version, namesrv, user, "", std::convert::identity)
    }

    /// As [`MigrationLoad::start`]. The names of topics and groups begin with `prefix`, and `wrap` may replace the command.
    pub fn start_with(
        version: &'static str,
        namesrv: &str,
        (user, password): (&str, &str),
        prefix: &str,
        wrap: fn(Command) -> Command,
    ) -> MigrationLoad {
        let (scratch, flows, classes) =
            (Scratch::new(), MigrationLoad::flows(version), MigrationLoad::compile(version));
        let mut options = Java::options_for(version, scratch.path());
        options
            .extend([format!("-Dprefix={prefix}"), "-Dcom.rocketmq.remoting.client.connect.timeout=20000".to_owned()]);
        let periods = ["waitInterval", "lockInterval"].map(|name| format!("-Drocketmq.client.rebalance.{name}=1000"));
        options.extend(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"].map(str::to_owned).into_iter().chain(periods));
        let java =
            Java::long(&classes, "MigrationLoad", &options).arguments([namesrv, user, password]).arguments(&flows);
        let mut command = wrap(java.into_command());
        command.current_dir(scratch.path());
        let process = LoggedProcess::start("MigrationLoad", command, &scratch.join("log"));
        let load = MigrationLoad { version, flows, since: 0, _process: process, scratch };
        load.await_progress();
        MigrationLoad { since: now(), ..load }
    }

    /// Returns the version of the clients.
    pub fn version(&self) -> &'static str {
        self.version
    }

    /// Waits until each flow has sent further messages, and has delivered one of them.
    #[track_caller]
    pub fn await_progress(&self) {
        let time = now();
        let stalled =
            self.wait(|events| events.sent_since(time) >= MIN_SENDS && events.has_any_since("received", time));
        assert!(stalled.is_empty(), "{stalled:?} make no progress");
    }

    /// Stops the producers, lets the consumers catch up, and prints a Markdown table. The consumers stay connected.
    ///
    /// # Panics
    /// An acknowledged message is lost, out of order, or stored twice.
    pub fn verify(&self) {
        self.verify_with_repeats_in(&[]);
    }

    /// Returns the number of messages that a flow has stored twice so far.
    pub fn duplicates(&self, flow: &str) -> usize {
        self.events(flow).consumer("received", self.since).duplicates
    }

    /// As [`MigrationLoad::verify`], but the flows in `repeating` may store messages twice.
    pub fn verify_with_repeats_in(&self, repeating: &[&str]) {
        std::fs::write(self.scratch.join("stop-sending"), "").expect("a file");
        self.wait(|events| events.is_settled() && events.has_all("received", u64::MAX));
        println!("| flow | acknowledged | failed | lost | stored twice | redelivered | send pause | longest delay |");
        let mut faulty = Vec::new();
        for flow in &self.flows {
            let events = self.events(flow);
            let (producer, consumer) = (events.producer(self.since), events.consumer("received", self.since));
            let counts = [
                producer.acknowledged,
                producer.failed,
                consumer.lost,
                consumer.duplicates,
                events.count("redelivered"),
            ];
            println!(
                "| {flow} | {} | {:.1?} | {:.1?} |",
                counts.map(|count| count.to_string()).join(" | "),
                producer.pause,
                consumer.pause
            );
            // A shutdown can lose the response to a retry, or the acknowledgement of a pop.
            let max_duplicates = if ["retried", "popped"].contains(flow) { MAX_IN_FLIGHT } else { 0 };
            if consumer.lost + events.count("reordered") > 0
                || consumer.duplicates > max_duplicates && !repeating.contains(flow)
            {
                let text = std::fs::read_to_string(self.scratch.join(flow)).unwrap_or_default();
                text.lines().filter(|line| line.contains("-copy ")).for_each(|line| println!("{line}"));
                faulty.push(flow);
            }
        }
        assert!(faulty.is_empty(), "{faulty:?} have lost, reordered or repeated messages");
    }

    fn events(&self, flow: &str) -> Events {
        Events::parse(&std::fs::read_to_string(self.scratch.join(flow)).unwrap_or_default())
    }

    /// Returns the flows that do not meet the condition within the timeout.
    fn wait(&self, condition: impl Fn(&Events) -> bool) -> Vec<&'static str> {
        let (mut waiting, deadline) = (self.flows.clone(), Instant::now() + DELIVERY_TIMEOUT);
        while !waiting.is_empty() && Instant::now() < deadline {
            std::thread::sleep(2 * POLL_INTERVAL);
            waiting.retain(|flow| !condition(&self.events(flow)));
        }
        waiting
    }
}
