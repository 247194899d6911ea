//! The servers of one measurement, with a disk for each broker.

use std::fs;
use std::path::{Path, PathBuf};

use compat_tests::harness::disk::Disk;
use test_support::block_on;

use super::floor::FloorNode;
use super::loads::{Contender, Load, QUEUES_PER_TOPIC};
use super::options::ServerOptions;
use super::rocketmq::RocketMq;
use super::{Error, Options};
use crate::kafka::server::Kafka;

/// Brokers begin to reject sends at 90 %.
const MAX_DISK_PERCENT: u64 = 88;

/// Dropping this kills the servers, and then unmounts the disks.
pub(super) struct Deployment {
    pub(super) nodes: Nodes,
    pub(super) disks: Vec<Disk>,
    /// The processes whose CPU time counts.
    pub(super) pids: Vec<u32>,
}

impl Deployment {
    pub(super) fn start(load: &Load, server: Contender, options: &Options, work: &Path) -> Result<Deployment, Error> {
        let mut disks = Vec::new();
        for mount in (0..load.brokers()).map(|number| work.join(format!("disk-{number}"))) {
            fs::create_dir_all(&mount)?;
            disks.push(Disk::mount_direct(&mount, u64::from(options.disk_gib.get()) << 30)?);
        }
        let homes = Vec::from_iter(disks.iter().map(|disk| disk.path().to_owned()));
        let mut nodes = Nodes::start(load, server, &options.servers, &homes)?;
        if let Nodes::RocketMq(servers) = &mut nodes {
            block_on(servers.preload(load, options.duration, &disks[0]))?;
        }
        Ok(Deployment { pids: nodes.pids(), nodes, disks })
    }

    /// Fails if a disk is so full that it may have limited the server.
    pub(super) fn check_free_space(&self) -> Result<(), Error> {
        for disk in &self.disks {
            let stat = rustix::fs::statvfs(disk.path())?;
            if (stat.f_blocks - stat.f_bavail) * 100 > stat.f_blocks * MAX_DISK_PERCENT {
                return Err("a broker's disk is nearly full; raise --disk-gib".into());
            }
        }
        Ok(())
    }
}

/// Dropping this kills the servers.
pub(crate) enum Nodes {
    RocketMq(Box<RocketMq>),
    Kafka(Vec<Kafka>),
    Floor(Vec<FloorNode>),
}

impl Nodes {
    /// Starts a broker with its files in each of `homes`.
    pub(crate) fn start(
        load: &Load,
        server: Contender,
        options: &ServerOptions,
        homes: &[PathBuf],
    ) -> Result<Nodes, Error> {
        Ok(match server {
            Contender::Java | Contender::Baseline | Contender::FerroMq => {
                Nodes::RocketMq(Box::new(block_on(RocketMq::start(load, server, options, homes))?))
            }
            Contender::Kafka => Nodes::Kafka(start_kafka(homes, "")?),
            Contender::KafkaFsync => Nodes::Kafka(start_kafka(homes, "log.flush.interval.messages=1")?),
            Contender::Floor => Nodes::Floor(FloorNode::start_group(load, homes)?),
        })
    }

    /// Returns the address that a client gets.
    pub(crate) fn address(&self) -> String {
        match self {
            Nodes::RocketMq(servers) => servers.address.to_string(),
            Nodes::Kafka(nodes) => nodes[0].address().to_owned(),
            Nodes::Floor(nodes) => nodes[0].address.to_string(),
        }
    }

    /// Returns the processes whose CPU time counts. The first is the master, or Kafka's node at [`Nodes::address`].
    pub(crate) fn pids(&mut self) -> Vec<u32> {
        match self {
            Nodes::RocketMq(servers) => block_on(servers.pids()),
            Nodes::Kafka(nodes) => nodes.iter().map(Kafka::pid).collect(),
            Nodes::Floor(nodes) => nodes.iter().map(|node| node.process.pid()).collect(),
        }
    }

    /// Whether a RocketMQ master has dropped a replica, and so does less work for a send.
    pub(crate) fn is_degraded(&self) -> bool {
        matches!(self, Nodes::RocketMq(servers) if block_on(servers.is_degraded()))
    }
}

fn start_kafka(homes: &[PathBuf], keys: &str) -> Result<Vec<Kafka>, Error> {
    let homes: Vec<_> = homes.iter().map(|home| home.join("kafka")).collect();
    let replication = format!("default.replication.factor={}\nmin.insync.replicas=2", homes.len());
    Kafka::start_cluster(&homes, &format!("num.partitions={QUEUES_PER_TOPIC}\n{replication}\n{keys}"))
}
