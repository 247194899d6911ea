//! Moves a topic to another replica group. It copies no message; see [`remoting::body::topic_move`] for the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use remoting::attributes::CLEANUP;
use remoting::body::backlog::Part;
use remoting::body::topic::{PERM_WRITE, TopicConfig};
use remoting::body::topic_move::{MoveChange, MoveRole, MoveSource, MoveStatus, MoveTarget};
use remoting::header::{self, LEAVE_ROUTE};
use remoting::{Command, RequestCode, ResponseCode};
use serde::Serialize;

use crate::backlog::BacklogQuery;
use crate::drain::DrainScope;
use crate::metadata::is_application_topic;
use crate::topics::{ORDER_NAMESPACE, unless_missing};
use crate::{Admin, Broker, Error, json_body};

/// A topic that is moving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicMove {
    pub topic: String,
    /// The name of the replica group that it leaves.
    pub source: String,
    pub target: String,
    /// The ordered groups that do not read the target yet, each with its unread messages there.
    pub waiting_groups: BTreeMap<String, u64>,
}

/// Says whether a move may give the order of a topic's keys up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOrder {
    Keep,
    MayBreak,
}

/// A move that has passed its checks.
#[derive(Clone, Debug)]
pub struct MovePlan {
    topic: String,
    source: Broker,
    target: Broker,
    /// The groups that consume the topic on the source.
    groups: BTreeSet<String>,
    key_order: KeyOrder,
    /// The number of write queues on the target.
    pub queues: i32,
    /// Whether the target takes over all sends. Only then do ordered groups keep their order.
    pub is_exclusive: bool,
    /// Whether a group broadcasts. Its members start at the end of a queue that they find late.
    pub has_broadcast_group: bool,
    /// Whether the source has its role already.
    pub has_begun: bool,
}

/// Returns the moves that the statuses of some masters show.
pub(crate) fn collect<'a>(
    statuses: impl IntoIterator<Item = (&'a Broker, &'a BTreeMap<String, MoveStatus>)>,
) -> Vec<TopicMove> {
    let mut moves = BTreeMap::new();
    for (broker, statuses) in statuses {
        for (topic, status) in statuses {
            let (source, target) = match &status.role {
                MoveRole::Source(role) => (&broker.name, &role.target),
                MoveRole::Target(role) => (&role.source, &broker.name),
            };
            let known = moves.entry((topic, source)).or_insert_with(|| TopicMove {
                topic: topic.clone(),
                source: source.clone(),
                target: target.clone(),
                waiting_groups: BTreeMap::new(),
            });
            known.waiting_groups.extend(status.waiting_groups.clone());
        }
    }
    moves.into_values().collect()
}

fn is_ordered(config: &TopicConfig) -> bool {
    config.order || config.attributes.get("message.type").is_some_and(|kind| kind == "FIFO" || kind == "MIXED")
}

fn accepts_sends(config: &TopicConfig) -> bool {
    let is_source = MoveRole::of(&config.attributes).is_some_and(|role| role.source().is_some());
    config.perm & PERM_WRITE != 0 && config.write_queue_nums > 0 && !is_source
}

impl Admin {
    /// Returns the topics that move from or to some masters, as far as the user may see them.
    pub(crate) async fn topic_moves(&self, masters: Vec<Broker>) -> Result<Vec<TopicMove>, Error> {
        let ask = |master: Broker| async move {
            match self.backlog(&master.address, BacklogQuery::of(Part::Moves)).await {
                // An earlier release does not know this part.
                Err(error) if error.is_denied() || error.code() == Some(ResponseCode::INVALID_PARAMETER) => {
                    Ok((master, BTreeMap::new()))
                }
                backlog => Ok((master, backlog?.unwrap_or_default().moves)),
            }
        };
        let statuses = self.each(masters, ask).await.into_values()?;
        Ok(collect(statuses.iter().map(|(master, moves)| (master, moves))))
    }

    /// Returns a master's role in the move of a topic; `None` if it has no role, or lacks the topic.
    pub(crate) async fn move_role(&self, master: &Broker, topic: &str) -> Result<Option<MoveRole>, Error> {
        let config = unless_missing(self.topic_config(master.reachable_address()?, topic).await)?;
        Ok(config.and_then(|config| MoveRole::of(&config.attributes)))
    }

