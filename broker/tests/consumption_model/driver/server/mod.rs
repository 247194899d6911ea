//! The brokers with their clock, their files and their periodic work: everything that a client cannot do.

mod replicas;
mod slave;
mod tier;
mod truncation;

use std::fs::File;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use broker::parts::Parts;
use config::{BrokerRole, FlushDiskType, MetricsExporterType, ProxySetup, store_layout};
use store::Store;
use test_support::LIMIT;

use super::control_plane::ControlPlane;
use super::node::Node;
use super::{Metrics, Name, client_name, decode, locate};
use crate::common::{self, TestClient};
use crate::model::{ClientId, Extent, Message, QueueId};
use crate::operation::{
    Consumer, Group, Millis, PopArgs, Protocol, RENEWAL_LIMIT, RENEWED_INVISIBLE_TIME, Settings, Start, Stop, Topology,
};
use crate::violation::{Checked, Invariant};

const START_TIME: Millis = 1_700_000_000_000;
const TIMER_PRECISION: Millis = 100;
/// A timed-out message is retried this much later.
const REVIVE_DELAY: Millis = 300;
const LOG_FILE_SIZE: u64 = 256 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimerMode {
    Enabled,
    Disabled,
}

pub(crate) struct Server {
    /// The names for the next startup.
    pub broker: Name,
    pub cluster: Name,
    /// The next startup uses it.
    pub timer: TimerMode,
    settings: Settings,
    nodes: Vec<Node>,
    /// The index of the master in `nodes`, and its parts.
    master: usize,
    parts: Option<Arc<Parts>>,
    control_plane: Option<ControlPlane>,
    now: Millis,
    bucket: Option<tier::Bucket>,
    _manual_jobs: [workers::manual::PausedJob; 2],
}

impl Server {
    pub(crate) async fn start(settings: Settings) -> Server {
        let (broker, cluster) = (Name("bk", 1), Name("C", 1));
        let (brokers, control_plane) = match settings.topology {
            Topology::SingleBroker => (1, None),
            Topology::PollingSlave => (2, None),
            Topology::ReplicaGroup => (3, Some(ControlPlane::start().await)),
        };
        let nodes = (0..brokers).map(|_| Node::new()).collect();
        let bucket = settings.is_tiered.then(tier::Bucket::new);
        let mut server = Server {
            broker,
            cluster,
            timer: TimerMode::Enabled,
            settings,
            nodes,
            master: 0,
            parts: None,
            control_plane,
            now: START_TIME,
            bucket,
            _manual_jobs: ["transactions", "retry-transfer"].map(workers::manual::pause),
        };
        server.move_clock(0);
        for node in 0..brokers {
            server.open(node).await;
        }
        match settings.topology {
            Topology::SingleBroker | Topology::PollingSlave => server.parts = Some(server.nodes[0].parts().await),
            Topology::ReplicaGroup => server.await_master().await.unwrap(),
        }
        server
    }

    async fn open(&mut self, node: usize) {
        let is_slave = self.settings.topology == Topology::PollingSlave && node != self.master;
        let master = is_slave.then(|| self.addr().to_string());
        let node = &mut self.nodes[node];
        let setup = common::setup(node.dir(), |setup| {
            if let Some(control_plane) = &self.control_plane {
                control_plane.configure(setup);
            }
            self.bucket.iter().for_each(|bucket| bucket.configure(setup));
            let (broker, store) = (&mut setup.broker, &mut setup.store);
            (broker.broker_name, broker.broker_cluster_name) = (self.broker.to_string(), self.cluster.to_string());
            broker.enable_retry_topic_v2 = self.settings.retry_topic_v2;
            broker.init_pop_offset_by_check_msg_in_mem = self.settings.start != Start::Last;
            broker.enable_property_filter = true;
            broker.recall_message_enable = true;
            broker.subscription_expired_timeout = i64::from(i32::MAX);
            broker.channel_expired_timeout = i64::from(i32::MAX);
            broker.revive_interval = 10;
            broker.metrics_exporter_type = MetricsExporterType::Prometheus;
            broker.metrics_prom_exporter_host = "127.0.0.1".into();
            broker.metrics_prom_exporter_port = node.metrics_port().into();
            // The clock stands still, so a half message must be old enough for a check at once.
            broker.transaction_time_out = -1;
            broker.transaction_check_max = i32::MAX;
            store.flush_disk_type = if self.settings.sync_flush { FlushDiskType::Sync } else { FlushDiskType::Async };
            if is_slave {
                (broker.broker_id, store.broker_role) = (1, BrokerRole::Slave);
            }
            store.timer_wheel_enable = self.timer == TimerMode::Enabled;
            store.timer_precision_ms = TIMER_PRECISION as i32;
            store.mapped_file_size_commit_log = LOG_FILE_SIZE as i32;
            store.mapped_file_size_timer_log = 52 * 1024;
            store.mapped_file_size_consume_queue = 6000;
            (store.compaction_mapped_file_size, store.compaction_cq_mapped_file_size) = (1 << 16, 46_000);
            store.clean_resource_interval = 1000;
            // The model lets unread messages expire.
            config::Config::set(store, "fileReservedTime", "72").unwrap();
            store.delete_commit_log_files_interval = 0;
            store.delete_consume_queue_files_interval = 0;
        });
        let proxy = (self.settings.protocol == Protocol::Grpc).then(|| {
            let mut setup = ProxySetup::default();
            let proxy = &mut setup.proxy;
            (proxy.grpc_server_port, proxy.remoting_listen_port) = (0, 0);
            proxy.enable_topic_message_type_check = false;
            proxy.min_invisible_time_mills_for_recv = 0;
            proxy.default_invisible_time_mills = RENEWED_INVISIBLE_TIME;
            proxy.renew_max_time_millis = RENEWAL_LIMIT;
            proxy.grpc_client_consumer_min_long_polling_timeout_millis = 0;
            proxy.grpc_client_consumer_max_long_polling_timeout_millis = i64::from(i32::MAX);
            setup
        });
        node.start(setup, proxy).await;
        if let Some(master) = master {
            node.parts().await.slave.found_master(&master, None).await;
        }
    }

