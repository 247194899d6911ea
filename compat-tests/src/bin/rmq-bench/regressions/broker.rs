//! The hot paths, and a broker that is prepared for their loads.

use std::process::Command;
use std::time::Duration;

use super::Error;
use crate::grpc::server::Server;
use crate::suite::{get, load_at};

/// A hot path, and its load.
pub(super) struct HotPath {
    pub(super) name: &'static str,
    topic: &'static str,
    /// `GROUP` stands for a new consumer group.
    load: &'static str,
    /// The backlog is so far from the end of the commit log that a read checks its pages and checksums.
    reads_old: bool,
}

const SEND_TOPIC: &str = "Sent";
const BACKLOG_TOPIC: &str = "Backlog";
const WARM_UP_GROUP: &str = "warm_up";
const MEASURED_GROUP: &str = "measured";
/// More than the 64 MiB at the end of the commit log in which pulls skip the checksums.
const FILLER_LOAD: &str = "send --conns 1 --window 1 --size 1048576 --requests 65";
const SETUP_TIMEOUT: Duration = Duration::from_secs(600);

/// How much a timed send writes depends on the machine. So the sends come last, and do not decide the backlog's age.
pub(super) const HOT_PATHS: [HotPath; 11] = [
    HotPath::new("pull 32", BACKLOG_TOPIC, "pull --again"),
    HotPath::new("pull 1,024", BACKLOG_TOPIC, "pull --again --max 1024"),
    HotPath::new("backlog in ordinary queues", BACKLOG_TOPIC, "backlog --group ordinary_GROUP"),
    HotPath::new("backlog in shared queues", BACKLOG_TOPIC, "backlog --shared --group shared_GROUP"),
    HotPath::new("pop 32 and ack", BACKLOG_TOPIC, "pop --group pop_GROUP"),
    HotPath::new("gRPC receive and ack", BACKLOG_TOPIC, "grpc receive --group GROUP"),
    HotPath { reads_old: true, ..HotPath::new("pull 32 old", BACKLOG_TOPIC, "pull --again") },
    HotPath { reads_old: true, ..HotPath::new("pull 1,024 old", BACKLOG_TOPIC, "pull --again --max 1024") },
    HotPath::new("send 128 B", SEND_TOPIC, "send --keys"),
    HotPath::new("send batches of 32", SEND_TOPIC, "send --batch 32 --window 4"),
    HotPath::new("gRPC send", SEND_TOPIC, "grpc send"),
];

impl HotPath {
    const fn new(name: &'static str, topic: &'static str, load: &'static str) -> HotPath {
        HotPath { name, topic, load, reads_old: false }
    }
}

/// A running broker with topics and a backlog.
pub(super) struct Broker(Server);

impl Broker {
    /// `command` runs an `mqbroker`. If one of `paths` consumes, it gets `backlog` messages per queue.
    pub(super) fn start(name: &str, command: Command, paths: &[&HotPath], backlog: u32) -> Result<Broker, Error> {
        let broker = Broker(Server::start_ferromq(name, command)?);
        broker.0.create(SEND_TOPIC, [""; 0]);
        broker.0.create(BACKLOG_TOPIC, [WARM_UP_GROUP, MEASURED_GROUP]);
        if paths.iter().any(|path| path.topic == BACKLOG_TOPIC) {
            // Single sends, so that the records of a queue are not adjacent in the log.
            broker.load(BACKLOG_TOPIC, SETUP_TIMEOUT, &format!("send --requests {backlog}"))?;
        }
        Ok(broker)
    }

    pub(super) fn pid(&self) -> u32 {
        self.0.pid()
    }

    /// Runs the load of a path, and leaves the backlog to [`Broker::run`].
    pub(super) fn warm_up(&self, path: &HotPath, duration: Duration) -> Result<(), Error> {
        if path.reads_old {
            self.load(SEND_TOPIC, SETUP_TIMEOUT, FILLER_LOAD)?;
        }
        self.load(path.topic, duration, &path.load.replace("GROUP", WARM_UP_GROUP)).map(drop)
    }

    /// Runs the load of a path, and returns the number of messages.
    pub(super) fn run(&self, path: &HotPath, duration: Duration) -> Result<f64, Error> {
        self.load(path.topic, duration, &path.load.replace("GROUP", MEASURED_GROUP))
    }

    fn load(&self, topic: &str, duration: Duration, load: &str) -> Result<f64, Error> {
        let seconds = duration.as_secs_f64().to_string();
        let arguments: Vec<&str> = ["--topic", topic, "--secs", &seconds].into_iter().chain(load.split(' ')).collect();
        let figures = load_at(&self.0.address(), self.pid(), &arguments)?;
        let messages = get(&figures, "messages");
        if messages == 0.0 || get(&figures, "bad") > 0.0 {
            return Err(format!("{arguments:?}: {figures}").into());
        }
        Ok(messages)
    }
}
