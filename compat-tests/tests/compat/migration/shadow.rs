//! `ferromq shadow` beside Java masters under load.

use std::process::Command;

use compat_tests::harness::{Scratch, java_servers};
use remoting::{RequestCode, ResponseCode};
use test_cluster::Implementation::Java;
use test_cluster::requests::{create_topic, message, request};
use test_cluster::responses::json;
use test_cluster::{ADMIN, Builder, Cluster, Fault, TestClient};
use test_support::{FreePort, LIMIT, LoggedProcess, binary, block_on, eventually, free_broker_port, free_port};

use super::{ACL_1_FLAGS, MASTER, SLAVE, builder, builder_with_acl_2, start_load};

struct Shadow {
    namesrv_port: FreePort,
    port: FreePort,
    scratch: Scratch,
}

impl Shadow {
    fn new() -> Shadow {
        Shadow { namesrv_port: free_port(), port: free_broker_port(), scratch: Scratch::new() }
    }

    fn start(&self, source: &Cluster, log: &str) -> LoggedProcess {
        self.start_with(source, log, "")
    }

    fn start_with(&self, source: &Cluster, log: &str, flags: &str) -> LoggedProcess {
        let home = source.store(MASTER).with_file_name("");
        let (source, port) = (source.name_server_addr(), &self.namesrv_port);
        let line = format!(
            "shadow -n {source} -b bk1 --namesrv-port {port} --listen-port {} --set cleanFileForciblyEnable=false {flags}",
            self.port
        );
        let mut command = Command::new(binary("ferromq"));
        command.args(line.split_whitespace()).current_dir(self.scratch.path()).env("NAMESRV_ADDR", source.to_string());
        command.env("ROCKETMQ_ACCESS_KEY", ADMIN.0).env("ROCKETMQ_SECRET_KEY", ADMIN.1).env("ROCKETMQ_HOME", home);
        let mut process = LoggedProcess::start("shadow", command, &self.scratch.join(log));
        process.wait_for_output("Ctrl-C");
        process
    }

    async fn compare(&self, source: &Cluster) {
        let line = format!("compare --all --with 127.0.0.1:{}", self.namesrv_port);
        println!("{}", source.mqadmin().ok(&line).await.stdout);
    }
}

/// Follows `docs/shadow.md` from the trial to the switch, and back.
async fn switch_and_go_back(version: &'static str, builder: Builder, flags: &str) {
    let _permits = java_servers(2);
    let mut source = builder.start().await;
    if version == "5.5.0" {
        source.create_topic(create_topic("expired", 1), [0]).await;
        source.client(MASTER).send("expired", 0, "", "only its offset stays").await;
        source.expire_log(MASTER, source.roll_log(MASTER).await).await;
        // Java reports the deleted messages until another periodic task has trimmed its queues.
        for topic in ["expired", "Filler"] {
            let query = request(RequestCode::GET_MIN_OFFSET, &[("topic", topic), ("queueId", "0")]);
            eventually(async || source.client(MASTER).ok(query.clone()).await.get("offset") != Some("0")).await;
        }
    }
    let (load, shadow, mqadmin) = (start_load(&source, version).await, Shadow::new(), source.mqadmin());
    let mut process = shadow.start(&source, "trial");
    shadow.compare(&source).await;
    let promote =
        format!("promote -b bk1 --shadow 127.0.0.1:{} --store {}", shadow.port, source.store(MASTER).display());
    if !flags.is_empty() {
        assert!(mqadmin.exits(1, &promote).await.stderr.contains("aclEnable=true"));
    }
    process.kill();
    let mut process = shadow.start_with(&source, "secured", flags);
    println!("{}", mqadmin.ok(&format!("{promote} --dry-run")).await.stdout);
    assert!(mqadmin.exits(3, &format!("{promote} --wait 0s")).await.stderr.contains("brokerId=2"));

    // The shadow misses the last messages, so they must come from the store.
    process.kill();
    load.await_progress();
    source.broker(MASTER).set_keys("brokerRole=SLAVE\nbrokerId=2");
    source.broker(MASTER).stop().await;
    let mut process = shadow.start(&source, "promoted");
    println!("{:?}", mqadmin.ok(&promote).await);
    source.broker(MASTER).start().await;
    let client = TestClient::new(([127, 0, 0, 1], shadow.port.number()).into()).signed(ADMIN);
    let all_follow = async || client.in_sync_connections().await.filter(|slaves| *slaves == source.all().len());
    source.wait("the old master as a slave", all_follow).await;
    load.await_progress();
    assert_eq!(load.duplicates("scheduled"), 0);

    assert!(process.terminate(LIMIT).success());
    let _process = shadow.start_with(&source, "demoted", "--set brokerRole=SLAVE --set brokerId=3");
    let runtime = remoting::Command::request(RequestCode::GET_BROKER_RUNTIME_INFO);
    let end = json(&client.as_user(ADMIN.0, ADMIN.1).ok(runtime).await)["table"]["commitLogMaxOffset"].clone();
    let has_end = async || source.runtime_entry(MASTER, "commitLogMaxOffset").await.filter(|it| end == *it);
    source.wait("the whole log", has_end).await;
    source.broker(MASTER).stop().await;
    for table in ["topics", "subscriptionGroup", "consumerOffset", "delayOffset"] {
        let file = format!("config/{table}.json");
        std::fs::copy(shadow.scratch.join("shadow-bk1").join(&file), source.store(MASTER).join(&file)).unwrap();
    }
    source.broker(MASTER).set_keys("brokerRole=ASYNC_MASTER\nbrokerId=0");
    source.broker(MASTER).start().await;
    load.await_progress();
    // Java continues from the timer checkpoint that it has polled last.
    load.verify_with_repeats_in(&["scheduled"]);
}

