//! The servers of one measurement, with a disk for each broker.

use std::fs;
use std::path::Path;

use compat_tests::harness::disk::Disk;
use test_support::block_on;

use super::floor::FloorNode;
use super::loads::{Contender, Load, QUEUES_PER_TOPIC};
use super::rocketmq::RocketMq;
use super::{Error, Options};
use crate::kafka::server::Kafka;

/// Brokers begin to reject sends at 90 %.
const MAX_DISK_PERCENT: u64 = 88;

/// Dropping this kills the servers, and then unmounts the disks.
pub(super) struct Deployment {
    nodes: Nodes,
    pub(super) disks: Vec<Disk>,
    /// The address that the client gets.
    pub(super) address: String,
    /// The processes whose CPU time counts.
    pub(super) pids: Vec<u32>,
}

enum Nodes {
    RocketMq(Box<RocketMq>),
    Kafka(Vec<Kafka>),
    Floor(Vec<FloorNode>),
}

impl Deployment {
    pub(super) fn start(load: &Load, server: Contender, options: &Options, work: &Path) -> Result<Deployment, Error> {
        let mut disks = Vec::new();
        for mount in (0..load.brokers()).map(|number| work.join(format!("disk-{number}"))) {
            fs::create_dir_all(&mount)?;
            disks.push(Disk::mount_direct(&mount, u64::from(options.disk_gib.get()) << 30)?);
        }
        let mut nodes = match server {
            Contender::Java | Contender::Baseline | Contender::FerroMq => {
                Nodes::RocketMq(Box::new(block_on(RocketMq::start(load, server, options, &disks))?))
            }
            Contender::Kafka => Nodes::Kafka(start_kafka(&disks, "")?),
            Contender::KafkaFsync => Nodes::Kafka(start_kafka(&disks, "log.flush.interval.messages=1")?),
            Contender::Floor => Nodes::Floor(FloorNode::start_group(load.durability, &disks)?),
        };
        let (address, pids) = match &mut nodes {
            Nodes::RocketMq(servers) => (servers.address.to_string(), servers.pids()),
            Nodes::Kafka(nodes) => (nodes[0].address().to_owned(), nodes.iter().map(Kafka::pid).collect()),
            Nodes::Floor(nodes) => {
                (nodes[0].address.to_string(), nodes.iter().map(|node| node.process.pid()).collect())
            }
        };
        Ok(Deployment { nodes, disks, address, pids })
    }

    /// Whether a RocketMQ master has dropped a replica, and so does less work for a send.
    pub(super) fn is_degraded(&self) -> bool {
        matches!(&self.nodes, Nodes::RocketMq(servers) if block_on(servers.is_degraded()))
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

fn start_kafka(disks: &[Disk], keys: &str) -> Result<Vec<Kafka>, Error> {
    let homes: Vec<_> = disks.iter().map(|disk| disk.path().join("kafka")).collect();
    let replication = format!("default.replication.factor={}\nmin.insync.replicas=2", disks.len());
    Kafka::start_cluster(&homes, &format!("num.partitions={QUEUES_PER_TOPIC}\n{replication}\n{keys}"))
}
