//! SET_TOPIC_MOVE (900024): see [`remoting::body::topic_move`].

use std::borrow::Cow;
use std::sync::Arc;

use remoting::body::topic_move::{MoveChange, MoveRole, MoveSource};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode, header};
use store::clock::now_millis;

use crate::base::message::refusal::Refusal;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::consume::pop::Popper;
use crate::metadata::tables::Tables;
use crate::produce::state_log::StateLog;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::SET_TOPIC_MOVE,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| {
        Arc::new(SetTopicMove {
            tables: parts.tables.clone(),
            link: parts.link.clone(),
            popper: parts.popper.clone(),
            state_log: parts.state_log.clone(),
        })
    },
};

header! {
    /// The body has the change.
    pub struct MoveRequest<'a> {
        "topic" topic: Cow<'a, str>,
    }
}

struct SetTopicMove {
    tables: Arc<Tables>,
    link: Arc<NamesrvLink>,
    popper: Arc<Popper>,
    state_log: Option<Arc<StateLog>>,
}

impl Handler for SetTopicMove {
    type Request<'a> = MoveRequest<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        match serde_json::from_slice(cx.body()) {
            Ok(change) => self.change(&request.topic, change).unwrap_or_else(Outcome::from),
            Err(error) => {
                Reply::error(ResponseCode::INVALID_PARAMETER, format!("the body is no change: {error}")).into()
            }
        }
    }
}

impl SetTopicMove {
    fn change(&self, name: &str, change: MoveChange) -> Result<Outcome, Refusal> {
        if self.tables.identity.role.is_slave() {
            return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "only a master moves a topic"));
        }
        self.state_log.iter().try_for_each(|state_log| state_log.check_replicas())?;
        tracing::info!(topic = name, ?change, "an administrator changes the move of a topic");
        let changed = self.tables.topics.change_move(name, |role| *role = changed_role(role.take(), change));
        let changed = changed.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
        let missing = || Refusal::new(ResponseCode::TOPIC_NOT_EXIST, format!("the topic {name} does not exist"));
        let topic = changed.ok_or_else(missing)?;
        self.popper.topic_changed(name);
        let committed = self.state_log.as_ref().map(|state_log| state_log.commit());
        let link = self.link.clone();
        Ok(Outcome::Later(Box::pin(async move {
            // The replicas come first, because a failover must not bring back a source that producers have left.
            if let Some(committed) = committed
                && let Err(error) = committed.await
            {
                return Refusal::from(error).into();
            }
            link.topics_changed(&[topic]);
            link.register_changed().await;
            Reply::ok()
        })))
    }
}

fn changed_role(role: Option<MoveRole>, change: MoveChange) -> Option<MoveRole> {
    match (role, change) {
        (_, MoveChange::End) => None,
        (Some(MoveRole::Target(mut target)), MoveChange::Release(groups)) => {
            target.released_groups.extend(groups);
            Some(MoveRole::Target(target))
        }
        (role, MoveChange::Release(_)) => role,
        (Some(MoveRole::Source(old)), MoveChange::Begin(MoveRole::Source(new))) if old.target == new.target => {
            Some(MoveRole::Source(old))
        }
        (Some(MoveRole::Target(old)), MoveChange::Begin(MoveRole::Target(new))) if old.source == new.source => {
            Some(MoveRole::Target(old))
        }
        (_, MoveChange::Begin(MoveRole::Source(new))) => {
            Some(MoveRole::Source(MoveSource { since: now_millis(), ..new }))
        }
        (_, MoveChange::Begin(new)) => Some(new),
    }
}
