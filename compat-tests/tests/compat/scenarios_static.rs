//! Java's mqadmin creates static topics and moves them between two FerroMQ brokers, and between a FerroMQ and a
//! Java broker. Producers and consumers must see one sequence of messages.

use compat_tests::harness::{
    Admin, Broker, BrokerOptions, Namesrv, Scenarios, Scratch, ServerKind, java_servers, until,
};

const TOPIC: &str = "Static";
const QUEUES: usize = 4;

struct World {
    namesrv: Namesrv,
    brokers: [Broker; 2],
    scratch: Scratch,
}

impl World {
    /// Starts `broker-a` and `broker-b` of the given implementations with a name server.
    fn start(kind: [ServerKind; 2]) -> World {
        let namesrv = Namesrv::start();
        let start = |name: &str, kind| Broker::start(&BrokerOptions::new(name).kind(kind), &[&namesrv]);
        let brokers = [start("broker-a", kind[0]), start("broker-b", kind[1])];
        World { namesrv, brokers, scratch: Scratch::new() }
    }

    fn part(&self) -> Scenarios {
        Scenarios::new(&self.namesrv.address())
            .option("topic", TOPIC)
            .option("file", self.scratch.join("sent").display())
            .option("queues", QUEUES)
    }

    fn fill(&self, prefix: &str) {
        self.part().option("prefix", prefix).run("static-fill");
    }

    fn mqadmin(&self, words: &[&str]) -> String {
        let output = Admin::new(&self.namesrv.address()).run(&[words]).remove(0);
        assert!(!output.stderr.contains("Exception"), "{output:?}");
        output.stdout
    }

    fn remap(&self, broker: &str) {
        let stdout = self.mqadmin(&["remappingStaticTopic", "-t", TOPIC, "-b", broker]);
        assert_eq!(stdout.matches("mapping data is written").count(), 2, "{stdout}");
    }

    fn stop(mut self) {
        for mut broker in self.brokers {
            broker.stop();
        }
        self.namesrv.stop();
    }
}

/// Queues move to the other broker and back, during a running consumer and before a later one. Then the brokers
/// restart on the same stores with the implementations `then`.
fn moved(kind: [ServerKind; 2], then: [ServerKind; 2]) {
    let mut world = World::start(kind);
    let queues = QUEUES.to_string();
    let stdout = world.mqadmin(&["updateStaticTopic", "-t", TOPIC, "-qn", &queues, "-b", "broker-a"]);
    assert_eq!(stdout.matches("mapping data is written").count(), 2, "{stdout}");
    world.fill("one");
    world.part().run("static-read");
    let ready = world.scratch.join("ready");
    let consuming = world
        .part()
        .option("group", "G-static")
        .option("count", 120)
        .option("first", 40)
        .option("ready", ready.display())
        .start("static-consume");
    until("the consumer has the first messages", || ready.exists());
    world.remap("broker-b");
    world.fill("two");
    world.part().run("static-read");
    // The tools show the parts of the logical queues and the gap between these.
    let status = world.mqadmin(&["topicStatus", "-t", TOPIC]);
    for queue in 0..QUEUES {
        let row = status.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).find(|row| {
            row.first().is_some_and(|broker| broker.starts_with("__syslo__"))
                && row.get(1) == Some(&&*queue.to_string())
        });
        let row = row.unwrap_or_else(|| panic!("queue {queue} in {status}"));
        assert_eq!(row[2..4], ["0", "10010"], "{status}");
    }
    world.remap("broker-a");
    world.fill("three");
    world.part().run("static-read");
    consuming.finish();
    // The group continues at its stored offsets after a restart of its brokers.
    for (broker, kind) in world.brokers.iter_mut().zip(then) {
        broker.stop();
        broker.start_again_as(kind, &[&world.namesrv]);
    }
    world.fill("four");
    world.part().run("static-read");
    world.part().option("group", "G-static").option("count", 40).option("skip", 30).run("static-consume");
    world.part().option("group", "G-late").option("count", 160).run("static-consume");
    world.stop();
}

#[test]
fn logical_queues_move_between_brokers() {
    moved([ServerKind::chosen(); 2], [ServerKind::chosen(); 2]);
}

#[test]
#[ignore = "slow"]
fn logical_queues_move_between_ours_and_javas() {
    let _permits = java_servers(2);
    moved([ServerKind::FerroMq, ServerKind::Java], [ServerKind::Java, ServerKind::FerroMq]);
}
