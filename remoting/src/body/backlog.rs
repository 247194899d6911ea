//! GET_BACKLOG (900009), which only FerroMQ has: the messages that a broker has yet to deliver.
//!
//! A group may consume a topic without ever having reached this broker. So a tool first collects the
//! [`Part::Subscriptions`] of all brokers, and then sends them in the body of its request for another part.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::topic_move::MoveStatus;
use super::topic_sizes::{DiskForecast, TopicSize};

/// The field of SET_DRAINING (900010): `true` starts a drain, and `false` cancels it.
pub const DRAINING: &str = "draining";
/// The producer group of `mqadmin`. A draining broker accepts the dead letters that it redrives.
pub const TOOLS_PRODUCER_GROUP: &str = "TOOLS_PRODUCER";

/// The value of the request's field `part`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// [`Backlog::subscriptions`].
    Subscriptions,
    /// [`Backlog::blocked`] and [`Backlog::overdue`].
    Blocked,
    /// [`Backlog::subscriptions`], [`Backlog::pending`] and the fields after it. It needs Get on the cluster. The
    /// request's field `topic` limits it to one topic.
    Pending,
    /// Only [`Backlog::moves`], which the other parts have too, except the first. `topic` limits it to one topic.
    Moves,
}

impl Part {
    /// The name in a request.
    pub fn name(self) -> &'static str {
        match self {
            Part::Subscriptions => "subscriptions",
            Part::Blocked => "blocked",
            Part::Pending => "pending",
            Part::Moves => "moves",
        }
    }

    /// The reverse of [`Part::name`].
    pub fn from_name(name: &str) -> Option<Part> {
        [Part::Subscriptions, Part::Blocked, Part::Pending, Part::Moves].into_iter().find(|part| part.name() == name)
    }
}

/// The body of the response, in plain JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Backlog {
    /// When the drain began, in ms since the epoch; `None` if the broker is not draining.
    pub draining_since: Option<i64>,
    /// The topics that groups consume or subscribe to here.
    pub subscriptions: Vec<Subscription>,
    /// Messages that their group does not fetch, and that its consumer lag does not show.
    pub blocked: Vec<Blocked>,
    /// The scheduled and delayed messages that should have been processed, if there are any.
    pub overdue: Option<Overdue>,
    /// All that would be stranded without this broker.
    pub pending: Vec<Pending>,
    /// Whether messages were appended during the count, so that `pending` may lack them.
    pub is_changing: bool,
    /// The topics with messages that no group consumes.
    pub unconsumed_topics: Vec<String>,
    /// The topics in whose queue layout this broker has a place.
    pub sharded_topics: Vec<String>,
    /// The topics that move from or to this broker.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub moves: BTreeMap<String, MoveStatus>,
    /// The topics of [`Backlog::subscriptions`] that have a broadcasting group.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub broadcast_topics: BTreeSet<String>,
    /// What retention has deleted too early since the broker's startup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expired: Vec<Undelivered>,
    /// The most recent abandoned transactions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<Undelivered>,
    /// This is set if the disk will soon reach its limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_forecast: Option<DiskForecast>,
    /// The group whose unread messages keep the oldest file of a disk that is full, or soon will be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_holder: Option<RetentionHolder>,
    /// The largest topics, and the one that grows fastest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub largest_topics: Vec<TopicSize>,
    /// The time since the disk usage last forced a deletion, in ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub early_deletion_age: Option<u64>,
    /// The sends that `quota.bytes` has recently rejected, by topic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics_at_quota: Vec<Undelivered>,
    /// What topics without a group, or with their own retention time, have lost before that time since the startup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_early: Vec<Undelivered>,
    /// The bytes of the commit log that belong to no topic, such as those of deleted topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unowned_bytes: Option<u64>,
}

/// A group whose unread messages of a topic keep a file of the commit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RetentionHolder {
    pub group: String,
    pub topic: String,
    /// A light queue has no route, so tools need its cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

