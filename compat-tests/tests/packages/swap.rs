//! A swap from the Java broker to the tarball's and back, under load, with the commands of docs/migration.md.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::load::{self, GROUPS, Load, Settings, TOPIC};
use compat_tests::harness::process::Process;
use compat_tests::harness::{Connection, Frame, Scratch, maven, until};

use crate::host::{ADDRESS, artifact, isolated, output};

const MANUAL: &str = include_str!("../../../docs/migration.md");
const NAMESRV: &str = "localhost:9876";
const QUEUES_PER_TOPIC: usize = 8;
const UPDATE_CONSUMER_OFFSET: i32 = 15;
const STOP_TIMEOUT: Duration = Duration::from_secs(300);
/// The clients' default timeout of three seconds is too short for a busy machine.
const LOAD: Settings = Settings {
    send_interval: Duration::from_millis(2),
    route_interval: None,
    connect_timeout: None,
    send_timeout: Some(Duration::from_secs(30)),
    user: None,
    version: None,
};

#[test]
#[ignore = "cargo xtask packages"]
fn the_only_broker() {
    swap(&[("broker-a", 10911)]);
}

#[test]
#[ignore = "cargo xtask packages"]
fn one_of_two_brokers() {
    swap(&[("broker-a", 10911), ("broker-b", 10921)]);
}

