//! The system under test: a broker in this process, and a client for each protocol.

mod metrics;
mod remoting;
mod server;
mod snapshot;

use std::fmt;

pub use self::metrics::Metrics;
pub use self::remoting::{Client, Commit, Delivery};
pub use self::server::Server;
use crate::model::{Message, QueueId};
use crate::operation::{Color, Consumer, Settings};

/// The name of a broker or a cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Name(&'static str, u32);

impl Name {
    pub fn rename(&mut self) {
        self.1 += 1;
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.0, self.1)
    }
}

/// The topic name and queue id in the broker.
fn locate(settings: Settings, (group, topic): Consumer, queue: QueueId) -> (String, i32) {
    match queue {
        QueueId::Normal(id) => (format!("{topic:?}"), id),
        QueueId::Retry if settings.retry_topic_v2 => (format!("%RETRY%{group:?}+{topic:?}"), 0),
        QueueId::Retry => (format!("%RETRY%{group:?}_{topic:?}"), 0),
    }
}

fn decode(records: &[u8]) -> Vec<Message> {
    let message = |stored: crate::common::Stored| {
        let color = match stored.property("TAGS") {
            Some("Red") => Color::Red,
            Some("Blue") => Color::Blue,
            _ => panic!("{stored:?} has lost its tag"),
        };
        Message { id: stored.body.parse().unwrap(), color }
    };
    crate::common::records(records).into_iter().map(message).collect()
}
