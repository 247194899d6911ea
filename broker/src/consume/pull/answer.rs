//! The frames around [`Puller`]: pull requests and Java's answers.

use std::sync::Arc;

use remoting::attributes::has_shared_queues;
use remoting::header::PullMessage;
use remoting::server::{ConnHandle, Cx, Outcome, ReplyTo};
use remoting::{Reply, ResponseCode};
use store::{Missing, Queue, ReadError, Store};
use tokio::sync::Semaphore;

use super::before_heartbeat::ClientHints;
use super::logical::Located;
use super::shared::GroupPull;
use super::wait::deadline;
use super::{Messages, Page, Puller, Rejection, Request, Status, Subscription, Waiter};
use crate::access::authorization::Principal;
use crate::base::message::refusal::{FETCH_TIMEOUT, Refusal};
use crate::consume::shared_groups::SharedGroups;

/// The flags of a pull that neither waits nor commits an offset.
pub(super) fn without_effects(sys_flag: i32) -> i32 {
    sys_flag & !(PullMessage::SUSPEND_FLAG | PullMessage::COMMIT_OFFSET_FLAG)
}

impl Puller {
    /// Handles a pull; `lite` for LITE_PULL_MESSAGE. If it waits, its sender is not authorized again.
    pub fn answer_pull(self: &Arc<Self>, cx: &mut Cx<'_>, header: &PullMessage<'_>, lite: bool) -> Outcome {
        self.answer_pull_as(cx, header, lite, None, &Principal::unchecked)
    }

    /// Whether a replica in controller mode leaves a pull to the master: it commits an offset, its group has shared
    /// queues, or it asks for an offset that this broker does not have, which only the master may correct.
    pub(crate) fn needs_master(&self, header: &PullMessage<'_>) -> bool {
        let queue = self.parts.store.queue(&header.topic, header.queue_id);
        let offsets = queue.map_or(0..=0, |queue| queue.min_offset()..=queue.max_offset());
        header.sys_flag & PullMessage::COMMIT_OFFSET_FLAG != 0
            || !offsets.contains(&header.queue_offset)
            || self.parts.store.check_restored(&header.topic, header.queue_id).is_err()
            || !self.parts.topics.contains(&header.topic)
            || self.parts.groups.get(&header.consumer_group).is_some_and(|group| has_shared_queues(&group))
            || self.parts.offsets.has_reuse(&header.consumer_group, &header.topic, header.queue_id)
    }

    /// Handles a pull. If it waits, `principal` is called, and is authorized again before the response.
    pub(crate) fn answer_pull_as(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        header: &PullMessage<'_>,
        lite: bool,
        shared_groups: Option<&Arc<SharedGroups>>,
        principal: &dyn Fn() -> Principal,
    ) -> Outcome {
        let mut request = request_of(cx, header, lite);
        let suspends = header.sys_flag & PullMessage::SUSPEND_FLAG != 0;
        let mut commit_offset = header.commit_offset.filter(|_| header.sys_flag & PullMessage::COMMIT_OFFSET_FLAG != 0);
        let mut logical = None;
        if let Some(mapping) = self.parts.static_topics.find(request.topic, header.lo) {
            match self.locate(&mut request, &mut commit_offset, header, mapping) {
                Located::Here(wait) => logical = Some(Box::new(wait)),
                Located::Elsewhere(outcome) => return outcome,
            }
        }
        let config = self.parts.config.load();
        if self.parts.identity.role.is_slave() && !config.slave_read_enable && !config.enable_controller_mode {
            return Refusal::busy().into();
        }
        let checked = match self.check_with_hints(&config, &request, ClientHints::of(header, cx.request().language)) {
            Ok(checked) => checked,
            Err(rejection) => return self.reject_or_ask(cx, &config, header, &request, rejection),
        };
        if let Some(groups) = shared_groups.filter(|_| !lite)
            && (has_shared_queues(&checked.group) || groups.former_members.exist())
        {
            let is_static = logical.is_some();
            let pull =
                GroupPull { config: &config, header, request: &request, checked: &checked, is_static, principal };
            if let Some(outcome) = self.answer_shared(cx, groups, &pull, &mut commit_offset) {
                return outcome;
            }
        }
        let broadcaster = self.broadcaster(header, &request, &checked);
        let broadcaster = broadcaster.filter(|_| config.enable_broadcast_offset_store && logical.is_none());
        if let Some(client) = &broadcaster
            && let Some(offset) = self.broadcast_redirect(client, request.offset)
        {
            self.record_broadcast(client, offset);
            let page = Page::reset(&checked, offset);
            return cx.write(page.code, page.remark(), &page, &[]);
        }
        let limited = self.parts.cold.is_on();
        if limited && let Some(outcome) = self.put_off(cx, &request, &checked, &mut logical, principal) {
            return outcome;
        }
        let is_beyond = || checked.queue.as_ref().is_some_and(|queue| request.offset > queue.max_offset());
        if !suspends || is_beyond() {
            // A pull that does not wait gets no later notice, and one beyond the end would be told to go back. So all
            // acknowledged messages are dispatched first.
            self.parts.store.catch_up();
        }
        let mut messages = self.read_or_defer(&config, &checked, &request, request.offset, None);
        if logical.is_some() {
            // Its offsets are converted below.
            self.load(&checked, &mut messages);
        }
        if limited {
            self.count_cold(request.group, &messages);
        }
        self.note_pull(&request, &checked, messages.page.next);
        if let Some(client) = broadcaster {
            let has_moved = messages.page.code == ResponseCode::PULL_OFFSET_MOVED;
            self.record_broadcast(&client, if has_moved { messages.page.next } else { request.offset });
        }
        // The client did not know of the reset when it sent its offset.
        if let Some(offset) = commit_offset.filter(|_| messages.page.status != Status::OffsetReset) {
            self.parts.offsets.commit(request.group, request.topic, request.queue_id, offset);
        }
        if let Some(logical) = &logical {
            messages.page.make_logical(logical.item(), request.offset);
        }
        let page = messages.page;
        if page.code == ResponseCode::SUCCESS {
            return match checked.queue.filter(|_| messages.is_deferred()) {
                Some(queue) => {
                    from_disk(self.parts.store.clone(), queue, self.disk.clone(), cx.conn().clone(), messages)
                }
                None => write(cx, &messages),
            };
        }
        let download = messages.missing.filter(|missing| missing.is_remote() && request.lite_topic.is_none());
        if let Some(missing) = messages.missing.filter(|_| download.is_none()) {
            return Outcome::Later(Box::pin(after_fetch(self.parts.store.clone(), missing, page)));
        }
        drop(messages);
        if (download.is_some() || page.code == ResponseCode::PULL_NOT_FOUND && suspends && request.lite_topic.is_none())
            && let Some(queue) = checked.queue
        {
            let Some(reply_to) = self.permit(cx) else {
                return Reply::error(ResponseCode::SYSTEM_BUSY, cx.park_limit_remark()).into();
            };
            let wait = match config.long_polling_enable {
                _ if download.is_some() => FETCH_TIMEOUT.as_millis() as i64,
                true => header.suspend_timeout_millis.unwrap_or_default(),
                false => config.short_polling_time_mills,
            };
            let waiter = Waiter {
                reply_to,
                principal: Waiter::boxed(principal()),
                queue,
                group: checked.group,
                filter: checked.filter,
                hints: checked.hints,
                offset: request.offset,
                checked: request.offset,
                group_subscription: request.subscription.group_version(),
                deadline: deadline(wait),
                max_messages: request.max_messages,
                lite,
                logical,
            };
            match download {
                Some(missing) => drop(tokio::spawn(self.clone().serve_after_download(waiter, missing))),
                None => self.park(waiter),
            }
            return Outcome::Parked;
        }
        cx.write(page.code, page.remark(), &page, &[])
    }

