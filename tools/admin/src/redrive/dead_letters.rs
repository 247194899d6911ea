//! Counts dead letters. To read them, search their topic.

use config::member_groups::public_name;
use futures_util::future::join_all;
use serde::Serialize;

use crate::messages::{Cursor, QueueRoute, TOOLS_GROUP};
use crate::topics::{DEAD_LETTER_PREFIX, dead_letter_topic};
use crate::{Admin, Error};

/// The dead letters of a group.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetters {
    pub group: String,
    /// Its dead letter topic.
    pub topic: String,
    /// The queues of that topic. There is none before the first dead letter.
    pub queues: Vec<DeadLetterQueue>,
    /// One error for each queue that is missing from the counts.
    pub failures: Vec<Error>,
}

/// One queue of a dead letter topic.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetterQueue {
    pub queue: QueueRoute,
    /// The offset of its oldest dead letter.
    pub min_offset: i64,
    /// All dead letters before this offset were redriven. Selected ones after it may have been, too.
    pub redriven_offset: i64,
    /// The offset after its newest dead letter.
    pub max_offset: i64,
    /// The store time of the dead letter at `redriven_offset`.
    pub oldest_pending: Option<i64>,
    /// The store time of the newest dead letter.
    pub newest: Option<i64>,
}

impl DeadLetters {
    /// The number of stored dead letters.
    pub fn total(&self) -> u64 {
        self.queues.iter().map(|queue| queue.max_offset.abs_diff(queue.min_offset)).sum()
    }

    /// The number of those after the redriven offsets. [`Admin::count_pending_letters`] can be lower.
    pub fn pending(&self) -> u64 {
        self.queues.iter().map(|queue| queue.max_offset.abs_diff(queue.redriven_offset)).sum()
    }

    /// The store time of the oldest pending one.
    pub fn oldest_pending(&self) -> Option<i64> {
        self.queues.iter().filter_map(|queue| queue.oldest_pending).min()
    }

    /// The store time of the newest one.
    pub fn newest(&self) -> Option<i64> {
        self.queues.iter().filter_map(|queue| queue.newest).max()
    }

    /// The cursor for a search of the pending ones, oldest first.
    pub(super) fn pending_cursor(&self) -> Cursor {
        let mut cursor = Cursor::default();
        self.queues.iter().for_each(|queue| cursor.set(&queue.queue, queue.redriven_offset));
        cursor
    }

    /// The position after the newest dead letter of each queue.
    pub fn end(&self) -> Cursor {
        let mut cursor = Cursor::default();
        self.queues.iter().for_each(|queue| cursor.set(&queue.queue, queue.max_offset));
        cursor
    }

    /// Adds a failure for a broker that should have a queue here, if it has none.
    pub(super) fn note_if_absent(&mut self, broker: &str) {
        let failure = Error::NoMaster(broker.to_owned());
        if self.queues.iter().all(|stored| stored.queue.broker != broker) && !self.failures.contains(&failure) {
            self.failures.push(failure);
        }
    }
}

impl Admin {
    /// The groups that have a dead letter topic, sorted.
    ///
    /// # Errors
    /// No name server lists the topics.
    pub async fn dead_letter_groups(&self) -> Result<Vec<String>, Error> {
        let topics = self.topic_names().await?;
        let mut groups: Vec<String> =
            topics.iter().filter_map(|topic| topic.strip_prefix(DEAD_LETTER_PREFIX)).map(str::to_owned).collect();
        groups.sort();
        Ok(groups)
    }

    /// Counts the dead letters of a group.
    ///
    /// # Errors
    /// No name server responds, or the topic is not readable.
    pub async fn dead_letters(&self, group: &str) -> Result<DeadLetters, Error> {
        let topic = dead_letter_topic(group);
        let queues = match self.read_queues(&topic).await {
            Err(Error::NotFound(_)) => Vec::new(),
            queues => queues?,
        };
        let mut letters = DeadLetters { group: group.to_owned(), topic, queues: Vec::new(), failures: Vec::new() };
        for result in join_all(queues.into_iter().map(|queue| self.dead_letter_queue(queue))).await {
            match result {
                Ok(queue) => letters.queues.push(queue),
                Err(error) => letters.failures.push(error),
            }
        }
        Ok(letters)
    }

    /// Whether the user has a permission on a group's dead letter topic. It is true if that is unknown.
    pub async fn may_read_dead_letters(&self, group: &str) -> bool {
        let queues = self.read_queues(&dead_letter_topic(group)).await.unwrap_or_default();
        let Some(queue) = queues.first() else { return true };
        !self.max_offset(queue).await.is_err_and(|error| error.is_denied())
    }

    /// Whether all brokers with dead letters of a group say that the group does not exist, so that a redrive fails.
    pub async fn is_group_deleted(&self, letters: &DeadLetters) -> bool {
        for stored in &letters.queues {
            if !matches!(self.group_config(&stored.queue.address, public_name(&letters.group)).await, Ok(None)) {
                return false;
            }
        }
        !letters.queues.is_empty()
    }

    async fn dead_letter_queue(&self, queue: QueueRoute) -> Result<DeadLetterQueue, Error> {
        let committed = self.committed_offset(&queue, TOOLS_GROUP).await?;
        let min_offset = self.min_offset(&queue).await?.max(0);
        let max_offset = self.max_offset(&queue).await?.max(min_offset);
        // An offset beyond the end belongs to a queue that was lost or truncated.
        let redriven_offset = committed.filter(|offset| *offset <= max_offset).unwrap_or(0).max(min_offset);
        let mut times = [None, None];
        for (time, offset) in times.iter_mut().zip([redriven_offset, max_offset - 1]) {
            if (min_offset..max_offset).contains(&offset) {
                *time = match self.message_at(&queue, offset).await {
                    Err(Error::NotFound(_)) => None,
                    message => Some(message?.store_timestamp),
                };
            }
        }
        let [oldest_pending, newest] = times;
        Ok(DeadLetterQueue { queue, min_offset, redriven_offset, max_offset, oldest_pending, newest })
    }
}