    /// Checks that a topic can move between two replica groups, which are given by their names. It changes nothing.
    ///
    /// # Errors
    /// A master does not respond, or the move would strand messages or break their order. The error names the reason.
    pub async fn plan_move(
        &self,
        topic: &str,
        [source, target]: [&str; 2],
        queues: Option<i32>,
        key_order: KeyOrder,
    ) -> Result<MovePlan, Error> {
        let reject = |reason: String| Err(Error::Failed(format!("{topic} cannot move to {target}: {reason}")));
        let source = self.master_of(source).await?;
        let target = self.master_of(target).await?;
        let masters = self.masters_for_topic_change(topic).await?;
        let read = |master: Broker| async move {
            let config = unless_missing(self.topic_config(master.reachable_address()?, topic).await)?;
            Ok(config.map(|config| (master.name, config)))
        };
        let configs = BTreeMap::from_iter(self.each(masters, read).await.into_values()?.into_iter().flatten());
        let Some(config) = configs.get(&source.name) else {
            return reject(format!("{} does not have it", source.name));
        };
        let on_target = configs.get(&target.name);
        let role_of = |config: &TopicConfig| MoveRole::of(&config.attributes);
        let mut plan = MovePlan {
            topic: topic.to_owned(),
            groups: BTreeSet::new(),
            key_order,
            queues: queues.unwrap_or(config.write_queue_nums),
            is_exclusive: true,
            has_broadcast_group: false,
            has_begun: role_of(config).is_some_and(|role| role.source().is_some_and(|it| it.target == target.name)),
            source: source.clone(),
            target: target.clone(),
        };
        if plan.has_begun {
            return match on_target.map(|config| config.write_queue_nums) {
                Some(count) if queues.is_none_or(|queues| queues == count) => Ok(MovePlan { queues: count, ..plan }),
                Some(count) => reject(format!("it has moved there already, with {count} queues")),
                None => reject("that broker has lost the topic. Cancel the move first".to_owned()),
            };
        }
        if let Some(reason) = self.obstacle(topic, config, &source, &target).await? {
            return reject(reason);
        }
        for (broker, role) in configs.iter().filter_map(|(broker, config)| Some((broker, role_of(config)?))) {
            match role {
                MoveRole::Source(_) if *broker == target.name => {
                    let scope = DrainScope { broker, topic: Some(topic) };
                    let is_finished = self.drain_status(scope, &[]).await?.has_no_pending_messages();
                    if !is_finished && key_order == KeyOrder::Keep && is_ordered(config) {
                        return reject(format!(
                            "its move from {broker} is not drained, so its keys would lose their order. Wait for that, \
                             or pass --force"
                        ));
                    }
                }
                MoveRole::Source(_) => {
                    return reject(format!(
                        "its move from {broker} has not ended. Delete it there with deleteTopic -b"
                    ));
                }
                // This broker has prepared for a move that never began, and a name server would open it too.
                MoveRole::Target(role) if !role.is_open && *broker != target.name => {
                    return reject(format!("{broker} awaits it too. Delete it there with deleteTopic -b"));
                }
                MoveRole::Target(_) => {}
            }
        }
        let is_prepared = on_target.and_then(role_of).is_some_and(|role| role.target().is_some());
        let is_other = |broker: &str| broker != source.name && !(broker == target.name && is_prepared);
        let others = configs.iter().filter(|(broker, config)| is_other(broker) && accepts_sends(config));
        let others = Vec::from_iter(others.map(|(broker, _)| broker.as_str()));
        plan.is_exclusive = others.is_empty();
        if !plan.is_exclusive && key_order == KeyOrder::Keep && is_ordered(config) {
            return reject(format!(
                "it is also writable on {}, so their keys would get other queues and lose their order. --force accepts that",
                others.join(", ")
            ));
        }
        if let Some(on_target) = on_target.filter(|_| others.contains(&target.name.as_str())) {
            plan.queues = queues.unwrap_or(on_target.write_queue_nums);
        }
        let backlog = self.backlog(&source.address, BacklogQuery::of(Part::Subscriptions)).await?.unwrap_or_default();
        plan.has_broadcast_group = backlog.broadcast_topics.contains(topic);
        plan.groups = backlog.subscriptions.into_iter().filter(|it| it.topic == topic).map(|it| it.group).collect();
        Ok(plan)
    }