    /// Reserves a place for a waiter. Without one the pull is rejected, and the client retries after a pause.
    fn permit(&self, cx: &Cx<'_>) -> Option<ReplyTo> {
        let permit = cx.park();
        if permit.is_none() {
            self.long_polling.make_room();
        }
        permit
    }
}

/// The request without its frame.
fn request_of<'a>(cx: &Cx<'_>, header: &'a PullMessage<'_>, lite: bool) -> Request<'a> {
    let subscription = match header.sys_flag & PullMessage::SUBSCRIPTION_FLAG != 0 {
        true => Subscription::Expression {
            text: header.subscription.as_deref().unwrap_or_default(),
            kind: header.expression_type.as_deref(),
        },
        false => Subscription::OfGroup { version: header.sub_version.unwrap_or_default() },
    };
    Request {
        group: &header.consumer_group,
        topic: &header.topic,
        lite_topic: header.lite_topic.as_deref().filter(|topic| !topic.trim().is_empty()),
        queue_id: header.queue_id,
        offset: header.queue_offset,
        max_messages: header.max_msg_nums,
        subscription,
        lite,
        client: cx.conn().into(),
    }
}

fn write(cx: &mut Cx<'_>, messages: &Messages) -> Outcome {
    let page = &messages.page;
    super::vectored::write(cx, messages)
        .unwrap_or_else(|| cx.write_with(page.code, page.remark(), page, |out| append(messages, out)))
}

/// Sends the result of a read to a waiter.
pub(super) fn send(reply_to: ReplyTo, messages: &Messages) {
    let page = &messages.page;
    reply_to.send_with(page.code, page.remark(), page, |out| {
        if page.code == ResponseCode::SUCCESS {
            append(messages, out);
        }
    });
}

pub(super) fn send_rejection(reply_to: ReplyTo, rejection: &Rejection) {
    reply_to.send_with(rejection.code, Some(&rejection.remark), &rejection.header, |_| {});
}

fn append(messages: &Messages, out: &mut Vec<u8>) {
    out.reserve(messages.bytes());
    for record in messages.records() {
        store::copy_record(record, out);
    }
}

/// Reads messages from the disk on the blocking pool, with one of the `permits`.
fn from_disk(
    store: Arc<Store>,
    queue: Arc<Queue>,
    permits: Arc<Semaphore>,
    conn: ConnHandle,
    mut messages: Messages,
) -> Outcome {
    Outcome::Later(Box::pin(async move {
        // First, so that a client that does not read keeps no permit from others.
        let _reservation = conn.reserve_response(messages.bytes()).await;
        let (permit, reader) = (permits.acquire().await, store.clone());
        let loaded = tokio::task::spawn_blocking(move || {
            messages.load(&reader, &queue);
            let mut body = Vec::new();
            append(&messages, &mut body);
            (messages.page, messages.missing, body)
        });
        let loaded = loaded.await;
        drop(permit);
        match loaded {
            Ok((page, Some(missing), _)) => after_fetch(store, missing, page).await,
            Ok((page, None, body)) => Reply::code(page.code).remark(page.status.name()).header(&page).body(body),
            Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()),
        }
    }))
}

/// Lets the client repeat its pull as soon as an unavailable message may be readable.
async fn after_fetch(store: Arc<Store>, missing: Missing, page: Page) -> Reply {
    match tokio::time::timeout(FETCH_TIMEOUT, store.fetch(missing)).await {
        Ok(()) => Reply::code(ResponseCode::PULL_RETRY_IMMEDIATELY).remark(page.status.name()).header(&page),
        Err(_) => Refusal::from(ReadError::Unavailable(missing)).into(),
    }
}
