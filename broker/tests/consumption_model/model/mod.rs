//! The reference model. It knows no protocol and does no I/O.
//!
//! The broker has choices: which queue a pop reads first, in which order timed-out messages are retried, and how much
//! that was not durable survives a crash. So the model checks that an observed result is allowed, and continues from it.

mod cursor;
mod lease;
mod ordered;
mod position;
mod queue;
mod subscription;

use std::collections::BTreeMap;

pub use self::cursor::Cursor;
pub use self::lease::{Lease, LeaseId};
pub use self::queue::{Message, QueueId};
pub use self::subscription::Subscription;
use crate::operation::{Color, Consumer, GROUPS, Group, Settings, TOPICS, Topic};

/// How much of the ready messages a pop had to return.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Complete,
    /// It is full, or was woken while more messages arrived.
    Partial,
}

#[derive(Clone, Copy)]
pub enum Stop {
    Graceful,
    Crash,
}

pub struct Model {
    pub subscriptions: BTreeMap<Consumer, Subscription>,
    settings: Settings,
    sent: u64,
}

impl Model {
    pub fn new(settings: Settings) -> Model {
        let mut model = Model { subscriptions: BTreeMap::new(), settings, sent: 0 };
        TOPICS.into_iter().for_each(|topic| model.create_topic(topic));
        model
    }

    pub fn of(&mut self, by: Consumer) -> &mut Subscription {
        self.subscriptions.get_mut(&by).unwrap()
    }

    pub fn cursors(&mut self) -> impl Iterator<Item = &mut Cursor> {
        self.subscriptions.values_mut().flat_map(|subscription| subscription.cursors.values_mut())
    }

    /// Maps any number to a readable queue.
    pub fn wrap_queue(&self, topic: Topic, queue: i32) -> i32 {
        queue % self.subscriptions[&(Group::Shop, topic)].queues
    }

    pub fn create_topic(&mut self, topic: Topic) {
        let Settings { queues, start, .. } = self.settings;
        self.subscriptions.extend(GROUPS.map(|group| ((group, topic), Subscription::new(queues, start))));
    }

    pub fn resize(&mut self, topic: Topic, queues: i32) {
        GROUPS.into_iter().for_each(|group| self.of((group, topic)).resize(queues));
    }

    pub fn send(&mut self, topic: Topic, queue: i32, color: Color) -> Message {
        let message = Message { id: self.sent, color };
        self.sent += 1;
        GROUPS.into_iter().for_each(|group| self.of((group, topic)).append(queue, message));
        message
    }

    pub fn flush(&mut self) {
        self.cursors().for_each(Cursor::flush);
    }
}
