//! INVOKE_BROKER_TO_RESET_OFFSET (222): resets a group to a time or an offset.
//!
//! With `useServerSideResetOffset` (the default) the group's next pull of each queue gets the new offset. Otherwise the
//! connected members are notified (220) and reset themselves.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use remoting::attributes::{has_shared_queues, is_broadcast};
use remoting::body::fastjson::ObjectKey;
use remoting::body::message_queue::MessageQueue;
use remoting::body::offset_table::ResetOffsets;
use remoting::header;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Language, Reply, RequestCode, ResponseCode};
use store::lmq::{QUEUE_ID, split_lite};
use store::queue::Bound;
use store::{Store, StoreError};

use super::ask_consumer;
use crate::access::clients::Consumers;
use crate::access::push;
use crate::base::message::refusal::Refusal;
use crate::consume::lite::{LiteTopics, bound_topic};
use crate::consume::pop::Popper;
use crate::consume::pop::shared::groups::SharedGroups;
use crate::consume::pull::Puller;
use crate::metadata::tables::Tables;
use crate::metadata::tables::offsets::QueueOffsets;
use crate::metadata::tables::topics::Topic;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::{NOT_SET, json};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::INVOKE_BROKER_TO_RESET_OFFSET,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[
        Access::Group(Names::Field("group"), &[Action::Update]),
        Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Update]),
    ],
    create: |parts| {
        Arc::new(ResetOffset {
            tables: parts.tables.clone(),
            popper: parts.popper.clone(),
            puller: parts.puller.clone(),
            shared_groups: parts.shared_groups.clone(),
            lite: parts.lite.clone(),
            consumers: parts.clients.consumers.clone(),
            store: parts.store.clone(),
        })
    },
};

/// Resets the offsets of groups.
struct ResetOffset {
    tables: Arc<Tables>,
    popper: Arc<Popper>,
    puller: Arc<Puller>,
    shared_groups: Arc<SharedGroups>,
    lite: Arc<LiteTopics>,
    consumers: Arc<Consumers>,
    store: Arc<Store>,
}

impl Handler for ResetOffset {
    type Request<'a> = header::ResetOffset<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        tracing::info!(
            group = &*request.group,
            topic = &*request.topic,
            timestamp = request.timestamp,
            force = request.is_force,
            peer = %cx.conn().client(),
            "an administrator resets offsets"
        );
        // The commits of members that share queues cannot move their group, and gRPC clients commit nothing.
        let has_mode =
            self.tables.groups.get(&request.group).is_some_and(|it| has_shared_queues(&it) || is_broadcast(&it));
        let done = if self.tables.config.load().use_server_side_reset_offset || has_mode {
            self.on_this_side(&request)
        } else {
            self.at_the_members(&request, cx.request().language == Language::CPP)
        };
        done.unwrap_or_else(|refusal| refusal).into()
    }
}

