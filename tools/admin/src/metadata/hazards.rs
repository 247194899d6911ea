//! What a change may do to messages.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use remoting::attributes::{PRODUCE_RATE, QUOTA_BYTES, TopicLimits, retention};
use remoting::body::topic::PERM_READ;
use remoting::sharding::FAILOVER_BROKERS;
use serde::Serialize;

use super::schema::{PASSWORD, PERM, READ_QUEUES, WRITE_QUEUES};
use super::tier_expiry::TierRetentions;
use super::{Change, Kind, Plan, Record, Settings};
use crate::diagnosis::units::{bytes, counted};
use crate::groups::is_system_group;
use crate::messages::QueueRoute;
use crate::partial::MAX_CONCURRENT_REQUESTS;
use crate::topics::{Queue, unless_missing};
use crate::{Admin, Error, Replicas, Target, time};

/// What to know before a plan is carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Hazard {
    /// A broker would reject a change.
    Invalid {
        /// Which and why.
        reason: String,
    },
    /// Consumers lose access to unread messages, or a shorter retention deletes them.
    HidesMessages {
        /// Their topic.
        topic: String,
        /// Their number on all brokers.
        messages: u64,
        /// The groups that have not read them; empty if the topic has no group.
        groups: BTreeSet<String>,
    },
    /// A change may hide messages, and they cannot be counted.
    Unchecked {
        /// Their topic.
        topic: String,
        /// Why.
        error: Error,
    },
    /// Message groups or lite topics get other queues.
    MovesKeys {
        /// Their topic.
        topic: String,
    },
    /// A topic gets more write queues than read queues.
    UnreadQueues { topic: String },
    /// A part of a plan has no effect, or may not be what was meant.
    Note {
        /// What and why.
        text: String,
    },
    /// A shorter retention time deletes messages from tiered storage, whether or not they were consumed.
    DeletesMessages {
        /// Their topic.
        topic: String,
        /// Their number on all brokers.
        messages: u64,
    },
    /// A file omits the message type of a topic, so gRPC producers can no longer send such messages.
    RemovesMessageType { topic: String },
    /// A file changes some settings of a topic, and would also create it with defaults on the brokers that lack it.
    SpreadsTopic { topic: String },
    /// Clients or servers may lose their login, although the file may only be incomplete or outdated.
    LocksOut { reason: String },
}

impl Hazard {
    /// Whether only an explicit decision may override it.
    pub fn needs_force(&self) -> bool {
        matches!(
            self,
            Hazard::HidesMessages { .. }
                | Hazard::Unchecked { .. }
                | Hazard::DeletesMessages { .. }
                | Hazard::RemovesMessageType { .. }
                | Hazard::SpreadsTopic { .. }
                | Hazard::LocksOut { .. }
        )
    }

    /// Whether the plan cannot be carried out at all.
    pub fn is_fatal(&self) -> bool {
        matches!(self, Hazard::Invalid { .. })
    }
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hazard::Invalid { reason: text } | Hazard::LocksOut { reason: text } | Hazard::Note { text } => {
                f.write_str(text)
            }
            Hazard::HidesMessages { topic, messages, groups } if groups.is_empty() => {
                let messages = counted(*messages, "unread message");
                write!(f, "the change hides {messages} of topic {topic}, which has no consumer group yet")
            }
            Hazard::HidesMessages { topic, messages, groups } => {
                let (groups, plural) =
                    (Vec::from_iter(groups.iter().map(String::as_str)), if *messages == 1 { "" } else { "s" });
                write!(
                    f,
                    "the change hides {messages} unread message{plural} of topic {topic} from {}",
                    groups.join(", ")
                )
            }
            Hazard::Unchecked { topic, error } => {
                write!(f, "the change may hide unread messages of topic {topic}, which cannot be counted: {error}")
            }
            Hazard::DeletesMessages { topic, messages } => {
                write!(f, "the change deletes {} of topic {topic} from tiered storage", counted(*messages, "message"))
            }
            Hazard::RemovesMessageType { topic } => {
                write!(f, "the change removes the message.type of topic {topic}, because `attributes` is the whole set")
            }
            Hazard::SpreadsTopic { topic } => write!(
                f,
                "the change also creates topic {topic} on the brokers that lack it, because its entry has no `brokers`"
            ),
            Hazard::MovesKeys { topic } => write!(
                f,
                "the number of queues of the ordered topic {topic} changes: keys move to other queues, and may overtake \
                 their unread messages"
            ),
            Hazard::UnreadQueues { topic } => {
                write!(f, "topic {topic} gets more write queues than read queues: no consumer reads the others")
            }
        }
    }
}

