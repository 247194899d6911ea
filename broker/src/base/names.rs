//! Names of topics and groups: valid names, system names, and derived names.

use std::collections::HashSet;

use config::system_names;
use parking_lot::RwLock;
use thiserror::Error;

/// Prefix of the topic that holds a group's retries.
pub const RETRY_PREFIX: &str = system_names::RETRY_PREFIX;
/// Prefix of dead letter topics.
pub const DLQ_PREFIX: &str = system_names::DLQ_PREFIX;
/// Prefix of light message queues.
pub(crate) const LMQ_PREFIX: &str = system_names::LMQ_PREFIX;
/// The remark for a name that no lite topic can have.
pub(crate) const INVALID_LITE_TOPIC: &str = "the name of a lite topic must not be empty or contain '$', ',' or '/', and has at most 248 bytes together with its parent's";
/// The end of the names of the topics for replies. The name of the cluster comes before it.
pub(crate) const REPLY_SUFFIX: &str = system_names::REPLY_SUFFIX;
/// Prefix of topics that only the broker writes.
pub(crate) const SYSTEM_PREFIX: &str = system_names::SYSTEM_PREFIX;
/// Prefix of groups of the broker itself.
pub(crate) const SYSTEM_GROUP_PREFIX: &str = system_names::SYSTEM_GROUP_PREFIX;
/// The topic whose settings an automatically created topic inherits.
pub(crate) const AUTO_CREATE_TOPIC: &str = system_names::AUTO_CREATE_TOPIC;
/// The topic of waiting delayed messages, with one queue for each level.
pub(crate) const SCHEDULE_TOPIC: &str = system_names::SCHEDULE_TOPIC;
/// The group of reads from [`SCHEDULE_TOPIC`] in the statistics.
pub(crate) const SCHEDULE_GROUP: &str = system_names::SCHEDULE_GROUP;
/// The topic of waiting timed messages.
pub(crate) const TIMER_TOPIC: &str = system_names::TIMER_TOPIC;
/// Topics with check points and acknowledgements of pops begin with this; the name of the cluster follows.
pub(crate) const REVIVE_PREFIX: &str = system_names::REVIVE_PREFIX;
/// The topic of half messages.
pub(crate) const HALF_TOPIC: &str = system_names::HALF_TOPIC;
/// The topic that marks half messages as committed or rolled back.
pub(crate) const OP_HALF_TOPIC: &str = system_names::OP_HALF_TOPIC;
/// See [`HALF_TOPIC`], for the RocksDB variant of transactions.
pub(crate) const ROCKSDB_HALF_TOPIC: &str = system_names::ROCKSDB_HALF_TOPIC;
/// See [`OP_HALF_TOPIC`], for the RocksDB variant of transactions.
pub(crate) const ROCKSDB_OP_HALF_TOPIC: &str = system_names::ROCKSDB_OP_HALF_TOPIC;
/// The topic of half messages that were checked too often.
pub(crate) const TRANS_CHECK_MAX_TIME_TOPIC: &str = system_names::TRANS_CHECK_MAX_TIME_TOPIC;
/// The records of the audit log.
pub(crate) const AUDIT_TOPIC: &str = system_names::AUDIT_TOPIC;
/// Events of the broker about consumers whose offset was out of range.
pub(crate) const OFFSET_MOVED_TOPIC: &str = system_names::OFFSET_MOVED_TOPIC;
/// For tests of the broker itself.
pub(crate) const SELF_TEST_TOPIC: &str = system_names::SELF_TEST_TOPIC;
/// The queue of [`SELF_TEST_TOPIC`] that holds state records. No topic can have so many queues.
pub(crate) const STATE_QUEUE: i32 = 100_000;
/// For load generators.
pub(crate) const BENCHMARK_TOPIC: &str = system_names::BENCHMARK_TOPIC;
/// Traces of messages.
pub(crate) const TRACE_TOPIC: &str = system_names::TRACE_TOPIC;
/// Prefix of the topic whose route lists the members of a broker group.
pub(crate) const SYNC_MEMBER_PREFIX: &str = system_names::SYNC_MEMBER_PREFIX;
/// The group that mqadmin and the broker's own readers use.
pub(crate) const TOOLS_GROUP: &str = system_names::TOOLS_GROUP;

/// Longest topic name in characters.
pub const TOPIC_MAX: usize = 127;
/// Longest retry or dead letter topic in characters.
pub(crate) const RETRY_TOPIC_MAX: usize = 255;
/// Longest group name in characters.
pub(crate) const GROUP_MAX: usize = 120;

