//! The part of the training for profile-guided optimization that resembles `steady`, but needs neither root nor a JDK.

use std::net::SocketAddr;

use test_cluster::{Cluster, requests};

use crate::suite::{get, load_at};

type Error = Box<dyn std::error::Error>;

const TOPIC: &str = "Training";
const GROUPS: [&str; 2] = ["bench_consumers", "grpc"];

/// Runs moderate rates on one broker and on three durable replicas, directly and through `mqproxy`.
pub(crate) async fn run() -> Result<(), Error> {
    let durable = Cluster::replica_group().keys("flushDiskType=SYNC_FLUSH\nenabledAppendPropCRC=true");
    for builder in [Cluster::builder(), durable] {
        let mut cluster = builder.proxies(1).start().await;
        cluster.create_topic(requests::create_topic(TOPIC, 4).field("attributes", "+message.type=NORMAL"), [0]).await;
        let master = cluster.master_client().await;
        for group in GROUPS {
            master.create_group(group).await;
        }
        let proxy = cluster.proxy(0);
        for address in [master.addr(), proxy.addr()] {
            load(address, "--secs 5 end-to-end")?;
            load(address, "--secs 2 send --keys --size 1024 --window 1")?;
        }
        load(proxy.grpc_addr(), "--secs 2 grpc send --window 1")?;
        load(proxy.grpc_addr(), "--secs 2 grpc receive --group grpc")?;
        // A program writes its profile when it exits.
        cluster.stop().await;
    }
    Ok(())
}

fn load(address: SocketAddr, arguments: &str) -> Result<(), Error> {
    let words = Vec::from_iter(["--topic", TOPIC].into_iter().chain(arguments.split(' ')));
    let messages = get(&load_at(&address.to_string(), std::process::id(), &words)?, "messages");
    eprintln!("{arguments}: {messages} messages");
    if messages > 0.0 { Ok(()) } else { Err(format!("{arguments}: no message has passed {address}").into()) }
}
