//! Brings the reset of a `skip` to a push consumer that does not pull, because its cache of the queue is full.
//!
//! RESET_CONSUMER_CLIENT_OFFSET (220) makes a member drop its cache. It also stops the pulls of all the member's queues for up
//! to 10 s, and then resumes the consumer, even if its application has suspended it. No client reports that it is suspended. So
//! a plain reset waits for the member's next pull, and only a skip notifies, because there the operator has named the message
//! that blocks the member.
//!
//! The broker first asks the members for their caches (307), and notifies only one that has a full cache of the queue. The
//! clients of other languages than Java and Go get neither request.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::body::fastjson::ObjectKey;
use remoting::body::heartbeat::{ConsumeType, MessageModel};
use remoting::body::message_queue::MessageQueue;
use remoting::body::offset_table::ResetOffsets;
use remoting::server::Protocol;
use remoting::{Language, header};
use tokio::runtime::Handle;

use crate::access::clients::{
    CacheState, Client, ClientThreading, ConsumerSettings, Consumers, ObservedPulls, Report, ReportReader, Respondent,
    RunningInfo,
};
use crate::access::push;
use crate::metadata::tables::Tables;

/// The members have this time to pull before each question.
const QUESTION_INTERVAL: Duration = Duration::from_secs(4);
/// A reset that has waited for so long is probably for a suspended consumer, and this becomes the time between questions.
const SLOW_QUESTION_INTERVAL: Duration = Duration::from_secs(30);
/// Java's client stops pulling above this number of messages by default, and Go's client a little later.
const DEFAULT_MAX_CACHED_MESSAGES: i64 = 1000;

pub(crate) struct ResetNotifier {
    tables: Arc<Tables>,
    consumers: Arc<Consumers>,
    runtime: Handle,
    groups: HashMap<Arc<str>, WaitingGroup>,
}

/// A connected group that has not fetched a reset.
struct WaitingGroup {
    /// The time of the latest reset, or the later time at which the group has connected.
    since: Instant,
    checked_at: Instant,
    /// The key is the id of the connection.
    members: HashMap<u64, Arc<MemberCaches>>,
}

#[derive(Default)]
struct MemberCaches {
    reader: ReportReader,
    /// The member's latest response has reported these caches of reset queues.
    caches: Mutex<Caches>,
}

type Caches = BTreeMap<MessageQueue, CacheState>;

impl ResetNotifier {
    pub(crate) fn new(tables: Arc<Tables>, consumers: Arc<Consumers>, runtime: Handle) -> ResetNotifier {
        ResetNotifier { tables, consumers, runtime, groups: HashMap::new() }
    }

    /// Asks the members of each group whose reset has waited long enough.
    pub(crate) fn run(&mut self, now: Instant) {
        let mut known = std::mem::take(&mut self.groups);
        if self.tables.identity.role.is_slave() {
            return;
        }
        for name in BTreeSet::from_iter(self.tables.offsets.groups_with_resets()) {
            let Some(reset_at) = self.latest_reset(&name) else { continue };
            let new = || WaitingGroup { since: now, checked_at: now, members: HashMap::new() };
            let mut group = known.remove(&name).unwrap_or_else(new);
            group.since = group.since.max(reset_at);
            if now - group.checked_at.max(group.since) >= QUESTION_INTERVAL {
                group.checked_at = now;
                self.ask_members(&name, &mut group, now);
            }
            self.groups.insert(name, group);
        }
    }

    fn ask_members(&self, name: &Arc<str>, group: &mut WaitingGroup, now: Instant) {
        let is_old = now - group.since > SLOW_QUESTION_INTERVAL;
        let oldest = if is_old { now - SLOW_QUESTION_INTERVAL } else { now };
        let mut earlier = std::mem::take(&mut group.members);
        let members = self.consumers.membership(name).into_iter().flat_map(|it| it.members);
        for client in members.map(|member| member.client).filter(handles_notifications) {
            let member = earlier.remove(&client.conn.id()).unwrap_or_default();
            self.ask(name, &client, &member, oldest);
            group.members.insert(client.conn.id(), member);
        }
    }

    /// If the client cannot be asked now, the next round tries again.
    fn ask(&self, group: &Arc<str>, client: &Client, member: &Arc<MemberCaches>, oldest: Instant) {
        let threading = ClientThreading::of_version(client.language, client.version);
        let respondent = Respondent { conn: &client.conn, group, threading, pulls: ObservedPulls::Unknown };
        let Ok(Some(question)) = self.consumers.ask(&self.runtime, respondent, oldest) else { return };
        let on_report = {
            let tables = self.tables.clone();
            let group = group.clone();
            let client = client.clone();
            let member = member.clone();
            move |report: &Report| notify_if_full(&tables, &group, &client, report, &mut member.caches.lock())
        };
        member.reader.read(&self.runtime, &question, on_report);
    }

    /// Returns the time of the group's latest waiting skip in a topic that its push consumers divide among themselves.
    fn latest_reset(&self, group: &str) -> Option<Instant> {
        let members = self.consumers.find(group, "")?;
        if members.consume_type != Some(ConsumeType::Passively)
            || members.message_model != Some(MessageModel::Clustering)
        {
            return None;
        }
        let waiting = self.tables.offsets.waiting_resets(group).into_iter();
        waiting
            .filter(|reset| reset.may_notify && self.consumers.subscription(group, &reset.topic).is_some())
            .map(|reset| reset.since)
            .max()
    }
}

