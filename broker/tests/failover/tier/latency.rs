//! Brokers whose tier has S3's latency. The slow tests print their durations.

use std::time::Instant;

use futures_util::future::join_all;
use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests::{self, batch, message, send_back};
use test_cluster::responses::records;
use test_cluster::{Cluster, Fault, Half};
use test_support::LIMIT;
use tier::failpoint::Latency;

use super::{await_upload, bodies, send, tiered};

#[tokio::test(flavor = "multi_thread")]
async fn a_send_overtakes_the_downloads_of_its_connection() {
    let permissions = &[("Topic:T", "Pub,Sub"), ("Group:G", "Sub")];
    let (tier, builder) = tiered(Cluster::builder().user(("app", "secret"), permissions));
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    client.create_topic("T", 2).await;
    client.create_group("G").await;
    client.commit_offset("G", "T", 1, 0).await;
    send(&client, "T", 0..32).await;
    let stored = client.messages("T", 0).await;
    assert_eq!(stored.len(), 32);
    let half = Half::of_response(&client.send_request(requests::half_message("T", "committed")).await);
    cluster.evict_log(0).await;
    // No download ends.
    Latency::of_s3().with_bandwidth(1).inject(tier.path()).unwrap();
    cluster.broker(0).restart().await;

    let view = |offset| Command::request(RequestCode::VIEW_MESSAGE_BY_ID).field("topic", "T").field("offset", offset);
    let start = || requests::without(requests::query_offset("G", "T", 0), "setZeroIfNotFound");
    let lookups = || {
        [start()]
            .into_iter()
            .chain(stored.iter().map(|it| view(it.phys_offset)))
            .chain([send_back("G", stored[0].phys_offset), half.end(8)])
    };
    let app = cluster.client(0).as_user("app", "secret");
    app.ok(message("T", 0, "", "first")).await;
    for request in lookups() {
        app.write(request).await;
    }
    let sent = app.write(message("T", 0, "", "second")).await;
    let response = app.next(LIMIT).await.unwrap();
    assert_eq!((response.opaque, response.code), (sent, 0));

    Latency::of_s3().inject(tier.path()).unwrap();
    cluster.broker(0).kill();
    cluster.broker(0).start().await;
    let app = cluster.client(0).as_user("app", "secret");
    let call = async |request: Command| {
        let retry = async || Some(app.call(request.clone()).await).filter(|it| it.code != ResponseCode::SYSTEM_BUSY.0);
        cluster.wait("the download", retry).await
    };
    let responses = join_all(lookups().map(call)).await;
    assert!(responses.iter().all(|response| response.code == 0), "{responses:?}");
    assert!(responses.iter().flat_map(|it| records(&it.body)).map(|message| message.body).eq(bodies(0..32)));
    cluster.client(0).wait_for_offset("T", 0, 35).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn scheduled_messages_from_many_uploads_are_delivered_once() {
    const MESSAGE_COUNT: usize = 200;
    const DELAY_MILLIS: i64 = 550_000;
    // The messages are in one slot, or each has its own.
    for step in [0, 100] {
        let (tier, builder) = tiered(Cluster::builder());
        let mut cluster = builder.key("tieredStoreGroupCommitTimeout", 0).start().await;
        let (client, due) = (cluster.client(0), store::clock::now_millis() + DELAY_MILLIS);
        for (number, body) in (0..).zip(bodies(0..MESSAGE_COUNT)) {
            client.send("T", 0, &format!("TIMER_DELIVER_MS={};", due + number * step), &body).await;
            await_upload(&cluster, 0).await;
            // Uploads without their local file are not merged.
            if number % 8 == 7 {
                cluster.evict_log(0).await;
            }
        }
        Latency::of_s3().inject(tier.path()).unwrap();
        cluster.broker(0).set_clock_offset(0);
        cluster.broker(0).restart().await;
        let (client, began) = (cluster.client(0), Instant::now());
        cluster.broker(0).set_clock_offset(DELAY_MILLIS + 30_000);
        client.send("Local", 0, "TIMER_DELAY_MS=100;", "local").await;
        client.wait_for_offset("T", 0, MESSAGE_COUNT as i64).await;
        println!("{MESSAGE_COUNT} messages, {step} ms apart: {:?}", began.elapsed());
        client.wait_for_offset("Local", 0, 1).await;
        let mut delivered = client.bodies("T", 0).await;
        delivered.sort_by_key(|body| body.parse::<usize>().unwrap());
        assert_eq!(delivered, bodies(0..MESSAGE_COUNT));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn admin_commands_on_128_remote_queues_get_their_responses() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.key("tieredStoreGroupCommitTimeout", 3000).start().await;
    cluster.create_topic(requests::create_topic("T", 128), [0]).await;
    let (client, mut time) = (cluster.client(0), 0);
    client.create_group("G").await;
    for _ in 0..2 {
        time = store::clock::now_millis() + 1;
        test_support::eventually(async || store::clock::now_millis() >= time).await;
        for id in 0..128 {
            // So many entries take a page of the index.
            client.ok(batch("T", id, "", &[("", ""); 520])).await;
            client.commit_offset("G", "T", id, 1).await;
        }
    }
    cluster.evict_log(0).await;
    Latency::of_s3().inject(tier.path()).unwrap();
    for command in
        ["topicStatus -t T", "consumerProgress -g G", &format!("resetOffsetByTime -g G -t T -s {time} -f true")]
    {
        cluster.broker(0).restart().await;
        cluster.create_topic(requests::create_topic("T", 128), [0]).await;
        let began = Instant::now();
        cluster.mqadmin().ok(command).await;
        println!("{command}: {:?}", began.elapsed());
    }
    for id in 0..128 {
        assert_eq!(cluster.client(0).offset("G", "T", id).await, Some(520));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn failovers_during_slow_uploads_lose_nothing() {
    let (tier, builder) = tiered(Cluster::replica_group());
    Latency::of_s3().inject(tier.path()).unwrap();
    let mut cluster = builder.start().await;
    for round in 0..3 {
        let (old, client) = (cluster.master().await, cluster.master_client().await);
        client.send("Timed", 0, "TIMER_DELAY_MS=8000;", &round.to_string()).await;
        send(&client, "T", round * 100..round * 100 + 50).await;
        cluster.evict_log(0).await;
        send(&client, "T", round * 100 + 50..round * 100 + 100).await;
        if round == 1 {
            // The old master's upload races with the new one's first commit.
            cluster.elect(cluster.others(old)[0]).await;
        } else {
            cluster.fail_over(Fault::Kill).await;
            cluster.broker(old).start().await;
        }
        cluster.wait_until_all_in_sync().await;
    }
    let client = cluster.master_client().await;
    client.wait_for_offset("Timed", 0, 3).await;
    cluster.evict_log(0).await;
    let mut timed = client.bodies("Timed", 0).await;
    timed.sort();
    assert_eq!((client.bodies("T", 0).await, timed), (bodies(0..300), bodies(0..3)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn messages_from_many_uploads_are_retried_and_relocated() {
    const MESSAGE_COUNT: i64 = 64;
    const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";
    let keys = "tieredStoreGroupCommitTimeout=0\ntieredStoreDeleteFileInterval=200\ntimerRollWindowSlot=400000";
    let (tier, builder) = tiered(Cluster::builder().keys(keys));
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    for number in 0..MESSAGE_COUNT {
        client.send("T", 0, "", &number.to_string()).await;
        client.send("Timed", 0, "TIMER_DELAY_SEC=7200;", &number.to_string()).await;
        await_upload(&cluster, 0).await;
        // Uploads without their local file are not merged.
        if number % 4 == 3 {
            cluster.evict_log(0).await;
        }
    }
    let (pop, mut popped) = (requests::set(requests::pop("G", "T", 0), "invisibleTime", 200_000), 0);
    while popped < MESSAGE_COUNT as usize {
        popped += client.pop(pop.clone()).await.len();
    }
    Latency::of_s3().inject(tier.path()).unwrap();
    // A running broker would extend the invisible time by the clock step, so the step applies from the restart on.
    cluster.broker(0).set_clock_offset(250_000);
    cluster.broker(0).restart().await;
    let began = Instant::now();
    cluster.client(0).wait_for_offset("%RETRY%G_T", 0, MESSAGE_COUNT).await;
    println!("{MESSAGE_COUNT} retries: {:?}", began.elapsed());

    cluster.broker(0).restart().await;
    let (client, began) = (cluster.client(0), Instant::now());
    let end = client.max_offset(TIMER_TOPIC, 0).await;
    client.update_config("fileReservedTime", 0).await;
    client.update_config("tieredStoreFileReservedTime", 0).await;
    client.wait_for_offset(TIMER_TOPIC, 0, end + MESSAGE_COUNT).await;
    println!("{MESSAGE_COUNT} relocations: {:?}", began.elapsed());
}