#[test]
#[ignore = "slow"]
fn it_replaces_4_7_1_and_hands_back() {
    block_on(switch_and_go_back("4.7.1", builder("4.7.1"), ACL_1_FLAGS));
}

#[test]
#[ignore = "slow"]
fn it_replaces_a_synchronous_master_of_4_9_7_and_hands_back() {
    block_on(switch_and_go_back("4.9.7", builder("4.9.7").replicas(2), ACL_1_FLAGS));
}

#[test]
#[ignore = "slow"]
fn it_replaces_5_1_4_and_hands_back() {
    block_on(switch_and_go_back("5.1.4", builder("5.1.4"), ACL_1_FLAGS));
}

#[test]
#[ignore = "slow"]
fn it_replaces_5_3_3_and_hands_back() {
    block_on(switch_and_go_back("5.3.3", builder_with_acl_2("5.3.3"), ""));
}

#[test]
#[ignore = "slow"]
fn it_replaces_5_5_0_and_hands_back() {
    block_on(switch_and_go_back("5.5.0", builder_with_acl_2("5.5.0"), ""));
}

async fn shadow_a_pair(version: &'static str, builder: Builder) {
    let _permits = java_servers(2);
    let mut source = builder.keys("slaveTimeout=8000\nsyncFlushTimeout=8000").replicas(2).start().await;
    source.create_topic(create_topic("large", 1), [0]).await;
    let (master, large) = (source.client(MASTER), message("large", 0, "", &"x".repeat(600_000)));
    for _ in 0..3 {
        master.call(large.clone()).await;
    }
    let (load, shadow) = (start_load(&source, version).await, Shadow::new());
    let mut process = shadow.start(&source, "first");
    shadow.compare(&source).await;
    load.verify();
    assert_eq!(source.mqadmin().ok("clusterList").await.stdout.matches("bk1").count(), 2);
    assert!(!source.mqadmin().run("doctor").await.stdout.contains("out of sync"));

    // The shadow restarts with a log that reaches beyond a send which still waits for the real slave.
    source.broker(SLAVE).freeze();
    let waiting = master.write(message("large", 0, "", "waits")).await;
    source.client(MASTER).wait_for_own_offset("large", 0, 4).await;
    master.write(message("large", 0, "WAIT\u{1}false\u{2}", &"x".repeat(100_000))).await;
    let status = format!("topicStatus -t large -n 127.0.0.1:{}", shadow.namesrv_port);
    source.wait("the copy", async || source.mqadmin().ok(&status).await.stdout.contains(" 5 ").then_some(())).await;
    process.kill();
    let _process = shadow.start(&source, "second");
    assert_eq!(master.response(waiting).await.code, ResponseCode::FLUSH_SLAVE_TIMEOUT.0);
    source.broker(SLAVE).kill();
    if version.starts_with("4.") {
        let status = format!("doctor --quick -n 127.0.0.1:{}", shadow.namesrv_port);
        let is_paused =
            async || source.mqadmin().run(&status).await.stdout.contains("pauses until a slave").then_some(());
        source.wait("the pause", is_paused).await;
        assert_eq!(master.call(large).await.code, ResponseCode::SLAVE_NOT_AVAILABLE.0);
        source.broker(SLAVE).start().await;
        shadow.compare(&source).await;
        return;
    }
    master.write(large.clone()).await;
    shadow.compare(&source).await;
    assert_eq!(master.call(large).await.code, ResponseCode::FLUSH_SLAVE_TIMEOUT.0);
}

