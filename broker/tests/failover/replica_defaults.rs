//! A master and one replica, for which the user has stated only `enableControllerMode=true` or `brokerRole=SYNC_MASTER`.

use std::pin::pin;
use std::time::{Duration, Instant};

use test_cluster::requests::{half_message, message};
use test_cluster::{Builder, Cluster, TestClient};
use test_support::eventually;
use tokio::time::{sleep, timeout};

use crate::shadow::{await_status, prepare_shadow};

const FLUSH_SLAVE_TIMEOUT: i32 = 12;
/// A send that waits for no replica takes much less time, and a hanging replica is awaited for longer.
const SHORT_WAIT: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Controller,
    SyncMaster,
}

async fn in_both_modes(test: impl AsyncFn(Mode)) {
    tokio::join!(test(Mode::Controller), test(Mode::SyncMaster));
}

/// Returns a cluster without the fixture's keys for acknowledgements, and with `keys`. Its brokers do not run yet.
pub(crate) async fn prepare(builder: Builder, keys: &str) -> Cluster {
    let unstated = ["allAckInSyncStateSet", "inSyncReplicas", "minInSyncReplicas", "totalReplicas", "flushDiskType"];
    unstated.into_iter().fold(builder, Builder::without_key).replicas(2).keys(keys).without_starting_brokers().await
}

/// Returns the cluster, its master and its replica.
async fn start(mode: Mode, keys: &str) -> (Cluster, usize, usize) {
    let mut cluster = prepare(Cluster::builder().controllers(usize::from(mode == Mode::Controller)), keys).await;
    cluster.start_brokers().await;
    let master = cluster.master().await;
    cluster.client(master).create_topic("T", 1).await;
    cluster.client(master).send("T", 0, "", "first").await;
    (cluster, master, 1 - master)
}

