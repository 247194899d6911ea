//! The frames around [`Puller`]: pull requests and Java's answers.

use std::sync::Arc;

use config::BrokerConfig;
use remoting::attributes::has_shared_queues;
use remoting::header::PullMessage;
use remoting::server::{ConnHandle, Cx, Outcome, ReplyTo};
use remoting::{Reply, ResponseCode};
use store::{Missing, Queue, ReadError, Store};
use tokio::sync::Semaphore;

use super::before_heartbeat::ClientHints;
use super::broadcast::Broadcaster;
use super::logical::{Located, LogicalWait};
use super::wait::deadline;
use super::{Checked, Messages, Page, Puller, Rejection, Request, Status, Subscription, Waiter};
use crate::access::authorization::Principal;
use crate::base::message::refusal::{FETCH_TIMEOUT, Refusal};

/// The flags of a pull that neither waits nor commits an offset.
pub(super) fn without_effects(sys_flag: i32) -> i32 {
    sys_flag & !(PullMessage::SUSPEND_FLAG | PullMessage::COMMIT_OFFSET_FLAG)
}

/// A pull, as the steps of [`Puller::answer_pull`] have changed it so far.
struct Pull<'a> {
    header: &'a PullMessage<'a>,
    /// For a static topic, it names the physical queue and offset.
    request: Request<'a>,
    /// The offset that the client commits. A step removes an offset that must not count.
    commit_offset: Option<i64>,
    /// The logical queue, for a static topic.
    logical: Option<Box<LogicalWait>>,
    principal: &'a dyn Fn() -> Principal,
}

impl Pull<'_> {
    /// Whether the client asks to wait for a new message.
    fn suspends(&self) -> bool {
        self.header.sys_flag & PullMessage::SUSPEND_FLAG != 0
    }
}

/// A pull of a group with shared queues, after its checks.
pub(crate) struct GroupPull<'a> {
    pub(crate) config: &'a BrokerConfig,
    pub(crate) header: &'a PullMessage<'a>,
    pub(crate) request: &'a Request<'a>,
    pub(crate) checked: &'a Checked,
    pub(crate) is_static: bool,
    pub(crate) principal: &'a dyn Fn() -> Principal,
}

/// Serves the pulls of groups that share their queues. The pop core does that, and a pull cannot import it.
pub(crate) trait SharedQueues {
    /// Whether a client of any group has shared its queues, and now pulls ordinary ones.
    fn has_former_members(&self) -> bool;

    /// Handles the pull, unless its client gets ordinary queues. Then it removes a commit that must not count.
    fn serve(
        &self,
        puller: &Arc<Puller>,
        cx: &mut Cx<'_>,
        pull: &GroupPull<'_>,
        commit: &mut Option<i64>,
    ) -> Option<Outcome>;
}

/// What a pull without messages waits for.
enum WaitReason {
    NewMessage,
    /// The first message is only in tiered storage.
    Download(Missing),
}

impl Puller {
    /// Whether a replica in controller mode leaves a pull to the master: it commits an offset, its group has shared
    /// queues, or it asks for an offset that this broker does not have, which only the master may correct.
    pub(crate) fn needs_master(&self, header: &PullMessage<'_>) -> bool {
        let queue = self.store.queue(&header.topic, header.queue_id);
        let offsets = queue.map_or(0..=0, |queue| queue.min_offset()..=queue.max_offset());
        header.sys_flag & PullMessage::COMMIT_OFFSET_FLAG != 0
            || !offsets.contains(&header.queue_offset)
            || self.store.check_restored(&header.topic, header.queue_id).is_err()
            || !self.tables.topics.contains(&header.topic)
            || self.tables.groups.get(&header.consumer_group).is_some_and(|group| has_shared_queues(&group))
            || self.tables.offsets.has_reuse(&header.consumer_group, &header.topic, header.queue_id)
    }