#[test]
#[ignore = "slow"]
fn an_idle_java_source_sends_its_tables_only_for_a_comparison_or_after_a_message() {
    let _permits = java_servers(1);
    block_on(async {
        let source = builder("4.9.7").start().await;
        source.create_topic(create_topic("T", 1), [0]).await;
        source.client(MASTER).send("T", 0, "", "first").await;
        let shadow = Shadow::new();
        let _process = shadow.start(&source, "log");
        let client = TestClient::new(([127, 0, 0, 1], shadow.port.number()).into());
        let await_lag = async |range: std::ops::Range<u64>| {
            let lag = async || {
                let runtime = json(&client.ok(request(RequestCode::GET_BROKER_RUNTIME_INFO, &[])).await);
                runtime["table"]["shadowLagMillis"].as_str()?.parse().ok().filter(|lag| range.contains(lag))
            };
            source.wait("the lag", lag).await
        };
        let has_topic =
            async |name| client.call(request(RequestCode::GET_TOPIC_CONFIG, &[("topic", name)])).await.code == 0;
        shadow.compare(&source).await;
        for (name, wakes_by_message) in [("compared", false), ("used", true)] {
            // The lag of an idle source grows to the interval of its probes.
            await_lag(4500..u64::MAX).await;
            source.create_topic(create_topic(name, 1), [0]).await;
            for _ in 0..3 {
                await_lag(0..3000).await;
                await_lag(3000..u64::MAX).await;
            }
            assert!(!has_topic(name).await);
            if wakes_by_message {
                source.client(MASTER).send("T", 0, "", "second").await;
            } else {
                shadow.compare(&source).await;
            }
            eventually(async || has_topic(name).await).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn it_copies_4_9_7_with_acl_1_and_never_acknowledges() {
    block_on(shadow_a_pair("4.9.7", builder("4.9.7")));
}

#[test]
#[ignore = "slow"]
fn it_copies_5_5_0_with_acl_2_and_never_acknowledges() {
    block_on(shadow_a_pair("5.5.0", builder_with_acl_2("5.5.0")));
}

#[test]
#[ignore = "slow"]
fn it_follows_the_elections_of_java_controllers() {
    let _permits = java_servers(3);
    block_on(async {
        let mut source = Cluster::builder().implementation(Java("5.5.0")).replicas(2).controllers(1).start().await;
        source.create_topic(create_topic("T", 1), [0]).await;
        source.master_client().await.send("T", 0, "", "first").await;
        let shadow = Shadow::new();
        let _process = shadow.start(&source, "log");
        shadow.compare(&source).await;
        source.fail_over(Fault::Elect).await;
        source.client(source.wait_until_all_in_sync().await).send("T", 0, "", "second").await;
        shadow.compare(&source).await;
        assert_eq!(source.replicas_info().await.unwrap().in_sync_replicas.len(), 2);
    });
}
