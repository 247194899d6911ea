//! Runs a master and a slave as processes: Java clients read from the slave while the master is down, and
//! mqadmin shows both.

use std::path::Path;

use compat_tests::harness::{
    Admin, Broker, BrokerOptions, Connection, Frame, Namesrv, Output, Scenarios, Scratch, ServerKind, admin,
    java_servers, until,
};
use compat_tests::mqadmin::{Mode, counted};

const GET_BROKER_RUNTIME_INFO: i32 = 28;

struct Group {
    namesrv: Namesrv,
    master: Broker,
    slave: Broker,
}

fn options(id: &str) -> BrokerOptions {
    BrokerOptions::new("broker-a").set("brokerId", id).set("slaveReadEnable", "true")
}

fn slave_options() -> BrokerOptions {
    options("1").set("brokerRole", "SLAVE")
}

impl Group {
    /// Starts a master, calls `before`, and then starts the slave.
    fn start(before: impl FnOnce(&Namesrv, &Broker)) -> Group {
        let namesrv = Namesrv::start();
        let master = Broker::start(&options("0"), &[&namesrv]);
        before(&namesrv, &master);
        let slave = Broker::start(&slave_options(), &[&namesrv]);
        Group { namesrv, master, slave }
    }

    /// Waits until the slave has all messages of a topic.
    fn copied(&self, topic: &str) {
        let file = self.slave.store().join("config/topics.json");
        let name = format!("\"{topic}\"");
        // Java's slave copies its master's topics a minute after its start.
        until("the slave's topics", || std::fs::read_to_string(&file).is_ok_and(|text| text.contains(&name)));
        until("the slave's messages", || self.slave.ends(topic) == self.master.ends(topic));
    }

    fn stop(mut self) {
        self.slave.stop();
        self.master.stop();
        self.namesrv.stop();
    }
}

/// H-05 for clients: acknowledged messages are read from the slave while the master is down, and from the
/// master after its restart.
#[test]
fn consumers_go_to_the_slave_and_come_back() {
    let scratch = Scratch::new();
    let part = |namesrv: &Namesrv| {
        Scenarios::new(&namesrv.address())
            .option("topic", "Failover")
            .option("group", "G-failover")
            .option("file", scratch.join("acks").display())
    };
    let mut group = Group::start(|namesrv, _| {
        part(namesrv).option("prefix", "one").option("count", 200).run("produce");
    });
    group.copied("Failover");
    group.master.kill();
    // Only the master accepts messages; consumers find the slave.
    part(&group.namesrv).run("consume");
    group.master.start_again(&[&group.namesrv]);
    part(&group.namesrv).option("prefix", "two").option("count", 50).run("produce");
    part(&group.namesrv).run("consume");
    group.copied("Failover");
    group.stop();
}

/// The master sends a consumer to the slave if its messages are no longer in the master's memory.
#[test]
fn a_consumer_far_behind_reads_from_the_slave() {
    let scratch = Scratch::new();
    let part = |namesrv: &Namesrv| {
        Scenarios::new(&namesrv.address())
            .option("topic", "Behind")
            .option("group", "G-behind")
            .option("file", scratch.join("acks").display())
    };
    // With this setting no message counts as in memory.
    let far = |options: BrokerOptions| options.set("accessMessageInMemoryMaxRatio", "0");
    let namesrv = Namesrv::start();
    let master = Broker::start(&far(options("0")), &[&namesrv]);
    part(&namesrv).option("count", 400).run("produce");
    let slave = Broker::start(&far(slave_options()), &[&namesrv]);
    let group = Group { namesrv, master, slave };
    group.copied("Behind");
    part(&group.namesrv).run("consume");
    let read = |broker: &Broker| runtime(broker, "msgGetTotalTodayNow").parse::<i64>().unwrap();
    let (of_master, of_slave) = (read(&group.master), read(&group.slave));
    assert!(
        of_slave > 0 && of_master + of_slave >= 400,
        "{of_master} messages from the master, {of_slave} from the slave"
    );
    group.stop();
}

