//! Names and functions that earlier releases made public. The broker does not use them.
#![allow(deprecated, missing_docs)]

use std::sync::Arc;

use config::BrokerConfig;
use parking_lot::MutexGuard;
use remoting::header::{Notification, PopMessage};
use remoting::server::{ConnHandle, Cx, Outcome};
use store::clock::now_millis;

use super::queue::ReadGuard;
use super::remoting::{decode, poll_timeout};
use super::request::Fetch;
use super::{
    GroupQueue, InitialPosition, InvisibleTime, Popped, Popper, QueueState, ScanOptions, ScanOrder, Subscription,
    Subscriptions,
};
use crate::access::authorization::Principal;
use crate::access::filter::Filter;
use crate::base::message::refusal::Refusal;

#[deprecated = "use `ScanOptions`"]
pub type Dice = ScanOptions;
#[deprecated = "use `ScanOrder`"]
pub type Visits = ScanOrder;
#[deprecated = "use `GroupQueue`"]
pub type SharedQueue = GroupQueue;
#[deprecated = "use `Subscription`"]
pub type SharedTopic = Subscription;
#[deprecated = "use `Subscriptions`"]
pub type SharedTopics = Subscriptions;
#[deprecated = "use `QueueState`"]
pub type Turn = QueueState;

#[deprecated = "use `PopRequest`"]
pub struct Wanted {
    pub shared: Arc<Subscription>,
    pub queue_id: i32,
    pub max_messages: i32,
    pub invisible_time: i64,
    pub from_min: bool,
    pub filter: Filter,
    pub attempt: Option<Box<str>>,
}

impl Wanted {
    fn to_fetch(&self) -> Fetch {
        Fetch {
            subscription: self.shared.clone(),
            queue_id: self.queue_id,
            max_messages: usize::try_from(self.max_messages).unwrap_or(0),
            invisible_time: InvisibleTime(self.invisible_time),
            initial_position: if self.from_min { InitialPosition::Earliest } else { InitialPosition::Latest },
            filter: self.filter.clone(),
            expression: self.shared.requested.expression(),
            attempt_id: self.attempt.clone(),
            renewal: None,
            rate_limiter: None,
            claim: None,
        }
    }
}

impl Popper {
    #[deprecated = "use `receive`"]
    pub fn check(
        &self,
        config: &BrokerConfig,
        request: &PopMessage<'_>,
        conn: &ConnHandle,
        _now: i64,
    ) -> Result<Wanted, Refusal> {
        let fetch = self.validate(config, &decode(request, conn))?;
        Ok(Wanted {
            shared: fetch.subscription,
            queue_id: fetch.queue_id,
            max_messages: request.max_msg_nums,
            invisible_time: request.invisible_time,
            from_min: fetch.initial_position == InitialPosition::Earliest,
            filter: fetch.filter,
            attempt: fetch.attempt_id,
        })
    }

    #[deprecated = "use `receive`, which reports errors"]
    pub fn pop(&self, config: &BrokerConfig, wanted: &Wanted) -> Popped {
        self.fetch(config, &wanted.to_fetch(), None).unwrap_or_else(|_| Popped::new(now_millis(), 0))
    }

    #[deprecated = "use `receive`, which checks the user again after a wait"]
    pub fn answer_pop(self: &Arc<Self>, cx: &mut Cx<'_>, header: &PopMessage<'_>, wanted: Wanted) -> Outcome {
        let timeout = poll_timeout(header.poll_time);
        self.respond_or_park(cx, wanted.to_fetch(), timeout, |_| Principal::unchecked())
    }

    #[deprecated = "does not check the user again after a wait"]
    pub fn answer_notification(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        request: &Notification<'_>,
    ) -> Result<Outcome, Refusal> {
        self.handle_notification(cx, request, Principal::unchecked())
    }
}

impl GroupQueue {
    #[deprecated = "use `lock`"]
    pub fn turn(&self) -> MutexGuard<'_, QueueState> {
        self.lock()
    }

    #[deprecated = "use `lock`"]
    pub fn look(&self) -> Option<MutexGuard<'_, QueueState>> {
        self.try_lock()
    }

    #[deprecated = "use `Popper::receive`"]
    pub fn try_turn(&self) -> Option<ReadGuard<'_>> {
        self.begin_read()
    }

    #[deprecated = "use `Popper::receive`"]
    pub fn end_turn(&self, turn: ReadGuard<'_>) -> i64 {
        self.end_read(turn)
    }
}
