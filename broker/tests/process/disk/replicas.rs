//! In a replica group corrupt data is repaired, and replication goes on.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use config::store_layout;
use remoting::body::diagnostics::{CORRUPTION_ENTRY, CorruptionReport};
use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests::{create_topic, message, pull};
use test_cluster::responses::{json, records};
use test_cluster::{Cluster, Fault, TestClient};
use test_support::by_level;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::damage::{self, Damage};
use super::observe::{bodies, body, consume, difference, findings, monitored, unrepaired};

const MESSAGES: usize = 600;
const FILE_BYTES: usize = 128 << 10;
const APP: (&str, &str) = ("app", "app-secret");

pub(crate) async fn fill(cluster: &Cluster) -> Vec<String> {
    cluster.create_topic(create_topic("T", 1), cluster.groups()).await;
    let (master, sent) =
        (cluster.client(cluster.master_of(0).await), (0..MESSAGES).map(|number| body("m", number)).collect::<Vec<_>>());
    for body in &sent {
        master.ok(message("T", 0, "", body)).await;
    }
    for broker in cluster.members(0) {
        cluster.client(broker).wait_for_offset("T", 0, MESSAGES as i64).await;
    }
    sent
}

async fn send_until_replicated(cluster: &Cluster, body: &str) {
    let master = cluster.master_client().await;
    let has_replica = async || master.in_sync_connections().await.filter(|connections| *connections > 0);
    cluster.wait("a replica", has_replica).await;
    master.send("T", 0, "", body).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_and_its_slave_repair_each_other() {
    let builder =
        monitored(Cluster::builder()).replicas(2).key("slaveReadEnable", true).key("enabledAppendPropCRC", true);
    let mut cluster = builder.key("mappedFileSizeCommitLog", FILE_BYTES).start().await;
    let mut sent = fill(&cluster).await;
    // A slave polls the topics, first at its startup.
    cluster.broker(1).restart().await;
    let has_topic = async || cluster.client(1).call(pull("G", "T", 0, 0, "*")).await.code == ResponseCode::SUCCESS.0;
    cluster.wait("the slave's topic", async || has_topic().await.then_some(())).await;
    cluster.broker(1).restart().await;
    for seed in 0..by_level(6, 60) {
        let mut random = fastrand::Rng::with_seed(seed);
        let broker = (seed % 2) as usize;
        match random.bool() {
            true => cluster.broker(broker).stop().await,
            false => cluster.broker(broker).kill(),
        }
        // The end of the log is what the two compare when they connect.
        let last = if seed % 3 == 0 { sent.len() } else { 100 };
        let (file, start, _) = damage::find(&cluster.store(broker), &sent[sent.len() - 1 - random.usize(20..last)]);
        let intact = fs::read(&file).unwrap();
        let damage = if random.u8(..3) == 0 { Damage::ZeroedPage } else { Damage::FlippedByte };
        let at = start + if random.bool() { random.usize(..40) } else { random.usize(..400) };
        let (changed, what) = (damage.apply(&file, at), format!("seed {seed}: {damage:?} at {at} of {file:?}"));
        cluster.broker(broker).start().await;
        assert_eq!(difference(&bodies(&cluster, broker, "T", 0).await, &sent), None, "{what}");
        assert!(fs::read(&file).unwrap()[changed.clone()] == intact[changed], "{what}");
        assert!(findings(&cluster, broker, "commitlog").await > 0, "{what}");
        // Repaired records are readable at once, but they count as repaired only after their fsync.
        cluster.wait(&what, async || (unrepaired(&cluster, broker).await == 0).then_some(())).await;
        sent.push(body("after", seed as usize));
        send_until_replicated(&cluster, sent.last().unwrap()).await;
        cluster.client(1).wait_for_offset("T", 0, sent.len() as i64).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_gets_past_the_masters_corruption_and_a_third_one_repairs_both() {
    let builder = monitored(Cluster::replica_group()).replicas(3).key("mappedFileSizeCommitLog", FILE_BYTES);
    let mut cluster = builder.start().await;
    let sent = fill(&cluster).await;
    let master = cluster.master().await;
    let new = cluster.others(master)[0];
    cluster.broker(new).stop().await;
    cluster.broker(new).wipe();
    let store = cluster.store(master);
    let found = [10, 50, 90, 200].map(|number| damage::find(&store, &sent[number]));
    Damage::FlippedByte.apply(&found[0].0, found[0].2);
    // Sizes that are too small and too large.
    Damage::FlippedByte.apply(&found[1].0, found[1].1 + 3);
    Damage::FlippedByte.apply(&found[2].0, found[2].1 + 2);
    Damage::ZeroedPage.apply(&found[3].0, found[3].1);
    cluster.broker(new).start().await;
    cluster.wait_until_all_in_sync().await;
    assert_eq!(difference(&bodies(&cluster, master, "T", 0).await, &sent), None);
    cluster.elect(new).await;
    assert_eq!(difference(&bodies(&cluster, new, "T", 0).await, &sent), None);
    assert!(findings(&cluster, master, "commitlog").await >= 4);
    assert_eq!(unrepaired(&cluster, master).await, 0);
    cluster.stop().await;
}

/// Relays a replication port. The first connection gets a wrong byte in a body, as from a master that repairs it afterwards.
async fn relay_with_one_wrong_byte(listener: TcpListener, master: SocketAddr) {
    let connect = async || (listener.accept().await.unwrap().0, TcpStream::connect(master).await.unwrap());
    {
        let (mut slave, mut master) = connect().await;
        let (mut reports, mut to_slave) = slave.split();
        let (mut frames, mut to_master) = master.split();
        let corrupt = async {
            let mut bytes = vec![0; 4096];
            frames.read_exact(&mut bytes).await?;
            let at = bytes.windows(16).position(|part| part == [b'x'; 16]).expect("a body");
            bytes[at] = b'y';
            to_slave.write_all(&bytes).await?;
            tokio::io::copy(&mut frames, &mut to_slave).await
        };
        tokio::select! {
            _ = corrupt => {}
            _ = tokio::io::copy(&mut reports, &mut to_master) => {}
        }
    }
    loop {
        let (mut slave, mut master) = connect().await;
        _ = copy_bidirectional(&mut slave, &mut master).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_that_the_master_has_repaired_since_it_sent_them_are_no_divergence() {
    let mut cluster = Cluster::builder().replicas(2).start().await;
    fill(&cluster).await;
    cluster.broker(1).stop().await;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    cluster.broker(1).set_key("haMasterAddress", listener.local_addr().unwrap());
    let relay = tokio::spawn(relay_with_one_wrong_byte(listener, cluster.broker(0).second_addr()));
    cluster.broker(1).start().await;
    send_until_replicated(&cluster, "after").await;
    cluster.client(1).wait_for_offset("T", 0, MESSAGES as i64 + 1).await;
    let log = cluster.log(1);
    assert!(log.contains("the logs are compared again") && !log.contains("differs from the master's"), "{log}");
    relay.abort();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_continues_without_any_intact_copy() {
    let mut cluster = monitored(Cluster::replica_group())
        .replicas(2)
        .key("mappedFileSizeCommitLog", FILE_BYTES)
        .key("minInSyncReplicas", 1)
        .start()
        .await;
    let mut sent = fill(&cluster).await;
    let master = cluster.master().await;
    cluster.broker(1 - master).stop().await;
    cluster.broker(1 - master).wipe();
    let (file, start, _) = damage::find(&cluster.store(master), &sent.remove(100));
    Damage::FlippedByte.apply(&file, start + 5);
    cluster.broker(1 - master).start().await;
    // A replica forwards pulls until it has the topic.
    cluster.wait_for_equal_logs(&[0, 1]).await;
    cluster.client(1 - master).wait_for_own_offset("T", 0, MESSAGES as i64).await;
    for broker in cluster.all() {
        assert_eq!(difference(&bodies(&cluster, broker, "T", 0).await, &sent), None);
        assert_eq!(unrepaired(&cluster, broker).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_behind_a_proxy_waits_for_the_replica_that_has_the_copy() {
    let builder =
        monitored(Cluster::builder()).masters(2).replicas(2).controllers(1).proxies(1).key("minInSyncReplicas", 1);
    let builder = builder.user(APP, &[("Topic:T", "Sub"), ("Group:G", "Sub")]);
    let mut cluster = builder.key("mappedFileSizeCommitLog", FILE_BYTES).start().await;
    let sent = fill(&cluster).await;
    let failover = cluster.fail_over_group(0, Fault::Kill).await;
    let (file, _, at) = damage::find(&cluster.store(failover.new), &sent[0]);
    Damage::FlippedByte.apply(&file, at);
    let app = cluster.client(failover.new).as_user(APP.0, APP.1);
    assert_eq!(app.call(pull("G", "T", 0, 1, "*")).await.code, ResponseCode::SUCCESS.0);
    wait_for_rejected_pull(&cluster, &app, 0).await;
    let copy = Command::request(RequestCode::GET_COMMIT_LOG_COPY).body(r#"{"start":0,"end":1000}"#);
    assert_eq!(app.call(copy).await.code, ResponseCode::NO_PERMISSION.0);
    cluster.recover(failover.old).await;
    let proxied = cluster.proxy(0).client().as_user(APP.0, APP.1);
    let found = consume(&cluster, &proxied, "T", 0).await;
    assert!(found.iter().map(|message| &message.body).eq(&sent));
    cluster.stop().await;
}

/// Waits until the store of `broker` knows that its replica group has `count` other brokers.
async fn wait_for_peer_count(cluster: &Cluster, broker: usize, count: &str) {
    let file = store_layout::PEER_COUNT.path(&cluster.store(broker));
    cluster.wait("the number of peers", async || fs::read_to_string(&file).ok().filter(|saved| saved == count)).await;
}

async fn wait_for_rejected_pull(cluster: &Cluster, client: &TestClient, offset: i64) {
    let is_busy = async || {
        let response = client.call(pull("G", "T", 0, offset, "*")).await;
        assert!(response.get("nextBeginOffset").is_none_or(|next| next == offset.to_string()), "{response:?}");
        (response.code == ResponseCode::SYSTEM_BUSY.0).then_some(())
    };
    cluster.wait("a rejected pull", is_busy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_waits_for_a_stopped_replica_although_a_running_one_has_no_copy() {
    for builder in [Cluster::builder(), Cluster::replica_group()] {
        let mut cluster = monitored(builder).replicas(3).key("mappedFileSizeCommitLog", FILE_BYTES).start().await;
        let sent = fill(&cluster).await;
        let master = cluster.master_of(0).await;
        let [damaged, intact] = cluster.others(master)[..] else { panic!("the group has two replicas") };
        wait_for_peer_count(&cluster, master, "2").await;
        cluster.broker(intact).stop().await;
        let places = [(master, 100), (damaged, 100), (master, 200)];
        for (file, _, at) in places.map(|(broker, number)| damage::find(&cluster.store(broker), &sent[number])) {
            Damage::FlippedByte.apply(&file, at);
        }
        wait_for_rejected_pull(&cluster, &cluster.client(master), 100).await;
        // Ranges are repaired in their order, so the running replica has been asked for the first one by now.
        let later =
            async || records(&cluster.client(master).call(pull("G", "T", 0, 200, "*")).await.body).into_iter().next();
        assert_eq!(cluster.wait("the repair of a later message", later).await.body, sent[200]);
        wait_for_rejected_pull(&cluster, &cluster.client(master), 100).await;
        cluster.broker(intact).start().await;
        assert_eq!(difference(&bodies(&cluster, master, "T", 0).await, &sent), None);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_asynchronous_master_that_starts_first_waits_for_the_copy_of_its_slave() {
    let builder = monitored(Cluster::builder()).replicas(2).key("mappedFileSizeCommitLog", FILE_BYTES);
    let mut cluster = builder.start().await;
    cluster.broker(0).stop().await;
    _ = fs::remove_file(store_layout::PEER_COUNT.path(&cluster.store(0)));
    cluster.broker(0).set_key("brokerRole", "ASYNC_MASTER");
    cluster.broker(0).start().await;
    // The master knows of its slave before the first message.
    wait_for_peer_count(&cluster, 0, "1").await;
    let sent = fill(&cluster).await;
    cluster.broker(1).stop().await;
    cluster.broker(0).kill();
    let (file, _, at) = damage::find(&cluster.store(0), &sent[100]);
    Damage::FlippedByte.apply(&file, at);
    cluster.broker(0).start().await;
    wait_for_rejected_pull(&cluster, &cluster.client(0), 100).await;
    cluster.broker(1).start().await;
    assert_eq!(difference(&bodies(&cluster, 0, "T", 0).await, &sent), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_is_corrupt_on_both_brokers_is_lost() {
    let builder = monitored(Cluster::builder()).replicas(2).key("mappedFileSizeCommitLog", FILE_BYTES);
    let mut cluster = builder.start().await;
    let mut sent = fill(&cluster).await;
    cluster.broker(1).stop().await;
    let places = [(0, 100), (0, 101), (0, 102), (1, 101), (0, 200)];
    for (file, _, at) in places.map(|(broker, number)| damage::find(&cluster.store(broker), &sent[number])) {
        Damage::FlippedByte.apply(&file, at);
    }
    // The entries of offsets 0 to 204.
    Damage::ZeroedPage.apply(&damage::files(&cluster.store(0).join("consumequeue/T"))[0], 0);
    // The slave is only restarting.
    wait_for_rejected_pull(&cluster, &cluster.client(0), 100).await;
    cluster.broker(1).start().await;
    sent.remove(101);
    assert_eq!(difference(&bodies(&cluster, 0, "T", 0).await, &sent), None);
    let names_only_the_lost_one = async || {
        let status = json(&cluster.client(0).ok(Command::request(RequestCode::GET_BROKER_RUNTIME_INFO)).await);
        let report: CorruptionReport = serde_json::from_str(status["table"][CORRUPTION_ENTRY].as_str()?).unwrap();
        let named = report.findings.iter().filter(|line| !line.starts_with("repaired") && line.ends_with(')'));
        let named: Vec<_> = named.collect();
        (!named.is_empty() && named.iter().all(|line| line.ends_with("queue 0 offset 101)"))).then_some(())
    };
    cluster.wait("the report", names_only_the_lost_one).await;
}
