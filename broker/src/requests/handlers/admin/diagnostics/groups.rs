//! The reports of consumer groups.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use config::system_names::TOOLS_GROUP;
use remoting::attributes::{CONSUME_RATE, is_broadcast};
use remoting::body::diagnostics::{
    Block, GroupReport, MemberReport, StalledMember, SubscriptionSummary, Throttle, TopicProgress, TopicReset,
};
use remoting::body::heartbeat::MessageModel;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::body::topic::PERM_READ;
use remoting::server::Protocol;
use store::{Queue, Store};

use super::topic_report;
use crate::access::clients::{Consumers, Member};
use crate::access::quotas::Quotas;
use crate::base::names;
use crate::consume::lite;
use crate::consume::pop::shared::groups::SharedGroups;
use crate::consume::pull::cold_limits::ColdControl;
use crate::consume::rate_limit::RateLimiters;
use crate::metadata::stats::now_millis;
use crate::metadata::tables::Tables;
use crate::metadata::tables::offsets::WaitingReset;
use crate::metadata::tables::topics::Topic;
use crate::reports::lag::ConsumerLag;
use crate::requests::handlers::admin::skip_message::dead_letters::DeadLetters;
use crate::wiring::parts::Parts;

/// For the reads of the commit log and the queues, for one page.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// A client that is still throttled has tried again within this time.
const MAX_THROTTLE_AGE_MS: u64 = 15_000;
/// A member commits every five seconds, so a shorter time without progress says nothing.
const MIN_REPORTED_STALL: Duration = Duration::from_secs(6);
/// A Go client repeats a rejected send-back within this time.
const MAX_SEND_BACK_REJECTION_AGE: Duration = Duration::from_secs(30);
const MAX_REPORTED_MEMBERS: usize = 64;

pub(super) struct GroupReports {
    tables: Arc<Tables>,
    consumers: Arc<Consumers>,
    quotas: Arc<Quotas>,
    cold: Arc<ColdControl>,
    rate_limiters: Arc<RateLimiters>,
    shared_groups: Arc<SharedGroups>,
    store: Arc<Store>,
    lag: ConsumerLag,
    dead_letters: DeadLetters,
}

/// A group with its topics and members, which decide the size of its report.
pub(super) struct Listed {
    pub(super) name: String,
    config: Arc<SubscriptionGroupConfig>,
    topics: Vec<Arc<Topic>>,
    members: Vec<(Member, Option<SubscriptionSummary>)>,
}

impl Listed {
    pub(super) fn entries(&self) -> usize {
        let queues: usize = self.topics.iter().map(|topic| usize::try_from(topic.read_queue_nums).unwrap_or(0)).sum();
        1 + queues + self.members.len()
    }

    /// Whether a rejected request was one of its members, for one of its topics.
    fn is_throttled_by(&self, throttle: &Throttle) -> bool {
        let is_sender = |(Member { client, .. }, _): &(Member, _)| {
            let addresses = [client.conn.peer(), client.conn.client()].map(|address| address.ip().to_string());
            client.user() == throttle.user.as_deref()
                && throttle.address.as_ref().is_none_or(|address| addresses.contains(address))
        };
        self.topics.iter().any(|topic| Some(&topic.topic_name) == throttle.topic.as_ref())
            && self.members.iter().any(is_sender)
    }
}

impl GroupReports {
    pub(super) fn new(parts: &Parts) -> GroupReports {
        GroupReports {
            tables: parts.tables.clone(),
            consumers: parts.clients.consumers.clone(),
            quotas: parts.quotas.clone(),
            cold: parts.cold.clone(),
            rate_limiters: parts.puller.rate_limiters().clone(),
            shared_groups: parts.shared_groups.clone(),
            store: parts.store.clone(),
            lag: ConsumerLag::new(parts),
            dead_letters: DeadLetters::new(parts),
        }
    }

    pub(super) fn list(&self, name: String, config: Arc<SubscriptionGroupConfig>) -> Listed {
        let topics = match lite::bound_topic(&config) {
            Some(parent) => Vec::from_iter(self.tables.topics.get(parent)),
            None => self.lag.subscribed_topics_of(&name),
        };
        let mut members = self.consumers.distinct_members(&name);
        if is_broadcast(&config) {
            // Each gRPC client has its own member group, so their subscriptions need not agree.
            let own_groups = members.iter_mut().filter(|(member, _)| member.client.conn.protocol() == Protocol::Grpc);
            own_groups.for_each(|(_, subscriptions)| *subscriptions = None);
        }
        Listed { topics, members, name, config }
    }

