//! FerroMQ's or Java's brokers and proxy for a load. The name server and the controller are always FerroMQ's.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::disk::{self, Disk};
use compat_tests::harness::{ServerKind, ports};
use serde_json::json;
use test_cluster::{Builder, CLUSTER_NAME, Cluster, Program, Server, requests};

use super::loads::{
    APPLICATION_USER, BACKLOG_TOPIC, BODY_BYTES, Consumption, Contender, Durability, Load, Protocol, QUEUES_PER_TOPIC,
    TOPIC, Variant,
};
use super::options::ServerOptions;
use super::{Error, maintenance};
use crate::servers::BROKER_JVM;
use crate::suite::load_at;

/// The first two lines restore defaults that the cluster builder changes. With the third, Java delays a send during a
/// stall instead of rejecting it.
const BROKER_KEYS: &str = "\
mappedFileSizeCommitLog=1073741824
osPageCacheBusyTimeOutMills=1000
waitTimeMillsInSendQueue=5000
diskMaxUsedSpaceRatio=95";
/// The keys that give both servers the behaviour of `docs/deploy-cluster.md`, and that the cluster builder does not set.
const GUIDE_KEYS: &str = "\
flushDiskType=SYNC_FLUSH
enabledAppendPropCRC=true
autoCreateTopicEnable=false
metricsExporterType=PROM";
const BACKLOG_FILE_BYTES: usize = 64 << 20;
/// A broker reads the last commit log files at startup, so these must come after the backlog.
const PADDING_FILES: usize = 3;
const PADDING_BODY_BYTES: usize = 1 << 20;
const PROXY_READY: &str = "startup successfully";

pub(crate) struct RocketMq {
    proxy: Option<Server>,
    cluster: Cluster,
    /// The name server's address for a remoting client, or the endpoint for a gRPC client.
    pub(super) address: SocketAddr,
}

impl RocketMq {
    pub(super) async fn start(
        load: &Load,
        server: Contender,
        options: &ServerOptions,
        homes: &[PathBuf],
    ) -> Result<RocketMq, Error> {
        let mut cluster = layout(load, options).without_starting_brokers().await;
        for (number, home) in homes.iter().enumerate() {
            select_program(cluster.broker(number), "mqbroker", server, options)?;
            cluster.broker(number).set_key("storePathRootDir", home.join("store").display());
        }
        let has_local_proxy =
            server == Contender::Java && load.protocol == Protocol::Grpc && load.variant != Variant::Proxy;
        let local_proxy = has_local_proxy.then(|| enable_local_proxy(&mut cluster, load));
        if server != Contender::Java && !options.settings.is_empty() {
            check_config(cluster.broker(0), &options.program(server, "mqbroker")?)?;
        }
        cluster.start_brokers().await;
        let mut address = match (local_proxy, load.protocol) {
            (Some(_), _) if cluster.master().await != 0 => {
                return Err("the broker with the proxy is not the master".into());
            }
            (Some(address), _) => {
                cluster.broker(0).process_mut().wait_for_output(PROXY_READY);
                address
            }
            (None, Protocol::Grpc) => cluster.addr(cluster.master().await),
            (None, Protocol::Remoting) => cluster.name_server_addr(),
        };
        create_metadata(&cluster, load).await;
        let proxy = (load.variant == Variant::Proxy).then(|| start_proxy(&mut cluster, server, options)).transpose()?;
        if let Some(proxy) = &proxy {
            address = if load.protocol == Protocol::Grpc { proxy.second_addr() } else { proxy.addr() };
        }
        Ok(RocketMq { proxy, cluster, address })
    }

    /// Stores the messages that a load of `duration` needs at its start.
    pub(super) async fn preload(&mut self, load: &Load, duration: Duration, disk: &Disk) -> Result<(), Error> {
        match load.variant {
            Variant::ColdBacklog => store_backlog(&mut self.cluster, load, duration, disk).await,
            Variant::Maintenance => {
                fill_topic(&mut self.cluster, BACKLOG_TOPIC, BODY_BYTES, maintenance::BURST_BYTES / BODY_BYTES).await
            }
            Variant::Plain | Variant::TlsAndAcls | Variant::Proxy => Ok(()),
        }
    }

    /// Returns the process ids of the master, its replicas and the proxy.
    pub(super) async fn pids(&mut self) -> Vec<u32> {
        let mut numbers = Vec::from_iter(self.cluster.all());
        numbers.swap(0, self.cluster.master().await);
        let brokers = numbers.into_iter().map(|number| self.cluster.broker(number).process().pid());
        brokers.chain(self.proxy.iter().map(|proxy| proxy.process().pid())).collect()
    }

    pub(super) async fn is_degraded(&self) -> bool {
        let brokers = self.cluster.all().len();
        brokers > 1 && self.cluster.in_sync().await.len() < brokers
    }
}