async fn send(client: &TestClient) -> i32 {
    client.call(message("T", 0, "", "m")).await.code
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replica_has_each_message_before_its_acknowledgement() {
    in_both_modes(async |mode| {
        let (mut cluster, master, replica) = start(mode, "slaveReadEnable=true").await;
        let client = cluster.client(master);
        // A slave without controllers fetches the topic after its first message.
        cluster.client(replica).wait_for_own_offset("T", 0, 1).await;
        cluster.broker(replica).freeze();
        let mut sending = pin!(send(&client));
        assert!(timeout(SHORT_WAIT, &mut sending).await.is_err(), "{mode:?}");
        cluster.broker(replica).resume();
        assert_eq!(sending.await, 0);
        for _ in 0..50 {
            assert_eq!(send(&client).await, 0);
        }
        cluster.broker(master).kill();
        if mode == Mode::Controller {
            assert_eq!(cluster.master().await, replica);
        }
        cluster.client(replica).wait_for_own_offset("T", 0, 52).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_without_a_stated_role_waits_for_its_slave_too() {
    let mut cluster = prepare(Cluster::builder(), "").await;
    cluster.broker(0).remove_key("brokerRole");
    cluster.start_brokers().await;
    let client = cluster.client(0);
    client.send("T", 0, "", "first").await;
    cluster.broker(1).freeze();
    let mut sending = pin!(send(&client));
    assert!(timeout(SHORT_WAIT, &mut sending).await.is_err());
    cluster.broker(1).resume();
    assert_eq!(sending.await, 0);
    assert!(cluster.mqadmin().run("doctor --production").await.stdout.contains("While no replica is in sync"));
    client.update_config("inSyncReplicas", 2).await;
    cluster.broker(1).freeze();
    let mut sending = pin!(send(&client));
    assert!(timeout(SHORT_WAIT, &mut sending).await.is_err());
    cluster.broker(1).resume();
    assert_eq!(sending.await, 0);
    client.update_config("brokerRole", "ASYNC_MASTER").await;
    cluster.broker(1).freeze();
    assert_eq!(timeout(Duration::from_secs(2), send(&client)).await, Ok(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_acknowledges_alone_if_its_replica_was_never_there_or_is_down() {
    in_both_modes(async |mode| {
        let mut cluster = prepare(Cluster::builder().controllers(usize::from(mode == Mode::Controller)), "").await;
        cluster.broker(0).start().await;
        let client = cluster.master_client().await;
        client.create_topic("T", 1).await;
        assert_eq!((send(&client).await, client.call(half_message("T", "half")).await.code), (0, 0), "{mode:?}");

        cluster.recover(1).await;
        cluster.broker(1).freeze();
        let mut sending = pin!(send(&client));
        assert!(timeout(SHORT_WAIT, &mut sending).await.is_err(), "{mode:?}");
        cluster.broker(1).kill();
        assert_eq!((sending.await, send(&client).await), (0, 0), "{mode:?}");
    })
    .await;
}

/// The fixture's `slaveTimeout` is 10 s, so the send would fail if the master waited for `haMaxTimeSlaveNotCatchup`.
#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_replica_pauses_sends_once_and_returns_after_its_probation() {
    in_both_modes(async |mode| {
        let (mut cluster, master, replica) = start(mode, "").await;
        let client = cluster.client(master);
        cluster.broker(replica).freeze();
        let frozen = Instant::now();
        assert_eq!(send(&client).await, 0, "{mode:?}");
        println!("{mode:?}: sends have paused for {:?}", frozen.elapsed());
        assert!(frozen.elapsed() > Duration::from_secs(1), "{mode:?}");
        assert_eq!((send(&client).await, client.in_sync_connections().await), (0, Some(0)), "{mode:?}");

        let resumed = Instant::now();
        cluster.broker(replica).resume();
        cluster.wait_until_all_in_sync().await;
        assert!(resumed.elapsed() > Duration::from_secs(4), "{mode:?}");
        cluster.broker(replica).freeze();
        assert!(timeout(SHORT_WAIT, send(&client)).await.is_err(), "{mode:?}");
    })
    .await;
}

/// The unit tests of `stalls.rs` have the times.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_replica_gets_out_of_sync_and_fails_no_send() {
    in_both_modes(async |mode| {
        let (mut cluster, master, replica) = start(mode, "").await;
        let client = cluster.client(master);
        let crawl = async {
            loop {
                cluster.broker(replica).freeze();
                sleep(Duration::from_millis(700)).await;
                cluster.broker(replica).resume();
                sleep(Duration::from_millis(10)).await;
            }
        };
        let is_alone = eventually(async || {
            assert_eq!(send(&client).await, 0, "{mode:?}");
            sleep(Duration::from_millis(20)).await;
            client.in_sync_connections().await == Some(0)
        });
        tokio::select!(() = is_alone => {}, () = crawl => {});
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_lacks_acknowledged_messages_is_not_elected() {
    let (mut cluster, master, replica) = start(Mode::Controller, "").await;
    cluster.broker(replica).kill();
    assert_eq!(send(&cluster.client(master)).await, 0);
    cluster.broker(master).kill();
    cluster.broker(replica).start().await;
    assert_ne!(cluster.request_election(replica).await.code, 0);
    cluster.broker(master).start().await;
    assert_eq!(cluster.wait_until_all_in_sync().await, master);
    assert_eq!(cluster.client(master).bodies("T", 0).await, ["first", "m"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_learner_nor_a_shadow_is_awaited() {
    let (mut cluster, master, learner) = start(Mode::Controller, "").await;
    cluster.broker(learner).stop().await;
    cluster.client(master).send("T", 0, "", "alone").await;
    cluster.broker(learner).set_key("asyncLearner", true);
    cluster.broker(learner).start().await;
    cluster.wait_for_equal_logs(&[master, learner]).await;
    cluster.client(master).update_config("slaveTimeout", 1).await;
    cluster.broker(learner).freeze();
    assert_eq!(send(&cluster.client(master)).await, 0);

    let (mut source, master, slave) = start(Mode::SyncMaster, "slaveTimeout=1000").await;
    source.broker(slave).kill();
    let mut shadow = prepare_shadow(&source, Cluster::builder()).await;
    shadow.broker(0).start().await;
    await_status(&shadow, "caught up").await;
    shadow.broker(0).freeze();
    assert_eq!(send(&source.client(master)).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn stated_keys_have_the_meaning_that_they_have_in_java() {
    // The master waits for longer than a replica may hang by default.
    let check = async |mode, keys, expected| {
        let (mut cluster, master, replica) = start(mode, keys).await;
        cluster.client(master).update_config("slaveTimeout", if expected == 0 { 1 } else { 5500 }).await;
        cluster.broker(replica).freeze();
        assert_eq!(send(&cluster.client(master)).await, expected, "{mode:?} {keys}");
    };
    tokio::join!(
        check(Mode::Controller, "haMaxTimeSlaveNotCatchup=15000", FLUSH_SLAVE_TIMEOUT),
        check(Mode::Controller, "inSyncReplicas=2", FLUSH_SLAVE_TIMEOUT),
        check(Mode::SyncMaster, "inSyncReplicas=2", FLUSH_SLAVE_TIMEOUT),
    );
    check(Mode::Controller, "allAckInSyncStateSet=false", 0).await;
    check(Mode::Controller, "inSyncReplicas=1", 0).await;
    check(Mode::SyncMaster, "inSyncReplicas=1", 0).await;
}