    pub(super) fn report(&self, groups: Vec<Listed>) -> Vec<GroupReport> {
        let mut throttles = self.quotas.recent_rejections();
        throttles.retain(|throttle| throttle.receives && throttle.age < MAX_THROTTLE_AGE_MS);
        let deadline = Instant::now() + READ_TIMEOUT;
        groups.into_iter().map(|group| self.group(group, &throttles, deadline)).collect()
    }

    fn group(&self, group: Listed, throttles: &[Throttle], deadline: Instant) -> GroupReport {
        let name = group.name.as_str();
        let model = self.consumers.find(name, "").and_then(|found| found.message_model);
        let broadcasting = model == Some(MessageModel::Broadcasting);
        let progress = |topic: &Arc<Topic>| match lite::bound_topic(&group.config) {
            Some(_) => self.lag.lite_report(name, topic.clone()),
            None => Some(self.lag.report(name, topic, &self.tables.stats, deadline)),
        };
        let has_member_groups = is_broadcast(&group.config);
        let mut owners = if has_member_groups { self.consumers.consuming_groups(name) } else { BTreeSet::new() };
        owners.insert(name.to_owned());
        let dead_letter_topics =
            Vec::from_iter(owners.iter().filter_map(|owner| self.tables.topics.get(&names::dlq_topic(owner))));
        let dead_letters = Vec::from_iter(dead_letter_topics.iter().map(|it| topic_report(&self.store, it, false)));
        let redriven = dead_letter_topics.iter().map(|topic| topic.stats.redriven.load(Ordering::Relaxed));
        let mut topics = Vec::from_iter(group.topics.iter().filter_map(progress));
        if !dead_letters.is_empty() && !group.members.is_empty() {
            topics.iter_mut().for_each(|topic| self.mark_skips(name, topic, deadline));
        }
        let own_limits = [
            (self.cold.is_on() && self.cold.is_used_up(name)).then_some("cgColdReadThreshold"),
            self.rate_limiters.is_throttled(&group.config).then_some(CONSUME_RATE),
        ];
        let throttle = |key: &str| Throttle { key: key.to_owned(), receives: true, ..Throttle::default() };
        let own_limits = own_limits.into_iter().flatten().map(throttle);
        GroupReport {
            broadcasting: broadcasting || has_member_groups,
            dead_letters: dead_letters.iter().map(|topic| topic.messages).sum(),
            dead_letters_end: dead_letters.iter().map(|topic| topic.end).sum(),
            dead_letters_pending: Some(dead_letter_topics.iter().map(|topic| self.pending_dead_letters(topic)).sum()),
            dead_letters_redriven: Some(redriven.sum()),
            rejects_send_backs: self.rejects_send_backs(name),
            disabled_by: self.blocks(&group, broadcasting),
            ordinary_members: self
                .shared_groups
                .ordinary_members(name)
                .into_iter()
                .take(MAX_REPORTED_MEMBERS)
                .collect(),
            stalled_members: self.stalled_members(name),
            waiting_resets: self.waiting_resets(name),
            throttles: throttles.iter().filter(|it| group.is_throttled_by(it)).cloned().chain(own_limits).collect(),
            topics,
            members: group.members.into_iter().map(member).collect(),
            name: group.name,
        }
    }

    fn pending_dead_letters(&self, topic: &Topic) -> u64 {
        let pending = |queue: &Arc<Queue>| {
            let committed = self.tables.offsets.query(TOOLS_GROUP, queue.topic(), queue.id());
            // An offset beyond the end belongs to a queue that was lost or truncated.
            let committed = committed.filter(|offset| *offset <= queue.max_offset()).unwrap_or(0);
            u64::try_from(queue.max_offset() - committed.max(queue.reported_min_offset()).max(0)).unwrap_or(0)
        };
        self.store.queues_of(&topic.topic_name).iter().map(pending).sum()
    }

