//! Acknowledgements that wait for the same sync share a record, and are as durable as single ones.

use std::time::Duration;

use futures_util::future::join_all;
use grpc::proto::Code;
use remoting::{ResponseCode, SerializeType};
use test_cluster::requests::{self, set};
use test_cluster::{BROKER_NAME, CLUSTER_NAME, Cluster, Fault, TestClient, sdk};
use test_support::eventually;
use tokio_util::sync::CancellationToken;

const MESSAGES: usize = 8;
const REVIVE_QUEUES: i32 = 8;
const INVISIBLE_TIME: Duration = Duration::from_secs(6);

async fn pop_new_messages(master: &TestClient, topic: &str) -> Vec<String> {
    master.create_topic(topic, 1).await;
    for number in 0..MESSAGES {
        master.send(topic, 0, "", &number.to_string()).await;
    }
    let popped = master.pop(set(requests::pop("G", topic, 0), "invisibleTime", INVISIBLE_TIME.as_millis())).await;
    assert_eq!(popped.len(), MESSAGES);
    popped.into_iter().map(|(_, handle)| handle).collect()
}

/// Sends the acknowledgements with one write, and returns the code of each response.
async fn ack_together(master: &TestClient, topic: &str, handles: &[String]) -> Vec<ResponseCode> {
    let (mut frames, opaques) = (Vec::new(), (1_000_000..).take(handles.len()));
    for (opaque, handle) in opaques.clone().zip(handles) {
        remoting::Command { opaque, ..requests::ack("G", topic, handle) }.encode(SerializeType::Json, &mut frames);
    }
    master.write_raw(&frames).await;
    join_all(opaques.map(async |opaque| ResponseCode(master.response(opaque).await.code))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_unacknowledged_messages_return_after_the_master_was_killed() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.master_client().await;
    let mut handles = pop_new_messages(&master, "T").await;
    handles.remove(2);
    // A client may repeat an acknowledgement.
    handles.push(handles[0].clone());
    assert_eq!(ack_together(&master, "T", &handles).await, [ResponseCode::SUCCESS; MESSAGES]);
    let new = cluster.fail_over(Fault::Kill).await.new;
    let master = cluster.client(new);
    eventually(async || master.max_offset("%RETRY%G_T", 0).await > 0).await;
    assert_eq!(master.bodies("%RETRY%G_T", 0).await, ["2"]);
    let revive_topic = format!("rmq_sys_REVIVE_LOG_{CLUSTER_NAME}");
    let records = join_all((0..REVIVE_QUEUES).map(|queue_id| master.messages(&revive_topic, queue_id))).await.concat();
    let acks = records.iter().filter(|record| matches!(record.property("TAGS"), Some("ack" | "bAck")));
    assert!(acks.count() < handles.len(), "{records:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledgement_of_a_batch_is_confirmed_without_its_replica() {
    let builder = Cluster::builder().replicas(2).key("inSyncReplicas", 2).key("totalReplicas", 2);
    let mut cluster = builder.start().await;
    let master = cluster.client(0);
    let handles = pop_new_messages(&master, "T").await;
    master.update_config("slaveTimeout", 300).await;
    cluster.broker(1).stop().await;
    assert_eq!(ack_together(&master, "T", &handles).await, [ResponseCode::FLUSH_SLAVE_TIMEOUT; MESSAGES]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_consumer_loses_no_acknowledgement_in_a_handover() {
    let cluster = Cluster::replica_group().start().await;
    let first = cluster.master().await;
    cluster.client(first).ok(requests::create_topic("T", 2).field("attributes", "+message.type=NORMAL")).await;
    cluster.client(first).create_group("G").await;
    let (client, stop) = (sdk::connect(cluster.addr(first), "c").await, CancellationToken::new());
    let (rounds, mut progress) = tokio::sync::watch::channel(0);
    let consume = async {
        while !stop.is_cancelled() {
            join_all((0..MESSAGES).map(|_| sdk::send(&client, sdk::message("T", "m")))).await;
            let mut unacknowledged = MESSAGES;
            while unacknowledged > 0 {
                let (_, messages) = sdk::receive(&client, &sdk::receive_request(BROKER_NAME, "G", "T")).await;
                let codes = join_all(messages.iter().map(|message| sdk::ack(&client, "G", message))).await;
                assert_eq!(codes, vec![Code::Ok; messages.len()]);
                unacknowledged -= messages.len();
            }
            rounds.send_modify(|rounds| *rounds += 1);
        }
    };
    let hand_over = async {
        for next in cluster.others(first).into_iter().chain([first]) {
            progress.mark_unchanged();
            progress.changed().await.unwrap();
            cluster.elect(next).await;
        }
        stop.cancel();
    };
    tokio::join!(consume, hand_over);
    let progress = cluster.mqadmin().ok("consumerProgress -g G").await.stdout;
    assert!(progress.contains("Inflight Total: 0") && progress.contains("Diff Total: 0"), "{progress}");
}