impl Admin {
    /// `existing` has the records that some broker has, as far as new ones are planned.
    pub(super) async fn add_hazards(&self, plan: &mut Plan, existing: &BTreeSet<&Record>) {
        let own_name = self.settings().credentials.as_ref().map(|credentials| &credentials.access_key);
        let is_own = |record: &Record| record.kind == Kind::User && Some(&record.name) == own_name;
        let locked_out =
            plan.changes.iter().filter(|it| is_own(&it.record) && it.new.has_word("userStatus", "disable"));
        plan.hazards.extend(locked_out.map(|it| Hazard::Note { text: it.describe("this disables your own user") }));
        plan.hazards.extend(self.ended_rotations(&plan.changes).await);
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for change in plan.changes.iter().filter(|change| change.record.kind == Kind::Topic) {
            by_topic.entry(&change.record.name).or_default().push(change);
        }
        let mut retentions = TierRetentions::new();
        let is_rejected = plan.hazards.iter().any(Hazard::is_fatal);
        for (name, changes) in by_topic {
            let topic = || name.clone();
            match self.hidden_messages(name, &changes).await {
                Ok(hazard) => plan.hazards.extend(hazard),
                Err(error) => plan.hazards.push(Hazard::Unchecked { topic: topic(), error }),
            }
            match self.expired_in_tier(&changes, &mut retentions).await {
                Ok(0) => {}
                Ok(messages) => plan.hazards.push(Hazard::DeletesMessages { topic: topic(), messages }),
                Err(error) => plan.hazards.push(Hazard::Unchecked { topic: topic(), error }),
            }
            plan.hazards.extend(self.ineffective_retention(&changes, &mut retentions).await);
            let has_limit = |change: &&Change| {
                [QUOTA_BYTES, PRODUCE_RATE]
                    .iter()
                    .any(|name| change.attribute_changes().contains_key(&format!("+{name}")))
            };
            if changes
                .iter()
                .find(|it| has_limit(it))
                .is_some_and(|it| TopicLimits::of(name, &it.new.attributes()).is_none())
            {
                plan.hazards.push(Hazard::Note {
                    text: format!("the limits of topic {name} have no effect: retries and dead letters always pass"),
                });
            }
            // A broker that rejects the quota does not know the request for sizes either.
            if !is_rejected {
                plan.hazards.extend(self.exceeded_quotas(name, &changes).await);
            }
            let removes_type = |change: &&Change| {
                let is_default = |old: &Settings| old.is_of_type("NORMAL") || old.is_of_type("UNSPECIFIED");
                change.origin.is_some()
                    && change.attribute_changes().contains_key("-message.type")
                    && !change.old.as_ref().is_some_and(is_default)
            };
            plan.hazards
                .extend(changes.iter().any(removes_type).then(|| Hazard::RemovesMessageType { topic: topic() }));
            let moves_keys = |change: &&Change| match &change.old {
                Some(old) => old.has_ordered_messages() && old.number(WRITE_QUEUES) != change.new.number(WRITE_QUEUES),
                None => change.new.has_ordered_messages() && existing.contains(&change.record),
            };
            plan.hazards.extend(changes.iter().any(moves_keys).then(|| Hazard::MovesKeys { topic: topic() }));
            let excess = |settings: &Settings| (settings.number(WRITE_QUEUES) - settings.number(READ_QUEUES)).max(0);
            let adds_unread = |change: &&Change| excess(&change.new) > change.old.as_ref().map_or(0, excess);
            plan.hazards.extend(changes.iter().any(adds_unread).then(|| Hazard::UnreadQueues { topic: topic() }));
            plan.hazards.extend(self.unknown_failover_brokers(name, &changes).await);
        }
    }

    /// A file that still refers to the old password would end the new one, which clients may use already.
    async fn ended_rotations(&self, changes: &[Change]) -> Vec<Hazard> {
        let mut users = BTreeSet::new();
        for change in
            changes.iter().filter(|it| it.old.as_ref().is_some_and(|old| old.get(PASSWORD) != it.new.get(PASSWORD)))
        {
            if let Ok(Some(user)) = self.user(&change.broker.address, &change.record.name).await
                && user.old_password_status.is_some()
            {
                users.insert(&change.record);
            }
        }
        let reason =
            |user| format!("{user} has two passwords, and the file does not have the new one, so both would change");
        users.into_iter().map(|user| Hazard::LocksOut { reason: reason(user) }).collect()
    }

    /// A message counts once, however many groups have not read it.
    async fn hidden_messages(&self, topic: &str, changes: &[&Change]) -> Result<Option<Hazard>, Error> {
        let losses: Vec<_> = changes.iter().filter_map(|change| Some((*change, Loss::of(change)?))).collect();
        if losses.is_empty() {
            return Ok(None);
        }
        let Some(consumers) = unless_missing(self.topic_groups(topic).await)? else {
            return Err(Error::Failed("the name servers do not know the topic".to_owned()));
        };
        let (consumers, mut groups, mut messages) = (consumers.complete()?.groups, BTreeSet::new(), 0);
        let mut readers = Vec::from_iter(consumers.iter().filter(|group| !is_system_group(group)).map(Some));
        if readers.is_empty() {
            readers.push(None);
        }
        for (change, loss) in losses {
            let (address, mut by_queue) = (&change.broker.address, BTreeMap::new());
            for &group in &readers {
                let mut hidden_ranges = Vec::new();
                for (queue, unread) in self.unread_offsets(change, group).await? {
                    hidden_ranges.push(async move {
                        let (id, first) = (queue.queue_id, unread.start);
                        let end = match loss.expires_before {
                            _ if i64::from(id) >= loss.readable_queues => unread.end,
                            Some(time) => {
                                let (topic, broker, address) = (topic.to_owned(), queue.broker, address.clone());
                                self.search_offset(&QueueRoute { topic, broker, id, address, is_master: true }, time)
                                    .await?
                            }
                            None => first,
                        };
                        Ok::<_, Error>((id, first, end))
                    });
                }
                let mut hidden_ranges = stream::iter(hidden_ranges).buffer_unordered(MAX_CONCURRENT_REQUESTS);
                while let Some((id, first, end)) = hidden_ranges.try_next().await? {
                    if end > first {
                        let hidden: &mut u64 = by_queue.entry(id).or_default();
                        *hidden = end.abs_diff(first).max(*hidden);
                        groups.extend(group.cloned());
                    }
                }
            }
            messages += by_queue.values().sum::<u64>();
        }
        Ok((messages > 0).then(|| Hazard::HidesMessages { topic: topic.to_owned(), messages, groups }))
    }