    /// Sets `follows_dead_letter` for the queues in which a member holds an old message.
    fn mark_skips(&self, group: &str, topic: &mut TopicProgress, deadline: Instant) {
        for progress in &mut topic.queues {
            let is_old = progress.age.is_some_and(|age| Duration::from_millis(age) >= MIN_REPORTED_STALL);
            if is_old
                && progress.in_flight > 0
                && Instant::now() < deadline
                && let Some(queue) = self.store.queue(&topic.topic, progress.id)
            {
                progress.follows_dead_letter =
                    self.dead_letters.contains_previous(group, &queue, progress.consumed.cast_signed());
            }
        }
    }

    fn rejects_send_backs(&self, group: &str) -> bool {
        self.tables.topics.get(&names::retry_topic(group)).is_some_and(|retries| {
            let age = now_millis() - retries.stats.send_back_rejected_at.load(Ordering::Relaxed);
            Duration::from_millis(age.unsigned_abs()) < MAX_SEND_BACK_REJECTION_AGE
        })
    }

    /// Reports each topic with resets that the group's connected members have not fetched.
    fn waiting_resets(&self, group: &str) -> Vec<TopicReset> {
        let is_awaited = |topic: &str| {
            let members = self.consumers.find(group, topic);
            members.is_some_and(|it| it.subscription.is_some() && it.message_model != Some(MessageModel::Broadcasting))
        };
        let mut waiting = self.tables.offsets.waiting_resets(group);
        if waiting.is_empty() || self.tables.identity.role.is_slave() || self.tables.groups.is_broadcast(group) {
            return Vec::new();
        }
        waiting.sort_by(|left, right| (&left.topic, left.since).cmp(&(&right.topic, right.since)));
        let report = |resets: &[WaitingReset]| TopicReset {
            age: u64::try_from(resets[0].since.elapsed().as_millis()).unwrap_or(u64::MAX),
            queues: resets.len() as u64,
            topic: resets[0].topic.clone(),
        };
        let by_topic = waiting.chunk_by(|left, right| left.topic == right.topic);
        by_topic.filter(|resets| is_awaited(&resets[0].topic)).map(report).collect()
    }

    /// Reports each shared queue in which a member makes no progress, because `consume.inflight` then stops that member.
    fn stalled_members(&self, group: &str) -> Vec<StalledMember> {
        let mut stalled = self.shared_groups.holdings(group);
        stalled.retain(|(_, holding)| holding.stalled_for >= MIN_REPORTED_STALL);
        stalled.sort_by_key(|(_, holding)| Reverse(holding.stalled_for));
        let reports = stalled.into_iter().map(|(address, holding)| StalledMember {
            address: address.to_string(),
            age: u64::try_from(holding.stalled_for.as_millis()).unwrap_or(u64::MAX),
            messages: holding.messages as u64,
            topic: holding.topic,
        });
        reports.take(MAX_REPORTED_MEMBERS).collect()
    }

    fn blocks(&self, group: &Listed, broadcasting: bool) -> Vec<Block> {
        let of_group = [
            (self.tables.config.load().broker_permission & PERM_READ == 0).then_some(Block::Broker),
            (!group.config.consume_enable).then_some(Block::Group),
            (broadcasting && !group.config.consume_broadcast_enable).then_some(Block::Broadcast),
        ];
        let of_topics = group.topics.iter().flat_map(|topic| {
            let name = &topic.topic_name;
            [
                self.tables.groups.is_read_forbidden(&group.name, name).then(|| Block::Forbidden(name.clone())),
                (topic.perm & PERM_READ == 0).then(|| Block::Topic(name.clone())),
            ]
        });
        of_group.into_iter().chain(of_topics).flatten().collect()
    }
}

fn member((Member { client, seen }, subscriptions): (Member, Option<SubscriptionSummary>)) -> MemberReport {
    MemberReport {
        address: client.conn.client().to_string(),
        client_id: client.id.to_string(),
        grpc: client.conn.protocol() == Protocol::Grpc,
        heartbeat_age: Some(u64::try_from(now_millis() - seen).unwrap_or(0)),
        language: client.language.name().to_owned(),
        subscriptions,
        user: client.user().map(str::to_owned),
        version: client.version,
    }
}
