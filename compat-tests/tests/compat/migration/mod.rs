//! The procedures of `docs/migration.md`, there and back, with old Java servers under a load of their own clients.

mod dledger;
mod plain_acl;
mod shadow;
mod tools;
mod whole_cluster;

use std::process::Command;

use compat_tests::harness::java_servers;
use compat_tests::harness::load::MigrationLoad;
use test_cluster::Implementation::{self, FerroMq, Java};
use test_cluster::requests::{create_topic, message, recall, separated};
use test_cluster::{Builder, Cluster, Server};
use test_support::{binary, block_on};

const MASTER: usize = 0;
const SLAVE: usize = 1;
const APP: (&str, &str) = ("application", "app-secret");
/// A Java slave signs nothing, so it needs the allowlist.
const ACL_FILE: &str = "\
- accessKey: application
  secretKey: app-secret
  defaultTopicPerm: PUB|SUB
  defaultGroupPerm: SUB
globalWhiteRemoteAddresses:
- 127.0.0.1
";
const ACL_1_FLAGS: &str = "--set aclEnable=true --set haAddresses=127.0.0.1";

/// Java 5 can record a commit two batch intervals late. A transaction check in that time stores the message twice,
/// even without a migration. The short interval ends that time before the next check or the transaction timeout.
fn java_builder(version: &'static str) -> Builder {
    let keys = "transactionOpBatchInterval=1000\ntimerPrecisionMs=1000\nregisterNameServerPeriod=10000";
    Cluster::builder().implementation(Java(version)).keys(keys)
}

fn builder(version: &'static str) -> Builder {
    // With `haAddresses`, FerroMQ applies the allowlist only to the slave, and checks the clients on the same address.
    let keys = "transactionCheckInterval=10000\nhaAddresses=127.0.0.1\nslaveTimeout=2000";
    java_builder(version).plain_acl(ACL_FILE).keys(keys)
}

fn builder_with_acl_2(version: &'static str) -> Builder {
    let builder = java_builder(version).key("transactionCheckInterval", 5000);
    builder.user(APP, &[("Topic:*", "Pub,Sub"), ("Group:*", "Sub")])
}

async fn start_load(cluster: &Cluster, version: &'static str) -> MigrationLoad {
    for flow in MigrationLoad::flows(version) {
        cluster.create_topic(create_topic(flow, 2), [0]).await;
        if flow == "popped" {
            cluster.mqadmin().ok("setConsumeMode -c C1 -t popped -g popped -m POP").await;
        }
    }
    MigrationLoad::start(version, &cluster.name_server_addr().to_string(), APP)
}

/// Runs a program of FerroMQ in a server's home, and returns its output.
#[track_caller]
fn run_beside(server: &Server, line: &str) -> String {
    let (home, mut words) = (server.home(), line.split(' '));
    let mut command = Command::new(binary(words.next().unwrap()));
    let output = command.args(words).current_dir(home).env("ROCKETMQ_HOME", home).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{line}\n{text}");
    println!("$ {line}\n{text}");
    text
}

async fn replace_broker(cluster: &mut Cluster, broker: usize, implementation: Implementation, load: &MigrationLoad) {
    cluster.mqadmin().ok("compare --save before.json --all").await;
    let [key, without_slave, with_slave] = if load.version().starts_with("4.") {
        ["brokerRole", "ASYNC_MASTER", "SYNC_MASTER"]
    } else {
        ["inSyncReplicas", "1", "2"]
    };
    let update = format!("updateBrokerConfig -b {} -k {key} -v", cluster.addr(MASTER));
    if broker == SLAVE {
        cluster.mqadmin().ok(&format!("{update} {without_slave}")).await;
    }
    cluster.broker(broker).stop().await;
    run_beside(cluster.broker(broker), "store-ctl check store");
    println!("broker {broker} becomes {implementation:?} at {}", store::clock::now_millis());
    cluster.broker(broker).set_implementation(implementation);
    cluster.broker(broker).start().await;
    load.await_progress();
    let is_in_sync =
        async || cluster.mqadmin().run("haStatus -c C1").await.stdout.contains("#InSyncSlaveNum\t1").then_some(());
    cluster.wait("a slave in sync", is_in_sync).await;
    if broker == SLAVE {
        cluster.mqadmin().ok(&format!("{update} {with_slave}")).await;
    }
    println!("{}", cluster.mqadmin().ok("compare --against before.json").await.stdout);
    std::fs::remove_file(cluster.mqadmin().file("before.json")).unwrap();
}

