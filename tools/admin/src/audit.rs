//! What a [`Snapshot`] does not show: whether producers have routes, groups reach all their messages, and servers agree.

mod agreement;
mod routes;
mod sharing;
mod tls;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use remoting::body::backlog::{Backlog, Part};
use remoting::body::diagnostics::{CONFLICTS_ENTRY, PANICKED_JOBS_ENTRY};
use remoting::body::shadow::SHADOW_STATUS_ENTRY;
use remoting::header::UPTIME_MILLIS;
use remoting::{Command, RequestCode};

pub use self::agreement::Disagreement;
pub(crate) use self::routes::Routes;
pub(crate) use self::tls::TlsAudit;
use crate::backlog::{BacklogQuery, elsewhere};
use crate::drain::{DrainScope, DrainStatus};
use crate::metadata::Metadata;
use crate::snapshot::{Gap, Missing, Scope, Snapshot};
use crate::topic_move::{self, TopicMove};
use crate::{Admin, Broker, Error};

/// In this runtime entry, a broker with a certificate names its controllers.
pub const TLS_CONTROLLERS_ENTRY: &str = "tlsControllers";

/// See the [module documentation](self). What the user may not see is left out.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    /// The records that differ between the masters of a cluster.
    pub disagreements: Vec<Disagreement>,
    /// Whether every master has reported all its records to the user.
    pub has_all_records: bool,
    /// The replica groups that are draining.
    pub drains: Vec<DrainStatus>,
    /// The topics that are moving to another replica group.
    pub moves: Vec<TopicMove>,
    /// What could not be read for another reason than a permission.
    pub gaps: Vec<Gap>,
    /// Of the masters that report one.
    pub(crate) backlogs: Vec<(Broker, Backlog)>,
    pub(crate) routes: Routes,
    /// The topics that members subscribe to and that no broker has, by group.
    pub(crate) missing_topics: BTreeMap<String, BTreeSet<String>>,
    /// The background jobs that have panicked, separated by commas, by the address of their name server.
    pub(crate) name_server_panics: BTreeMap<String, String>,
    pub(crate) tls: TlsAudit,
    /// A sentence about each pair of brokers that claim one name and id.
    pub(crate) conflicts: BTreeSet<String>,
    /// The lagging groups whose members could share their queues.
    pub(crate) shareable_groups: Vec<String>,
    /// The groups with shared queues whose members have different subscriptions.
    pub(crate) mixed_shared_groups: Vec<String>,
}

impl Audit {
    /// Returns the topics whose sends a broker has recently rejected because of their quota.
    pub fn topics_at_quota(&self) -> BTreeSet<&str> {
        self.backlogs.iter().flat_map(|(_, backlog)| &backlog.topics_at_quota).map(|it| it.topic.as_str()).collect()
    }

    /// Drops what is about other topics.
    pub fn retain_topic(&mut self, topic: &str) {
        self.disagreements.retain(|it| it.record.topic().is_none_or(|other| other == topic));
        self.backlogs.iter_mut().for_each(|(_, backlog)| backlog.blocked.retain(|it| it.topic == topic));
        self.routes.unwritable.retain(|other, _| other == topic);
        self.routes.closed_masters.values_mut().for_each(|topics| topics.retain(|other| other == topic));
        self.routes.read_only.retain(|other| other == topic);
        self.routes.excess_write_queues.retain(|(other, _), _| other == topic);
        self.routes.rejected_keys.retain(|other, _| other == topic);
        self.moves.retain(|it| it.topic == topic);
        self.missing_topics.clear();
    }

    /// Keeps an error that hides something. The snapshot reports a broker that denies or does not respond.
    fn check<T>(&mut self, broker: &Broker, what: Missing, result: Result<T, Error>) -> Option<T> {
        if let Err(error) = &result
            && !error.is_denied()
        {
            self.gaps.push(Gap { address: broker.address.clone(), what, denied: false, error: error.to_string() });
        }
        result.ok()
    }
}

