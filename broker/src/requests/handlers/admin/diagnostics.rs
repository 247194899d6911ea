//! GET_DIAGNOSTICS (900001): what `mqadmin doctor` and the web console need, and Java's requests do not show.
//!
//! Every user may send it. The lists have only the topics and groups on which the sender has Get; rejections and
//! configuration keys need Get on the cluster.

mod groups;
mod keys;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use auth::{Need, ResourceKind};
use remoting::body::diagnostics::{Diagnostics, Part, TopicReport};
use remoting::body::topic_sizes::{SIZES_PART, TopicSizes};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode, header};
use store::Store;

use self::groups::GroupReports;
use self::keys::KeyReports;
use crate::access::authorization::{Principal, recent_denials};
use crate::access::quotas::Quotas;
use crate::access::users::Users;
use crate::base::names;
use crate::metadata::tables::Tables;
use crate::metadata::tables::queue_limit;
use crate::metadata::tables::topics::Topic;
use crate::reports::usage::size_of_topic;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::plain_json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_DIAGNOSTICS,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Optional("consumerGroup"), &[Action::Get])],
    create: |parts| {
        Arc::new(GetDiagnostics {
            tables: parts.tables.clone(),
            users: parts.users.clone(),
            quotas: parts.quotas.clone(),
            store: parts.store.clone(),
            group_reports: GroupReports::new(parts),
            key_reports: KeyReports::new(parts.settings.clone()),
        })
    },
};

/// A page ends after so many topics, or queues and members of groups.
const PAGE_ENTRIES: usize = 10_000;

header! {
    /// See [`remoting::body::diagnostics`].
    pub struct DiagnosticsRequest<'a> {
        "part" part: Cow<'a, str>,
        "after" after: Option<Cow<'a, str>>,
        "topic" topic: Option<Cow<'a, str>>,
        "consumerGroup" consumer_group: Option<Cow<'a, str>>,
    }
}

struct GetDiagnostics {
    tables: Arc<Tables>,
    users: Arc<Users>,
    quotas: Arc<Quotas>,
    store: Arc<Store>,
    group_reports: GroupReports,
    key_reports: KeyReports,
}

impl Handler for GetDiagnostics {
    type Request<'a> = DiagnosticsRequest<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let principal = self.users.principal(cx.conn(), cx.request());
        let after = request.after.as_deref().unwrap_or_default();
        let of_cluster = |report: &dyn Fn() -> Diagnostics| match principal
            .require([get(ResourceKind::Cluster, &self.tables.identity.cluster)])
        {
            Ok(()) => plain_json(&report()),
            Err(rejection) => Reply::error(ResponseCode::NO_PERMISSION, rejection.to_string()),
        };
        match Part::from_name(&request.part) {
            Some(Part::Topics) => self.topics(cx, &principal, after).unwrap_or_else(|busy| busy),
            Some(Part::Groups) => {
                self.groups(cx, &principal, request.consumer_group.as_deref(), after).unwrap_or_else(|busy| busy)
            }
            Some(Part::Rejections) => of_cluster(&|| Diagnostics {
                denials: recent_denials(),
                throttles: self.quotas.recent_rejections(),
                ..Diagnostics::default()
            }),
            Some(Part::Config) => {
                of_cluster(&|| Diagnostics { keys: self.key_reports.list(), ..Diagnostics::default() })
            }
            _ if request.part == SIZES_PART => {
                self.sizes(cx, &principal, request.topic.as_deref(), after).unwrap_or_else(|busy| busy)
            }
            _ => {
                Reply::error(ResponseCode::INVALID_PARAMETER, "part is not topics, groups, sizes, rejections or config")
            }
        }
        .into()
    }
}