impl RetentionHolder {
    /// This command of `mqadmin` moves the group past its unread messages.
    pub const RELEASE_COMMAND: &str = "skipAccumulatedMessage";

    /// Returns the options of that command.
    pub fn release_options(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let cluster = self.cluster.as_deref().map(|cluster| ("-c", cluster));
        [("-g", self.group.as_str()), ("-t", self.topic.as_str())].into_iter().chain(cluster)
    }
}

/// Messages of a topic that the broker does not deliver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Undelivered {
    pub topic: String,
    /// The group that misses the messages; `None` if they never reached the topic.
    pub group: Option<String>,
    /// The number of messages.
    pub messages: u64,
    /// The time since the last such message, in ms.
    pub age: u64,
}

impl Undelivered {
    /// See the fields.
    pub fn new(topic: &str, group: Option<&str>, messages: u64, age: u64) -> Undelivered {
        Undelivered { topic: topic.to_owned(), group: group.map(str::to_owned), messages, age }
    }
}

/// A group consumes a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Subscription {
    pub group: String,
    /// The topic, which may not exist.
    pub topic: String,
    /// In a queue without an offset the group is owed what was stored from this time on (ms since the epoch).
    pub since: i64,
    /// Whether the group has an offset in the topic on the reporting broker.
    pub has_offsets: bool,
}

impl Subscription {
    /// See the fields.
    pub fn new(group: &str, topic: &str, since: i64, has_offsets: bool) -> Subscription {
        Subscription { group: group.to_owned(), topic: topic.to_owned(), since, has_offsets }
    }
}

/// Why a group does not get messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    /// The broker does not have the group, and creates none automatically.
    UnknownGroup,
    /// The group has never fetched from the queues.
    NotStarted,
    /// The ids of the queues are not below `readQueueNums`.
    UnreadableQueues,
}

/// The messages of a topic that a group does not get, for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Blocked {
    /// Why.
    pub obstacle: Obstacle,
    pub group: String,
    pub topic: String,
    /// Their number.
    pub messages: u64,
    /// The age of the oldest, in ms.
    pub age: u64,
    /// The highest id of their queues.
    pub last_queue: i32,
}

impl Blocked {
    /// An entry without messages.
    pub fn new(obstacle: Obstacle, group: &str, topic: &str) -> Blocked {
        Blocked { obstacle, group: group.to_owned(), topic: topic.to_owned(), messages: 0, age: 0, last_queue: 0 }
    }
}

/// Work of the timer or of the delay levels that is late.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Overdue {
    /// The number of messages that are known to be late.
    pub messages: u64,
    /// How late the oldest is, in ms.
    pub age: u64,
    /// The value of `timerStopEnqueue`.
    pub is_timer_stopped: bool,
}

/// The state of an undelivered message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// Its transaction has no outcome.
    Transaction,
    /// It waits in the timer.
    Scheduled,
    /// It waits for its delay level.
    Delayed,
    /// It is after the offset of a group.
    Unread,
    /// It is popped and not acknowledged.
    InFlight,
    /// Its consumption has failed, and it waits for the next attempt.
    Retry,
    /// It is a dead letter that was not redriven.
    DeadLetter,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            State::Transaction => "open transactions",
            State::Scheduled => "scheduled",
            State::Delayed => "delayed",
            State::Unread => "unread",
            State::InFlight => "in flight",
            State::Retry => "retries",
            State::DeadLetter => "dead letters",
        })
    }
}

/// The messages in one state for a group, a topic or both. Those of a long backlog may have neither.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pending {
    /// Their state.
    pub state: State,
    /// The group that is to get them.
    pub group: Option<String>,
    /// Their topic.
    pub topic: Option<String>,
    /// Their number.
    pub messages: u64,
}

impl Pending {
    /// See the fields.
    pub fn new(state: State, group: Option<String>, topic: Option<String>, messages: u64) -> Pending {
        Pending { state, group, topic, messages }
    }
}
