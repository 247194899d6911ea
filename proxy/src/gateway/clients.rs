//! Heartbeats and group membership. These requests name no broker, because all brokers have the proxy's address.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use auth::ACCESS_KEY;
use broker::limits::decode_body;
use broker::names;
use config::system_names::INNER_PRODUCER_GROUP;
use grpc::remote::Link;
use remoting::body::heartbeat::HeartbeatData;
use remoting::client::hold;
use remoting::{Command, Reply, ResponseCode};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::producer_groups::ProducerGroup;
use super::session::{Heartbeat, Session};
use super::{Failure, Gateway, TIMEOUT};

/// Clients send one heartbeat for each broker. Repetitions within this time are not forwarded.
const REPETITION_WINDOW: Duration = Duration::from_secs(1);
/// A slow broker delays the response by at most this, which is less than the client's timeout.
const MAX_BROADCAST_WAIT: Duration = Duration::from_secs(2);

impl Gateway {
    /// Registers a client with the brokers that may call it, and with those that list it.
    pub(super) async fn heartbeat(self: &Arc<Self>, session: &Session, request: Command) -> Result<Reply, Failure> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&request.body);
        let is_repeated = |last: &Heartbeat| last.hash == hash && last.time.elapsed() < REPETITION_WINDOW;
        if session.heartbeat.lock().as_ref().is_some_and(is_repeated) {
            return Ok(Reply::ok());
        }
        let (data, _memory) = decode_body::<HeartbeatData>(&request.body)
            .map_err(|error| Failure::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
        if data.without_sub {
            // The subscriptions select the brokers, and are authorized. This makes the client send them.
            return Ok(Reply::ok().field("IS_SUB_CHANGE", true));
        }
        let mut brokers = BTreeSet::new();
        let mut groups = HashMap::new();
        for consumer in &data.consumer_data_set {
            let mut of_group = BTreeSet::new();
            for topic in consumer.subscription_data_set.iter().map(|subscription| &subscription.topic) {
                let of_topic = self.brokers_of(topic).await;
                // Not every member has reached all brokers of the retry topic.
                if topic.starts_with(names::RETRY_PREFIX) {
                    brokers.extend(of_topic)
                } else {
                    of_group.extend(of_topic)
                }
            }
            brokers.extend(of_group.iter().cloned());
            groups.insert(consumer.group_name.clone(), Vec::from_iter(of_group));
        }
        let user = request.get(ACCESS_KEY);
        let names = data.producer_data_set.iter().map(|producer| &producer.group_name);
        let producer_group = |name: &String| ProducerGroup { user: user.map(str::to_owned), name: name.clone() };
        let producer_groups: HashSet<_> =
            names.filter(|name| *name != INNER_PRODUCER_GROUP).map(producer_group).collect();
        let consumer_bytes: usize = groups.iter().map(|(group, brokers)| group.len() + (brokers.len() + 2) * 64).sum();
        let held = hold(consumer_bytes + producer_groups.iter().map(ProducerGroup::size).sum::<usize>());
        if held.is_none() && !producer_groups.is_empty() {
            // No other member can stand for a producer that the table lacks.
            brokers.extend(self.cluster_brokers().await?);
        }
        let (groups, producer_groups) = if held.is_some() { (groups, producer_groups) } else { Default::default() };
        // A broker's notice of the new member must find the groups.
        let time = Instant::now();
        *session.heartbeat.lock() = Some(Heartbeat { hash: 0, time, groups, _held: held });
        let client_id = data.client_id.as_deref().unwrap_or_default();
        brokers.extend(self.join_producer_groups(session, client_id, producer_groups).await?);
        for broker in brokers {
            _ = session.link(&broker).await;
        }
        // Each link either exists now, or begins with this heartbeat.
        session.introduction.keep_membership(&request);
        let reply = broadcast(session.links().into_values().collect(), request).await;
        if let Some(last) = session.heartbeat.lock().as_mut().filter(|last| last.time == time && reply.code == 0) {
            last.hash = hash;
        }
        if reply.code == ResponseCode::NO_PERMISSION.0 {
            // The brokers do not accept the user that the client has named.
            self.leave_producer_groups(session, |_| true);
        }
        Ok(reply)
    }

    pub(super) async fn unregister(self: &Arc<Self>, session: &Session, request: Command) -> Reply {
        if let Some(last) = &mut *session.heartbeat.lock() {
            last.hash = 0;
        }
        self.leave_producer_groups(session, |group| request.get("producerGroup") == Some(&group.name));
        session.introduction.keep_membership(&request);
        broadcast(session.links().into_values().collect(), request).await
    }

    /// Asks a broker of the group's topics, which all its members send heartbeats to.
    pub(super) async fn ask_about_group(&self, session: &Session, request: Command) -> Result<Reply, Failure> {
        let group = request.get("consumerGroup").unwrap_or_default();
        let known = session.heartbeat.lock().as_ref().and_then(|last| last.groups.get(group).cloned());
        let brokers = match (request.get("bname"), known) {
            (Some(name), _) => vec![name.to_owned()],
            (None, Some(known)) if !known.is_empty() => known,
            _ => self.cluster_brokers().await?,
        };
        let mut result = Err(Failure::new(ResponseCode::SYSTEM_ERROR, "no broker is available"));
        for broker in brokers {
            let response = async { session.link(&broker).await?.request(request.clone(), TIMEOUT).await }.await;
            match response {
                Ok(response) if response.code == ResponseCode::SUCCESS.0 => return Ok(response.into()),
                Ok(response) => result = Ok(response.into()),
                Err(error) => result = result.map_err(|_| error.into()),
            }
        }
        result
    }

    /// The brokers of `rocketMQClusterName`, or all if there is no such cluster.
    pub(super) async fn cluster_brokers(&self) -> Result<Vec<String>, Failure> {
        let cluster = self.remote.cluster().await?;
        Ok(match cluster.cluster_addr_table.get(&self.config.rocketmq_cluster_name) {
            Some(names) => names.iter().cloned().collect(),
            None => cluster.broker_addr_table.keys().cloned().collect(),
        })
    }
}

/// Sends a request to several brokers. It fails only if none accepts it. The reply has no header fields, so clients do
/// not switch to heartbeats without subscriptions.
async fn broadcast(links: Vec<Arc<Link>>, request: Command) -> Reply {
    let mut calls = JoinSet::new();
    for link in links {
        let request = request.clone();
        calls.spawn(async move { link.request(request, TIMEOUT).await });
    }
    let deadline = Instant::now() + MAX_BROADCAST_WAIT;
    let mut replies = Vec::new();
    while let Ok(Some(Ok(response))) = timeout_at(deadline, calls.join_next()).await {
        replies.push(response.map_or_else(|error| Failure::from(error).0, Reply::from));
    }
    let is_pending = !calls.is_empty();
    calls.detach_all();
    match replies.iter().any(|reply| reply.code == ResponseCode::SUCCESS.0) {
        false if is_pending => Reply::error(ResponseCode::SYSTEM_ERROR, "no broker has responded in time"),
        false => replies.pop().unwrap_or_default(),
        true => Reply::ok(),
    }
}