fn handles_notifications(client: &Client) -> bool {
    client.conn.protocol() == Protocol::Remoting && matches!(client.language, Language::JAVA | Language::GO)
}

fn notify_if_full(tables: &Tables, group: &str, client: &Client, report: &Report, caches: &mut Caches) {
    let Some(RunningInfo { settings: Some(settings), caches: reported, .. }) = &report.info else { return };
    let earlier = std::mem::take(caches);
    if !settings.is_push_consumer() {
        return;
    }
    let mut by_topic = BTreeMap::<String, ResetOffsets>::new();
    for (ObjectKey(queue), &cache) in reported {
        let topic = queue.topic.clone().unwrap_or_default();
        if queue.broker_name.as_ref() != Some(&tables.identity.name)
            || !tables.offsets.has_reset(group, &topic, queue.queue_id)
        {
            continue;
        }
        if settings.blocks_pulls(cache, earlier.get(queue).copied())
            && let Some(offset) = tables.offsets.begin_reset_notification(group, &topic, queue.queue_id)
        {
            by_topic.entry(topic).or_default().offset_table.insert(ObjectKey(queue.clone()), offset);
        }
        caches.insert(queue.clone(), cache);
    }
    for (topic, offsets) in by_topic {
        let queues = Vec::from_iter(offsets.offset_table.keys().map(|queue| queue.0.queue_id));
        tracing::info!(
            group,
            topic,
            ?queues,
            client = &*client.id,
            "a member with a full cache is notified of a reset"
        );
        let header =
            header::ResetOffset { group: group.into(), topic: topic.into(), queue_id: -1, ..Default::default() };
        push::reset_offset::push(&client.conn, &header, &offsets, false);
    }
}

impl ConsumerSettings {
    /// Whether a cache keeps its client from pulling. Without the client's limits, a cache also counts if the listener has
    /// taken nothing from it since the `earlier` report.
    fn blocks_pulls(&self, cache: CacheState, earlier: Option<CacheState>) -> bool {
        let limit = |text: &Option<String>| text.as_deref().and_then(|text| text.parse::<i64>().ok());
        let messages = cache.cached_msg_count.saturating_add(cache.transaction_msg_count);
        if cache.is_dropped || messages <= 0 {
            return false;
        }
        let Some(max_messages) = limit(&self.pull_threshold_for_queue) else {
            return messages > DEFAULT_MAX_CACHED_MESSAGES || earlier.is_some_and(|it| it.extent() == cache.extent());
        };
        let span = cache.cached_msg_max_offset.saturating_sub(cache.cached_msg_min_offset);
        let max_span =
            limit(&self.consume_concurrently_max_span).filter(|_| self.is_orderly.as_deref() != Some("true"));
        messages > max_messages
            || limit(&self.pull_threshold_size_for_queue).is_some_and(|max| cache.cached_mebibytes > max)
            || max_span.is_some_and(|max| span > max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(first: i64, last: i64, cached_msg_count: i64) -> CacheState {
        CacheState { cached_msg_min_offset: first, cached_msg_max_offset: last, cached_msg_count, ..Default::default() }
    }

    #[test]
    fn each_limit_of_the_java_client_blocks_pulls() {
        let java = |is_orderly: bool| ConsumerSettings {
            is_orderly: Some(is_orderly.to_string()),
            pull_threshold_for_queue: Some("10".into()),
            pull_threshold_size_for_queue: Some("100".into()),
            consume_concurrently_max_span: Some("2000".into()),
            ..Default::default()
        };
        let cases = [
            (cache(0, 9, 10), [false, false]),
            (cache(0, 10, 11), [true, true]),
            (CacheState { transaction_msg_count: 1, ..cache(1, 10, 10) }, [true, true]),
            (CacheState { cached_mebibytes: 101, ..cache(0, 1, 2) }, [true, true]),
            (cache(0, 2001, 2), [true, false]),
            (CacheState { is_dropped: true, ..cache(0, 10, 11) }, [false, false]),
        ];
        for (number, (cache, expected)) in cases.into_iter().enumerate() {
            assert_eq!([false, true].map(|it| java(it).blocks_pulls(cache, Some(cache))), expected, "case {number}");
        }
    }

    #[test]
    fn without_limits_only_a_large_or_a_stalled_cache_blocks_pulls() {
        let blocks = |cache, earlier| ConsumerSettings::default().blocks_pulls(cache, earlier);
        let retrying = CacheState { transaction_msg_count: 1, transaction_msg_min_offset: 5, ..cache(6, 54, 49) };
        assert!(blocks(cache(0, 1055, 1056), None));
        assert!(blocks(retrying, Some(cache(5, 54, 50))));
        assert!(!blocks(retrying, None));
        assert!(!blocks(cache(6, 54, 49), Some(cache(5, 54, 50))), "a suspended consumer empties its cache");
        assert!(!blocks(cache(0, 0, 0), Some(cache(0, 0, 0))));
    }
}