    /// Returns the queues in which a group has unread messages. Without a group, all stored messages are unread.
    async fn unread_offsets(&self, change: &Change, group: Option<&String>) -> Result<Vec<(Queue, Range<i64>)>, Error> {
        let (address, topic) = (&change.broker.address, &change.record.name);
        if let Some(group) = group {
            let rows = self.group_progress_at(address, group, Some(topic)).await?.queues.into_iter();
            let lagging = rows.filter(|row| row.lag() > 0);
            return Ok(lagging
                .map(|row| (row.queue, row.offsets.consumer_offset..row.offsets.broker_offset))
                .collect());
        }
        let read_queues = change.old.as_ref().map_or(0, |old| old.number(READ_QUEUES));
        let rows = self.topic_stats_at(address, topic).await?.queues.into_iter();
        let stored = rows.map(|row| (row.queue, row.offsets.min_offset..row.offsets.max_offset));
        Ok(stored.filter(|(queue, offsets)| i64::from(queue.queue_id) < read_queues && !offsets.is_empty()).collect())
    }

    /// An operator may want to stop a topic's producers in this way, so this is only a note.
    async fn exceeded_quotas(&self, topic: &str, changes: &[&Change]) -> Vec<Hazard> {
        let mut notes = Vec::new();
        for change in changes {
            let is_new = !change.is_creation() && change.attribute_changes().contains_key(&format!("+{QUOTA_BYTES}"));
            let quota = TopicLimits::of(topic, &change.new.attributes()).and_then(|limits| limits.bytes);
            let Some(quota) = quota.filter(|_| is_new) else { continue };
            let broker = change.broker_name();
            let sizes = self.topic_sizes_at(vec![(broker, change.broker.address.as_str())], Some(topic)).await;
            if let Some(size) = sizes.total(topic, [broker]).filter(|size| size.bytes >= quota.get()) {
                let text = format!(
                    "{broker} will reject all sends to topic {topic}, which has {} there and a quota of {}",
                    size.describe_bytes(),
                    bytes(quota.get())
                );
                notes.push(Hazard::Note { text });
            }
        }
        notes
    }

    /// A name may be that of a broker that is down, so this is only a note.
    async fn unknown_failover_brokers(&self, topic: &str, changes: &[&Change]) -> Option<Hazard> {
        let value =
            changes.iter().find_map(|change| change.attribute_changes().remove(&format!("+{FAILOVER_BROKERS}")))?;
        let brokers = self.brokers(&Target::All, Replicas::Preferred).await.ok()?;
        let is_unknown = |name: &&str| *name != "*" && brokers.iter().all(|broker| broker.name != *name);
        let unknown: Vec<_> = value.split(';').map(str::trim).filter(is_unknown).collect();
        let (count, names) = (counted(unknown.len() as u64, "unregistered broker"), unknown.join(", "));
        (!unknown.is_empty())
            .then(|| Hazard::Note { text: format!("{FAILOVER_BROKERS} of topic {topic} has {count}: {names}") })
    }
}

/// What consumers can no longer read after a change.
struct Loss {
    /// The queues from this id on.
    readable_queues: i64,
    /// The messages before this time (ms since the epoch).
    expires_before: Option<i64>,
}

impl Loss {
    fn of(change: &Change) -> Option<Loss> {
        // The consumers of lite topics do not read the queues of their parent.
        let old = change.old.as_ref().filter(|old| !old.is_of_type("LITE"))?;
        let readable =
            |it: &Settings| if it.number(PERM) & i64::from(PERM_READ) == 0 { 0 } else { it.number(READ_QUEUES) };
        let [old_time, new_time] = [old, &change.new].map(|it| retention(&it.attributes(), false));
        let shorter = new_time.filter(|new| old_time.is_none_or(|old| *new < old));
        let expires_before = shorter.map(|new| time::now().saturating_sub(time::millis(new)));
        let has_fewer = readable(&change.new) < readable(old);
        let readable_queues = if has_fewer { readable(&change.new) } else { i64::MAX };
        (has_fewer || expires_before.is_some()).then_some(Loss { readable_queues, expires_before })
    }
}
