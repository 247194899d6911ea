//! Pulls that wait for messages.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use config::BrokerConfig;
use remoting::{Reply, ResponseCode};
use store::Arrival;
use tokio_util::sync::CancellationToken;

use super::answer::{send, send_rejection};
use super::check::Checked;
use super::page::Page;
use super::waiter::{Waiter, queue_key};
use super::{Messages, Puller, Request};
use crate::consume::rate_limit::Permit;

impl Puller {
    /// Answers the first waiters of a queue with new messages; [`Puller::serve_waiting`] answers the others.
    /// The store calls it on the dispatching thread.
    pub(crate) fn arrived(&self, arrival: &Arrival<'_>) {
        for waiter in self.long_polling.take_ready(queue_key(arrival.queue), arrival.max_offset) {
            self.resume(waiter);
        }
    }

    /// Answers the waiters that [`Puller::arrived`] has left, and the expired ones, until `stop`.
    pub(crate) async fn serve_waiting(&self, stop: CancellationToken) {
        let confirmed = async {
            loop {
                self.inherited.shrunk().await;
                self.long_polling.take_all().into_iter().for_each(|waiter| self.resume(waiter));
            }
        };
        tokio::select! {
            () = self.long_polling.run(stop, |waiter| self.resume(waiter), |waiter| self.give_up(waiter)) => {}
            () = confirmed => {}
            () = self.serve_throttled() => {}
        }
    }

    /// Answers all waiters, because the master is back and the clients should pull there.
    pub(crate) fn release_all(&self) {
        for waiter in self.long_polling.take_all() {
            self.give_up(waiter);
        }
    }

    /// Passes a reset to the group's pulls that wait in a queue.
    pub(crate) fn deliver_reset(&self, group: &str, topic: &str, queue_id: i32) {
        let Some(queue) = self.store.queue(topic, queue_id) else { return };
        let key = queue_key(&queue);
        for _ in 0..self.long_polling.len_of(key) {
            match self.long_polling.take_one(key, false) {
                Some(waiter) if waiter.group.name() == group => self.resume(waiter),
                Some(waiter) => self.park(waiter),
                None => break,
            }
        }
    }

    /// Rejects all waiters, also later ones. A client of version 4 ignores a closed connection until its pull times out after
    /// 30 s. After an error it pauses for 3 s, so no new pull crosses the closing of the connection.
    #[cold]
    pub(crate) fn reject_waiters(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        let rejection = stopping();
        self.long_polling.take_all().into_iter().for_each(|waiter| waiter.reply_to.send(&rejection));
    }

    /// The number of waiting pulls.
    pub fn waiting(&self) -> usize {
        self.long_polling.len()
    }

    /// Adds a waiter, or answers it at once if its queue has new messages.
    pub(super) fn park(&self, waiter: Waiter) {
        if let Some(back) = self.park_unless_moved(waiter) {
            self.resume(back);
        }
    }

    fn park_unless_moved(&self, waiter: Waiter) -> Option<Waiter> {
        let (queue, checked, deadline) = (Arc::clone(&waiter.queue), waiter.checked, waiter.deadline);
        let ticket = self.long_polling.add(waiter, deadline);
        // The lock of the waiters orders this load after the store of a call that has missed this waiter.
        if self.is_stopping.load(Ordering::Relaxed) {
            self.reject_waiters();
        }
        if self.max_offset(&queue) <= checked {
            return None;
        }
        self.long_polling.take(ticket)
    }

    /// Checks the new messages for a waiter: answers it if one matches, otherwise it goes on waiting.
    fn resume(&self, waiter: Waiter) {
        self.resume_with(waiter, None);
    }

