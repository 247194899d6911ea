//! Success means replicated.

use std::time::SystemTime;

use broker::handlers::{Commit, OnReplica, routes};
use remoting::RequestCode as Code;
use store::record::sys_flag;
use test_cluster::requests::{self, message};
use test_cluster::responses::json;
use test_cluster::{Cluster, Half};

/// Their handlers wait for the replicas as a send does.
const WAITS_ITSELF: &[Code] = &[
    Code::SEND_MESSAGE,
    Code::SEND_MESSAGE_V2,
    Code::SEND_BATCH_MESSAGE,
    Code::SEND_REPLY_MESSAGE,
    Code::SEND_REPLY_MESSAGE_V2,
    Code::CONSUMER_SEND_MSG_BACK,
    Code::RECALL_MESSAGE,
    Code::CANCEL_SCHEDULED_MESSAGE,
    Code::RESUME_CHECK_HALF_MESSAGE,
    Code::SET_TOPIC_MOVE,
];

/// Why a failover that undoes the request loses nothing.
const HARMLESS: &[(&[Code], &str)] = &[
    (&[Code::UPDATE_CONSUMER_OFFSET, Code::PULL_MESSAGE, Code::LITE_PULL_MESSAGE], "messages are delivered again"),
    (
        &[Code::POP_MESSAGE, Code::POP_LITE_MESSAGE],
        "the offset is undone with the lease, so messages are delivered again",
    ),
    (&[Code::ACK_MESSAGE, Code::BATCH_ACK_MESSAGE], "the message is delivered again"),
    (&[Code::CHANGE_MESSAGE_INVISIBLETIME], "the message is delivered at the earlier time"),
    (&[Code::LOCK_BATCH_MQ], "its handler waits for a new lock; a lost renewal leaves the lock that was granted"),
    (&[Code::LITE_SUBSCRIPTION_CTL, Code::RESTORE_LITE_SUBSCRIPTION], "it is repeated to a new master"),
    (&[Code::NOTIFICATION, Code::POLLING_INFO, Code::TRIGGER_LITE_DISPATCH], "it stores nothing"),
    (&[Code::STORE_TRACE], "traces may have gaps, and no client waits for them"),
    (&[Code::CANCEL_LONG_POLL, Code::DELETE_TOPIC_ROUTE], "it stores nothing"),
    (&[Code::SYNC_GROUP_CREATION_TIME], "it precedes the pop, whose offset is replicated with it"),
    (&[Code::GET_CONSUMER_LIST_BY_GROUP, Code::QUERY_ASSIGNMENT, Code::CONSUME_MESSAGE_DIRECTLY], "it stores nothing"),
];

#[test]
fn a_request_for_the_master_waits_for_the_replicas_or_is_harmless() {
    let may_write = |replica| {
        use OnReplica::{Forward, ForwardIf, PreferMaster, PreferMasterIf};
        matches!(replica, Forward | ForwardIf(_) | PreferMaster | PreferMasterIf(_))
    };
    let not_waiting = routes().filter(|route| route.commit == Commit::NoWait && may_write(route.replica));
    let mut found: Vec<_> = not_waiting.map(|route| route.code.0).collect();
    let mut listed: Vec<_> =
        WAITS_ITSELF.iter().chain(HARMLESS.iter().flat_map(|row| row.0)).map(|code| code.0).collect();
    found.sort_unstable();
    listed.sort_unstable();
    assert_eq!(found, listed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_appends_fails_without_the_replicas() {
    let mut cluster = Cluster::replica_group().key("recallMessageEnable", true).start().await;
    let master = cluster.master().await;
    let client = cluster.client(master);
    client.create_topic("T", 1).await;
    client.create_group("G").await;
    let consumed = Half::of_response(&client.send("T", 0, "", "consumed").await).log_offset;
    let in_an_hour = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() + 3_600_000;
    let scheduled = client.send("T", 0, &format!("TIMER_DELIVER_MS={in_an_hour};UNIQ_KEY=K;"), "scheduled").await;
    let half = client.send_request(requests::half_message("T", "half")).await;
    let appends = [
        requests::send_back("G", consumed),
        requests::recall("T", scheduled.get("recallHandle").unwrap()),
        requests::request(Code::RESUME_CHECK_HALF_MESSAGE, &[("msgId", half.get("msgId").unwrap())]),
        Half::of_response(&half).end(sys_flag::TRANSACTION_COMMIT),
        requests::batch("T", 0, "", &[("", "batch")]),
    ];

    client.update_config("slaveTimeout", 100).await;
    cluster.others(master).into_iter().for_each(|replica| cluster.broker(replica).freeze());
    for request in appends {
        let response = client.call(request.clone()).await;
        let remark = response.remark.unwrap_or_default();
        let is_timeout =
            response.code == 12 || ["FLUSH_SLAVE_TIMEOUT", "not replicated"].iter().any(|it| remark.contains(it));
        assert!(is_timeout, "{:?}: {} {remark}", Code(request.code), response.code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_changes_that_a_replica_has_not_saved() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.master().await;
    let (client, replicas) = (cluster.client(master), cluster.others(master));
    client.ok(requests::create_group("New", r#","retryMaxTimes":3"#)).await;
    let start = cluster.roll_log(master).await;
    for replica in &replicas {
        cluster.expire_log(*replica, start).await;
        cluster.broker(*replica).kill();
    }
    cluster.broker(master).kill();

    replicas.iter().for_each(|replica| cluster.broker(*replica).spawn());
    let client = cluster.client(cluster.wait_until_all_in_sync().await);
    let groups = json(&client.ok(requests::request(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])).await);
    assert_eq!(groups["subscriptionGroupTable"]["New"]["retryMaxTimes"], 3);
    client.ok(message("T", 0, "", "writable")).await;
}
