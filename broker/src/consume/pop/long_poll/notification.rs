//! Notifications: a consumer asks whether there are messages to pop, and waits until there are. Only remoting has them.

use std::sync::Arc;
use std::time::Instant;

use remoting::ResponseCode;
use remoting::header::{Notification, NotificationResponse};
use remoting::server::{Cx, Outcome, ReplyTo};
use store::clock::now_millis;
use store::{Queue, ReadRequest, ReadResult, ReadStatus};

use super::list::{EARLY, Limits, Parked, Request};
use super::{MAX_TIMEOUT, NO_LIMITS};
use crate::access::authorization::Principal;
use crate::access::filter::Filter;
use crate::base::message::refusal::Refusal;
use crate::consume::pop::order::Attempt;
use crate::consume::pop::remoting::{NOT_SET, poll_timeout};
use crate::consume::pop::{ALL_QUEUES, Event, Poll, Popper, Subscription};
use crate::metadata::tables::topics::Topic;

/// What a consumer asks for.
struct Query {
    subscription: Arc<Subscription>,
    queue_id: i32,
    /// For an ordered group: the id of the attempt, which may be empty.
    attempt_id: Option<Box<str>>,
    filter: Option<Filter>,
}

/// A consumer that waits for a notification.
pub(in crate::consume::pop) struct Watcher {
    reply_to: ReplyTo,
    principal: Principal,
    query: Query,
    poll: Arc<Poll>,
    deadline: Instant,
}

impl Request for Watcher {
    fn is_connected(&self) -> bool {
        self.reply_to.is_awaited()
    }
}

impl Watcher {
    pub(super) fn respond(self, has_messages: Result<bool, Refusal>) {
        match has_messages {
            Ok(has_msg) => self.send(&NotificationResponse { has_msg, polling_full: false }),
            Err(refusal) => self.reply_to.send(&refusal.into()),
        }
    }

    fn send(self, header: &NotificationResponse) {
        self.reply_to.send_with(ResponseCode::SUCCESS, Some(NOT_SET), header, |_| {});
    }
}

impl Popper {
    /// Responds whether there are messages, or waits for them.
    pub(crate) fn handle_notification(
        &self,
        cx: &mut Cx<'_>,
        request: &Notification<'_>,
        principal: Principal,
    ) -> Result<Outcome, Refusal> {
        let config = self.tables.config.load();
        let (topic, group) = (request.topic.as_ref(), request.consumer_group.as_ref());
        let settings = self.check_look(topic, group, request.queue_id, cx.conn())?;
        let (kind, text) = (request.exp_type.as_deref(), request.exp.as_deref());
        let has_filter = [kind, text].into_iter().all(|part| part.is_some_and(|part| !part.is_empty()));
        let filter = (config.use_message_filter_for_notification && has_filter)
            .then(|| self.parts.filters.for_request(topic, group, kind, text))
            .transpose()?;
        let now = now_millis();
        let query = Query {
            subscription: self.subscriptions.admit(&self.store, &settings, group, now)?,
            queue_id: request.queue_id.max(ALL_QUEUES),
            attempt_id: request.order.then(|| request.attempt_id.as_deref().unwrap_or_default().into()),
            filter,
        };
        let timeout = poll_timeout(request.poll_time).min(MAX_TIMEOUT);
        let poll = query.subscription.poll(query.queue_id);
        if timeout <= EARLY {
            // It gets no later notice, so all acknowledged messages are dispatched first.
            self.store.catch_up();
        }
        let seen = query.subscription.listen(&poll);
        let has_msg = self.has_messages(&query)?;
        let must_wait = !has_msg && timeout > EARLY;
        if must_wait && let Some(reply_to) = cx.park() {
            let watcher = Watcher { reply_to, principal, query, poll, deadline: Instant::now() + timeout };
            self.park_watcher(watcher, seen, Limits::of(&config));
            return Ok(Outcome::Parked);
        }
        Ok(cx.write(
            ResponseCode::SUCCESS,
            Some(NOT_SET),
            &NotificationResponse { has_msg, polling_full: must_wait },
            &[],
        ))
    }

