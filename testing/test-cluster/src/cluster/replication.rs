//! Masters, in-sync replicas and failovers.

use std::collections::BTreeSet;

use remoting::body::fastjson;
use remoting::body::replicas_info::{BrokerReplicasInfo, ReplicasInfo};
use remoting::{Command, RequestCode};
use store::record::MessageId;

use super::builder::HEARTBEAT_INTERVAL;
use super::{CLUSTER_NAME, Cluster, broker_name};
use crate::TestClient;
use crate::requests::{message, request};
use crate::responses::json;

/// How a master loses its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGTERM.
    Stop,
    /// The request of `mqadmin electMaster`.
    Elect,
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Freeze,
}

impl Fault {
    /// All faults.
    pub const ALL: [Fault; 4] = [Fault::Stop, Fault::Elect, Fault::Kill, Fault::Freeze];
    /// The faults in which the master hands over.
    pub const PLANNED: [Fault; 2] = [Fault::Stop, Fault::Elect];
}

/// The masters before and after an election.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// The broker that was the master.
    pub old: usize,
    /// Its successor.
    pub new: usize,
}

/// Shorthands for a cluster with one replica group.
impl Cluster {
    /// See [`Cluster::replicas_info_of`].
    pub async fn replicas_info(&self) -> Option<ReplicasInfo> {
        self.replicas_info_of(self.only_group()).await
    }

    /// See [`Cluster::current_master_of`].
    pub async fn current_master(&self) -> Option<usize> {
        self.current_master_of(self.only_group()).await
    }

    /// Waits for a master.
    pub async fn master(&self) -> usize {
        self.master_of(self.only_group()).await
    }

    /// Waits for a master, and returns a client with a new connection to it.
    pub async fn master_client(&self) -> TestClient {
        self.client(self.master().await)
    }

    /// See [`Cluster::in_sync_of`].
    pub async fn in_sync(&self) -> BTreeSet<usize> {
        self.in_sync_of(self.only_group()).await
    }

    /// See [`Cluster::wait_until_group_in_sync`].
    pub async fn wait_until_all_in_sync(&self) -> usize {
        self.wait_until_group_in_sync(self.only_group()).await
    }

    /// See [`Cluster::fail_over_group`].
    pub async fn fail_over(&mut self, fault: Fault) -> Failover {
        self.fail_over_group(self.only_group(), fault).await
    }

    fn only_group(&self) -> usize {
        assert_eq!(self.groups().len(), 1, "the cluster has several replica groups: name one");
        0
    }
}

/// Masters and in-sync replicas.
impl Cluster {
    /// Returns the leading controller's view of a group, as `mqadmin getSyncStateSet` shows it.
    pub async fn replicas_info_of(&self, group: usize) -> Option<ReplicasInfo> {
        let name = broker_name(group);
        let request = Command::request(RequestCode::CONTROLLER_GET_SYNC_STATE_DATA).body(format!("[{name:?}]"));
        let leader = TestClient::new(self.controllers[self.current_leader().await?].addr());
        let response = leader.try_call(request).await.ok().filter(|response| response.code == 0)?;
        fastjson::from_slice::<BrokerReplicasInfo>(&response.body).unwrap().replicas_info_table.remove(&name)
    }

    /// Returns the running broker that the name server, and the controllers if any, have as the master of a group.
    pub async fn current_master_of(&self, group: usize) -> Option<usize> {
        let routed = self.routed_master(group).await?;
        let is_elected = self.controllers.is_empty() || self.replicas_info_of(group).await?.master_address? == routed;
        self.broker_at(&routed).filter(|broker| is_elected && self.brokers[*broker].is_running())
    }

    async fn routed_master(&self, group: usize) -> Option<String> {
        // Java 4.x lacks the request for one replica group.
        let (code, pointer) = match self.name_server.is_java() {
            true => (RequestCode::GET_BROKER_CLUSTER_INFO, format!("/brokerAddrTable/{}", broker_name(group))),
            false => (RequestCode::GET_BROKER_MEMBER_GROUP, "/brokerMemberGroup".to_owned()),
        };
        let fields = [("clusterName", CLUSTER_NAME), ("brokerName", &broker_name(group))];
        let response = self.name_server_client().try_call(request(code, &fields)).await.ok()?;
        json(&response).pointer(&pointer)?["brokerAddrs"]["0"].as_str().map(str::to_owned)
    }

    /// Waits until a group has a master.
    pub async fn master_of(&self, group: usize) -> usize {
        self.wait("a master", async || self.current_master_of(group).await).await
    }

    /// Returns the live brokers in a group's SyncStateSet at the controllers.
    pub async fn in_sync_of(&self, group: usize) -> BTreeSet<usize> {
        let replicas = self.replicas_info_of(group).await.unwrap_or_default().in_sync_replicas;
        let live = replicas.iter().filter(|replica| replica.alive);
        live.filter_map(|replica| self.broker_at(&replica.broker_address)).collect()
    }

