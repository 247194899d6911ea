//! PURGE_TOPIC (900022): see [`remoting::body::purge`]. With GET_PURGES (900023), a slave or a shadow polls the purges.

use std::sync::Arc;

use remoting::body::purge::{PurgeReport, PurgeTopic};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode, header};
use store::Store;
use store::lmq::is_lmq;

use crate::base::message::refusal::Refusal;
use crate::reports::backlog::BacklogCounter;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::plain_json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::purge::{LateMessages, PurgeError, Purger};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::PURGE_TOPIC,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Delete])],
    create: |parts| Arc::new(Purge { purger: parts.purger(), counter: BacklogCounter::new(parts) }),
};

pub(super) const LIST: Route = Route {
    code: RequestCode::GET_PURGES,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::All, &[Action::List])],
    create: |parts| Arc::new(GetPurges(parts.store.clone())),
};

struct Purge {
    purger: Purger,
    counter: BacklogCounter,
}

impl Handler for Purge {
    type Request<'a> = PurgeTopic<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.purge(&request).map_or_else(Reply::from, |report| plain_json(&report)).into()
    }
}

impl Purge {
    fn purge(&self, request: &PurgeTopic<'_>) -> Result<PurgeReport, Refusal> {
        let Purger { tables, store, .. } = &self.purger;
        let topic = request.topic.as_ref();
        if tables.identity.role.is_slave() {
            return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "only a master purges a topic"));
        }
        if tables.topics.system.contains(topic) || is_lmq(topic) {
            let remark = format!("{topic} is a system topic or a light queue, which cannot be purged");
            return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
        }
        if !tables.topics.contains(topic) {
            return Err(Refusal::new(ResponseCode::TOPIC_NOT_EXIST, format!("the topic {topic} does not exist")));
        }
        let failure = |error: PurgeError| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string());
        self.purger.await_stored_messages().map_err(failure)?;
        let plan = self.purger.plan(topic, request.before)?;
        let queues = store.queues_of(topic);
        let purged = queues.iter().map(|queue| u64::try_from(plan.first_offset(queue) - queue.min_offset()));
        let report = PurgeReport {
            messages: purged.flatten().sum(),
            undelivered: self.counter.undelivered_before(topic, &|queue| plan.first_offset(queue)),
        };
        if request.dry_run {
            return Ok(report);
        }
        if !request.force && !report.undelivered.is_empty() {
            let remark = format!("{topic} has undelivered messages, so its purge needs --force");
            return Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark));
        }
        tracing::info!(topic, before = request.before, messages = report.messages, "an administrator purges a topic");
        let takes_all = request.force && request.before.is_none();
        let purged = self.purger.purge(plan, if takes_all { LateMessages::Purge } else { LateMessages::Keep });
        purged.map(|()| report).map_err(failure)
    }
}

header! {
    /// `after` is the time of the newest purge that the sender has.
    pub struct PurgesRequest {
        "after" after: i64,
    }
}

struct GetPurges(Arc<Store>);

impl Handler for GetPurges {
    type Request<'a> = PurgesRequest;

    fn handle(&self, _: &mut Cx<'_>, request: PurgesRequest) -> Outcome {
        plain_json(&self.0.deletions().purges_after(request.after)).into()
    }
}
