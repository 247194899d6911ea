//! HEART_BEAT (34): a client sends its producer groups, consumer groups and subscriptions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use config::member_groups::parent_of;
use grpc::backend::MissingStream;
use parking_lot::Mutex;
use remoting::body::heartbeat::{ConsumeType, ConsumerData, HeartbeatData};
use remoting::body::topic::{FLAG_UNIT_SUB, TopicConfig};
use remoting::header;
use remoting::server::{Cx, Handler, Lane, Outcome, Protocol};
use remoting::{Reply, Request, RequestCode, ResponseCode};
use store::lmq::is_lmq;

use crate::access::authorization::{Authorizer, Principal};
use crate::access::clients::{Client, ClientThreading, Clients, Subscriptions};
use crate::access::users::Users;
use crate::base::limits::{CLIENT_ID, GROUPS_OF_CLIENT, LimitExceeded, decode_body};
use crate::base::message::refusal::Refusal;
use crate::consume::member_start::MemberStarts;
use crate::consume::pop::Popper;
use crate::consume::pop::shared::groups::SharedGroups;
use crate::metadata::stats::{Counter, now_millis};
use crate::metadata::tables::Tables;
use crate::requests::handlers::access::{Access, Action, Names, Unreadable};
use crate::requests::handlers::answers::bad_body;
use crate::requests::handlers::retry_topic;
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::failover::is_passed_on;
use crate::wiring::last_filters::{LastFilters, MemberFilters};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::HEART_BEAT,
    lane: Lane::Inline,
    replica: OnReplica::Mirror,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Read(groups), &[Action::Sub]), Access::Topic(Names::Read(topics), &[Action::Sub])],
    create: |parts| {
        Arc::new(Heartbeat {
            tables: parts.tables.clone(),
            clients: parts.clients.clone(),
            users: parts.users.clone(),
            authorizer: Authorizer::new(
                &parts.tables.identity.cluster,
                parts.quotas.clone(),
                parts.tables.topics.clone(),
            ),
            popper: parts.popper.clone(),
            shared_groups: parts.shared_groups.clone(),
            member_starts: MemberStarts {
                identity: parts.tables.identity.clone(),
                groups: parts.tables.groups.clone(),
                state_log: parts.state_log.clone(),
            },
            last_filters: LastFilters::new(parts),
            fingerprints: Mutex::default(),
        })
    },
};

fn groups(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    let (heartbeat, _memory) = decode_body::<HeartbeatData>(request.body)?;
    Ok(heartbeat.consumer_data_set.into_iter().map(|data| data.group_name).collect())
}

fn topics(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    let (heartbeat, _memory) = decode_body::<HeartbeatData>(request.body)?;
    let subscriptions = heartbeat.consumer_data_set.into_iter().flat_map(|data| data.subscription_data_set);
    Ok(subscriptions.map(|data| data.topic).collect())
}

/// Updates the tables of connected clients, and creates groups and their retry topics.
struct Heartbeat {
    tables: Arc<Tables>,
    clients: Clients,
    users: Arc<Users>,
    authorizer: Authorizer,
    popper: Arc<Popper>,
    shared_groups: Arc<SharedGroups>,
    member_starts: MemberStarts,
    last_filters: LastFilters,
    /// The last fingerprint of each group's subscriptions.
    fingerprints: Mutex<HashMap<String, i32>>,
}

impl Heartbeat {
    /// Why the client of a heartbeat is not taken.
    fn refusal(&self, cx: &Cx<'_>, heartbeat: &HeartbeatData) -> Option<String> {
        if heartbeat.client_id.as_ref().is_some_and(|id| id.len() > CLIENT_ID) {
            return Some(format!("the client id is longer than {CLIENT_ID} bytes"));
        }
        // The names of consumer groups are checked when the groups are created.
        if heartbeat.producer_data_set.iter().any(|data| data.group_name.len() > CLIENT_ID) {
            return Some(format!("the name of a producer group is longer than {CLIENT_ID} bytes"));
        }
        let named = heartbeat.consumer_data_set.len() + heartbeat.producer_data_set.len();
        // Groups that the client has left count until they expire.
        let is_full = named > GROUPS_OF_CLIENT || self.clients.groups_joined(cx.conn()) > 2 * GROUPS_OF_CLIENT;
        is_full.then(|| format!("a client is a member of at most {GROUPS_OF_CLIENT} groups"))
    }