    fn park_watcher(&self, mut watcher: Watcher, mut seen: u64, limits: Limits) {
        loop {
            let (poll, deadline) = (watcher.poll.clone(), watcher.deadline);
            match self.notifications.park(&poll, seen, watcher, deadline, limits) {
                Parked::Waits => return,
                Parked::Full(full) => return full.send(&NotificationResponse { has_msg: false, polling_full: true }),
                Parked::Again(again) => watcher = again,
            }
            seen = watcher.query.subscription.listen(&poll);
            match self.look_again(&watcher) {
                Ok(false) => {}
                result => return watcher.respond(result),
            }
        }
    }

    /// Notifies one watcher of each poll that an event concerns. Called after the event was noted.
    pub(super) fn notify(&self, subscription: &Subscription, event: Event) {
        if self.notifications.is_empty() {
            return;
        }
        for poll in subscription.concerned(event) {
            while let Some(watcher) = self.notifications.take(&poll) {
                let seen = watcher.query.subscription.listen(&poll);
                match self.look_again(&watcher) {
                    // The next watcher gets the event.
                    result if result.is_err() || subscription.is_closed() => {
                        watcher.respond(result);
                        continue;
                    }
                    Ok(false) => self.park_watcher(watcher, seen, NO_LIMITS),
                    result => watcher.respond(result),
                }
                break;
            }
        }
    }

    pub(super) fn time_out_notification(&self, watcher: Watcher) {
        let has_messages = self.look_again(&watcher);
        watcher.respond(has_messages);
    }

    fn look_again(&self, watcher: &Watcher) -> Result<bool, Refusal> {
        self.reauthorize(&self.tables.config.load(), &watcher.query.subscription, &watcher.principal)?;
        self.has_messages(&watcher.query)
    }

    fn has_messages(&self, query: &Query) -> Result<bool, Refusal> {
        let topic = self.topic(query.subscription.topic())?;
        if self.is_held_back(&topic, query.subscription.group(), query.attempt_id.is_some()) {
            return Ok(false);
        }
        let retries = self.retry_topics(&self.tables.config.load(), &topic.topic_name, query.subscription.group());
        let ids =
            if query.queue_id == ALL_QUEUES { 0..topic.read_queue_nums } else { query.queue_id..query.queue_id + 1 };
        let of_retries = retries.iter().flat_map(|retry| (0..retry.read_queue_nums).map(move |id| (retry, id, None)));
        for (topic, id, filter) in ids.map(|id| (&topic, id, query.filter.as_ref())).chain(of_retries) {
            if self.has_messages_in(query, topic, id, filter)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_messages_in(
        &self,
        query: &Query,
        topic: &Topic,
        queue_id: i32,
        filter: Option<&Filter>,
    ) -> Result<bool, Refusal> {
        let is_consumed =
            |queue: Arc<Queue>| self.next_offset(query.subscription.group(), &queue) >= queue.max_offset();
        if self.unopened_queue(&query.subscription, topic, queue_id).is_some_and(is_consumed) {
            return Ok(false);
        }
        let opened = self.open_queue(&query.subscription, topic, queue_id)?;
        if let Some(id) = query.attempt_id.as_deref()
            && self.parts.order.is_blocked(opened.place(), Attempt { id, invisible_time: 0 }, now_millis())
        {
            return Ok(false);
        }
        let offset = self.next_offset(&opened.group, &opened.queue);
        let rest = opened.queue.max_offset().saturating_sub(offset);
        let max_filtered = i64::from(self.tables.config.load().max_message_filter_num_for_notification);
        Ok(match filter {
            // Only tags are compared, and only while there are few messages. The entry of a batch has no tag.
            Some(tags @ Filter::Tags(_)) if (1..max_filtered).contains(&rest) && !opened.queue.is_batch() => {
                let mut read = ReadResult::default();
                let request = ReadRequest { offset, max_messages: 1, max_bytes: i32::MAX };
                let is_unavailable = self.store.read_queue(&opened.queue, &request, tags, &mut read).is_err();
                is_unavailable || read.status == ReadStatus::Found
            }
            _ => rest > 0,
        })
    }
}