impl Admin {
    /// Audits the masters that have responded to `snapshot`, which has the same scope.
    pub async fn audit(&self, snapshot: &Snapshot, scope: &Scope) -> Audit {
        let masters = snapshot.brokers.iter().filter(|it| it.is_master() && it.unreachable.is_none());
        // A shadow is only listed as a master.
        let masters = masters.filter(|it| it.runtime_entry(SHADOW_STATUS_ENTRY).is_none());
        let masters = masters.map(|it| Broker {
            cluster: it.cluster.clone(),
            name: it.name.clone(),
            id: it.id,
            address: it.address.clone(),
        });
        let (masters, mut audit) = (masters.collect::<Vec<_>>(), Audit::default());
        let group = if let Scope::Group(name) = scope { Some(name.as_str()) } else { None };
        // Requests that are sure to be denied would fill the audit logs.
        let is_restricted = snapshot.restricted || snapshot.gaps.iter().any(|gap| gap.denied);
        let records = if is_restricted { Vec::new() } else { self.audit_records(&masters, group, &mut audit).await };
        audit.has_all_records =
            group.is_none() && !is_restricted && snapshot.complete && records.len() == masters.len();
        audit.disagreements = agreement::compare(&records);
        if !is_restricted {
            audit.mixed_shared_groups = self.mixed_shared_groups(snapshot, &masters).await;
        }
        if snapshot.gaps.iter().all(|gap| !gap.denied || gap.what != Missing::Groups) {
            audit.shareable_groups = self.shareable_groups(snapshot, &masters).await;
            self.audit_backlogs(masters, group, &mut audit).await;
        }
        audit.routes = self.audit_routes(snapshot, &records).await;
        for TopicMove { topic, source, target, .. } in &audit.moves {
            for broker in [source, target] {
                audit.routes.closed_masters.entry(broker.clone()).and_modify(|topics| _ = topics.remove(topic));
            }
        }
        for server in snapshot.name_servers.iter().filter(|server| server.error.is_none()) {
            let request = Command::request(RequestCode::GET_BROKER_CLUSTER_INFO).field(UPTIME_MILLIS, true);
            let Ok(response) = self.call(&server.address, request).await else { continue };
            audit.conflicts.extend(response.get(CONFLICTS_ENTRY).unwrap_or_default().lines().map(str::to_owned));
            if let Some(jobs) = response.get(PANICKED_JOBS_ENTRY).filter(|jobs| !jobs.is_empty()) {
                audit.name_server_panics.insert(server.address.clone(), jobs.to_owned());
            }
        }
        let of_brokers = snapshot.brokers.iter().filter_map(|broker| broker.runtime_entry(CONFLICTS_ENTRY));
        for (name_server, sentence) in of_brokers.flat_map(str::lines).filter_map(|line| line.split_once(' ')) {
            // A name server's own response is newer than what a broker remembers of it.
            if snapshot.name_servers.iter().all(|asked| asked.address != name_server) {
                audit.conflicts.insert(sentence.to_owned());
            }
        }
        audit.tls = self.audit_tls(snapshot).await;
        audit
    }

    async fn audit_records(
        &self,
        masters: &[Broker],
        group: Option<&str>,
        audit: &mut Audit,
    ) -> Vec<(Broker, Metadata)> {
        let read = async |broker: &Broker| match group {
            None => self.metadata(broker).await,
            Some(_) if masters.len() < 2 => Ok(Metadata::new()),
            Some(group) => {
                let records = self.group_records(&broker.address).await?.into_iter();
                Ok(records.filter(|(record, _)| record.group() == Some(group)).collect())
            }
        };
        let results = masters.iter().zip(join_all(masters.iter().map(read)).await);
        results
            .filter_map(|(broker, result)| Some((broker.clone(), audit.check(broker, Missing::Topics, result)?)))
            .collect()
    }

    async fn audit_backlogs(&self, masters: Vec<Broker>, group: Option<&str>, audit: &mut Audit) {
        let ask = |broker: Broker| async move {
            self.backlog(&broker.address, BacklogQuery { group, ..BacklogQuery::of(Part::Subscriptions) }).await
        };
        let mut known = Vec::new();
        for (broker, result) in self.each(masters, ask).await {
            known.extend(audit.check(&broker, Missing::Groups, result).flatten().map(|it| (broker, it.subscriptions)));
        }
        let all = || known.iter().flat_map(|(_, subscriptions)| subscriptions);
        let others: Vec<_> = known.iter().map(|(_, own)| elsewhere(own, all())).collect();
        let mut requests = Vec::new();
        for ((broker, _), others) in known.iter().zip(&others) {
            requests
                .push(self.backlog(&broker.address, BacklogQuery { group, others, ..BacklogQuery::of(Part::Blocked) }));
        }
        for ((broker, _), result) in known.iter().zip(join_all(requests).await) {
            let Some(backlog) = audit.check(broker, Missing::Groups, result).flatten() else { continue };
            if backlog.draining_since.is_some() && group.is_none() {
                let status = self.drain_status(DrainScope { broker: &broker.name, topic: None }, &[]).await;
                let status = audit.check(broker, Missing::BrokerStatus, status);
                audit.drains.extend(status);
            }
            audit.backlogs.push((broker.clone(), backlog));
        }
        audit.moves = topic_move::collect(audit.backlogs.iter().map(|(broker, backlog)| (broker, &backlog.moves)));
        if let Some(group) = group {
            audit.moves.iter_mut().for_each(|it| it.waiting_groups.retain(|waiting, _| waiting == group));
            audit.moves.retain(|it| !it.waiting_groups.is_empty());
        }
        let begun: BTreeSet<_> = all().filter(|it| it.has_offsets).map(|it| &it.topic).collect();
        let doubtful: BTreeSet<_> = all().map(|it| it.topic.clone()).filter(|topic| !begun.contains(topic)).collect();
        let missing = self.unrouted_topics(doubtful).await;
        for subscription in all().filter(|it| missing.contains(&it.topic)) {
            audit.missing_topics.entry(subscription.group.clone()).or_default().insert(subscription.topic.clone());
        }
    }
}
