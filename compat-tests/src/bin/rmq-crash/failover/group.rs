//! What name servers and controllers say of the group.

use std::collections::BTreeMap;
use std::time::Duration;

use compat_tests::harness::until;
use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::{Command, RequestCode};
use serde_json::Value;

use super::machine::{BROKER_NAME, controllers, namesrvs};
use crate::connection::Connection;

/// An answer that takes longer counts as none.
const PATIENCE: Duration = Duration::from_millis(500);

/// The master of the group, as the controllers know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// `host:port` of the master.
    pub master: String,
    /// The ids of the live members in sync, by `host:port`.
    pub in_sync: BTreeMap<String, i64>,
}

/// Asks the name servers for the master's address; `first` is asked first.
pub fn route(topic: &str, machines: usize, first: usize) -> Option<String> {
    let mut servers = namesrvs(machines);
    servers.rotate_left(first % machines);
    servers.iter().find_map(|server| {
        let request = Command::request(RequestCode::GET_ROUTEINFO_BY_TOPIC).field("topic", topic);
        let answer = ask(server, request)?;
        let route: TopicRouteData = fastjson::from_slice(&answer.body).ok()?;
        route.broker_datas.first()?.broker_addrs.get(&0).cloned()
    })
}

fn leader(machines: usize) -> Option<String> {
    controllers(machines).iter().find_map(|controller| {
        let answer = ask(controller, Command::request(RequestCode::CONTROLLER_GET_METADATA_INFO))?;
        answer.get("controllerLeaderAddress").filter(|leader| !leader.is_empty()).map(str::to_owned)
    })
}

/// Asks the leader of the controllers.
pub fn group(machines: usize) -> Option<Group> {
    let leader = leader(machines)?;
    let names = format!("[\"{BROKER_NAME}\"]").into_bytes();
    let answer = ask(&leader, Command::request(RequestCode::CONTROLLER_GET_SYNC_STATE_DATA).body(names))?;
    let body: Value = serde_json::from_slice(&answer.body).ok()?;
    let group = &body["replicasInfoTable"][BROKER_NAME];
    let members = group["inSyncReplicas"].as_array()?;
    let live = members.iter().filter(|member| member["alive"] == true);
    let in_sync =
        live.filter_map(|member| Some((member["brokerAddress"].as_str()?.to_owned(), member["brokerId"].as_i64()?)));
    Some(Group { master: group["masterAddress"].as_str()?.to_owned(), in_sync: in_sync.collect() })
}

/// Sends the request of `mqadmin electMaster` for a broker in sync.
///
/// # Panics
/// The controllers reject it.
pub fn elect(broker: &str, machines: usize) {
    let (leader, group) = leader(machines).zip(group(machines)).expect("the controllers respond");
    let request = Command::request(RequestCode::CONTROLLER_ELECT_MASTER)
        .field("clusterName", "DefaultCluster")
        .field("brokerName", BROKER_NAME)
        .field("brokerId", group.in_sync[broker])
        .field("designateElect", true);
    let answer = Connection::open(&leader).and_then(|mut leader| leader.call(request)).expect("the leader responds");
    assert_eq!(answer.code, 0, "the election failed: {:?}", answer.remark);
}

/// Builds the request that creates or updates a topic.
pub fn put_topic(topic: &str, queues: usize) -> Command {
    Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC)
        .field("topic", topic)
        .field("defaultTopic", "TBW102")
        .field("readQueueNums", queues)
        .field("writeQueueNums", queues)
        .field("perm", 6)
        .field("topicFilterType", "SINGLE_TAG")
        .field("topicSysFlag", 0)
        .field("order", false)
}

/// Creates a topic, and waits until a name server knows it.
///
/// # Panics
/// The master refuses it.
pub fn create_topic(topic: &str, queues: usize, master: &str, machines: usize) {
    let request = put_topic(topic, queues);
    let answer = Connection::open(master).and_then(|mut master| master.call(request)).expect("the master answers");
    assert_eq!(answer.code, 0, "the topic is not created: {:?}", answer.remark);
    until("the route of the topic", || route(topic, machines, 0).is_some());
}

fn ask(server: &str, request: Command) -> Option<Command> {
    Connection::open_within(server, PATIENCE).ok()?.call(request).ok().filter(|answer| answer.code == 0)
}
