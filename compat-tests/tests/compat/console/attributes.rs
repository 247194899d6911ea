//! The console and `mqadmin` change no master if a Java master would drop or reject an attribute.

use compat_tests::harness::java_servers;
use test_cluster::Implementation::Java;
use test_cluster::requests::create_topic;
use test_cluster::{Cluster, Program};

use super::http::Client;
use super::{Console, block_on};

fn no_master_gets_a_change_that_one_does_not_support(version: &'static str) {
    let _permits = java_servers(1);
    let cluster = block_on(Cluster::builder().masters(2).implementation_of(Program::Broker, 1, Java(version)).start());
    let mqadmin = cluster.mqadmin();
    block_on(async {
        cluster.create_topic(create_topic("orders", 1), cluster.groups()).await;
        mqadmin.ok("updateSubGroup -c C1 -g billing").await;
    });
    for (name, text) in [
        ("topics.json", r#"[{"topicName": "new", "attributes": {"+retention.hours": "1"}}]"#),
        ("groups.json", r#"[{"groupName": "new", "attributes": {"+consume.rate": "1"}}]"#),
        ("change.yaml", "groups: {billing: {attributes: {consume.mode: SHARED}}}"),
    ] {
        std::fs::write(mqadmin.file(name), text).unwrap();
    }
    let metadata = || {
        block_on(mqadmin.ok("export -c C1 -f all.yaml"));
        std::fs::read_to_string(mqadmin.file("all.yaml")).unwrap()
    };
    let before = metadata();
    let objection = format!("RocketMQ {version}, which does not support the attribute");

    for line in [
        "alterSubGroup -g billing --attributes +consume.mode=SHARED",
        "alterTopic -t orders -a +retention.hours=1",
        "updateSubGroup -g billing --attributes +consume.mode=SHARED",
        "updateTopic -t new -a +trace.enabled=true",
        "updateTopicList -f topics.json",
        "updateSubGroupList -f groups.json",
        "apply -f change.yaml",
    ] {
        let error = block_on(mqadmin.exits(1, &format!("{line} -c C1"))).stderr;
        assert!([&objection, "bk2", "Nothing has changed"].iter().all(|part| error.contains(part)), "{line}: {error}");
    }
    let console = Console::start(&cluster.name_server_addr().to_string(), "");
    let mut client = Client::new(&console.url);
    let fields = [("name", "new"), ("queues", "1"), ("retention", "1")];
    client.submit(&client.get("/topics/create"), "/topics/create", &fields).assert(400, &objection);
    client.get("/brokers").assert(200, &format!("RocketMQ {version}"));
    assert_eq!(metadata(), before);

    let message_type = block_on(mqadmin.run("alterTopic -c C1 -t orders -a +message.type=FIFO"));
    assert_eq!(message_type.code == 0, version.starts_with('5'), "{message_type:?}");
    block_on(mqadmin.ok("updateTopic -c C1 -t typed -a +message.type=FIFO"));
    block_on(mqadmin.ok("alterSubGroup -c C1 -g billing -r 3"));
    block_on(mqadmin.ok(&format!("alterTopic -b {} -t orders -a +retention.hours=1", cluster.addr(0))));
}

#[test]
#[ignore = "slow"]
fn java_4_9_7_would_drop_an_attribute() {
    no_master_gets_a_change_that_one_does_not_support("4.9.7");
}

#[test]
#[ignore = "slow"]
fn java_5_5_0_would_reject_an_attribute() {
    no_master_gets_a_change_that_one_does_not_support("5.5.0");
}
