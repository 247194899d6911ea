//! Describes stored messages for their traces.

use remoting::trace::{MessageKind, Outcome, Step};
use store::clock::now_millis;
use store::record::MessageId;
use store::record::properties::{Properties, name};

use super::Target;
use super::message::Outgoing;
use crate::Caller;
use crate::backend::{Sent, TopicType};
use crate::service::Service;
use crate::service::trace::{PRODUCER_GROUP, Subject};

impl Service {
    /// Traces one message or a batch that `broker` has stored. The time of an event is the start of the call.
    pub(super) fn trace_send(
        &self,
        caller: &Caller,
        target: Target<'_>,
        broker: &str,
        messages: &[Outgoing<'_>],
        sent: &Sent,
    ) {
        let duration = caller.started.elapsed();
        // Both times are truncated to milliseconds. The send must not seem to follow its delivery.
        let started_at =
            now_millis().saturating_sub_unsigned(duration.as_micros().div_ceil(1000).try_into().unwrap_or(0));
        let route = target.route.brokers.iter().find(|route| *route.name == *broker);
        let store_host = route.and_then(|route| route.addresses.get(&0)).map_or("", String::as_str);
        // The broker reports only the position of the first message.
        let position = store_host.parse().ok().zip(u64::try_from(sent.log_offset).ok());
        let mut first_id = position.map(|(host, phys_offset)| MessageId { host, phys_offset });
        for message in messages {
            let (mut tag, mut keys, mut buffer) = ("", "", [0; 56]);
            for (property, value) in Properties::new(message.properties.as_bytes()) {
                if property == name::TAGS.as_bytes() {
                    tag = str::from_utf8(value).unwrap_or_default();
                } else if property == name::KEYS.as_bytes() {
                    keys = str::from_utf8(value).unwrap_or_default();
                }
            }
            let kind = match message.kind {
                TopicType::Transaction => MessageKind::Transactional,
                TopicType::Delay => MessageKind::Scheduled,
                TopicType::Fifo => MessageKind::Ordered,
                _ => MessageKind::Normal,
            };
            let offset_id = first_id.take().map_or("", |id| id.text(&mut buffer));
            let (body_bytes, outcome) = (message.body.len(), Outcome::Success);
            let step = Step::Sent { tag, store_host, body_bytes, duration, kind, offset_id, outcome };
            let message_id = str::from_utf8(message.id).unwrap_or_default();
            let subject = Subject { broker, topic: target.topic, group: PRODUCER_GROUP, message_id, keys };
            self.trace(caller, subject, started_at, step);
        }
    }
}