impl GetDiagnostics {
    fn topics(&self, cx: &Cx<'_>, principal: &Principal, after: &str) -> Result<Reply, Reply> {
        let all = self.tables.topics.snapshot();
        let mut page = Diagnostics::default();
        let rest = &all[all.partition_point(|topic| topic.topic_name.as_str() <= after)..];
        let _held = queue_limit::hold_list(cx, rest.len().min(PAGE_ENTRIES))?;
        for topic in rest {
            let name = topic.topic_name.as_str();
            if principal.authorize([get(ResourceKind::Topic, name)]).is_err() {
                page.restricted = true;
            } else if page.topics.len() == PAGE_ENTRIES {
                page.next = page.topics.last().map(|last| last.name.clone());
                break;
            } else {
                page.topics.push(topic_report(&self.store, topic, self.tables.topics.system.contains(name)));
            }
        }
        Ok(plain_json(&page))
    }

    fn sizes(&self, cx: &Cx<'_>, principal: &Principal, only: Option<&str>, after: &str) -> Result<Reply, Reply> {
        // The flag is read first, so that a response without it has the final sizes.
        let is_counting = self.tables.stats.is_counting_topic_bytes.load(Ordering::Acquire);
        let all =
            only.map_or_else(|| self.tables.topics.snapshot(), |name| Vec::from_iter(self.tables.topics.get(name)));
        let rest = &all[all.partition_point(|topic| topic.topic_name.as_str() <= after)..];
        let _held = queue_limit::hold_list(cx, rest.len().min(PAGE_ENTRIES))?;
        let listed = rest.iter().filter(|topic| topic.usage.bytes() > 0 || topic.quota_bytes().is_some());
        let visible = listed.filter(|topic| principal.authorize([get(ResourceKind::Topic, &topic.topic_name)]).is_ok());
        let topics: Vec<_> = visible.take(PAGE_ENTRIES).map(|topic| size_of_topic(topic)).collect();
        let next = topics.get(PAGE_ENTRIES - 1).map(|last| last.topic.clone());
        Ok(plain_json(&TopicSizes { topics, next, is_counting }))
    }

    fn groups(&self, cx: &Cx<'_>, principal: &Principal, only: Option<&str>, after: &str) -> Result<Reply, Reply> {
        let mut names = only.map_or_else(|| self.tables.groups.names(), |name| vec![name.to_owned()]);
        names.retain(|name| name.as_str() > after && (only.is_some() || !names::is_system_group(name)));
        names.sort_unstable();
        let (mut page, mut listed, mut entries) = (Diagnostics::default(), Vec::<groups::Listed>::new(), 0);
        for name in names {
            if principal.authorize([get(ResourceKind::Group, &name)]).is_err() {
                page.restricted = true;
            } else if entries >= PAGE_ENTRIES {
                page.next = listed.last().map(|last| last.name.clone());
                break;
            } else if let Some(group) =
                self.tables.groups.get(&name).map(|config| self.group_reports.list(name, config))
            {
                entries += group.entries();
                listed.push(group);
            }
        }
        let _held = queue_limit::hold_list(cx, entries)?;
        page.groups = self.group_reports.report(listed);
        Ok(plain_json(&page))
    }
}

fn topic_report(store: &Store, topic: &Topic, system: bool) -> TopicReport {
    let queues = u32::try_from(topic.read_queue_nums.max(topic.write_queue_nums)).unwrap_or(0);
    let mut report =
        TopicReport { name: topic.topic_name.clone(), queues, perm: topic.perm, system, end: 0, messages: 0 };
    for queue in store.queues_of(&topic.topic_name).iter().filter(|queue| queue.id() != names::STATE_QUEUE) {
        let [min, max] = [queue.min_offset(), queue.max_offset()].map(|offset| u64::try_from(offset).unwrap_or(0));
        report.end = report.end.saturating_add(max);
        report.messages = report.messages.saturating_add(max.saturating_sub(min));
    }
    report
}

pub(super) fn get(kind: ResourceKind, name: &str) -> Need<'_> {
    Need { kind, name: Some(name), actions: &[Action::Get] }
}
