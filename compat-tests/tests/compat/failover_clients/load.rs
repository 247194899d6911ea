//! Java clients under load: a producer with push, pop and orderly consumers, and a gRPC producer with a push consumer.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use compat_tests::harness::sdk::{Client, Kind, Outcome, Sdk};
use compat_tests::harness::{Scenarios, Scratch, ServerKind, until};

use super::cluster::Cluster;
use super::events::{Events, Observed, now};

const GROUPS: [&str; 3] = ["push", "pop", "orderly"];
/// Enough sends to reach every queue.
const MIN_SENDS: usize = 16;
/// Messages that a consumer lacks after this long are lost. It covers a route refresh and a pop's invisible time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// The load, and the settings that differ from the clients' defaults.
#[derive(Clone, Copy)]
pub struct Settings {
    pub send_interval: Duration,
    pub route_interval: Option<Duration>,
    pub send_timeout: Option<Duration>,
    /// How long the load goes on after the fault.
    pub tail: Duration,
}

/// Causes a fault under load, and returns what each client has seen. Java's brokers have no gRPC clients.
pub fn observe(cluster: &mut Cluster, settings: Settings, fault: fn(&mut Cluster)) -> Vec<(&'static str, Observed)> {
    let scratch = Scratch::new();
    cluster.create_topic("Remoting", &GROUPS);
    cluster.create_topic("Grpc", &["grpc"]);
    let mut scenario = Scenarios::new(&cluster.namesrv.address()).option("topic", "Remoting");
    for (key, value) in [
        ("interval", Some(settings.send_interval)),
        ("poll", settings.route_interval),
        ("timeout", settings.send_timeout),
    ] {
        scenario = value.into_iter().fold(scenario, |scenario, value| scenario.option(key, value.as_millis()));
    }
    let grpc = (cluster.kind() == ServerKind::FerroMq).then(|| GrpcLoad::new(&cluster.endpoint(), settings));
    let running = scenario.option("directory", scratch.path().display()).start("failover-load");
    let remoting = || Events::parse(&std::fs::read_to_string(scratch.join("events")).unwrap_or_default());
    // Reading the events takes CPU time from the clients, so not at every poll.
    let holds = |condition: &dyn Fn(&Events, &str) -> bool| {
        std::thread::sleep(Duration::from_millis(250));
        let events = remoting();
        GROUPS.iter().all(|group| condition(&events, group)) && grpc.iter().all(|it| condition(&it.events(), "grpc"))
    };
    let since = std::thread::scope(|scope| {
        let _stop = grpc.as_ref().map(|grpc| grpc.run(scope));
        // Each round is shorter than the one before, which has left a backlog.
        for least in [MIN_SENDS, 2 * MIN_SENDS, 3 * MIN_SENDS] {
            until("the first sends", || holds(&|events, _| events.sent_since(0) >= least));
            let time = now();
            until("their delivery", || holds(&|events, group| events.has_all(group, time)));
        }
        let since = now();
        fault(cluster);
        let end = now() + settings.tail.as_millis() as u64;
        until("sends after the fault", || holds(&|events, _| events.sent_since(end) >= MIN_SENDS));
        std::fs::write(scratch.join("stop-sending"), "").unwrap();
        grpc.iter().for_each(|grpc| grpc.is_sending.store(false, Ordering::Relaxed));
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        while !holds(&|events, group| events.has_all(group, u64::MAX)) && Instant::now() < deadline {}
        since
    });
    std::fs::write(scratch.join("stop"), "").unwrap();
    running.log().lines().take(5).for_each(|line| println!("{line:.400}"));
    running.finish();
    let events = remoting();
    let mut observed = vec![("producer", events.producer(since))];
    observed.extend(GROUPS.map(|group| (group, events.consumer(group, since))));
    if let Some(events) = grpc.map(|grpc| grpc.events()) {
        observed.extend([("gRPC producer", events.producer(since)), ("gRPC push", events.consumer("grpc", since))]);
    }
    observed
}

struct GrpcLoad {
    producer: Mutex<Client>,
    consumer: Mutex<Client>,
    send_interval: Duration,
    events: Mutex<String>,
    is_sending: AtomicBool,
    is_consuming: AtomicBool,
}

/// Ends the threads of a [`GrpcLoad`], also after a panic.
struct StopGuard<'a>(&'a GrpcLoad);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.is_sending.store(false, Ordering::Relaxed);
        self.0.is_consuming.store(false, Ordering::Relaxed);
    }
}

impl GrpcLoad {
    fn new(endpoint: &str, settings: Settings) -> Self {
        // The SDK's default is three seconds.
        let timeout = settings.send_timeout.map_or(3, |timeout| timeout.as_secs()).to_string();
        let fields = [("endpoint", endpoint), ("group", "grpc"), ("timeout", &timeout)];
        let start = |kind| Mutex::new(Client::start(Sdk::Java, kind, "Grpc", &fields).expect("the client's startup"));
        let (producer, consumer) = (start(Kind::Producer), start(Kind::Push));
        Self {
            producer,
            consumer,
            send_interval: settings.send_interval,
            events: Mutex::default(),
            is_sending: true.into(),
            is_consuming: true.into(),
        }
    }

    fn run<'a>(&'a self, scope: &'a std::thread::Scope<'a, '_>) -> StopGuard<'a> {
        scope.spawn(|| {
            let (producer, mut errors) = (self.producer.lock().unwrap(), BTreeSet::new());
            for number in (0..).take_while(|_| self.is_sending.load(Ordering::Relaxed)).map(|it: u64| it.to_string()) {
                self.record("sending", &number);
                let result = producer.try_send(&number, &[]);
                if let Some(error) = result.as_ref().err().filter(|error| errors.insert(format!("{error:.100}"))) {
                    println!("gRPC send {number} failed: {error:.400}");
                }
                self.record(if result.is_ok() { "sent" } else { "failed" }, &number);
                std::thread::sleep(self.send_interval);
            }
        });
        scope.spawn(|| {
            let consumer = self.consumer.lock().unwrap();
            while self.is_consuming.load(Ordering::Relaxed) {
                if let Some(message) = consumer.callback_within(Duration::from_millis(100)) {
                    self.record("grpc", message.body());
                    consumer.resolve(&message, Outcome::Success);
                }
            }
        });
        StopGuard(self)
    }

    fn record(&self, kind: &str, number: &str) {
        writeln!(self.events.lock().unwrap(), "{kind} {number} {}", now()).unwrap();
    }

    fn events(&self) -> Events {
        Events::parse(&self.events.lock().unwrap().clone())
    }
}