    /// Returns why a topic with these settings on its source cannot move, whatever the other brokers have.
    async fn obstacle(
        &self,
        topic: &str,
        config: &TopicConfig,
        source: &Broker,
        target: &Broker,
    ) -> Result<Option<String>, Error> {
        let mut target_drains = false;
        for master in [source, target] {
            match self.backlog(&master.address, BacklogQuery::of(Part::Moves)).await {
                Ok(Some(backlog)) => target_drains = backlog.draining_since.is_some(),
                Err(error) if error.code() != Some(ResponseCode::INVALID_PARAMETER) => return Err(error),
                _ => return Ok(Some(format!("{} needs FerroMQ 0.8.0 or later", master.name))),
            }
        }
        let route = self.route(topic).await?;
        let has_attribute = |name: &str, value: &str| config.attributes.get(name).is_some_and(|it| it == value);
        let obstacles = [
            (source.name == target.name, "that is its source"),
            (source.cluster != target.cluster, "that broker is in another cluster"),
            (target_drains, "that broker is draining"),
            (!is_application_topic(source, topic), "it is a system, retry or dead letter topic"),
            (!accepts_sends(config), "its source accepts no sends to it"),
            (has_attribute("message.type", "LITE"), "its lite topics cannot move"),
            (has_attribute(CLEANUP, "COMPACTION"), "it is compacted, and a move copies no message"),
            (
                route.topic_queue_mapping_by_broker.is_some_and(|mappings| !mappings.is_empty()),
                "it is a static topic. Use remappingStaticTopic",
            ),
            (
                route.order_topic_conf.is_some(),
                "its routes have a fixed list of queues, which producers keep using. Remove that with updateOrderConf",
            ),
        ];
        Ok(obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason.to_owned()))
    }

    /// Gives the target the topic with its groups, which start at its beginning. Consumers find it, but producers do not yet.
    pub async fn prepare_move(&self, plan: &MovePlan) -> Result<(), Error> {
        let MovePlan { topic, source, target, queues, .. } = plan;
        // A broker that has the topic uses its own settings of a group. The default ones would end a gRPC group's order.
        self.copy_groups(&plan.groups, [source, target], plan.key_order).await?;
        if plan.is_exclusive {
            // The target must have its role before it is writable, or a route would have both brokers.
            self.copy_topic(topic, [source, target], *queues, !PERM_WRITE).await?;
            let role = MoveTarget { source: source.name.clone(), ..MoveTarget::default() };
            self.change_move(target, topic, &MoveChange::Begin(MoveRole::Target(role))).await?;
        } else {
            // The target may be the source of an earlier move.
            unless_missing(self.change_move(target, topic, &MoveChange::End).await)?;
        }
        self.copy_topic(topic, [source, target], *queues, !0).await
    }

    /// Takes the source out of the producers' routes. It accepts their sends for the time `grace`. A move that has begun
    /// keeps its own time.
    pub async fn begin_move(&self, plan: &MovePlan, grace: Duration) -> Result<(), Error> {
        let MovePlan { topic, source, target, queues, .. } = plan;
        let grace_millis = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        let role = MoveSource { target: target.name.clone(), since: 0, grace_millis };
        self.change_move(source, topic, &MoveChange::Begin(MoveRole::Source(role))).await?;
        // The name servers would hand this list out as soon as somebody sets `orderMessageEnable`.
        if let Some(list) = self.kv_config(ORDER_NAMESPACE, topic).await? {
            let is_kept =
                |entry: &&str| entry.split(':').next().is_some_and(|it| it != source.name && it != target.name);
            let own = format!("{}:{queues}", target.name);
            let entries = Vec::from_iter(list.split_terminator(';').filter(is_kept).chain([own.as_str()]));
            self.put_kv_config(ORDER_NAMESPACE, topic, &entries.join(";")).await?.into_values()?;
        }
        Ok(())
    }

    /// Returns the plan that takes a topic back to the source of its move. If the target has not taken over all sends, this
    /// only lets the source accept sends again, and returns `None`.
    pub async fn cancel_move(&self, topic: &str, source: &str, key_order: KeyOrder) -> Result<Option<MovePlan>, Error> {
        let source = self.master_of(source).await?;
        let config = self.topic_config(&source.address, topic).await?;
        let Some(MoveRole::Source(role)) = MoveRole::of(&config.attributes) else { return Ok(None) };
        let target = match self.master_of(&role.target).await {
            Ok(target) => self.move_role(&target, topic).await?,
            // The target may have accepted messages before it stopped.
            Err(error) if key_order == KeyOrder::Keep && is_ordered(&config) => return Err(error),
            Err(_) => None,
        };
        if target.is_some_and(|role| role.target().is_some()) {
            let brokers = [role.target.as_str(), &source.name];
            return self.plan_move(topic, brokers, Some(config.write_queue_nums), key_order).await.map(Some);
        }
        self.change_move(&source, topic, &MoveChange::End).await.map(|()| None)
    }

    /// Lets groups read the target of a topic's move although they have not finished its source, which may be gone.
    pub async fn release_groups(&self, topic: &str, source: &str, groups: &[&str]) -> Result<(), Error> {
        let change = MoveChange::Release(BTreeSet::from_iter(groups.iter().map(|group| (*group).to_owned())));
        for master in self.masters_for_topic_change(topic).await?.iter().filter(|master| master.name != source) {
            if self
                .move_role(master, topic)
                .await?
                .is_some_and(|role| role.target().is_some_and(|it| it.source == source))
            {
                self.change_move(master, topic, &change).await?;
            }
        }
        Ok(())
    }

    /// Deletes a topic with its messages from one replica group, which leaves the route. That ends a move from there.
    ///
    /// # Errors
    /// No other broker has the topic, or the master fails.
    pub async fn delete_topic_from(&self, master: &Broker, topic: &str) -> Result<(), Error> {
        if self.masters_for_topic_change(topic).await?.iter().all(|other| other.name == master.name) {
            return Err(Error::Failed(format!("only {} has the topic {topic}: delete it with -c", master.name)));
        }
        let header = header::DeleteTopic { topic: topic.into(), ..Default::default() };
        let request = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).header(&header).field(LEAVE_ROUTE, true);
        self.call(master.reachable_address()?, request).await.map(drop)
    }

    async fn change_move(&self, master: &Broker, topic: &str, change: &MoveChange) -> Result<(), Error> {
        let request = Command::request(RequestCode::SET_TOPIC_MOVE).field("topic", topic).body(json_body(change)?);
        self.call(&master.address, request).await.map(drop)
    }
}