fn layout(load: &Load, options: &ServerOptions) -> Builder {
    let builder = match load.durability {
        Durability::ServerDefault => Cluster::builder().without_key("flushDiskType"),
        Durability::AsyncFlush => Cluster::builder().key("flushDiskType", "ASYNC_FLUSH"),
        Durability::SyncFlush => Cluster::builder().key("flushDiskType", "SYNC_FLUSH"),
        Durability::ThreeReplicas => Cluster::replica_group().keys(GUIDE_KEYS),
    };
    let builder = builder.without_test_tuning().keys(BROKER_KEYS);
    let builder = match load.variant {
        Variant::TlsAndAcls => builder.authentication().key("tls.enable", true),
        Variant::ColdBacklog => builder.key("mappedFileSizeCommitLog", BACKLOG_FILE_BYTES),
        Variant::Maintenance => builder.keys(maintenance::BROKER_KEYS),
        Variant::Plain | Variant::Proxy => builder,
    };
    options.settings.iter().fold(builder, |builder, (key, value)| builder.key(key, value))
}

fn select_program(node: &mut Server, name: &str, server: Contender, options: &ServerOptions) -> Result<(), Error> {
    if server == Contender::Java {
        node.set_implementation(ServerKind::Java.into());
        node.set_jvm_options(&BROKER_JVM);
    } else {
        node.set_program(Some(&options.program(server, name)?));
    }
    Ok(())
}

/// Without this check, a mistake in `--set` would appear only as a timeout of the cluster's startup.
fn check_config(broker: &Server, program: &Path) -> Result<(), Error> {
    broker.write_config_file();
    disk::run(Command::new(program).args(["--check", "-c"]).arg(broker.config_file()))
        .map_err(|error| format!("the broker rejects the settings:\n{error}").into())
}

async fn create_metadata(cluster: &Cluster, load: &Load) {
    create_topic(cluster, TOPIC).await;
    let master = cluster.master_client().await;
    for group in load.groups() {
        master.ok(requests::create_group(&group, "")).await;
        for queue in 0..QUEUES_PER_TOPIC as i32 {
            master.ok(requests::commit_offset(&group, TOPIC, queue, 0)).await;
        }
        if load.consumption == Consumption::SharedQueues {
            master.ok(requests::create_group(&group, r#","attributes":{"+consume.mode":"SHARED"}"#)).await;
        }
    }
    if load.variant == Variant::TlsAndAcls {
        master.create_user(APPLICATION_USER, &[(&format!("Topic:{TOPIC}"), "Pub,Sub"), ("Group:group*", "Sub")]).await;
    }
}

async fn create_topic(cluster: &Cluster, topic: &str) {
    let request = requests::create_topic(topic, QUEUES_PER_TOPIC as i32).field("attributes", "+message.type=NORMAL");
    cluster.create_topic(request, [0]).await;
}

/// Stores what the consumer reads in `duration`, and restarts the broker without it in the page cache.
async fn store_backlog(cluster: &mut Cluster, load: &Load, duration: Duration, disk: &Disk) -> Result<(), Error> {
    fill_topic(cluster, BACKLOG_TOPIC, BODY_BYTES, (load.backlog_rate() * duration.as_secs()) as usize).await?;
    fill_topic(cluster, "Padding", PADDING_BODY_BYTES, PADDING_FILES * BACKLOG_FILE_BYTES / PADDING_BODY_BYTES).await?;
    cluster.broker(0).stop().await;
    disk.remount()?;
    cluster.start_brokers().await;
    Ok(())
}

async fn fill_topic(cluster: &mut Cluster, topic: &str, size: usize, count: usize) -> Result<(), Error> {
    create_topic(cluster, topic).await;
    let arguments = format!(
        "--topic {topic} --queues {QUEUES_PER_TOPIC} --secs 3600 send --conns 1 --size {size} --requests {count}"
    );
    let (address, pid) = (cluster.addr(0).to_string(), cluster.broker(0).process().pid());
    load_at(&address, pid, &Vec::from_iter(arguments.split(' '))).map(drop)
}

/// Gives the first Java broker a proxy in local mode, and returns its address for gRPC clients.
fn enable_local_proxy(cluster: &mut Cluster, load: &Load) -> SocketAddr {
    let port = ports::broker_port();
    let mut keys =
        json!({"rocketMQClusterName": CLUSTER_NAME, "namesrvAddr": cluster.name_server_addr(), "grpcServerPort": port});
    if load.variant == Variant::TlsAndAcls {
        for (key, class) in [("authentication", "Authentication"), ("authorization", "Authorization")] {
            keys[format!("{key}Enabled")] = true.into();
            keys[format!("{key}MetadataProvider")] =
                format!("org.apache.rocketmq.proxy.auth.Proxy{class}MetadataProvider").into();
        }
    }
    cluster.broker(0).enable_proxy(keys);
    (Ipv4Addr::LOCALHOST, port).into()
}

fn start_proxy(cluster: &mut Cluster, server: Contender, options: &ServerOptions) -> Result<Server, Error> {
    let mut proxy = Server::on_loopback(Program::Proxy, cluster.name_server().home().with_file_name("proxy"));
    select_program(&mut proxy, "mqproxy", server, options)?;
    proxy.set_keys("proxyMode=cluster\nremotingAccessAddr=127.0.0.1");
    proxy.set_key("rocketMQClusterName", CLUSTER_NAME);
    proxy.set_key("namesrvAddr", cluster.name_server_addr());
    proxy.spawn();
    proxy.process_mut().wait_for_output(PROXY_READY);
    Ok(proxy)
}
