//! Lets the target of a [topic's move](remoting::body::topic_move) follow its source: it opens when the source has left the
//! routes, releases each group that has finished there, and gives its role up when the source has deleted the topic.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use program::off_worker;
use remoting::body::backlog::{Backlog, Part};
use remoting::body::topic::PERM_WRITE;
use remoting::body::topic_move::{MoveRole, MoveStatus, MoveTarget};
use remoting::{Command, RequestCode};

use crate::access::clients::{Consumers, QueueLocks, lock_time};
use crate::cluster::namesrv_link::NamesrvLink;
use crate::cluster::namesrv_link::other_masters::OtherMasters;
use crate::consume::pop::Popper;
use crate::metadata::tables::Tables;
use crate::metadata::tables::topics::Topic;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct MoveFollower {
    pub(crate) tables: Arc<Tables>,
    pub(crate) consumers: Arc<Consumers>,
    pub(crate) locks: Arc<QueueLocks>,
    pub(crate) link: Arc<NamesrvLink>,
    pub(crate) other_masters: Arc<OtherMasters>,
    pub(crate) popper: Arc<Popper>,
}

impl MoveFollower {
    /// Follows all sources while this broker is the master. It never returns.
    pub(crate) async fn run(&self) {
        let mut generation = None;
        let mut targets = Vec::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.tables.identity.role.is_slave() {
                continue;
            }
            let current = self.tables.topics.generation();
            if generation.replace(current) != Some(current) {
                targets = self.tables.topics.snapshot();
                targets.retain(|topic| topic.move_target().is_some());
                targets.shrink_to_fit();
            }
            join_all(targets.iter().map(|topic| self.follow(topic))).await;
        }
    }

    async fn follow(&self, topic: &Topic) {
        let name = topic.topic_name.as_str();
        let Some(known) = topic.move_target() else { return };
        let mut locking = self.consumers.groups_of(name);
        locking.retain(|group| !known.locking_groups.contains(group) && !self.locks.is_free(group, lock_time()));
        if !locking.is_empty() {
            self.change(topic, |target| target.locking_groups.extend(locking));
        }
        let request = Command::request(RequestCode::GET_BACKLOG).field("part", Part::Moves.name()).field("topic", name);
        // The groups keep waiting while the source is unreachable.
        let Ok(response) = self.other_masters.ask(&known.source, request).await else { return };
        let Ok(mut backlog) = serde_json::from_slice::<Backlog>(&response.body) else { return };
        let is_for_this_broker =
            |status: &MoveStatus| status.role.source().is_some_and(|it| it.target == self.tables.identity.name);
        match backlog.moves.remove(name).filter(is_for_this_broker) {
            None if known.is_open => self.update(topic, |role| *role = None),
            None => {}
            Some(_) if !known.is_open => {
                if self.has_left_route(name, &known.source).await {
                    self.change(topic, |target| target.is_open = true);
                }
            }
            Some(status) => {
                let has_news = status.is_empty || !status.finished_groups.is_subset(&known.released_groups);
                if has_news && !known.is_source_empty {
                    self.change(topic, |target| {
                        target.released_groups.extend(status.finished_groups);
                        target.is_source_empty |= status.is_empty;
                    });
                }
            }
        }
    }

    /// The source registers its role only when its replicas have it.
    async fn has_left_route(&self, topic: &str, source: &str) -> bool {
        let Ok(Some(route)) = self.link.route(topic).await else { return false };
        route.queue_datas.iter().any(|queues| queues.broker_name == source && queues.perm & PERM_WRITE == 0)
    }

    fn change(&self, topic: &Topic, change: impl FnOnce(&mut MoveTarget)) {
        self.update(topic, |role| {
            if let Some(MoveRole::Target(target)) = role {
                change(target);
            }
        });
    }

    /// Changes the role, unless an administrator has begun another move since `topic` was read.
    fn update(&self, topic: &Topic, change: impl FnOnce(&mut Option<MoveRole>)) {
        let name = topic.topic_name.as_str();
        let is_same = |role: &MoveRole| {
            role.target().zip(topic.move_target()).is_some_and(|(now, then)| now.source == then.source)
        };
        let change_same = |role: &mut Option<MoveRole>| {
            if role.as_ref().is_some_and(is_same) && !self.tables.identity.role.is_slave() {
                change(role);
            }
        };
        if let Err(error) = off_worker(|| self.tables.topics.change_move(name, change_same)) {
            tracing::error!(topic = name, %error, "cannot save the progress of a topic's move, trying again");
        }
        self.link.topics_changed(self.tables.topics.get(name).as_slice());
        self.popper.topic_changed(name);
    }
}