/// A name that a client may not use. The text is the remark that Java answers with.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NameError {
    /// Empty, or white space only.
    #[error("The specified {0} is blank.")]
    Blank(&'static str),
    /// A character outside `%|a-zA-Z0-9_-`.
    #[error("The specified {what}: {name}, contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$")]
    Illegal {
        /// `topic` or `group`.
        what: &'static str,
        name: String,
    },
    /// Longer than [`TOPIC_MAX`] or [`GROUP_MAX`].
    #[error("The specified {what}: {name}, is longer than {what} max length: {max}")]
    TooLong {
        /// `topic` or `group`.
        what: &'static str,
        name: String,
        /// The limit in characters.
        max: usize,
    },
    /// A retry or dead letter topic longer than [`RETRY_TOPIC_MAX`].
    #[error("The specified topic is DLQ or Retry topic: {0}, and it's longer than topic max length: {RETRY_TOPIC_MAX}")]
    RetryTooLong(String),
}

/// Whether a client may use this topic name.
///
/// # Errors
/// Why not, as the remark to answer with INVALID_PARAMETER.
pub fn check_topic(name: &str) -> Result<(), NameError> {
    check_characters("topic", name)?;
    if name.starts_with(RETRY_PREFIX) || name.starts_with(DLQ_PREFIX) {
        if name.len() > RETRY_TOPIC_MAX {
            return Err(NameError::RetryTooLong(name.to_owned()));
        }
    } else if name.len() > TOPIC_MAX {
        return Err(NameError::TooLong { what: "topic", name: name.to_owned(), max: TOPIC_MAX });
    }
    Ok(())
}

/// Whether a client may use this group name.
///
/// # Errors
/// Why not, as the remark to answer with INVALID_PARAMETER.
pub(crate) fn check_group(name: &str) -> Result<(), NameError> {
    check_characters("group", name)?;
    if name.len() > GROUP_MAX {
        return Err(NameError::TooLong { what: "group", name: name.to_owned(), max: GROUP_MAX });
    }
    Ok(())
}

/// Allows only ASCII characters, so that lengths in bytes and in characters are equal.
fn check_characters(what: &'static str, name: &str) -> Result<(), NameError> {
    if name.chars().all(char::is_whitespace) {
        return Err(NameError::Blank(what));
    }
    if !has_legal_characters(name) {
        return Err(NameError::Illegal { what, name: name.to_owned() });
    }
    Ok(())
}

/// Whether a name has only characters that are allowed in names of topics and groups.
pub(crate) fn has_legal_characters(name: &str) -> bool {
    name.bytes().all(is_legal)
}

fn is_legal(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'%' | b'|' | b'-' | b'_')
}

/// The group of a retry topic.
pub(crate) fn group_of_retry_topic(retry_topic: &str) -> Option<&str> {
    let name = retry_topic.strip_prefix(RETRY_PREFIX)?;
    // The second form of pop's retry topics names the topic as well.
    Some(name.split_once('+').filter(|(_, topic)| !topic.contains('+')).map_or(name, |(group, _)| group))
}

/// The topic that holds the retries of a group.
pub(crate) fn retry_topic(group: &str) -> String {
    format!("{RETRY_PREFIX}{group}")
}

/// The dead letter topic of a group.
pub(crate) fn dlq_topic(group: &str) -> String {
    format!("{DLQ_PREFIX}{group}")
}

/// The retry topic of a group that consumes `topic` by POP, in its first form (`_`).
pub(crate) fn pop_retry_topic_v1(topic: &str, group: &str) -> String {
    format!("{RETRY_PREFIX}{group}_{topic}")
}

/// The retry topic of a group that consumes `topic` by POP, in its second form (`+`).
pub(crate) fn pop_retry_topic_v2(topic: &str, group: &str) -> String {
    format!("{RETRY_PREFIX}{group}+{topic}")
}

/// Whether the broker keeps messages or state of other topics in this topic.
pub fn is_internal_topic(topic: &str) -> bool {
    topic.starts_with(REVIVE_PREFIX)
        || holds_half_messages(topic)
        || matches!(topic, SCHEDULE_TOPIC | TIMER_TOPIC | OP_HALF_TOPIC | ROCKSDB_OP_HALF_TOPIC)
}

/// Whether a topic holds half messages. Only the broker writes to it, so their `REAL_TOPIC` can be trusted.
pub(crate) fn holds_half_messages(topic: &str) -> bool {
    matches!(topic, HALF_TOPIC | ROCKSDB_HALF_TOPIC | TRANS_CHECK_MAX_TIME_TOPIC)
}

/// Whether a record belongs to the state log, and is no message.
pub(crate) fn is_state_record(record: &store::record::RecordView<'_>) -> bool {
    record.queue_id() == STATE_QUEUE && record.topic_bytes() == SELF_TEST_TOPIC.as_bytes()
}

