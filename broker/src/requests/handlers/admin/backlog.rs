//! GET_BACKLOG (900009): see [`remoting::body::backlog`].
//!
//! Every user may send it, and learns about the groups on which it has Get. Get on the cluster, which shows all offsets
//! anyway, also shows all subscriptions, so that a drain overlooks none.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use auth::ResourceKind;
use remoting::body::backlog::{Backlog, Part, Subscription};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode, header};
use store::Store;

use super::diagnostics::get;
use crate::access::quotas::Quotas;
use crate::access::users::Users;
use crate::metadata::tables::Tables;
use crate::metadata::tables::queue_limit;
use crate::reports::backlog::BacklogCounter;
use crate::reports::usage::early_deletions;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::plain_json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_BACKLOG,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Optional("consumerGroup"), &[Action::Get])],
    create: |parts| {
        Arc::new(GetBacklog {
            tables: parts.tables.clone(),
            users: parts.users.clone(),
            store: parts.store.clone(),
            quotas: parts.quotas.clone(),
            counter: BacklogCounter::new(parts),
        })
    },
};

header! {
    /// `consumerGroup` limits the subscriptions to one group.
    pub struct BacklogRequest<'a> {
        "part" part: Cow<'a, str>,
        "consumerGroup" consumer_group: Option<Cow<'a, str>>,
        "topic" topic: Option<Cow<'a, str>>,
    }
}

struct GetBacklog {
    tables: Arc<Tables>,
    users: Arc<Users>,
    store: Arc<Store>,
    quotas: Arc<Quotas>,
    counter: BacklogCounter,
}

impl Handler for GetBacklog {
    type Request<'a> = BacklogRequest<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.respond(cx, &request).unwrap_or_else(|rejection| rejection).into()
    }
}

impl GetBacklog {
    fn respond(&self, cx: &Cx<'_>, request: &BacklogRequest<'_>) -> Result<Reply, Reply> {
        let invalid = |remark: &str| Reply::error(ResponseCode::INVALID_PARAMETER, remark.to_owned());
        let part = Part::from_name(&request.part)
            .ok_or_else(|| invalid("part is not subscriptions, blocked, pending or moves"))?;
        let check_role = || match self.tables.identity.role.is_slave() {
            true => Err(Reply::error(ResponseCode::SERVICE_NOT_AVAILABLE, "only a master knows the backlog")),
            false => Ok(()),
        };
        check_role()?;
        let principal = self.users.principal(cx.conn(), cx.request());
        let may_get = |kind, name: &str| principal.authorize([get(kind, name)]).is_ok();
        let _body =
            cx.hold(2 * cx.body().len()).ok_or_else(|| Reply::error(ResponseCode::SYSTEM_BUSY, "out of memory"))?;
        let mut others: Vec<Subscription> = match cx.body() {
            [] => Vec::new(),
            body => serde_json::from_slice(body).map_err(|_| invalid("the body is no list of subscriptions"))?,
        };
        let mut groups =
            request.consumer_group.as_ref().map_or_else(|| self.tables.groups.names(), |name| vec![name.to_string()]);
        if part == Part::Moves {
            groups.clear();
        } else if part == Part::Pending {
            let allowed = principal.require([get(ResourceKind::Cluster, &self.tables.identity.cluster)]);
            allowed.map_err(|rejection| Reply::error(ResponseCode::NO_PERMISSION, rejection.to_string()))?;
        } else if part == Part::Blocked || !may_get(ResourceKind::Cluster, &self.tables.identity.cluster) {
            groups.retain(|group| may_get(ResourceKind::Group, group));
            others.retain(|it| may_get(ResourceKind::Group, &it.group) && may_get(ResourceKind::Topic, &it.topic));
        }
        let own = self.counter.subscriptions(&groups);
        let _list = queue_limit::hold_list(cx, own.len() + others.len())?;
        let mut backlog = Backlog { draining_since: self.tables.topics.draining_since(), ..Backlog::default() };
        match part {
            Part::Pending => self.counter.count_pending(request.topic.as_deref(), own, others, &mut backlog),
            Part::Blocked => {
                backlog.blocked = self.counter.blocked(own, others);
                backlog.expired = self.counter.expired();
                if request.consumer_group.is_none() {
                    backlog.abandoned = self.counter.abandoned();
                    backlog.deleted_early = early_deletions(&self.tables.topics.snapshot()).collect();
                }
                for list in [&mut backlog.expired, &mut backlog.abandoned, &mut backlog.deleted_early] {
                    list.retain(|it| match &it.group {
                        Some(group) => groups.contains(group),
                        None => request.consumer_group.is_none() && may_get(ResourceKind::Topic, &it.topic),
                    });
                }
                backlog.early_deletion_age = self.store.time_since_early_deletion().map(|age| age.as_millis() as u64);
                if may_get(ResourceKind::Cluster, &self.tables.identity.cluster) {
                    let disk = self.counter.disk_report(&groups);
                    (backlog.disk_forecast, backlog.retention_holder) = (disk.forecast, disk.holder);
                    backlog.largest_topics = self.counter.largest_topics(|topic| may_get(ResourceKind::Topic, topic));
                    backlog.unowned_bytes = Some(self.tables.stats.unowned_log_bytes.load(Ordering::Relaxed));
                }
                if request.consumer_group.is_none() {
                    backlog.topics_at_quota = self.quotas.topics_at_quota(&self.tables.topics);
                    backlog.topics_at_quota.retain(|it| may_get(ResourceKind::Topic, &it.topic));
                }
                backlog.overdue =
                    self.counter.overdue().filter(|_| may_get(ResourceKind::Cluster, &self.tables.identity.cluster));
            }
            Part::Subscriptions => {
                backlog.broadcast_topics = self.counter.broadcast_topics(&own);
                backlog.subscriptions = own;
            }
            Part::Moves => {}
        }
        if part != Part::Subscriptions {
            let topics = &self.tables.topics;
            let wanted = request.topic.as_ref().map_or_else(|| topics.snapshot(), |it| Vec::from_iter(topics.get(it)));
            let is_visible = |topic: &str| {
                may_get(ResourceKind::Cluster, &self.tables.identity.cluster) || may_get(ResourceKind::Topic, topic)
            };
            let moving = wanted.into_iter().filter(|it| it.move_role().is_some() && is_visible(&it.topic_name));
            backlog.moves = self.counter.moves(moving);
        }
        // A broker that has lost its role meanwhile has forgotten what is in flight.
        check_role()?;
        Ok(plain_json(&backlog))
    }
}