fn golden(name: &str) -> Vec<Output> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/cli/with-slave").join(format!("{name}.txt"));
    admin::parse(&std::fs::read_to_string(path).unwrap())
}

/// Compares mqadmin's output for a master and a slave with that for Java's.
#[test]
fn mqadmin_shows_master_and_slave() {
    let scratch = Scratch::new();
    let group = Group::start(|namesrv, _| {
        Scenarios::new(&namesrv.address())
            .option("topic", "Shown")
            .option("file", scratch.join("acks").display())
            .option("count", 20)
            .run("produce");
    });
    group.copied("Shown");
    let (master, slave) = (group.master.address(), group.slave.address());
    let commands: [&[&str]; 6] = [
        &["clusterList"],
        &["clusterList", "-m"],
        &["haStatus", "-b", &master],
        &["haStatus", "-c", "DefaultCluster"],
        &["brokerStatus", "-b", &slave],
        &["topicRoute", "-t", "Shown"],
    ];
    // The slave reports its offset every second.
    let mut live = Vec::new();
    until("the slave's report", || {
        live = Admin::new(&group.namesrv.address()).run(&commands);
        let rows = live[2].rows();
        rows.last().is_some_and(|row| row.get(2) == Some(&"0") && row.get(4) == Some(&"OK"))
    });
    let recorded: Vec<Output> = [golden("clusterList"), golden("haStatus"), golden("brokerStatus")].concat();
    let numbers = Mode { numbers: true, ..Mode::default() };
    let keys = Mode { keys: true, ..Mode::default() };
    let store = group.slave.store().display().to_string();
    for (live, recorded) in live.iter().zip(&recorded) {
        let mode = if recorded.command.starts_with("brokerStatus") { keys } else { numbers };
        // The recording has an empty line at the end of each part.
        let trimmed = |output: &Output| Output {
            command: output.command.clone(),
            stdout: output.stdout.trim_end().replace(&store, "store"),
            stderr: output.stderr.trim_end().to_owned(),
        };
        assert_eq!(counted(mode, &trimmed(live)), counted(mode, &trimmed(recorded)), "{}", recorded.command);
    }
    let status = |key: &str| {
        let line = live[4].stdout.lines().find(|line| line.starts_with(key)).unwrap_or_default();
        line.split(':').nth(1).unwrap_or_default().trim().to_owned()
    };
    assert_eq!(status("brokerActive"), "false");
    let route = &live[5].stdout;
    assert!(route.contains(&format!("0:\"{master}\"")) && route.contains(&format!("1:\"{slave}\"")), "{route}");
    group.stop();
}

/// A group of Java brokers is replaced by FerroMQ one replica at a time, without losing a message.
#[test]
#[ignore = "slow"]
fn a_java_group_is_migrated() {
    let _permits = java_servers(2);
    let scratch = Scratch::new();
    let part = |namesrv: &Namesrv| {
        Scenarios::new(&namesrv.address())
            .option("topic", "Moved")
            .option("group", "G-moved")
            .option("file", scratch.join("acks").display())
    };
    let mut namesrv = Namesrv::start_with(ServerKind::Java, "JSON", &[]);
    let mut master = Broker::start(&options("0").kind(ServerKind::Java), &[&namesrv]);
    part(&namesrv).option("prefix", "java").option("count", 100).run("produce");
    // The FerroMQ slave copies messages, topics, groups and offsets from the Java master.
    let mut slave = Broker::start(&slave_options().kind(ServerKind::FerroMq), &[&namesrv]);
    let file = slave.store().join("config/topics.json");
    until("the slave's topics", || std::fs::read_to_string(&file).is_ok_and(|text| text.contains("\"Moved\"")));
    until("the slave's messages", || slave.ends("Moved") == master.ends("Moved"));
    part(&namesrv).run("consume");
    // FerroMQ replaces the master on its store; the slave continues.
    master.stop();
    master.start_again_as(ServerKind::FerroMq, &[&namesrv]);
    part(&namesrv).option("prefix", "ours").option("count", 100).run("produce");
    until("the slave's messages", || slave.ends("Moved") == master.ends("Moved"));
    // The group continues at its offsets.
    part(&namesrv).option("prefix", "ours").run("consume");
    slave.stop();
    master.stop();
    namesrv.stop();
}