/// Topics that a client may never send to.
pub(crate) fn is_send_forbidden(topic: &str) -> bool {
    matches!(
        topic,
        SCHEDULE_TOPIC
            | AUDIT_TOPIC
            | HALF_TOPIC
            | OP_HALF_TOPIC
            | TRANS_CHECK_MAX_TIME_TOPIC
            | SELF_TEST_TOPIC
            | OFFSET_MOVED_TOPIC
            | ROCKSDB_HALF_TOPIC
            | ROCKSDB_OP_HALF_TOPIC
    )
}

/// Whether a delayed, timed or committed message may be delivered to a topic. The name becomes a directory.
pub(crate) fn is_valid_destination(topic: &str) -> bool {
    // `+` and `$` occur in the retry topics of pop consumers and of light queues.
    let legal = |byte: u8| is_legal(byte) || matches!(byte, b'+' | b'$');
    !topic.is_empty()
        && topic.len() <= RETRY_TOPIC_MAX
        && topic.bytes().all(legal)
        && topic != TIMER_TOPIC
        && !is_send_forbidden(topic)
}

/// Whether a group belongs to the broker or its tools. Its reads do not count as traffic, and its pulls need no
/// subscription.
pub(crate) fn is_system_group(group: &str) -> bool {
    system_names::is_system_group(group)
}

/// Groups that exist from the start.
pub(crate) const INITIAL_GROUPS: [&str; 8] = system_names::INITIAL_GROUPS;

/// The system topics: a fixed set, and topics named after the broker and its cluster.
#[derive(Debug)]
pub(crate) struct SystemTopics {
    /// Grows at start only.
    names: RwLock<HashSet<String>>,
}

impl Default for SystemTopics {
    fn default() -> Self {
        SystemTopics { names: RwLock::new(system_names::RESERVED_TOPICS.map(str::to_owned).into()) }
    }
}

impl SystemTopics {
    /// Adds a name.
    pub(crate) fn add(&self, name: &str) {
        self.names.write().insert(name.to_owned());
    }

    /// Whether a topic is a system topic.
    pub(crate) fn contains(&self, name: &str) -> bool {
        name.starts_with(SYSTEM_PREFIX) || self.names.read().contains(name)
    }

    /// All names, in no order.
    pub(crate) fn names(&self) -> Vec<String> {
        self.names.read().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Case M-01: the remarks of illegal topic names.
    #[test]
    fn m_01_topic_names() {
        for name in ["a b", "a/b", "a.b", "\u{4e2d}\u{6587}"] {
            let remark = check_topic(name).unwrap_err().to_string();
            assert!(remark.contains("contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$"), "{remark}");
        }
        assert!(
            check_topic(&"x".repeat(128)).unwrap_err().to_string().ends_with("is longer than topic max length: 127")
        );
        assert_eq!(check_topic("").unwrap_err().to_string(), "The specified topic is blank.");
        assert_eq!(check_topic(" \t").unwrap_err().to_string(), "The specified topic is blank.");
        assert_eq!(check_topic(&"x".repeat(127)), Ok(()));
    }

    #[test]
    fn retry_topics_may_be_longer() {
        assert_eq!(check_topic(&format!("%RETRY%{}", "g".repeat(248))), Ok(()));
        assert!(matches!(check_topic(&format!("%DLQ%{}", "g".repeat(251))), Err(NameError::RetryTooLong(_))));
    }

    #[test]
    fn group_names() {
        assert_eq!(check_group(&"g".repeat(120)), Ok(()));
        assert!(
            check_group(&"g".repeat(121)).unwrap_err().to_string().ends_with("is longer than group max length: 120")
        );
        assert_eq!(check_group("").unwrap_err().to_string(), "The specified group is blank.");
    }

    #[test]
    fn where_messages_are_delivered() {
        for topic in ["T", "%RETRY%g", "%RETRY%g+T", "%RETRY%%LMQ%$T$l", "%DLQ%g", "rmq_sys_REVIVE_LOG_C", TRACE_TOPIC]
        {
            assert!(is_valid_destination(topic), "{topic}");
        }
        let long = "x".repeat(256);
        for topic in
            ["", ".", "..", "../x", "a/b", "a b", "a\0", "\u{e9}", &long, SCHEDULE_TOPIC, TIMER_TOPIC, OP_HALF_TOPIC]
        {
            assert!(!is_valid_destination(topic), "{topic}");
        }
    }

    #[test]
    fn system_topics() {
        let system = SystemTopics::default();
        assert!(system.contains("TBW102") && system.contains("rmq_sys_anything") && !system.contains("DefaultCluster"));
        system.add("DefaultCluster");
        assert!(system.contains("DefaultCluster"));
        assert!(is_send_forbidden(SELF_TEST_TOPIC) && !is_send_forbidden(BENCHMARK_TOPIC));
    }
}