    /// As [`Puller::resume`]. The `permit` is that of a waiter whose turn has come.
    pub(super) fn resume_with(&self, mut waiter: Waiter, mut permit: Option<Permit>) {
        loop {
            if !waiter.reply_to.conn().is_open() {
                return;
            }
            let config = self.tables.config.load();
            let Some((still_waiting, checked)) = self.check_again(&config, waiter) else { return };
            waiter = still_waiting;
            let mut from = waiter.checked;
            loop {
                let mut messages = self.read_or_defer(&config, &checked, &waiter.request(), from, permit.take());
                if messages.is_throttled {
                    return self.throttle(Waiter { checked: from, group: checked.group, ..waiter });
                }
                self.load(&checked, &mut messages);
                let page = messages.page;
                let moved = page.next > from;
                let passed_over = page.code == ResponseCode::PULL_RETRY_IMMEDIATELY && moved;
                if page.code != ResponseCode::PULL_NOT_FOUND && !passed_over {
                    self.note_pull(&waiter.request(), &checked, page.next);
                    return self.send(waiter, messages);
                }
                from = from.max(page.next);
                if !passed_over || from >= page.max {
                    break;
                }
            }
            waiter.checked = from;
            match self.park_unless_moved(waiter) {
                Some(back) => waiter = back,
                None => return,
            }
        }
    }

    /// Answers an expired waiter like a pull that does not wait.
    pub(super) fn give_up(&self, waiter: Waiter) {
        let config = self.tables.config.load();
        let Some((waiter, checked)) = self.check_again(&config, waiter) else { return };
        let messages = self.read(&config, &checked, &waiter.request(), waiter.offset);
        self.note_pull(&waiter.request(), &checked, messages.page.next);
        self.send(waiter, messages);
    }

    /// Checks the request of a waiter again. Returns `None` after an answer: the request is refused now, or the
    /// subscription has changed.
    pub(super) fn check_again(&self, config: &BrokerConfig, waiter: Waiter) -> Option<(Waiter, Checked)> {
        if let Some(principal) = &waiter.principal
            && let Err(refusal) = principal.authorize_consume(waiter.queue.topic(), waiter.group.name())
        {
            waiter.reply_to.send(&refusal.into());
            return None;
        }
        let checked = match self.check_with_hints(config, &waiter.request(), waiter.hints) {
            Ok(checked) => checked,
            Err(rejection) => {
                send_rejection(waiter.reply_to, &rejection);
                return None;
            }
        };
        if waiter.is_outdated(&checked) {
            self.let_pull_again(config, waiter, &checked);
            return None;
        }
        Some((waiter, checked))
    }

    /// Lets a client pull again from the same offset, because its subscription has changed. The client would
    /// filter the messages by its old tags and drop some that the new subscription includes. Java sends them,
    /// and they are lost.
    fn let_pull_again(&self, config: &BrokerConfig, waiter: Waiter, checked: &Checked) {
        let page = Page::pull_again(config, checked, waiter.offset);
        self.send(waiter, Messages::none(page));
    }

    /// Sends the result of a read to a waiter.
    pub(super) fn send(&self, waiter: Waiter, mut messages: Messages) {
        let page = &mut messages.page;
        let moved =
            waiter.logical.as_deref().and_then(|logical| self.convert_for_waiter(logical, waiter.offset, page).err());
        match moved {
            Some(reply) => waiter.reply_to.send(&reply),
            None => send(waiter.reply_to, &messages),
        }
    }

    /// Stores the pull offset of the group, and the subscription in its request.
    pub(super) fn note_pull(&self, request: &Request<'_>, checked: &Checked, next: i64) {
        let pulls = &checked.group_pulls.state;
        self.tables.offsets.record_pull(pulls, request.queue_id, next, || {
            let start = request.offset.min(next);
            self.tables.offsets.record_member_start(request.group, request.topic, request.queue_id, start);
            if let Some(queue) = &checked.queue {
                self.check_first_pull(request.group, &request.client.address, queue, start);
                self.commit_first_pull(request, &checked.topic, queue);
            }
        });
        if let super::Subscription::Expression { text, kind } = request.subscription {
            pulls.subscription.touch(store::clock::now_millis());
            // Beyond the memory limit, consumer lag uses the previous filter.
            let _ = pulls.subscription.set(kind, text);
        }
    }
}

pub(in crate::consume) fn stopping() -> Reply {
    Reply::error(ResponseCode::SERVICE_NOT_AVAILABLE, "the broker is stopping")
}

/// The deadline of a wait in milliseconds. Very long waits are limited.
pub(super) fn deadline(millis: i64) -> Instant {
    const YEAR: u64 = 365 * 24 * 3600 * 1000;
    Instant::now() + Duration::from_millis(u64::try_from(millis).unwrap_or(0).min(YEAR))
}