/// Swaps the first of these brokers.
fn swap(brokers: &[(&'static str, u16)]) {
    maven::reference();
    isolated(|| {
        let namesrv = Machine::new();
        let _namesrv = namesrv.start_java("namesrv.NamesrvStartup");
        let machines: Vec<_> = brokers.iter().map(|(name, port)| Machine::with_broker(name, *port)).collect();
        let mut running: Vec<_> = machines.iter().map(Machine::start_java_broker).collect();
        let machine = &machines[0];
        machine.run(&format!(
            "mqadmin updateTopic -c DefaultCluster -t {TOPIC} -r {QUEUES_PER_TOPIC} -w {QUEUES_PER_TOPIC}"
        ));
        for group in GROUPS {
            machine.run(&format!("mqadmin updateSubGroup -c DefaultCluster -g {group}"));
        }
        machine.run(&format!("mqadmin setConsumeMode -c DefaultCluster -t {TOPIC} -g pop -m POP"));
        brokers.iter().for_each(|(_, port)| start_groups_at_zero(*port));
        let load = Load::start(NAMESRV, None, LOAD);
        machine.await_traffic(&load, "Java");

        check(machine);
        let ferromq = migrate(machine, running.remove(0));
        machine.await_traffic(&load, "FerroMQ");
        let _java = roll_back(machine, ferromq);
        machine.await_traffic(&load, "Java again");

        let observed = load.finish();
        load::print_table(&observed);
        for (client, seen) in &observed {
            assert_eq!(seen.lost, 0, "{client}");
        }
    });
}

/// A new group would skip the messages from before its first rebalance.
fn start_groups_at_zero(port: u16) {
    let mut broker = Connection::open(&format!("{ADDRESS}:{port}"));
    for group in GROUPS {
        for queue in 0..QUEUES_PER_TOPIC {
            let request = Frame::request(UPDATE_CONSUMER_OFFSET).field("consumerGroup", group).field("topic", TOPIC);
            assert_eq!(broker.call(&request.field("queueId", queue).field("commitOffset", 0)).code, 0);
        }
    }
}

/// "Pre-flight check".
fn check(machine: &Machine) {
    machine.run(&step("mqbroker --check -c broker.conf"));
    machine.run(&step("mqadmin doctor --migration"));
    check_store(machine);
}

fn check_store(machine: &Machine) {
    let checked = machine.run(&step("store-ctl --conf broker.conf check STORE"));
    assert!(checked.trim_end().ends_with(&step("errors=0")), "{checked}");
}

/// "From a single broker".
fn migrate(machine: &Machine, mut java: Process) -> Process {
    drain_and_save(machine);
    let before = Offsets::query(machine);

    machine.run(&step("mqshutdown broker"));
    java.wait(STOP_TIMEOUT);
    check_store(machine);

    let ready = step("The broker[NAME, ADDRESS] boot success.").replace("NAME", "broker-a");
    let ferromq = machine.start(&step("mqbroker -c broker.conf"), &ready);

    let after = Offsets::query(machine);
    assert!(before.queues.iter().all(|(queue, offset)| after.queues[queue] >= *offset));
    for (queue, offset) in &before.consumers {
        assert!(after.consumers[queue] >= *offset, "{queue}: {offset} became {}", after.consumers[queue]);
    }
    compare(machine);
    ferromq
}

/// "Rollback to Java".
fn roll_back(machine: &Machine, mut ferromq: Process) -> Process {
    drain_and_save(machine);
    let before = Offsets::query(machine);
    machine.run(&step("mqshutdown broker"));
    assert!(ferromq.wait(STOP_TIMEOUT).success());
    let java = machine.start_java_broker();
    let after = Offsets::query(machine);
    for (queue, offset) in &before.consumers {
        assert!(after.consumers[queue] >= *offset, "{queue}: {offset} became {}", after.consumers[queue]);
    }
    compare(machine);
    java
}

fn compare(machine: &Machine) {
    assert!(machine.run(&step("mqadmin compare --against before.json")).contains(&step("No differences")));
    machine.run("rm before.json");
}

fn drain_and_save(machine: &Machine) {
    machine.run(&step("mqadmin wipeWritePerm -b BROKER"));
    assert!(MANUAL.contains("and wait 30 s"));
    std::thread::sleep(Duration::from_secs(30));
    machine.run(&step("mqadmin compare -b BROKER --save before.json"));
}

/// Returns a quotation from the manual, with the test's values for its placeholders.
#[track_caller]
fn step(quotation: &str) -> String {
    assert!(MANUAL.contains(&format!("`{quotation}`")), "the manual does not say `{quotation}`");
    let address = format!("{ADDRESS}:10911");
    let values = [("BROKER", "broker-a"), ("ADDRESS", &address), ("STORE", "~/store")];
    values.iter().fold(quotation.to_owned(), |text, (placeholder, value)| text.replace(placeholder, value))
}

/// What `mqadmin` shows of the swapped broker.
struct Offsets {
    /// The maximum offset by queue id.
    queues: BTreeMap<String, u64>,
    /// The consumer offset by group and queue id.
    consumers: BTreeMap<String, u64>,
}

impl Offsets {
    fn query(machine: &Machine) -> Self {
        let mut consumers = BTreeMap::new();
        for group in GROUPS {
            let table = machine.run(&format!("mqadmin consumerProgress -g {group}"));
            let offsets = column(&table, &[TOPIC, "broker-a"], 4);
            consumers.extend(offsets.into_iter().map(|(queue, offset)| (format!("{group} {queue}"), offset)));
        }
        Self { queues: machine.queues(), consumers }
    }
}

/// Returns a column of the rows that begin with `start`, by the queue id that follows it.
#[track_caller]
fn column(table: &str, start: &[&str], index: usize) -> BTreeMap<String, u64> {
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let rows = rows.filter(|row| row.starts_with(start));
    let column: BTreeMap<_, _> = rows.map(|row| (row[start.len()].to_owned(), row[index].parse().unwrap())).collect();
    assert_eq!(column.len(), QUEUES_PER_TOPIC, "{table}");
    column
}

/// A home directory with the tarball, and a PID namespace: `mqshutdown` stops every broker that it sees.
struct Machine {
    broker_name: &'static str,
    init: Process,
    tree: PathBuf,
    home: Scratch,
}

impl Machine {
    fn new() -> Self {
        let home = Scratch::new();
        output(Command::new("tar").arg("-xf").arg(artifact("-linux-")).current_dir(home.path()));
        let mut command = Command::new("unshare");
        command.args(["--pid", "--mount-proc", "--kill-child", "sh", "-c", "echo started; exec sleep infinity"]);
        let init = Process::start("a machine", command, &home.join("init.out"));
        until("the machine", || init.log().contains("started"));
        Self { broker_name: "", init, tree: home.join(concat!("ferromq-", env!("CARGO_PKG_VERSION"))), home }
    }

    /// Has the keys of Apache's sample file.
    fn with_broker(name: &'static str, port: u16) -> Self {
        let machine = Self::new();
        let conf = format!(
            "brokerClusterName = DefaultCluster\nbrokerName = {name}\nbrokerId = 0\ndeleteWhen = 04\n\
             fileReservedTime = 48\nbrokerRole = ASYNC_MASTER\nflushDiskType = ASYNC_FLUSH\n\
             brokerIP1 = {ADDRESS}\nlistenPort = {port}\nhaListenPort = {}\n",
            port + 1
        );
        fs::write(machine.home.join("broker.conf"), conf).unwrap();
        Self { broker_name: name, ..machine }
    }

    fn sh(&self, line: &str) -> Command {
        let (init, tree, home) = (self.init.pid(), self.tree.display(), self.home.path().display());
        let mut command = Command::new("nsenter");
        command.args([format!("--pid=/proc/{init}/ns/pid_for_children"), format!("--mount=/proc/{init}/ns/mnt")]);
        command.args([&format!("--wd={home}"), "sh", "-c", line]).env_clear();
        command.env("PATH", format!("{tree}/bin:{tree}/ferromq:{}", std::env::var("PATH").unwrap()));
        command.env("HOME", self.home.path()).env("JAVA_OPT_EXT", format!("-Duser.home={home}"));
        command.env("ROCKETMQ_HOME", self.home.path()).env("NAMESRV_ADDR", NAMESRV);
        command
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        // The default is too short for a busy machine.
        let option = if line.starts_with("mqadmin ") { " --request-timeout 120s" } else { "" };
        output(&mut self.sh(&format!("{line}{option}")))
    }

    fn start(&self, line: &str, ready: &str) -> Process {
        let log = self.home.join("server.out");
        fs::write(&log, "").unwrap();
        let mut server = Process::start(line, self.sh(&format!("exec {line}")), &log);
        until(ready, || {
            assert_eq!(server.ended(), None);
            server.log().contains(ready)
        });
        server
    }

    fn start_java(&self, class_and_arguments: &str) -> Process {
        let jvm = "-Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 --add-exports=java.base/sun.nio.ch=ALL-UNNAMED";
        let classes = maven::reference().path;
        let line = format!("java {jvm} $JAVA_OPT_EXT -cp '{classes}' org.apache.rocketmq.{class_and_arguments}");
        self.start(&line, "boot success")
    }

    fn start_java_broker(&self) -> Process {
        let broker = self.start_java(&format!("broker.BrokerStartup -c broker.conf -n {NAMESRV}"));
        // Java's broker fails to report its statistics until it has taken the first sample.
        until("its registration", || {
            let list = self.sh("mqadmin clusterList").output().unwrap();
            list.status.success() && String::from_utf8_lossy(&list.stdout).contains(self.broker_name)
        });
        broker
    }

    fn queues(&self) -> BTreeMap<String, u64> {
        column(&self.run(&format!("mqadmin topicStatus -t {TOPIC}")), &["broker-a"], 3)
    }

    /// Waits until the running broker has stored 1,000 messages, and the consumers have them.
    fn await_traffic(&self, load: &Load, broker: &str) {
        let stored = || self.queues().values().sum::<u64>();
        let before = stored();
        until("messages at the broker", || {
            load.await_sends();
            stored() >= before + 1000
        });
        load.await_delivery();
        println!("{broker}: {} messages in the store, {} failed sends so far", stored(), load.failed_sends());
    }
}
