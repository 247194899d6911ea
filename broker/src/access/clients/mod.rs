//! Connected producers and consumers, the queue locks of consumers, and how a group divides queues.

pub(crate) mod assignment;
mod broadcaster;
mod consumers;
mod housekeeping;
mod lock_handover;
mod locks;
mod missing_streams;
mod producers;
mod reported;
mod revocation;
mod running_info;
mod subscription_time;
mod subscriptions;
mod transaction_topics;

use std::sync::Arc;

use remoting::Language;
use remoting::body::heartbeat::{ConsumeFromWhere, ConsumeType, ConsumerData};
use remoting::server::ConnHandle;

pub(crate) use broadcaster::{BroadcastMember, BroadcastPosition, PullSource};
pub(crate) use consumers::Departure;
pub use consumers::Subscriptions;
pub(crate) use consumers::{Consumers, Found};
pub(crate) use housekeeping::{Clients, ScanClock};
pub(crate) use locks::QueueLocks;
pub(crate) use locks::{LockId, LockRole, Locked, lock_time};
pub(crate) use producers::Producers;
pub(crate) use running_info::{
    CacheState, ClientThreading, ConsumerSettings, ObservedPulls, Question, Report, ReportReader, Respondent,
    RunningInfo,
};
pub(crate) use subscription_time::subscription_time;
pub(crate) use subscriptions::{SubscriptionList, subscription_size};
pub(crate) use transaction_topics::TransactionCheck;

/// A connected client.
#[derive(Clone)]
pub struct Client {
    /// The connection. It identifies the member of a group, not the client id.
    pub conn: ConnHandle,
    /// The client id, shared by all groups of the client.
    pub id: Arc<str>,
    pub language: Language,
    /// The version, as Java's ordinal.
    pub version: i32,
    /// The user who signed the heartbeat, with that password; `None` if signatures are not checked.
    pub account: Option<Arc<auth::Account>>,
}

impl Client {
    /// The name of the user who signed the heartbeat.
    pub(crate) fn user(&self) -> Option<&str> {
        self.account.as_ref().map(|account| account.name())
    }
}

/// A member of a group, and its last heartbeat (ms since the epoch).
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) client: Client,
    /// The time of its last heartbeat.
    pub(crate) seen: i64,
}

impl Member {
    /// Whether the last heartbeat is older than `timeout` (ms), or from before the clock was set back by more.
    pub(crate) fn is_expired(&self, now: i64, timeout: i64) -> bool {
        (now - self.seen).abs() > timeout
    }
}

/// Where a member has asked to start in a queue in which its group has no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestedStart {
    FirstMessage,
    End,
    /// The heartbeat does not say which time.
    Time,
    Unknown,
}

impl RequestedStart {
    fn of(heartbeat: &ConsumerData) -> RequestedStart {
        // The heartbeat of Java's pull consumers names the end, whatever the application has chosen.
        match heartbeat.consume_from_where.filter(|_| heartbeat.consume_type == Some(ConsumeType::Passively)) {
            Some(ConsumeFromWhere::FirstOffset) => RequestedStart::FirstMessage,
            Some(ConsumeFromWhere::LastOffset) => RequestedStart::End,
            Some(ConsumeFromWhere::Timestamp) => RequestedStart::Time,
            _ => RequestedStart::Unknown,
        }
    }
}