    /// Makes the groups and their retry topics.
    fn create<'d>(&self, principal: &Principal, groups: impl Iterator<Item = &'d ConsumerData>) {
        let retry = groups.filter_map(|data| {
            // No tool looks for the retry topic of a member group.
            let group =
                self.tables.groups.find_or_create(&data.group_name).filter(|it| parent_of(it.name()).is_none())?;
            Some(TopicConfig {
                order: data.subscription_data_set.iter().any(|data| self.tables.topics.is_ordered(&data.topic)),
                topic_sys_flag: if data.unit_mode { FLAG_UNIT_SUB } else { 0 },
                ..retry_topic::admit(&self.authorizer, principal, &group)?
            })
        });
        self.tables.topics.create_all_for_send_back(retry.collect());
    }

    /// Applies one group of the heartbeat; returns whether the client must send its subscriptions again.
    fn consumer(
        &self,
        client: &Client,
        data: &ConsumerData,
        fingerprint: i32,
        without_sub: bool,
    ) -> Result<bool, LimitExceeded> {
        let Some(group) = self.tables.groups.get(&data.group_name) else {
            return self.tables.groups.check_limit().map(|()| false);
        };
        // The subscriptions of a new connection are unknown, even if the group has other members.
        let unknown = without_sub && !self.clients.consumers.has_subscriptions(&data.group_name, &client.conn);
        let subscriptions = if without_sub { Subscriptions::Unchanged } else { Subscriptions::Given };
        let notify = group.notify_consumer_ids_changed_enable;
        let filter_version = || self.clients.consumers.filter_version(&data.group_name, &client.conn);
        let old_version = filter_version();
        self.clients.consumers.register(client, data, subscriptions, notify, now_millis())?;
        let filters = if filter_version() == old_version { MemberFilters::Unchanged } else { MemberFilters::Changed };
        self.last_filters.record_member(&data.group_name, &client.conn, filters);
        self.member_starts.record(data);
        // Clients can invent any number of light groups and member groups.
        let is_kept = !is_lmq(&data.group_name) && parent_of(&data.group_name).is_none();
        let before = is_kept.then(|| self.fingerprints.lock().insert(data.group_name.clone(), fingerprint)).flatten();
        Ok(before.is_some_and(|before| before != fingerprint) || unknown)
    }
}

/// Measures a registration that began at `start`.
fn registered(counter: &Counter<2>, start: Instant) {
    counter.add([u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX), 1]);
}

impl Handler for Heartbeat {
    type Request<'a> = header::Heartbeat<'a>;

    fn handle(&self, cx: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        let (heartbeat, _memory) = match decode_body::<HeartbeatData>(cx.body()) {
            Ok(heartbeat) => heartbeat,
            Err(error) => return bad_body(&error).into(),
        };
        if let Some(remark) = self.refusal(cx, &heartbeat) {
            return Reply::error(ResponseCode::SYSTEM_ERROR, remark).into();
        }
        if cx.request().fields.get("protocol").is_some_and(|name| name.to_cow() == Protocol::Grpc.name()) {
            cx.conn().set_protocol(Protocol::Grpc);
        }
        let principal = self.users.principal(cx.conn(), cx.request());
        let client = Client {
            conn: cx.conn().clone(),
            id: heartbeat.client_id.unwrap_or_default().into(),
            language: cx.request().language,
            version: cx.request().version,
            account: principal.account().cloned(),
        };
        let fingerprint = heartbeat.heartbeat_fingerprint;
        let without_sub = heartbeat.without_sub && fingerprint != 0;
        let reject_pull = self.tables.config.load().reject_pull_consumer_enable;
        // A group beyond a limit does not end the loops: the other memberships of the client must not expire.
        let (mut changed, mut exceeded) = (false, None);
        let is_taken = |data: &&ConsumerData| !(reject_pull && data.consume_type == Some(ConsumeType::Actively));
        self.create(&principal, heartbeat.consumer_data_set.iter().filter(is_taken));
        for data in heartbeat.consumer_data_set.iter().filter(is_taken) {
            let start = Instant::now();
            match self.consumer(&client, data, fingerprint, without_sub) {
                Ok(resend) => changed |= resend,
                Err(error) => exceeded = Some(error),
            }
            if is_passed_on(cx.request()) {
                self.clients.consumers.mark_forwarded(&data.group_name, cx.conn());
            } else {
                self.shared_groups.identify_early(data, cx.conn(), ClientThreading::of(cx.request()));
            }
            // A revocation since the gate's check has not seen this member.
            let topics = data.subscription_data_set.iter().map(|data| &*data.topic);
            if principal.authorize_member(&data.group_name, topics).is_err() {
                self.clients.consumers.unregister(&data.group_name, cx.conn(), true);
            }
            self.popper.confirm_listed(&data.group_name, &client.id, &cx.request().fields);
            registered(&self.tables.stats.consumer_registrations, start);
        }
        let missing_stream = cx.request().fields.get(MissingStream::FIELD);
        let missing_stream = missing_stream.and_then(|name| MissingStream::from_name(&name.to_cow()));
        self.clients.producers.missing_streams.update(&client, missing_stream);
        for data in &heartbeat.producer_data_set {
            let start = Instant::now();
            exceeded = exceeded.or(self.clients.producers.register(&data.group_name, &client, now_millis()).err());
            registered(&self.tables.stats.producer_registrations, start);
        }
        if let Some(error) = exceeded {
            return Refusal::from(error).into();
        }
        // A client of the first heartbeat version always sends all subscriptions, and needs this answer.
        Reply::ok().field("IS_SUPPORT_HEART_BEAT_V2", true).field("IS_SUB_CHANGE", fingerprint == 0 || changed).into()
    }
}