/// Java's name server notifies the FerroMQ slave when its master stops and when it is back.
#[test]
#[ignore = "slow"]
fn a_slave_stands_in_at_javas_name_server() {
    let _permits = java_servers(1);
    let acting = |options: BrokerOptions| options.kind(ServerKind::FerroMq).set("enableSlaveActingMaster", "true");
    let mut namesrv = Namesrv::start_with(ServerKind::Java, "JSON", &[]);
    let mut master = Broker::start(&acting(options("0")), &[&namesrv]);
    let mut slave = Broker::start(&acting(slave_options()), &[&namesrv]);
    until("the master to serve", || is_active(&master) && !is_active(&slave));
    master.kill();
    until("the slave to stand in", || is_active(&slave));
    master.start_again(&[&namesrv]);
    until("the slave to step back", || is_active(&master) && !is_active(&slave));
    slave.stop();
    master.stop();
    namesrv.stop();
}

/// A FerroMQ and a Java broker form a group whose members synchronize before they serve, with either as master.
/// The slave acts as master, and the master takes over again after its restart.
#[track_caller]
fn a_mixed_group_makes_contact(masters: ServerKind, slaves: ServerKind) {
    let member = |options: BrokerOptions, kind: ServerKind| {
        let together = [("enableSlaveActingMaster", "true"), ("totalReplicas", "2"), ("brokerIP2", "127.0.0.1")];
        options.kind(kind).settings(&together)
    };
    let mut namesrv = Namesrv::start_with(ServerKind::FerroMq, "JSON", &[]);
    let mut master = Broker::start(&member(options("0"), masters), &[&namesrv]);
    let mut slave = Broker::start(&member(slave_options(), slaves), &[&namesrv]);
    until("the master to serve", || is_active(&master) && !is_active(&slave));
    master.kill();
    until("the slave to stand in", || is_active(&slave));
    // The master registers only after it has synchronized with the slave, so the start waits for this.
    master.start_again(&[&namesrv]);
    until("the slave to step back", || is_active(&master) && !is_active(&slave));
    slave.stop();
    master.stop();
    namesrv.stop();
}

#[test]
#[ignore = "slow"]
fn our_slave_of_javas_master_makes_contact() {
    let _permits = java_servers(1);
    a_mixed_group_makes_contact(ServerKind::Java, ServerKind::FerroMq);
}

#[test]
#[ignore = "slow"]
fn javas_slave_of_our_master_makes_contact() {
    let _permits = java_servers(1);
    a_mixed_group_makes_contact(ServerKind::FerroMq, ServerKind::Java);
}

fn is_active(broker: &Broker) -> bool {
    runtime(broker, "brokerActive") == "true"
}

/// Returns a value of the broker's runtime information.
fn runtime(broker: &Broker, key: &str) -> String {
    let answer = Connection::open(&broker.address()).call(&Frame::request(GET_BROKER_RUNTIME_INFO));
    // A starting Java broker answers without a body.
    let info: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    info["table"][key].as_str().unwrap_or_default().to_owned()
}

/// Java's slave copies the tables of the FerroMQ master and serves consumers.
#[test]
#[ignore = "slow"]
fn javas_slave_under_our_master() {
    let _permits = java_servers(1);
    let scratch = Scratch::new();
    let part = |namesrv: &Namesrv| {
        Scenarios::new(&namesrv.address())
            .option("topic", "Mixed")
            .option("group", "G-mixed")
            .option("file", scratch.join("acks").display())
    };
    let namesrv = Namesrv::start_with(ServerKind::FerroMq, "JSON", &[]);
    let master = Broker::start(&options("0").kind(ServerKind::FerroMq), &[&namesrv]);
    part(&namesrv).option("count", 100).run("produce");
    let slave = Broker::start(&slave_options().kind(ServerKind::Java), &[&namesrv]);
    let mut group = Group { namesrv, master, slave };
    group.copied("Mixed");
    group.master.kill();
    part(&group.namesrv).run("consume");
    group.slave.stop();
    group.namesrv.stop();
}