async fn migrate_and_roll_back(version: &'static str) {
    let (_permits, is_version_4) = (java_servers(2), version.starts_with("4."));
    let mut cluster = builder(version).replicas(2).without_starting_brokers().await;
    cluster.all().filter(|_| is_version_4).for_each(|broker| cluster.broker(broker).remove_key("inSyncReplicas"));
    cluster.start_brokers().await;
    let (load, mqadmin) = (start_load(&cluster, version).await, cluster.mqadmin());

    let report = mqadmin.ok("doctor --migration").await.stdout;
    println!("{report}");
    for part in [
        &*format!("RocketMQ {version}, SYNC_MASTER"),
        &format!("JAVA {version}"),
        "2 accounts",
        "aclAllowlistEnabled=true",
    ] {
        assert!(report.contains(part), "{part}");
    }
    for broker in [SLAVE, MASTER] {
        if is_version_4 {
            cluster.broker(broker).set_key("timerWheelEnable", false);
        }
        let report = run_beside(cluster.broker(broker), "mqbroker --check -c broker.conf");
        assert_eq!(report.contains("inSyncReplicas=2 applies"), is_version_4);
        run_beside(cluster.broker(broker), "store-ctl check store");
        replace_broker(&mut cluster, broker, FerroMq, &load).await;
    }
    cluster.name_server().restart_as(FerroMq).await;
    let is_migrated =
        async || (mqadmin.run("doctor --migration").await.stdout.matches(": FerroMQ, ").count() == 2).then_some(());
    cluster.wait("both brokers at the new name server", is_migrated).await;

    // Java must find the accounts and the topic that are created meanwhile.
    tools::edit_accounts_with_javas_tool(&mut cluster, version);
    replace_broker(&mut cluster, SLAVE, Java(version), &load).await;
    cluster.create_topic(create_topic("late", 1), [0]).await;
    replace_broker(&mut cluster, MASTER, Java(version), &load).await;
    cluster.name_server().restart_as(Java(version)).await;
    load.verify();
    let has_both = async || (mqadmin.run("clusterList").await.stdout.matches("bk1").count() == 2).then_some(());
    cluster.wait("both brokers at the old name server", has_both).await;
    mqadmin.ok(&format!("updateGlobalWhiteAddr -b {} -g 192.0.2.1", cluster.addr(MASTER))).await;
    let code =
        async |user| cluster.client(MASTER).as_user(user, "12345678").call(message("late", 0, "", "m")).await.code;
    cluster.wait("the shorter allowlist", async || (code("temporary").await != 0).then_some(())).await;
    assert_eq!(code("newcomer").await, 0);
    tools::run_every_command(&cluster, version).await;
}

#[test]
#[ignore = "slow"]
fn a_pair_of_4_7_1_is_migrated_and_rolled_back() {
    block_on(migrate_and_roll_back("4.7.1"));
}

#[test]
#[ignore = "slow"]
fn a_pair_of_4_9_7_is_migrated_and_rolled_back() {
    block_on(migrate_and_roll_back("4.9.7"));
}

#[test]
#[ignore = "slow"]
fn a_pair_of_5_1_4_is_migrated_and_rolled_back() {
    block_on(migrate_and_roll_back("5.1.4"));
}

#[test]
#[ignore = "slow"]
fn a_broker_of_5_3_3_is_migrated_and_rolled_back_and_its_recalls_hold() {
    let _permits = java_servers(1);
    block_on(async {
        let mut cluster = builder_with_acl_2("5.3.3").key("recallMessageEnable", true).start().await;
        let load = start_load(&cluster, "5.3.3").await;
        cluster.create_topic(create_topic("recalls", 1), [0]).await;
        let due = store::clock::now_millis() + 40_000;
        let schedule = async |id: &str, due: i64| {
            let properties = separated(&format!("UNIQ_KEY={id};TIMER_DELIVER_MS={due};"));
            cluster.client(MASTER).send("recalls", 0, &properties, id).await
        };
        let handle = schedule("recalled", due).await.get("recallHandle").unwrap().to_owned();
        schedule("kept", due + 2000).await;
        cluster.client(MASTER).ok(recall("recalls", &handle)).await;
        cluster.broker(MASTER).restart_as(FerroMq).await;
        load.await_progress();
        cluster.client(MASTER).wait_for_offset("recalls", 0, 1).await;
        assert_eq!(cluster.client(MASTER).bodies("recalls", 0).await, ["kept"]);
        cluster.broker(MASTER).restart_as(Java("5.3.3")).await;
        load.await_progress();
        load.verify();
    });
}
