//! Lite topics through gRPC in a replica group of two brokers with 1 GiB each. Each gets a message; the master is killed
//! when a wildcard group has consumed half of them.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use ::grpc::proto::{self, Code};
use compat_tests::harness::{Broker, BrokerOptions, Controller, Namesrv, ProxyOptions, ServerKind, until};
use futures_util::{StreamExt, TryStreamExt, stream};
use grpc_client::Client;
use test_cluster::sdk::{self, resource};

use super::Error;
use super::lite::{GROUP, PARENT, create_parent_and_group};
use crate::figures::Usage;
use crate::servers::scratch;

const BROKER_NAME: &str = "scale";
const MAX_SENDS_IN_FLIGHT: usize = 128;
const CONCURRENT_RECEIVES: usize = 8;
const LONG_POLLING: Duration = Duration::from_secs(5);
/// A subscription expires unless it is repeated.
const SUBSCRIPTION_INTERVAL: Duration = Duration::from_secs(20);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn run(topics: usize) -> Result<(), Error> {
    let root = scratch().join("scale");
    let _ = fs::remove_dir_all(&root);
    let (namesrv, controller) = (Namesrv::start(), Controller::start(ServerKind::FerroMq, &[]));
    let [(mut first, first_grpc), (second, second_grpc)] = ["first", "second"].map(|name| {
        let proxy = ProxyOptions::new();
        let options = BrokerOptions::new(BROKER_NAME).store(&root.join(name)).enable_proxy(&proxy).settings(&[
            ("enableLmq", "true"),
            ("enableMultiDispatch", "true"),
            ("mappedFileSizeCommitLog", "1073741824"),
            ("diskMaxUsedSpaceRatio", "95"),
            ("enableControllerMode", "true"),
            ("controllerAddr", &controller.address()),
            ("allAckInSyncStateSet", "true"),
        ]);
        (Broker::start(&options.ulimit("-d 1048576"), &[&namesrv]), proxy.grpc())
    });
    until("two replicas in sync", || controller.replicas(BROKER_NAME).is_some_and(|group| group.in_sync.len() == 2));
    create_parent_and_group(&first)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut deliveries = vec![0_u8; topics];
    let rate = |start: Instant, messages: usize| messages as f64 / start.elapsed().as_secs_f64();
    let mebibytes = |broker: &Broker| Usage::of(broker.pid()).anonymous / 1024.0;
    println!("\n| {topics} lite topics through gRPC | |\n| --- | ---: |");

    let (client, start) = (runtime.block_on(connect(&first_grpc))?, Instant::now());
    let sends = stream::iter(0..topics).map(|number| send(&client, number));
    runtime.block_on(sends.buffer_unordered(MAX_SENDS_IN_FLIGHT).try_collect::<()>())?;
    println!("| sends a second | {:.0} |", rate(start, topics));
    let start = Instant::now();
    runtime.block_on(consume(&client, topics / 2, &mut deliveries))?;
    println!("| messages received and acknowledged a second | {:.0} |", rate(start, topics / 2));
    println!("| MiB of master; replica | {:.0}; {:.0} |", mebibytes(&first), mebibytes(&second));

    first.kill();
    let start = Instant::now();
    let client = runtime.block_on(connect(&second_grpc))?;
    runtime.block_on(consume(&client, 1, &mut deliveries))?;
    println!("| seconds from `kill -9` to the next message | {:.1} |", start.elapsed().as_secs_f64());
    let left = deliveries.iter().filter(|count| **count == 0).count();
    runtime.block_on(consume(&client, left, &mut deliveries))?;
    let [lost, repeated] = [0..1, 2..u8::MAX].map(|range| deliveries.iter().filter(|it| range.contains(*it)).count());
    println!("| messages missing; repeated | {lost}; {repeated} |");
    println!("| MiB of the new master | {:.0} |", mebibytes(&second));
    drop((first, second));
    Ok(fs::remove_dir_all(root)?)
}

fn check(status: Option<proto::Status>) -> Result<(), Error> {
    match status.unwrap_or_default() {
        status if status.code() == Code::Ok => Ok(()),
        status => Err(format!("{status:?}").into()),
    }
}

/// Waits until the broker takes the group's subscription.
async fn connect(address: &str) -> Result<Client, Error> {
    let (client, start) = (Client::connect(address.parse()?).await?.with_id("bench"), Instant::now());
    while let Err(error) = subscribe(&client).await {
        if start.elapsed() > FAILOVER_TIMEOUT {
            return Err(error);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(client)
}

async fn subscribe(client: &Client) -> Result<(), Error> {
    let (topic, group, action) = (resource(PARENT), resource(GROUP), proto::LiteSubscriptionAction::CompleteAdd.into());
    let request = proto::SyncLiteSubscriptionRequest { action, topic, group, ..Default::default() };
    check(client.unary::<proto::SyncLiteSubscriptionResponse>("SyncLiteSubscription", &request).await?.status)
}

async fn send(client: &Client, number: usize) -> Result<(), Error> {
    let message = sdk::message_with(PARENT, &"x".repeat(128), |properties| {
        properties.message_id = format!("{number:032X}");
        properties.message_type = proto::MessageType::Lite.into();
        properties.lite_topic = Some(number.to_string());
        properties.born_timestamp = Some(SystemTime::now().into());
    });
    check(sdk::try_send(client, message).await.status)
}

/// Receives and acknowledges at least so many messages, and counts them by lite topic.
async fn consume(client: &Client, mut left: usize, deliveries: &mut [u8]) -> Result<(), Error> {
    let (mut subscribed, mut progress) = (Instant::now(), Instant::now());
    while left > 0 {
        if subscribed.elapsed() > SUBSCRIPTION_INTERVAL {
            subscribe(client).await?;
            subscribed = Instant::now();
        }
        let batches = (0..CONCURRENT_RECEIVES.min(left.div_ceil(32))).map(|_| consume_batch(client));
        for number in futures_util::future::try_join_all(batches).await?.into_iter().flatten() {
            *deliveries.get_mut(number).ok_or("an unknown lite topic")? += 1;
            (left, progress) = (left.saturating_sub(1), Instant::now());
        }
        if progress.elapsed() > FAILOVER_TIMEOUT {
            return Err(format!("{left} messages do not arrive").into());
        }
    }
    Ok(())
}

/// Returns the numbers of the lite topics.
async fn consume_batch(client: &Client) -> Result<Vec<usize>, Error> {
    let mut request = sdk::receive_request(BROKER_NAME, GROUP, PARENT);
    request.long_polling_timeout = LONG_POLLING.try_into().ok();
    let (code, messages) = sdk::receive(client, &request).await;
    if !matches!(code, Code::Ok | Code::MessageNotFound) {
        return Err(format!("the receive failed with {code:?}").into());
    }
    let (mut entries, mut numbers) = (Vec::new(), Vec::new());
    for message in messages {
        let proto::SystemProperties { message_id, receipt_handle, lite_topic, .. } =
            message.system_properties.unwrap_or_default();
        numbers.push(lite_topic.as_deref().unwrap_or_default().parse()?);
        let receipt_handle = receipt_handle.unwrap_or_default();
        entries.push(proto::AckMessageEntry { message_id, receipt_handle, lite_topic });
    }
    if !entries.is_empty() {
        let request = proto::AckMessageRequest { group: resource(GROUP), topic: resource(PARENT), entries };
        check(client.unary::<proto::AckMessageResponse>("AckMessage", &request).await?.status)?;
    }
    Ok(numbers)
}
