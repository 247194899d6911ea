//! Controllers of FerroMQ and of Java, which elect the masters of brokers with `enableControllerMode`.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use test_cluster::Program;

use super::frame::{Connection, Frame};
use super::instance::{Instance, ask};
use super::{ServerKind, ports, until};

const CONTROLLER_GET_REPLICA_INFO: i32 = 1004;
const CONTROLLER_GET_METADATA_INFO: i32 = 1005;
/// Java's controllers take half a minute to start on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);

/// jRaft needs access to classes of the JDK. Without it the controller fails at its first snapshot.
const JRAFT_JVM: [&str; 7] = [
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dtls.server.mode=disabled",
    "--add-opens=java.base/java.util.concurrent.atomic=ALL-UNNAMED",
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
    "--add-opens=java.base/java.util=ALL-UNNAMED",
];

/// The brokers with one broker name, as the controllers know them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replicas {
    /// Id and address of the master.
    pub master: Option<(i64, String)>,
    /// The number of changes of the master.
    pub master_epoch: i64,
    /// The ids of the brokers in sync.
    pub in_sync: BTreeSet<i64>,
}

/// A running controller.
pub struct Controller {
    instance: Instance,
}

impl Controller {
    /// Starts a controller alone in its group and waits until it is the leader. `settings` are keys of its
    /// configuration file.
    pub fn start(kind: ServerKind, settings: &[(&str, &str)]) -> Self {
        Self::start_beside(kind, &[], 1, settings).1.remove(0)
    }

    /// Starts controllers and waits until their group has a leader. `others` are the ports of its other members, whose
    /// ids begin with `n0`. Also returns the list of all members for their configuration.
    pub fn start_beside(
        kind: ServerKind,
        others: &[u16],
        members: usize,
        settings: &[(&str, &str)],
    ) -> (String, Vec<Self>) {
        let mut group: Vec<_> = (0..members).map(|_| Self::new(kind)).collect();
        let addresses = others.iter().map(|port| format!("127.0.0.1:{port}")).chain(group.iter().map(Self::address));
        let peers = Vec::from_iter(addresses.enumerate().map(|(id, address)| format!("n{id}-{address}"))).join(";");
        for (id, Self { instance }) in (others.len()..).zip(&mut group) {
            instance.server.set_keys(&format!("controllerDLegerPeers={peers}\ncontrollerDLegerSelfId=n{id}"));
            instance.spawn(settings);
        }
        group.iter_mut().for_each(Self::wait);
        until("a leader of the controllers", || group.iter().any(|member| member.leader().is_some()));
        (peers, group)
    }

    /// Starts Java's controller with its other engine (`controllerType=jRaft`).
    pub fn start_jraft(settings: &[(&str, &str)]) -> Self {
        let mut controller = Self::new(ServerKind::Java);
        let raft = format!("127.0.0.1:{}", ports::broker_port());
        let server = &mut controller.instance.server;
        server.set_keys(&format!("controllerType=jRaft\njRaftServerId={raft}\njRaftInitConf={raft}"));
        server.set_key("jRaftControllerRPCAddr", server.addr());
        server.set_jvm_options(&JRAFT_JVM);
        controller.instance.spawn(settings);
        controller.wait();
        until("a leader of the controllers", || controller.leader().is_some());
        controller
    }

    fn new(kind: ServerKind) -> Self {
        let mut instance = Instance::new(Program::Controller, kind, "JSON");
        instance.server.set_key("listenPort", instance.server.addr().port());
        instance.server.set_keys("controllerDLegerGroup=controllers\nmappedFileSize=1048576");
        Self { instance }
    }

    /// Returns its address.
    pub fn address(&self) -> String {
        self.instance.address()
    }

    /// Returns the address of the leader that it knows.
    pub fn leader(&self) -> Option<String> {
        let answer = ask(&self.address(), &Frame::request(CONTROLLER_GET_METADATA_INFO))?;
        answer.fields.get("controllerLeaderAddress").filter(|leader| !leader.is_empty()).cloned()
    }

    /// Asks the leader that it knows for the brokers with a broker name. `None` if there is no answer.
    pub fn replicas(&self, broker_name: &str) -> Option<Replicas> {
        let request = Frame::request(CONTROLLER_GET_REPLICA_INFO).field("brokerName", broker_name);
        let answer = ask(&self.leader()?, &request).filter(|answer| answer.code == 0)?;
        let number = |name: &str| answer.fields.get(name)?.parse::<i64>().ok();
        let body: Value = serde_json::from_slice(&answer.body).ok()?;
        Some(Replicas {
            master: number("masterBrokerId").zip(answer.fields.get("masterAddress").cloned()),
            master_epoch: number("masterEpoch").unwrap_or(0),
            in_sync: body["syncStateSet"].as_array()?.iter().filter_map(Value::as_i64).collect(),
        })
    }

    /// Sends it a request.
    #[track_caller]
    pub fn call(&self, request: &Frame) -> Frame {
        Connection::open(&self.address()).call(request)
    }

    /// Returns its output so far.
    pub fn log(&self) -> String {
        self.instance.server.log()
    }

    /// Stops it with SIGTERM and checks its exit code.
    #[track_caller]
    pub fn stop(&mut self) {
        self.instance.server.stop_blocking();
    }

    /// Kills it with SIGKILL.
    #[track_caller]
    pub fn kill(&mut self) {
        self.instance.kill();
    }

    /// Restarts it on the same port and files.
    pub fn start_again(&mut self) {
        self.instance.server.respawn();
        self.wait();
    }

    /// Starts the other implementation on the same port, with the same configuration file.
    pub fn start_again_as(&mut self, kind: ServerKind) {
        self.instance.select(kind);
        self.start_again();
    }

    fn wait(&mut self) {
        self.instance.wait_for_response(CONTROLLER_GET_METADATA_INFO, LIMIT);
    }
}
