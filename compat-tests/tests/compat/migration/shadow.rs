//! `ferromq shadow` beside Java masters under load.

use std::process::Command;

use compat_tests::harness::{Scratch, java_servers};
use remoting::ResponseCode;
use test_cluster::Implementation::Java;
use test_cluster::requests::{create_topic, message};
use test_cluster::{ADMIN, Builder, Cluster, Fault};
use test_support::{FreePort, LoggedProcess, binary, block_on, free_port};

use super::{APP, MASTER, SLAVE, builder, start_load};

struct Shadow {
    namesrv_port: FreePort,
    scratch: Scratch,
}

impl Shadow {
    fn new() -> Shadow {
        Shadow { namesrv_port: free_port(), scratch: Scratch::new() }
    }

    fn start(&self, source: &Cluster, log: &str) -> LoggedProcess {
        let (source, port) = (source.name_server_addr(), &self.namesrv_port);
        let line = format!(
            "shadow -n {source} -b bk1 --namesrv-port {port} --listen-port 0 --set cleanFileForciblyEnable=false"
        );
        let mut command = Command::new(binary("ferromq"));
        command.args(line.split(' ')).current_dir(self.scratch.path()).env("NAMESRV_ADDR", source.to_string());
        command.env("ROCKETMQ_ACCESS_KEY", ADMIN.0).env("ROCKETMQ_SECRET_KEY", ADMIN.1);
        let mut process = LoggedProcess::start("shadow", command, &self.scratch.join(log));
        process.wait_for_output("Ctrl-C");
        process
    }

    async fn compare(&self, source: &Cluster) {
        let line = format!("compare --all --with 127.0.0.1:{}", self.namesrv_port);
        println!("{}", source.mqadmin().ok(&line).await.stdout);
    }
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
    master.write(large.clone()).await;
    shadow.compare(&source).await;
    assert_eq!(master.call(large).await.code, ResponseCode::FLUSH_SLAVE_TIMEOUT.0);
}

#[test]
#[ignore = "slow"]
fn it_copies_4_9_7_with_acl_1_and_never_acknowledges() {
    block_on(shadow_a_pair("4.9.7", builder("4.9.7")));
}

#[test]
#[ignore = "slow"]
fn it_copies_5_5_0_with_acl_2_and_never_acknowledges() {
    let builder =
        Cluster::builder().implementation(Java("5.5.0")).keys("transactionCheckInterval=5000\ntimerPrecisionMs=1000");
    block_on(shadow_a_pair("5.5.0", builder.user(APP, &[("Topic:*", "Pub,Sub"), ("Group:*", "Sub")])));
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