impl ResetOffset {
    /// Sets the offsets for the group's next pulls and pops.
    fn on_this_side(&self, request: &header::ResetOffset<'_>) -> Result<Reply, Reply> {
        if self.tables.identity.role.is_slave() {
            return Err(Reply::error(ResponseCode::SYSTEM_ERROR, "Can not reset offset in slave broker"));
        }
        let (topic, group) = (request.topic.as_ref(), request.group.as_ref());
        let Some(settings) = self.tables.topics.get(topic) else {
            return Err(Reply::error(ResponseCode::TOPIC_NOT_EXIST, format!("Topic {topic} does not exist")));
        };
        let Some(group_settings) = self.tables.groups.get(group) else {
            let remark = format!("Group {group} does not exist");
            return Err(Reply::error(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
        };
        if bound_topic(&group_settings) == Some(topic) {
            let remark = format!("{group} is a lite group: reset it in a lite topic, %LMQ%${topic}$NAME");
            return Err(Reply::error(ResponseCode::INVALID_PARAMETER, remark));
        }
        if split_lite(topic).is_some() && self.end(topic, QUEUE_ID) == 0 {
            // Tools ask each broker of the parent for all queues. Only one has the lite topic, and Java's stops at an error.
            return match request.queue_id {
                ..0 => Ok(json(&self.table(topic, Vec::new()))),
                _ => Err(Reply::error(ResponseCode::TOPIC_NOT_EXIST, format!("Topic {topic} does not exist"))),
            };
        }
        let by_time = |ids| self.by_time(topic, ids, request.timestamp);
        let mut moved: Vec<(i32, i64)> = match request.offset.filter(|offset| *offset != -1) {
            _ if request.queue_id < 0 => by_time(0..settings.read_queue_nums)?,
            None => by_time(request.queue_id..request.queue_id.saturating_add(1))?,
            Some(offset) => {
                let queue = self.store.queue(topic, request.queue_id);
                let (min, max) = queue.map_or((0, 0), |queue| (queue.min_offset(), queue.max_offset()));
                if min >= 0 && offset < min || offset > max.saturating_add(1) {
                    let remark = format!("Target offset {offset} not in consume queue range [{min}-{max}]");
                    return Err(Reply::error(ResponseCode::SYSTEM_ERROR, remark));
                }
                vec![(request.queue_id, offset)]
            }
        };
        moved.retain(|(id, _)| settings.has_queue(*id));
        if moved.is_empty() {
            return Err(Reply::error(ResponseCode::SYSTEM_ERROR, "No queues to reset."));
        }
        let mut groups =
            if is_broadcast(&group_settings) { self.consumers.consuming_groups(group) } else { BTreeSet::new() };
        groups.insert(group.to_owned());
        self.shared_groups.note_reset(group);
        let saved = groups.iter().map(|group| self.move_group(group, topic, &moved)).fold(Ok(()), Result::and);
        self.lite.offset_reset(group, topic);
        saved.map_err(|error| {
            Reply::error(ResponseCode::SYSTEM_ERROR, format!("the offsets are reset, but cannot be saved: {error}"))
        })?;
        Ok(json(&self.table(topic, moved)))
    }

    fn move_group(&self, group: &str, topic: &str, moved: &[(i32, i64)]) -> Result<(), StoreError> {
        let _no_other_reset = self.tables.offsets.lock_resets();
        let mut old_offsets = self.tables.offsets.queues(group, topic).unwrap_or_default();
        let new_offsets = QueueOffsets::from_iter(moved.iter().copied());
        old_offsets.retain(|id, _| new_offsets.contains_key(id));
        tracing::info!(group, topic, ?old_offsets, ?new_offsets, "the offsets of a group are reset");
        let saved = self.popper.reset_offsets(group, topic, moved);
        for &(queue_id, _) in moved {
            self.puller.deliver_reset(group, topic, queue_id);
        }
        saved
    }

    /// Notifies the members. A group moves forward only with `force`.
    fn at_the_members(&self, request: &header::ResetOffset<'_>, as_list: bool) -> Result<Reply, Reply> {
        let (topic, group) = (request.topic.as_ref(), request.group.as_ref());
        let Some(settings) = self.tables.topics.get(topic) else {
            let remark = format!("[reset-offset] reset offset failed, no topic in this broker. topic={topic}");
            return Err(Reply::error(ResponseCode::TOPIC_NOT_EXIST, remark));
        };
        let table = self.table(topic, self.wanted(&settings, request)?);
        // A tool commits the offsets of a group without members itself, so that case needs this record too.
        let old_offsets = self.tables.offsets.queues(group, topic).unwrap_or_default();
        tracing::info!(group, topic, ?old_offsets, "the broker leaves the reset of a group to its clients");
        let members = self.consumers.membership(group).map(|membership| membership.members).unwrap_or_default();
        if members.is_empty() {
            let remark = format!(
                "Consumer not online, so can not reset offset, Group: {group} Topic: {topic} Timestamp: {}",
                request.timestamp
            );
            return Err(Reply::error(ResponseCode::CONSUMER_NOT_ONLINE, remark));
        }
        let header = header::ResetOffset {
            group: group.into(),
            topic: topic.into(),
            queue_id: -1,
            timestamp: request.timestamp,
            ..Default::default()
        };
        for member in members {
            ask_consumer::check_knows_status(&member.client)?;
            push::reset_offset::push(&member.client.conn, &header, &table, as_list);
        }
        Ok(json(&table).remark(NOT_SET))
    }

    /// The new offsets of the members.
    fn wanted(&self, topic: &Topic, request: &header::ResetOffset<'_>) -> Result<Vec<(i32, i64)>, Reply> {
        let (name, group) = (topic.topic_name.as_str(), request.group.as_ref());
        let place = |(id, wanted): (i32, i64)| {
            let Some(consumed) = self.tables.offsets.query(group, name, id) else {
                let remark = format!("THe consumer group <{group}> not exist");
                return Err(Reply::error(ResponseCode::SYSTEM_ERROR, remark));
            };
            let wanted = wanted.max(0);
            Ok((id, if request.is_force { wanted } else { wanted.min(consumed) }))
        };
        let timestamp = if request.timestamp == -1 { -1 } else { request.timestamp.max(0) };
        self.by_time(name, 0..topic.write_queue_nums, timestamp)?.into_iter().map(place).collect()
    }

    /// The offset of each queue for a time; the maximum offset for a negative time.
    fn by_time(&self, topic: &str, ids: Range<i32>, timestamp: i64) -> Result<Vec<(i32, i64)>, Reply> {
        let offsets = self.store.map_with_downloads(ids, |&id| {
            self.store.check_restored(topic, id)?;
            match self.store.queue(topic, id).filter(|_| timestamp >= 0) {
                Some(queue) => Ok((id, self.store.try_search_offset(&queue, timestamp, Bound::Lower)?)),
                None => Ok((id, self.end(topic, id))),
            }
        });
        offsets.into_iter().collect::<Result<_, _>>().map_err(|error| Refusal::from(error).into())
    }

    fn end(&self, topic: &str, id: i32) -> i64 {
        self.store.queue(topic, id).map_or(0, |queue| queue.max_offset())
    }

    fn table(&self, topic: &str, offsets: Vec<(i32, i64)>) -> ResetOffsets {
        let queue = |id: i32| ObjectKey(MessageQueue::new(topic, &self.tables.identity.name, id));
        ResetOffsets { offset_table: offsets.into_iter().map(|(id, offset)| (queue(id), offset)).collect() }
    }
}
