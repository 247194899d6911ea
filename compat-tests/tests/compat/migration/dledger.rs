//! A DLedger group becomes a master with slaves, and a DLedger group again.

use std::process::Command;

use compat_tests::harness::java_servers;
use test_cluster::Cluster;
use test_cluster::Implementation::{FerroMq, Java};
use test_support::{LoggedProcess, block_on, eventually_within, free_port};

use super::{builder, run_beside, start_load};

const VERSION: &str = "4.9.7";

/// Returns the leader.
async fn start_java(cluster: &mut Cluster, store: &str) -> usize {
    for member in cluster.all() {
        let server = cluster.broker(member);
        server.set_key("storePathRootDir", server.home().join(store).display());
        server.set_keys("enableDLegerCommitLog=true\nbrokerRole=ASYNC_MASTER");
        server.set_implementation(Java(VERSION));
        server.spawn();
    }
    let has_all = async || {
        cluster.name_server_client().route("bk1").await.is_some_and(|it| it.broker_datas[0].broker_addrs.len() == 3)
    };
    eventually_within(LoggedProcess::TIMEOUT, has_all).await;
    cluster.master().await
}

async fn stop_all(cluster: &mut Cluster, order: &[usize]) {
    order.iter().for_each(|member| cluster.broker(*member).terminate());
    for member in order {
        cluster.broker(*member).wait_for_exit().await;
    }
}

/// Copies a store of one member to a new directory of another.
fn copy(cluster: &mut Cluster, from: (usize, &str), to: (usize, &str)) {
    let paths = [from, to].map(|(member, name)| cluster.broker(member).home().join(name));
    assert!(Command::new("cp").arg("-a").args(paths).status().unwrap().success());
}

#[test]
#[ignore = "slow"]
fn a_group_is_converted_and_rolled_back() {
    let _permits = java_servers(3);
    block_on(async {
        let ports = [free_port(), free_port(), free_port()];
        let peers: Vec<_> =
            ports.iter().enumerate().map(|(id, port)| format!("n{id}-127.0.0.1:{}", port.number())).collect();
        let builder = builder(VERSION).replicas(3).key("dLegerGroup", "bk1").key("dLegerPeers", peers.join(";"));
        let mut cluster = builder.key("timerWheelEnable", false).without_starting_brokers().await;
        cluster.all().for_each(|member| cluster.broker(member).set_key("dLegerSelfId", format!("n{member}")));
        start_java(&mut cluster, "store").await;
        let (load, mqadmin) = (start_load(&cluster, VERSION).await, cluster.mqadmin());
        let leader = cluster.master().await;
        let followers = cluster.others(leader);

        assert!(mqadmin.exits(3, "doctor --migration").await.stdout.contains("migration.md#from-dledger"));
        assert!(run_beside(cluster.broker(leader), "store-ctl check store").contains("from-dledger"));
        run_beside(cluster.broker(leader), "store-ctl from-dledger store new");
        mqadmin.ok("compare --save before.json --all").await;
        stop_all(&mut cluster, &[&followers[..], &[leader]].concat()).await;
        cluster.all().for_each(|member| drop(run_beside(cluster.broker(member), "store-ctl check store")));
        run_beside(cluster.broker(leader), "store-ctl from-dledger store new");
        followers.iter().for_each(|member| copy(&mut cluster, (leader, "new"), (*member, "new")));
        for (id, member) in [leader].iter().chain(&followers).enumerate() {
            let (server, role) = (cluster.broker(*member), if id == 0 { "SYNC_MASTER" } else { "SLAVE" });
            server.set_key("storePathRootDir", server.home().join("new").display());
            server.set_keys(&format!("enableDLegerCommitLog=false\nbrokerId={id}\nbrokerRole={role}"));
            server.set_implementation(FerroMq);
            server.start().await;
            cluster.master().await;
        }
        load.await_progress();
        mqadmin.ok("compare --against before.json").await;

        mqadmin.ok("compare --save later.json --all").await;
        stop_all(&mut cluster, &[&[leader], &followers[..]].concat()).await;
        cluster.all().for_each(|member| copy(&mut cluster, (leader, "new"), (member, "back")));
        let leader = start_java(&mut cluster, "back").await;
        load.await_progress();
        mqadmin.ok("compare --against later.json").await;
        load.verify();
        run_beside(cluster.broker(leader), "store-ctl check back");
    });
}