    /// Waits until the live in-sync replicas of a group are exactly `brokers`, and the master replicates to them.
    /// Returns the master.
    pub async fn wait_until_in_sync(&self, brokers: &[usize]) -> usize {
        let (group, expected) = (self.group_of(brokers[0]), BTreeSet::from_iter(brokers.iter().copied()));
        if self.controllers.is_empty() && brokers.iter().any(|broker| self.brokers[*broker].is_java()) {
            return self.replicate_probe(group, brokers).await;
        }
        let master = async || {
            let master = self.current_master_of(group).await?;
            let is_in_sync = self.controllers.is_empty() || self.in_sync_of(group).await == expected;
            (is_in_sync && self.client(master).in_sync_connections().await? + 1 >= expected.len()).then_some(master)
        };
        self.wait(&format!("the in-sync set {expected:?}"), master).await
    }

    /// Sends a message to the topic with the group's name, waits until `brokers` have it, and returns the master. Java 4.x
    /// has no request for the state of replication.
    async fn replicate_probe(&self, group: usize, brokers: &[usize]) -> usize {
        let master = self.master_of(group).await;
        let log_end = async |broker| {
            let status = self.client(broker).try_call(Command::request(RequestCode::GET_BROKER_RUNTIME_INFO)).await;
            let status = status.ok().filter(|status| status.code == 0)?;
            json(&status)["table"]["commitLogMaxOffset"].as_str()?.parse::<u64>().ok()
        };
        let probe = message(&broker_name(group), 0, "WAIT=false", "probe");
        let send = async || MessageId::parse(self.client(master).try_call(probe.clone()).await.ok()?.get("msgId")?);
        let offset = self.wait("a master that accepts writes", send).await.phys_offset;
        for broker in brokers {
            self.wait("the probe's replication", async || log_end(*broker).await.filter(|end| *end > offset)).await;
        }
        master
    }

    /// Waits until the brokers of a group that are neither stopped nor frozen are in sync. Returns the master.
    pub async fn wait_until_group_in_sync(&self, group: usize) -> usize {
        let running: Vec<_> = self.members(group).filter(|broker| self.brokers[*broker].is_running()).collect();
        self.wait_until_in_sync(&running).await
    }
}

/// Elections, which need controllers.
impl Cluster {
    /// Sends the request of `mqadmin electMaster`, and returns its response.
    pub async fn request_election(&self, broker: usize) -> Command {
        self.controller_client().await.call(self.election_request(broker).await).await
    }

    /// Builds the request of `mqadmin electMaster`.
    pub async fn election_request(&self, broker: usize) -> Command {
        let group = self.group_of(broker);
        let info = self.wait("the group at the controller", async || self.replicas_info_of(group).await).await;
        let replicas = info.in_sync_replicas.iter().chain(&info.not_in_sync_replicas);
        let at_address = replicas.filter(|replica| self.broker_at(&replica.broker_address) == Some(broker));
        Command::request(RequestCode::CONTROLLER_ELECT_MASTER)
            .field("clusterName", CLUSTER_NAME)
            .field("brokerName", broker_name(group))
            .field("brokerId", at_address.map(|replica| replica.broker_id).max().expect("a registered broker"))
            .field("designateElect", true)
    }

    /// Elects a broker, and waits until it is the master and the other running brokers of its group are in sync.
    pub async fn elect(&self, broker: usize) {
        // On a busy machine a handover may take too long.
        let is_final =
            |response: &Command| !response.remark.as_ref().is_some_and(|remark| remark.contains("Try again"));
        let response =
            self.wait("the handover", async || Some(self.request_election(broker).await).filter(is_final)).await;
        assert_eq!(response.code, 0, "{:?}", response.remark);
        assert_eq!(self.wait_until_group_in_sync(self.group_of(broker)).await, broker);
    }

    /// Applies a fault to a group's master, and waits until there is a new one and the running brokers are in sync.
    /// The old master stays stopped or frozen until [`Cluster::recover`].
    pub async fn fail_over_group(&mut self, group: usize, fault: Fault) -> Failover {
        assert!(!self.controllers.is_empty(), "a failover needs a controller");
        let old = self.master_of(group).await;
        match fault {
            Fault::Stop => self.brokers[old].stop().await,
            Fault::Kill => self.brokers[old].kill(),
            Fault::Elect => {
                let in_sync = self.in_sync_of(group).await;
                let mut successors = in_sync.range(old + 1..).chain(in_sync.range(..old));
                self.elect(*successors.next().expect("an in-sync replica")).await;
            }
            Fault::Freeze => {
                // Only this broker gets a short timeout, so that a busy machine causes no other election.
                self.client(old).update_config("controllerHeartBeatTimeoutMills", 1000).await;
                tokio::time::sleep(2 * HEARTBEAT_INTERVAL).await;
                self.brokers[old].freeze();
            }
        }
        let new = self.wait_until_group_in_sync(group).await;
        assert_ne!(new, old);
        Failover { old, new }
    }

    /// Starts or resumes a broker if it needs that, and waits until the running brokers of its group are in sync.
    pub async fn recover(&mut self, broker: usize) {
        if !self.brokers[broker].is_started() {
            self.brokers[broker].start().await;
        } else if !self.brokers[broker].is_running() {
            self.brokers[broker].resume();
            self.client(broker).update_config("controllerHeartBeatTimeoutMills", 10_000).await;
        }
        self.wait_until_group_in_sync(self.group_of(broker)).await;
    }
}
