//! Java clients under load: a producer with push, pop and orderly consumers, and a gRPC producer with a push consumer.

mod events;
mod grpc;
mod migration;

use std::time::{Duration, Instant};

pub use events::Observed;
use events::{Events, now};
use grpc::GrpcLoad;
pub use migration::MigrationLoad;

use super::{ClientVersion, Running, Scenarios, Scratch, until};

/// The topic of the remoting clients.
pub const TOPIC: &str = "Remoting";
/// Their consumer groups. The brokers must have `pop` in pop mode.
pub const GROUPS: [&str; 3] = ["push", "pop", "orderly"];
/// The topic of the gRPC clients.
pub const GRPC_TOPIC: &str = "Grpc";
/// Their consumer group.
pub const GRPC_GROUP: &str = "grpc";

/// Enough sends to reach every queue.
const MIN_SENDS: usize = 16;
/// Messages that a consumer lacks after this long are lost. It covers a route refresh and a pop's invisible time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(150);
/// Reading the events takes CPU time from the clients.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The load, and the settings that differ from the clients' defaults.
#[derive(Clone, Copy, Default)]
pub struct Settings {
    /// The pause after each send.
    pub send_interval: Duration,
    /// `pollNameServerInterval` of the remoting clients.
    pub route_interval: Option<Duration>,
    /// The timeout of sends and of route queries.
    pub send_timeout: Option<Duration>,
    /// The connect timeout of the remoting clients. The harness otherwise raises it to a minute.
    pub connect_timeout: Option<Duration>,
    /// The clients' user name and password.
    pub user: Option<(&'static str, &'static str)>,
    /// An older version of the remoting clients. They have no pop consumer then.
    pub version: Option<ClientVersion>,
}

/// Running clients.
pub struct Load {
    remoting: Running,
    grpc: Option<GrpcLoad>,
    /// Those of [`GROUPS`] that run.
    groups: Vec<&'static str>,
    /// The end of the warm-up.
    since: u64,
    scratch: Scratch,
}

impl Load {
    /// Starts the clients, and waits until every consumer keeps up. The topics must exist.
    pub fn start(namesrv: &str, grpc_endpoint: Option<&str>, settings: Settings) -> Self {
        let scratch = Scratch::new();
        let mut scenario = Scenarios::new(namesrv).option("topic", TOPIC).option("directory", scratch.path().display());
        for (key, value) in [
            ("interval", Some(settings.send_interval)),
            ("poll", settings.route_interval),
            ("timeout", settings.send_timeout),
        ] {
            scenario = value.into_iter().fold(scenario, |scenario, value| scenario.option(key, value.as_millis()));
        }
        if let Some(timeout) = settings.connect_timeout {
            scenario = scenario.jvm(&format!("-Dcom.rocketmq.remoting.client.connect.timeout={}", timeout.as_millis()));
        }
        if let Some((name, password)) = settings.user {
            scenario = scenario.option("user", name).option("password", password);
        }
        let groups: Vec<_> = GROUPS.into_iter().filter(|group| *group != "pop" || settings.version.is_none()).collect();
        scenario = settings.version.into_iter().fold(scenario, Scenarios::version).option("groups", groups.join(","));
        let remoting = scenario.limit(Duration::from_secs(1800)).start("failover-load");
        let grpc = grpc_endpoint.map(|endpoint| GrpcLoad::start(endpoint, settings));
        let mut load = Self { remoting, grpc, groups, since: 0, scratch };
        // Each round is shorter than the one before, which has left a backlog.
        for least in [MIN_SENDS, 2 * MIN_SENDS, 3 * MIN_SENDS] {
            until("the first sends", || load.holds(|events, _| events.sent_since(0) >= least));
            load.await_delivery();
        }
        load.since = now();
        load
    }

    /// Waits until each producer has sent to every queue again.
    #[track_caller]
    pub fn await_sends(&self) {
        let time = now();
        until("further sends", || self.holds(|events, _| events.sent_since(time) >= MIN_SENDS));
    }

    /// Waits until each consumer has what was acknowledged so far.
    #[track_caller]
    pub fn await_delivery(&self) {
        let time = now();
        until("the delivery", || self.holds(|events, group| events.has_all(group, time)));
    }

    /// Returns the number of sends that failed after the warm-up.
    pub fn failed_sends(&self) -> usize {
        let all = std::iter::once(self.events()).chain(self.grpc.as_ref().map(GrpcLoad::events));
        all.map(|events| events.producer(self.since).failed).sum()
    }

    /// Stops the producers, lets the consumers catch up, and returns what each client has seen.
    ///
    /// # Panics
    /// A remoting client has failed.
    pub fn finish(self) -> Vec<(&'static str, Observed)> {
        std::fs::write(self.scratch.join("stop-sending"), "").expect("a file");
        self.grpc.iter().for_each(GrpcLoad::stop_sending);
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        let is_done = |events: &Events, group: &str| events.is_settled() && events.has_all(group, u64::MAX);
        while !self.holds(is_done) && Instant::now() < deadline {}
        let events = self.events();
        let mut observed = vec![("producer", events.producer(self.since))];
        observed.extend(self.groups.iter().map(|group| (*group, events.consumer(group, self.since))));
        if let Some(events) = self.grpc.as_ref().map(GrpcLoad::events) {
            observed.push(("gRPC producer", events.producer(self.since)));
            observed.push(("gRPC push", events.consumer(GRPC_GROUP, self.since)));
        }
        std::fs::write(self.scratch.join("stop"), "").expect("a file");
        self.remoting.log().lines().take(5).for_each(|line| println!("{line:.400}"));
        self.remoting.finish();
        observed
    }

    fn events(&self) -> Events {
        Events::parse(&std::fs::read_to_string(self.scratch.join("events")).unwrap_or_default())
    }

    /// Whether a condition holds for the events of every consumer group.
    fn holds(&self, condition: impl Fn(&Events, &str) -> bool) -> bool {
        std::thread::sleep(POLL_INTERVAL);
        assert!(!self.remoting.log().contains("VERDICT "), "the remoting clients have stopped");
        let events = self.events();
        self.groups.iter().all(|group| condition(&events, group))
            && self.grpc.iter().all(|grpc| condition(&grpc.events(), GRPC_GROUP))
    }
}

/// Prints the result of [`Load::finish`] as a Markdown table.
pub fn print_table(observed: &[(&str, Observed)]) {
    println!("| client | sent | acknowledged | failed | received | duplicates | lost | longest pause |");
    for (client, Observed { pause, sent, acknowledged, failed, received, lost, duplicates }) in observed {
        let counts = match sent {
            0 => format!("| | | {received} | {duplicates} | {lost}"),
            _ => format!("{sent} | {acknowledged} | {failed} | | |"),
        };
        println!("| {client} | {counts} | {:.1} s |", pause.as_secs_f64());
    }
}
