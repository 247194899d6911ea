//! Sends resume after each fault, on the recommended cluster with its default timeouts. The tests print the pause.

use std::time::{Duration, Instant};

use test_cluster::{Cluster, TestClient, requests};
use test_support::{LIMIT, eventually};

/// The pause between two sends.
const SEND_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the cluster and its master. `keys` are added to those of the brokers.
async fn start(keys: &str) -> (Cluster, usize) {
    let builder = Cluster::replica_group().controllers(3).without_test_tuning().key("flushDiskType", "SYNC_FLUSH");
    let mut cluster = builder.keys(keys).without_starting_brokers().await;
    // The controllers read the name of the delay's file at their startup.
    cluster.stop_controllers().await;
    delay_all_disks(&mut cluster, Duration::ZERO);
    cluster.start_controllers().await;
    cluster.start_brokers().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let master = cluster.master().await;
    cluster.client(master).send("T", 0, "", "first").await;
    (cluster, master)
}

fn delay_all_disks(cluster: &mut Cluster, delay: Duration) {
    for machine in cluster.all() {
        cluster.broker(machine).set_disk_delay(delay);
        cluster.controller(machine).set_disk_delay(delay);
    }
}

async fn try_send(client: &TestClient, body: &str) -> Result<(), String> {
    match client.try_call(requests::message("T", 0, "", body)).await {
        Ok(response) if response.code == 0 => Ok(()),
        Ok(response) => Err(format!("code {}: {}", response.code, response.remark.unwrap_or_default())),
        Err(error) => Err(error.to_string()),
    }
}

/// Sends until one message is acknowledged.
async fn await_send(client: &TestClient, body: &str) {
    let start = Instant::now();
    while let Err(error) = try_send(client, body).await {
        assert!(start.elapsed() < LIMIT, "sends still fail: {error}");
        tokio::time::sleep(SEND_INTERVAL).await;
    }
}

/// Returns the time from the master's kill to the next acknowledgement.
async fn kill_master_with_slow_disks(delay: Duration) -> Duration {
    let (mut cluster, old) = start("").await;
    delay_all_disks(&mut cluster, delay);
    for _ in 0..3 {
        await_send(&cluster.client(old), "slow").await;
    }
    // A replica forwards sends to the new master, or becomes it.
    let client = cluster.client(cluster.others(old)[0]);
    cluster.broker(old).kill();
    let killed = Instant::now();
    await_send(&client, "after").await;
    let pause = killed.elapsed();

    delay_all_disks(&mut cluster, Duration::ZERO);
    let new = cluster.client(cluster.wait_until_all_in_sync().await);
    eventually(async || new.bodies("T", 0).await.contains(&"after".to_owned())).await;
    assert_eq!(new.bodies("T", 0).await[..4], ["first", "slow", "slow", "slow"]);
    pause
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_failover_ends_while_all_disks_are_slow() {
    for delay in [0, 600, 1_000].map(Duration::from_millis) {
        let pause = kill_master_with_slow_disks(delay).await;
        println!("each sync takes {delay:?}: sends resume {pause:?} after the master's kill");
    }
}

/// Sends until `end` returns, and requires that no send fails. Returns the longest time that one has taken.
async fn send_without_failure(client: &TestClient, end: impl Future<Output = ()>) -> Duration {
    let (mut longest, has_ended) = (Duration::ZERO, std::cell::Cell::new(false));
    let send = async {
        loop {
            let (start, is_last) = (Instant::now(), has_ended.get());
            assert_eq!(try_send(client, "load").await, Ok(()), "after {:?}", start.elapsed());
            longest = longest.max(start.elapsed());
            if is_last {
                return;
            }
            tokio::time::sleep(SEND_INTERVAL).await;
        }
    };
    tokio::join!(send, async {
        end.await;
        has_ended.set(true);
    });
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_stops_without_a_failed_send_while_the_controllers_lose_their_leader() {
    let (mut cluster, master) = start("").await;
    let (leader, replica) = (cluster.controller_leader().await, cluster.others(master)[0]);
    let client = cluster.client(master);
    cluster.controller(leader).freeze();
    let longest = send_without_failure(&client, cluster.broker(replica).stop()).await;
    println!("a replica stops with the controllers' leader: the longest send takes {longest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_hands_over_while_the_controllers_lose_their_leader() {
    let (mut cluster, master) = start("shutdownWaitTimeSeconds=0").await;
    let leader = cluster.controller_leader().await;
    cluster.controller(leader).freeze();
    cluster.broker(master).stop().await;
    let log = cluster.log(master);
    assert!(!log.contains("no handover") && !log.contains("no successor"), "{log}");
    await_send(&cluster.master_client().await, "after").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replica_that_vanishes_leaves_the_in_sync_set() {
    let (mut cluster, master) = start("").await;
    // The replica's machine also has the controllers' leader.
    let (leader, replica) = (cluster.controller_leader().await, cluster.others(master)[0]);
    cluster.controller(leader).freeze();
    cluster.broker(replica).freeze();
    let frozen = Instant::now();
    await_send(&cluster.client(master), "after").await;
    println!("a replica vanishes with the controllers' leader: sends resume after {:?}", frozen.elapsed());
    cluster.broker(replica).resume();
    assert_eq!(cluster.wait_until_all_in_sync().await, master);
}
