//! The receipt handle of a popped message (`extraInfo`, property `POP_CK`): eight words, separated by blanks.
//!
//! ```text
//! start offset | pop time | invisible time | revive queue | topic kind | broker name | queue id | offset
//! ```
//!
//! The first six identify the check point of the batch. Clients build handles from the fields of an answer, and may
//! send anything.

use std::borrow::Cow;
use std::fmt;

use thiserror::Error;

use super::TopicKind;
use super::clock::{CheckpointId, Timestamp};
use super::order::Place;
use crate::base::message::refusal::Refusal;
use remoting::ResponseCode;

/// The revive queue in handles of ordered messages, whose state is not in the revive topic.
pub(crate) const ORDERED: i32 = 999;

/// Identifies one delivery of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiptHandle<'a> {
    /// The consumer group.
    pub(crate) group: &'a str,
    /// The topic or retry topic that the message was read from.
    pub topic: Cow<'a, str>,
    pub(crate) queue_id: i32,
    /// The offset of the message in the queue.
    pub offset: i64,
    /// The pop that took it.
    pub checkpoint: Handle<'a>,
}

impl ReceiptHandle<'_> {
    pub(super) fn place(&self) -> Place<'_> {
        Place { topic: &self.topic, group: self.group, queue_id: self.queue_id }
    }
}

/// The part of a handle that identifies the batch of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handle<'a> {
    /// The queue offset at which the batch begins.
    pub start: i64,
    /// The time of the pop (ms since the epoch).
    pub pop_time: i64,
    /// How long the batch is invisible for others (ms).
    pub(crate) invisible_time: i64,
    /// The queue of the revive topic, or [`ORDERED`].
    pub(crate) revive_queue: i32,
    /// The topic that the message was read from.
    pub(crate) kind: TopicKind,
    /// The broker that has the message.
    pub(crate) broker: &'a str,
}

/// Why a handle cannot be used. The texts are those of Java.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum HandleError {
    /// It has less than six words.
    #[error("java.lang.IllegalArgumentException: getBrokerName fail, extraInfoStrs length {0}")]
    Short(usize),
    /// A word is not a number.
    #[error("java.lang.NumberFormatException: For input string: \"{0}\"")]
    Number(String),
}

impl From<HandleError> for Refusal {
    fn from(error: HandleError) -> Refusal {
        Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string())
    }
}

impl<'a> Handle<'a> {
    /// Reads a handle. Words after the sixth are ignored, because requests name queue and offset separately.
    ///
    /// # Errors
    /// There are too few words, or a number is malformed.
    pub(crate) fn parse(text: &'a str) -> Result<Handle<'a>, HandleError> {
        let mut words = text.trim_end_matches(' ').split(' ');
        let mut all = [""; 6];
        for (count, word) in all.iter_mut().enumerate() {
            *word = words.next().ok_or(HandleError::Short(count))?;
        }
        let [start, pop_time, invisible_time, revive_queue, kind, broker] = all;
        Ok(Handle {
            start: number(start)?,
            pop_time: number(pop_time)?,
            invisible_time: number(invisible_time)?,
            revive_queue: number(revive_queue)?,
            // As in Java an unknown word stands for the topic itself.
            kind: TopicKind::from_flag(kind).unwrap_or(TopicKind::Normal),
            broker,
        })
    }

    pub(super) fn id(&self) -> CheckpointId {
        CheckpointId { start: self.start, pop_time: Timestamp(self.pop_time) }
    }

    /// Whether the message belongs to an ordered pop.
    pub(crate) fn is_ordered(&self) -> bool {
        self.revive_queue == ORDERED
    }

    /// Returns the lowest offset for which an ack or a change has an effect, in a queue that begins at `min_offset`. An
    /// ordered message blocks its queue even after it has expired.
    pub(crate) fn lowest_offset(&self, min_offset: i64) -> i64 {
        if self.is_ordered() { 0 } else { min_offset }
    }

    /// The whole handle of a message.
    pub(crate) fn of_message(&self, queue_id: i32, offset: i64) -> impl fmt::Display + use<'a> {
        let batch = *self;
        fmt::from_fn(move |f| write!(f, "{batch} {queue_id} {offset}"))
    }
}

impl fmt::Display for Handle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Handle { start, pop_time, invisible_time, revive_queue, kind, broker } = self;
        write!(f, "{start} {pop_time} {invisible_time} {revive_queue} {} {broker}", kind.flag())
    }
}

fn number<N: std::str::FromStr>(word: &str) -> Result<N, HandleError> {
    /// The characters of a malformed number in the answer.
    const SHOWN: usize = 64;
    word.parse().map_err(|_| HandleError::Number(word.chars().take(SHOWN).collect()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn handles_of_java() {
        let handle = Handle::parse("1 1797489138380 95000 2 0 broker-a 1 1").unwrap();
        let expected = Handle {
            start: 1,
            pop_time: 1_797_489_138_380,
            invisible_time: 95_000,
            revive_queue: 2,
            kind: TopicKind::Normal,
            broker: "broker-a",
        };
        assert_eq!(handle, expected);
        assert_eq!(handle.of_message(1, 1).to_string(), "1 1797489138380 95000 2 0 broker-a 1 1");
        assert!(Handle::parse("0 1 2 999 1 b 0 1").unwrap().is_ordered());
    }

    #[test]
    fn broken_handles() {
        let error = |text| Handle::parse(text).unwrap_err().to_string();
        assert_eq!(error("x"), "java.lang.IllegalArgumentException: getBrokerName fail, extraInfoStrs length 1");
        assert_eq!(error("0 1 2"), "java.lang.IllegalArgumentException: getBrokerName fail, extraInfoStrs length 3");
        assert_eq!(error("0 1 2 3 0    "), HandleError::Short(5).to_string());
        assert_eq!(error("0 1 x 3 0 b"), "java.lang.NumberFormatException: For input string: \"x\"");
        assert_eq!(error("0 1 2 4294967296 0 b"), HandleError::Number("4294967296".into()).to_string());
        assert_eq!(Handle::parse(&"9".repeat(1000)).unwrap_err(), HandleError::Short(1));
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(
            start: i64, pop_time: i64, invisible_time: i64, revive_queue: i32, kind in 0..3usize,
            broker in "[a-zA-Z0-9_.-]{1,20}", queue_id: i32, offset: i64,
        ) {
            let kind = TopicKind::ALL[kind];
            let handle = Handle { start, pop_time, invisible_time, revive_queue, kind, broker: &broker };
            let text = handle.of_message(queue_id, offset).to_string();
            prop_assert_eq!(Handle::parse(&text), Ok(handle));
            prop_assert_eq!(text.split(' ').count(), 8);
        }

        #[test]
        fn no_text_panics(text in ".{0,80}") {
            let _ = Handle::parse(&text);
        }

        #[test]
        fn no_words_panic(words in prop::collection::vec("-?[0-9]{0,20}", 0..10)) {
            let _ = Handle::parse(&words.join(" "));
        }
    }
}