    /// Handles a pull; `lite` for LITE_PULL_MESSAGE. If it waits, `principal` is called, and is authorized again before
    /// the response. A step that returns an outcome ends the pull.
    pub(crate) fn answer_pull(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        header: &PullMessage<'_>,
        lite: bool,
        shared_groups: &impl SharedQueues,
        principal: &dyn Fn() -> Principal,
    ) -> Outcome {
        let commit_offset = header.commit_offset.filter(|_| header.sys_flag & PullMessage::COMMIT_OFFSET_FLAG != 0);
        let mut pull = Pull { header, request: request_of(cx, header, lite), commit_offset, logical: None, principal };
        if let Some(outcome) = self.resolve_static_topic(&mut pull) {
            return outcome;
        }
        let config = self.tables.config.load();
        if self.is_unreadable_slave(&config) {
            return Refusal::busy().into();
        }
        let hints = ClientHints::of(header, cx.request().language);
        let checked = match self.check_with_hints(&config, &pull.request, hints) {
            Ok(checked) => checked,
            Err(rejection) => return self.reject_or_ask(cx, &config, header, &pull.request, rejection),
        };
        if checked.topic.move_role().is_some()
            && let Some(outcome) = self.hold_back(&config, &pull.request, &checked)
        {
            return outcome;
        }
        if let Some(outcome) = self.serve_shared_queues(cx, &config, &mut pull, &checked, shared_groups) {
            return outcome;
        }
        let broadcaster = self.tracked_broadcaster(&config, &pull, &checked);
        if let Some(outcome) = self.redirect_broadcaster(cx, &pull, &checked, broadcaster.as_ref()) {
            return outcome;
        }
        let limits_cold_reads = self.cold.is_on();
        if limits_cold_reads
            && let Some(outcome) = self.put_off(cx, &pull.request, &checked, &mut pull.logical, principal)
        {
            return outcome;
        }

        let mut messages = self.read_messages(&config, &pull, &checked);
        if limits_cold_reads {
            self.count_cold(pull.request.group, &messages);
        }
        self.record_position(&pull, &checked, broadcaster, &messages.page);
        self.commit_unless_reset(&pull, &messages.page);
        if let Some(logical) = &pull.logical {
            messages.page.make_logical(logical.item(), pull.request.offset);
        }

        match messages.page.code {
            ResponseCode::SUCCESS => self.deliver(cx, checked, messages),
            _ => self.answer_without_messages(cx, &config, pull, checked, messages),
        }
    }

    /// Turns a pull from a static topic into one from a physical queue, or answers it if this broker lacks the queue.
    fn resolve_static_topic(&self, pull: &mut Pull<'_>) -> Option<Outcome> {
        let mapping = self.tables.static_topics.find(pull.request.topic, pull.header.lo)?;
        match self.locate(&mut pull.request, &mut pull.commit_offset, pull.header, mapping) {
            Located::Here(wait) => {
                pull.logical = Some(Box::new(wait));
                None
            }
            Located::Elsewhere(outcome) => Some(outcome),
        }
    }

    fn is_unreadable_slave(&self, config: &BrokerConfig) -> bool {
        self.tables.identity.role.is_slave() && !config.slave_read_enable && !config.enable_controller_mode
    }

    /// Answers a client that shares its queues, or that has shared them and must continue at another offset.
    fn serve_shared_queues(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        config: &BrokerConfig,
        pull: &mut Pull<'_>,
        checked: &Checked,
        groups: &impl SharedQueues,
    ) -> Option<Outcome> {
        if pull.request.lite || !(has_shared_queues(&checked.group) || groups.has_former_members()) {
            return None;
        }
        let Pull { header, request, commit_offset, logical, principal } = pull;
        let is_static = logical.is_some();
        let pull = GroupPull { config, header, request, checked, is_static, principal: *principal };
        groups.serve(self, cx, &pull, commit_offset)
    }