    pub(crate) async fn stop(mut self) {
        self.parts = None;
        // The master is the last, so that it has no successor to wait for.
        self.nodes.rotate_left(self.master + 1);
        for node in self.nodes.iter_mut().filter(|node| node.addr().is_some()) {
            node.stop(Stop::Graceful).await;
        }
        if let Some(control_plane) = self.control_plane {
            control_plane.stop().await;
        }
    }

    /// Restarts a single broker.
    pub(crate) async fn restart(&mut self, stop: Stop, downtime: Millis) {
        self.parts = None;
        self.nodes[0].stop(stop).await;
        self.move_clock(downtime);
        self.open(0).await;
        self.parts = Some(self.nodes[0].parts().await);
    }

    fn parts(&self) -> &Parts {
        self.parts.as_ref().unwrap()
    }

    fn store(&self) -> &Store {
        &self.parts().store
    }

    /// The address of the master.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.nodes[self.master].addr().unwrap()
    }

    pub(crate) fn now(&self) -> Millis {
        self.now
    }

    /// Runs the flushes that are due on the way, and moves the clock.
    pub(crate) fn advance(&mut self, by: Millis) {
        self.parts().popper.settle(self.now + by, false);
        self.move_clock(by);
    }

    pub(crate) fn move_clock(&mut self, by: Millis) {
        self.now += by;
        store::clock::manual::set(self.now);
    }

    /// Waits for the retries that are due. Messages that timed out before the returned time are in their retry topics.
    pub(crate) async fn await_retries(&self) -> Millis {
        let due = self.now - self.now % TIMER_PRECISION - REVIVE_DELAY;
        poll("retries", || self.parts().popper.revived() >= due).await;
        self.await_dispatch().await;
        due
    }

    /// A send is acknowledged before its message is in the consume queue.
    pub(crate) async fn await_dispatch(&self) {
        let end = self.store().wrote().get();
        self.store().catch_up();
        poll("the dispatch", || self.store().dispatched() >= end).await;
    }

    /// Reads the messages of a queue behind those that the model knows, without side effects on the group.
    pub(crate) fn messages(&self, by: Consumer, queue: QueueId, from: i64) -> Checked<Vec<Message>> {
        let (topic, id) = locate(self.settings, by, queue);
        let queue = self.store().queue(&topic, id);
        let end = queue.as_ref().map_or(0, |queue| queue.max_offset());
        Invariant::NoLoss.require(end >= from, || format!("{topic}:{id} ends at {end}, not at {from}"))?;
        let Some(queue) = queue else { return Ok(Vec::new()) };
        let record = |offset| self.delivered(&queue, offset);
        Ok((from..end).flat_map(|offset| decode(&record(offset))).collect())
    }

    /// Returns a record as a response would have it.
    fn delivered(&self, queue: &store::Queue, offset: i64) -> Vec<u8> {
        let mut body = Vec::new();
        store::copy_record(&self.store().queue_record_now(queue, offset).unwrap(), &mut body);
        body
    }

    pub(crate) fn is_waiting(&self, PopArgs { by: (group, topic), queue, .. }: PopArgs) -> bool {
        self.parts().popper.waiting(&format!("{topic:?}"), &format!("{group:?}"), queue.unwrap_or(-1)) > 0
    }

    pub(crate) fn is_member(&self, group: Group, client: ClientId) -> bool {
        self.parts().clients.consumers.has_member(&format!("{group:?}"), &client_name(group, client))
    }

    pub(crate) async fn await_departure(&self, group: Group, client: ClientId) {
        poll("a departure", || !self.is_member(group, client)).await;
    }

    pub(crate) fn save_offsets(&self) {
        // A save fails if the disk is slow.
        self.store().sync_all().unwrap();
        self.parts().tables.offsets.persist().unwrap();
    }

    pub(crate) fn save_order(&self) {
        self.parts().popper.save_order();
    }

    pub(crate) async fn metrics(&self) -> Metrics {
        Metrics::scrape(self.nodes[self.master].metrics_port()).await
    }

    /// Checks that the manual names every entry of the master's store, and that the table of files has every table.
    pub(crate) fn check_layout(&self) -> Checked {
        let page = include_str!("../../../../../docs/internals/store-format.md");
        let documented: Vec<_> = page.split("```").nth(1).unwrap().split([' ', '\n', '/']).collect();
        let root = self.nodes[self.master].dir();
        for entry in [root.to_owned(), root.join("config")].into_iter().flat_map(|dir| dir.read_dir().unwrap()) {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let suffixes = [".tmp", ".bak", ".copy", "-confirmed", "-tables"];
            let name = suffixes.into_iter().fold(&*name, |name, suffix| name.trim_end_matches(suffix));
            let is_listed = !name.ends_with(".json") || store_layout::ALL.iter().any(|file| file.name() == name);
            Invariant::Metadata.require(documented.contains(&name) && is_listed, || format!("no layout has {name}"))?;
        }
        Ok(())
    }

    fn last_log_file(&self) -> u64 {
        self.store().log_range().end / LOG_FILE_SIZE * LOG_FILE_SIZE
    }

    pub(crate) async fn roll_log(&self) {
        let peer = TestClient::connect(self.addr()).await;
        let before = self.last_log_file();
        while self.last_log_file() == before {
            peer.send("Filler", 0, "", &"x".repeat(LOG_FILE_SIZE as usize / 4)).await;
        }
    }

    pub(crate) async fn expire_log(&self) {
        if self.store().log_range().start == self.last_log_file() {
            self.roll_log().await;
        }
        self.expire_log_before(self.last_log_file()).await;
    }

    /// Lets the master delete files of any age, and the replicas the same ones.
    pub(crate) async fn force_deletion(&self, extent: Extent) {
        self.roll_log().await;
        self.await_dispatch().await;
        self.await_replication().await;
        let (target, peer) = (self.last_log_file(), TestClient::connect(self.addr()).await);
        let cleaner = workers::manual::pause("store-clean");
        // With a share of the disk, any usage is above this threshold.
        peer.update_config("logicalDiskSpaceCleanForciblyThreshold", 0).await;
        peer.update_config("replicasPerDiskPartition", 2).await;
        peer.update_config("cleanFileForciblyEnable", true).await;
        poll("the forced deletion", || {
            workers::manual::run_once("store-clean");
            extent == Extent::Partial || self.store().log_range().start >= target
        })
        .await;
        peer.update_config("cleanFileForciblyEnable", false).await;
        drop(cleaner);
        self.expire_log_before(self.store().log_range().start).await;
    }

    /// Moves retries until none is left to move. Returns the new messages of `%RETRY%group`, with topic and offset.
    pub(crate) async fn transfer_retries(&self, group: Group) -> Vec<(String, (i64, Message))> {
        let before = self.pull_retry_offsets(group).end;
        poll("the transfer", || {
            let end = self.store().wrote().get();
            workers::manual::run_once("retry-transfer");
            self.store().wrote().get() == end
        })
        .await;
        self.await_dispatch().await;
        let read = |offset| {
            let queue = self.store().queue(&format!("%RETRY%{group:?}"), 0).unwrap();
            let record = self.delivered(&queue, offset);
            (common::records(&record)[0].property("RETRY_TOPIC").unwrap().to_owned(), (offset, decode(&record)[0]))
        };
        (before..self.pull_retry_offsets(group).end).map(read).collect()
    }

    pub(crate) fn pull_retry_offsets(&self, group: Group) -> Range<i64> {
        self.store().queue(&format!("%RETRY%{group:?}"), 0).map_or(0..0, |queue| queue.min_offset()..queue.max_offset())
    }

    async fn expire_log_before(&self, start: u64) {
        self.await_replication().await;
        // A replica may keep a file until its master has deleted it.
        for node in
            self.nodes.iter().cycle().skip(self.master).take(self.nodes.len()).filter(|node| node.addr().is_some())
        {
            expire_log(node, start).await;
        }
    }

    pub(crate) fn min_offset(&self, by: Consumer, queue: QueueId) -> i64 {
        let (topic, id) = locate(self.settings, by, queue);
        self.store().queue(&topic, id).map_or(0, |queue| queue.min_offset())
    }
}

/// Deletes the commit log files before `start`.
async fn expire_log(node: &Node, start: u64) {
    let parts = node.parts().await;
    let store = &parts.store;
    poll("the dispatch", || store.dispatched() >= start).await;
    store.sync_all().unwrap();
    for offset in (store.log_range().start..start).step_by(LOG_FILE_SIZE as usize) {
        let file = File::open(node.dir().join(format!("commitlog/{offset:020}"))).unwrap();
        file.set_modified(UNIX_EPOCH).unwrap();
    }
    store.delete_expired_files();
    let is_trimmed = |queue: &store::Queue| {
        let min = queue.local_min_offset();
        min == queue.max_offset() || queue.entry(min).is_some_and(|entry| entry.unit.phys as u64 >= start)
    };
    let queues: Vec<_> = store.topics().iter().flat_map(|topic| store.queues_of(topic)).collect();
    poll("expiry", || store.log_range().start == start && queues.iter().all(|queue| is_trimmed(queue))).await;
}

async fn poll(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
