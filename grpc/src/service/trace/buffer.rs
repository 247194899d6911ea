//! Collects trace events in messages, within a memory limit.
//!
//! The events of one message have the same broker, topic and client address. Readers show the message's born host as
//! the client, and brokers authorize a query by its topic.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use remoting::trace::{Event, StoreTrace};
use remoting::{Command, RequestCode};

use crate::Caller;

/// The limit includes the messages that wait for a broker's response.
const MAX_BYTES: usize = 16 << 20;
const MAX_EVENTS_PER_MESSAGE: usize = 100;
/// A message takes no further event from this size of its keys on. A property has at most 32 KiB.
const MAX_KEYS_BYTES: usize = 16 << 10;

/// Holds the events that are not stored yet.
#[derive(Default)]
pub(in crate::service) struct Buffer {
    messages: Mutex<Messages>,
    bytes: Arc<AtomicUsize>,
    hasher: RandomState,
}

#[derive(Default)]
struct Messages {
    /// The key is a hash of broker, topic and address, so that a lookup allocates nothing.
    open: HashMap<u64, TraceMessage>,
    closed: Vec<TraceMessage>,
}

/// The buffer has no room for an event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BufferFull;

/// A future message of the trace topic. Its memory counts until it is dropped.
pub(super) struct TraceMessage {
    pub(super) broker: Box<str>,
    pub(super) topic: Box<str>,
    /// The sender of the call that had the first event.
    pub(super) caller: Caller,
    pub(super) events: usize,
    body: String,
    keys: String,
    counted_bytes: usize,
    buffer_bytes: Arc<AtomicUsize>,
}

impl Buffer {
    /// Adds an event for the broker that has its message.
    pub(super) fn add(&self, caller: &Caller, broker: &str, event: &Event<'_>) -> Result<(), BufferFull> {
        if self.bytes.load(Ordering::Relaxed) >= MAX_BYTES {
            return Err(BufferFull);
        }
        let destination = (broker, event.topic, caller.peer.client.ip());
        let key = self.hasher.hash_one(destination);
        let new = || TraceMessage {
            broker: broker.into(),
            topic: event.topic.into(),
            caller: caller.without_call(),
            events: 0,
            body: String::new(),
            keys: String::new(),
            counted_bytes: 0,
            buffer_bytes: self.bytes.clone(),
        };
        let Messages { open, closed } = &mut *self.messages.lock();
        let message = open.entry(key).or_insert_with(new);
        if message.is_full() || (&*message.broker, &*message.topic, message.caller.peer.client.ip()) != destination {
            closed.push(std::mem::replace(message, new()));
        }
        message.add(event);
        Ok(())
    }

    /// Takes all messages, in one list for each broker.
    pub(super) fn take_by_broker(&self) -> impl Iterator<Item = Vec<TraceMessage>> + use<> {
        let Messages { open, closed } = std::mem::take(&mut *self.messages.lock());
        let mut by_broker = HashMap::<_, Vec<_>>::new();
        for message in closed.into_iter().chain(open.into_values()) {
            by_broker.entry(message.broker.clone()).or_default().push(message);
        }
        by_broker.into_values()
    }
}

impl TraceMessage {
    fn is_full(&self) -> bool {
        self.events >= MAX_EVENTS_PER_MESSAGE || self.keys.len() >= MAX_KEYS_BYTES
    }

    fn add(&mut self, event: &Event<'_>) {
        event.write_to(&mut self.body);
        event.write_keys_to(&mut self.keys);
        self.events += 1;
        let fixed = size_of::<TraceMessage>() + self.broker.len() + self.topic.len() + self.caller.metadata_bytes();
        let growth = fixed + self.body.capacity() + self.keys.capacity() - self.counted_bytes;
        if growth > 0 {
            self.counted_bytes += growth;
            self.buffer_bytes.fetch_add(growth, Ordering::Relaxed);
        }
    }

    /// Returns the request that stores the message.
    pub(super) fn request(&self) -> Command {
        // The index would return the message once for each occurrence of a key.
        let mut keys: Vec<_> = self.keys.split(' ').filter(|key| !key.is_empty()).collect();
        keys.sort_unstable();
        keys.dedup();
        let born_host = SocketAddr::new(self.caller.peer.client.ip().to_canonical(), self.caller.peer.client.port());
        let header = StoreTrace {
            topic: (*self.topic).into(),
            born_host: born_host.to_string().into(),
            keys: keys.join(" ").into(),
        };
        Command::request(RequestCode::STORE_TRACE).header(&header).body(self.body.clone().into_bytes())
    }
}

impl Drop for TraceMessage {
    fn drop(&mut self) {
        self.buffer_bytes.fetch_sub(self.counted_bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use remoting::trace::Step;

    use super::*;
    use crate::{Peer, Rpc};

    fn add(
        buffer: &Buffer,
        (broker, topic, client): (&str, &str, &str),
        message_id: &str,
        keys: &str,
    ) -> Result<(), BufferFull> {
        let address = client.parse().unwrap();
        let peer = Peer { socket: address, client: address, local: address };
        let event = Event { timestamp: 1, region: "R", group: "G", topic, message_id, keys, step: Step::Recalled };
        buffer.add(&Caller::new(Rpc::RecallMessage, peer, None, http::HeaderMap::new()), broker, &event)
    }

    #[test]
    fn a_message_has_one_broker_topic_and_address_and_each_key_once() {
        let buffer = Buffer::default();
        (0..101).for_each(|_| add(&buffer, ("a", "T", "10.0.0.1:1"), "ID", "k2 k1").unwrap());
        for other in
            [("a", "T", "10.0.0.1:2"), ("a", "T", "10.0.0.2:1"), ("a", "U", "10.0.0.1:1"), ("b", "T", "10.0.0.1:1")]
        {
            add(&buffer, other, "OTHER", "").unwrap();
        }
        let describe = |message: TraceMessage| {
            let request = message.request();
            let [topic, host, keys] = ["topic", "bornHost", "keys"].map(|name| request.get(name).unwrap());
            format!("{} {topic} {host} {} {keys}", message.broker, message.events)
        };
        let mut found: Vec<_> = buffer.take_by_broker().flatten().map(describe).collect();
        found.sort();
        let expected = [
            "a T 10.0.0.1:1 100 ID k1 k2",
            "a T 10.0.0.1:1 2 ID OTHER k1 k2",
            "a T 10.0.0.2:1 1 OTHER",
            "a U 10.0.0.1:1 1 OTHER",
            "b T 10.0.0.1:1 1 OTHER",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn messages_that_wait_for_a_broker_count_against_the_limit() {
        let (buffer, destination) = (Buffer::default(), ("a", "T", "10.0.0.1:1"));
        let long = |index: usize| format!("{index:k<5000}");
        let added =
            (0..MAX_BYTES).take_while(|index| add(&buffer, destination, &long(*index), &long(!*index)).is_ok()).count();
        assert!((1000..MAX_BYTES / 3000).contains(&added), "{added}");
        let waiting: Vec<_> = buffer.take_by_broker().flatten().collect();
        assert!(waiting.iter().all(|message| message.request().get("keys").unwrap().len() < 20_000));
        assert_eq!(add(&buffer, destination, "ID", ""), Err(BufferFull));
        drop(waiting);
        assert_eq!(buffer.bytes.load(Ordering::Relaxed), 0);
    }
}