    /// Returns the sender of the pull, if it broadcasts and the broker keeps its offset.
    fn tracked_broadcaster<'a>(
        &self,
        config: &BrokerConfig,
        pull: &Pull<'a>,
        checked: &'a Checked,
    ) -> Option<Broadcaster<'a>> {
        let broadcaster = self.broadcaster(pull.header, &pull.request, checked);
        broadcaster.filter(|_| config.enable_broadcast_offset_store && pull.logical.is_none())
    }

    /// Answers a broadcasting client that must continue at the offset which the broker has kept for it.
    fn redirect_broadcaster(
        &self,
        cx: &mut Cx<'_>,
        pull: &Pull<'_>,
        checked: &Checked,
        broadcaster: Option<&Broadcaster<'_>>,
    ) -> Option<Outcome> {
        let client = broadcaster?;
        let offset = self.broadcast_redirect(client, pull.request.offset)?;
        self.record_broadcast(client, offset);
        Some(write_page(cx, &Page::reset(checked, offset)))
    }

    /// Reads the queue. After a reset of the group's offset, the page has the new offset and there are no messages.
    fn read_messages(&self, config: &BrokerConfig, pull: &Pull<'_>, checked: &Checked) -> Messages {
        let request = &pull.request;
        let is_beyond = || checked.queue.as_ref().is_some_and(|queue| request.offset > queue.max_offset());
        if !pull.suspends() || is_beyond() {
            // A pull that does not wait gets no later notice, and one beyond the end would be told to go back. So all
            // acknowledged messages are dispatched first.
            self.store.catch_up();
        }
        let mut messages = self.read_or_defer(config, checked, request, request.offset, None);
        if pull.logical.is_some() {
            // The offsets must be final before they are converted into logical ones.
            self.load(checked, &mut messages);
        }
        messages
    }

    /// Records how far the group has pulled, and where a broadcasting client is.
    fn record_position(&self, pull: &Pull<'_>, checked: &Checked, broadcaster: Option<Broadcaster<'_>>, page: &Page) {
        self.note_pull(&pull.request, checked, page.next);
        if let Some(client) = broadcaster {
            let has_moved = page.code == ResponseCode::PULL_OFFSET_MOVED;
            self.record_broadcast(&client, if has_moved { page.next } else { pull.request.offset });
        }
    }

    /// Commits the client's offset, unless the client has sent it before it knew of a reset.
    fn commit_unless_reset(&self, pull: &Pull<'_>, page: &Page) {
        if let Some(offset) = pull.commit_offset.filter(|_| page.status != Status::OffsetReset) {
            self.tables.offsets.commit(pull.request.group, pull.request.topic, pull.request.queue_id, offset);
        }
    }

    /// Sends the messages at once, or after they have been read from the disk.
    fn deliver(&self, cx: &mut Cx<'_>, checked: Checked, messages: Messages) -> Outcome {
        match checked.queue.filter(|_| messages.is_deferred()) {
            Some(queue) => from_disk(self.store.clone(), queue, self.disk.clone(), cx.conn().clone(), messages),
            None => write(cx, &messages),
        }
    }

    /// Lets the pull wait for tiered storage, for an unavailable message or for a new one, or else sends its page.
    fn answer_without_messages(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        config: &BrokerConfig,
        pull: Pull<'_>,
        checked: Checked,
        messages: Messages,
    ) -> Outcome {
        let Messages { page, missing, .. } = messages;
        // A waiter may be served on this thread, and its read then reuses the buffers.
        drop(messages);
        let can_wait = pull.request.lite_topic.is_none();
        let reason = match missing {
            Some(missing) if can_wait && missing.is_remote() => WaitReason::Download(missing),
            Some(missing) => return Outcome::Later(Box::pin(after_fetch(self.store.clone(), missing, page))),
            None if can_wait && page.code == ResponseCode::PULL_NOT_FOUND && pull.suspends() => WaitReason::NewMessage,
            None => return write_page(cx, &page),
        };
        self.suspend(cx, config, pull, checked, reason).unwrap_or_else(|| write_page(cx, &page))
    }

    /// Turns the pull into a waiter. Returns `None` if there is no queue to wait on.
    fn suspend(
        self: &Arc<Self>,
        cx: &Cx<'_>,
        config: &BrokerConfig,
        pull: Pull<'_>,
        checked: Checked,
        reason: WaitReason,
    ) -> Option<Outcome> {
        let queue = checked.queue?;
        let Some(reply_to) = self.permit(cx) else {
            return Some(Reply::error(ResponseCode::SYSTEM_BUSY, cx.park_limit_remark()).into());
        };
        let Pull { header, request, logical, principal, .. } = pull;
        let wait_millis = match reason {
            WaitReason::Download(_) => FETCH_TIMEOUT.as_millis() as i64,
            WaitReason::NewMessage if config.long_polling_enable => header.suspend_timeout_millis.unwrap_or_default(),
            WaitReason::NewMessage => config.short_polling_time_mills,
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
            deadline: deadline(wait_millis),
            max_messages: request.max_messages,
            lite: request.lite,
            logical,
        };
        match reason {
            WaitReason::Download(missing) => drop(tokio::spawn(self.clone().serve_after_download(waiter, missing))),
            WaitReason::NewMessage => self.park(waiter),
        }
        Some(Outcome::Parked)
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

fn write_page(cx: &mut Cx<'_>, page: &Page) -> Outcome {
    cx.write(page.code, page.remark(), page, &[])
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
