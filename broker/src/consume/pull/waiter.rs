//! A pull that waits for messages, with the data for its answer.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Instant;

use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::server::ReplyTo;
use store::Queue;

use super::before_heartbeat::ClientHints;
use super::logical::LogicalWait;
use super::{Checked, Request, Subscription};
use crate::access::authorization::Principal;
use crate::access::filter::Filter;
use crate::consume::long_polling::Waiting;

/// A waiting pull, about 170 bytes.
pub(super) struct Waiter {
    pub(super) reply_to: ReplyTo,
    /// `None` if senders are not checked.
    pub(super) principal: Option<Box<Principal>>,
    pub(super) queue: Arc<Queue>,
    /// Only its name is used.
    pub(super) group: Arc<SubscriptionGroupConfig>,
    pub(super) filter: Filter,
    /// See [`Checked::hints`].
    pub(super) hints: ClientHints,
    /// The requested offset.
    pub(super) offset: i64,
    /// All messages before this offset are known not to match.
    pub(super) checked: i64,
    /// The version of the group's subscription. `None`: the request contained its own.
    pub(super) group_subscription: Option<i64>,
    pub(super) deadline: Instant,
    pub(super) max_messages: i32,
    pub(super) lite: bool,
    /// The logical queue, for a static topic.
    pub(super) logical: Option<Box<LogicalWait>>,
}

impl Waiter {
    /// The value of [`Waiter::principal`]. Without authentication it needs no allocation.
    pub(super) fn boxed(principal: Principal) -> Option<Box<Principal>> {
        (!principal.is_unchecked()).then(|| Box::new(principal))
    }

    /// The request.
    pub(super) fn request(&self) -> Request<'_> {
        let subscription = match self.group_subscription {
            Some(version) => Subscription::OfGroup { version },
            None => Subscription::Parsed(&self.filter),
        };
        Request {
            group: self.group.name(),
            topic: self.queue.topic(),
            lite_topic: None,
            queue_id: self.queue.id(),
            offset: self.offset,
            max_messages: self.max_messages,
            subscription,
            lite: self.lite,
            client: self.reply_to.conn().into(),
        }
    }

    /// Whether the tags of the group's subscription may have changed since the request.
    pub(super) fn is_outdated(&self, now: &Checked) -> bool {
        match (&self.filter, &now.filter) {
            // The broker has never known the tags of the request, so it cannot compare them with the heartbeat's.
            _ if self.hints.filters_by_tags => !now.hints.filters_by_tags,
            (Filter::Tags(asked), Filter::Tags(now)) => !asked.is_all() && asked != now,
            (Filter::Tags(asked), _) => !asked.is_all(),
            // Clients do not filter by expression again.
            _ => false,
        }
    }
}

/// The key of a queue in long polling.
pub(super) fn queue_key(queue: &Arc<Queue>) -> usize {
    Arc::as_ptr(queue) as usize
}

impl Waiting for Waiter {
    fn queue(&self) -> usize {
        queue_key(&self.queue)
    }
    fn count(&self) -> &AtomicUsize {
        self.queue.waiters()
    }
    fn behind(&self) -> i64 {
        self.checked
    }
    fn is_wanted(&self) -> bool {
        self.reply_to.conn().is_open()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_is_small() {
        assert!(size_of::<Waiter>() <= 176, "{}", size_of::<Waiter>());
    }
}
