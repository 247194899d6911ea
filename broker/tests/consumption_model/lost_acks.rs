//! Renewal after a recovery, over more time than the model's own limit. A lost ack looks like one that was never sent.

use remoting::ResponseCode;
use test_cluster::requests::pop;

use crate::common::TestClient;
use crate::driver::Server;
use crate::operation::{Settings, Stop, Topology};
use crate::regressions::{ASYNC, GROUP};

#[test]
fn a_lost_ack_blocks_an_ordered_queue_for_five_minutes() {
    let _clock = crate::runner::CLOCK.lock();
    for (settings, stop, expected) in
        [(ASYNC, Stop::Graceful, vec![]), (ASYNC, Stop::Crash, vec![5]), (GROUP, Stop::Crash, vec![5])]
    {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        assert_eq!(runtime.block_on(redeliveries(settings, stop)), expected, "{:?} {stop:?}", settings.topology);
    }
}

/// Returns the minutes after a stop in which an owner that stays a member gets its message again.
async fn redeliveries(settings: Settings, stop: Stop) -> Vec<u32> {
    let request = pop("G", "T", 0).field("order", true).field("autoRenewClientId", "owner");
    let mut server = Server::start(settings).await;
    let client = TestClient::connect(server.addr()).await;
    client.create_topic("T", 1).await;
    client.create_group("G").await;
    client.send("T", 0, "", "m").await;
    client.heartbeat("owner", "G", &["T"]).await;
    client.ok(request.clone()).await;
    server.advance(10_000);
    match settings.topology {
        Topology::SingleBroker | Topology::PollingSlave => server.restart(stop, 1000).await,
        Topology::ReplicaGroup => server.stop_master(stop).await.unwrap(),
    }
    let (client, mut minutes) = (TestClient::connect(server.addr()).await, Vec::new());
    for minute in 1..=12 {
        client.heartbeat("owner", "G", &["T"]).await;
        server.advance(61_000);
        match ResponseCode(client.call(request.clone()).await.code) {
            ResponseCode::SUCCESS => minutes.push(minute),
            code => assert_eq!(code, ResponseCode::POLLING_TIMEOUT),
        }
    }
    server.stop().await;
    minutes
}
