//! The messages of SendMessage, with `bytes` in place of `string`. The encoding is the same, but the fields share the
//! buffer of the request and need no allocation. Fields that a send ignores are left out.

use bytes::Bytes;
use prost::Message;
use prost_types::{Duration, Timestamp};

use crate::Error;
use crate::proto::{Code, Encoding, MessageType};
use crate::service::namespaces::{Named, Rename};

/// [`crate::proto::SendMessageRequest`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SendRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) messages: Vec<WireMessage>,
}

impl Named for SendRequest {
    fn rename(&mut self, rename: &mut Rename<'_>) {
        for topic in self.messages.iter_mut().filter_map(|message| message.topic.as_mut()) {
            let [namespace, name] = [&topic.resource_namespace, &topic.name].map(|it| String::from_utf8_lossy(it));
            if let Some(name) = rename(&namespace, &name) {
                topic.name = name.into();
            }
        }
    }
}

/// [`crate::proto::Message`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct WireMessage {
    #[prost(message, optional, tag = "1")]
    pub(super) topic: Option<Resource>,
    /// The entries of a map.
    #[prost(message, repeated, tag = "2")]
    pub(super) user_properties: Vec<Property>,
    #[prost(message, optional, tag = "3")]
    pub(super) system_properties: Option<SystemProperties>,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) body: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Resource {
    #[prost(bytes = "bytes", tag = "1")]
    resource_namespace: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) name: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Property {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SystemProperties {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) tag: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) keys: Vec<Bytes>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) message_id: Bytes,
    #[prost(enumeration = "Encoding", tag = "5")]
    body_encoding: i32,
    #[prost(enumeration = "MessageType", tag = "6")]
    message_type: i32,
    #[prost(message, optional, tag = "7")]
    pub(super) born_timestamp: Option<Timestamp>,
    #[prost(bytes = "bytes", tag = "8")]
    pub(super) born_host: Bytes,
    #[prost(message, optional, tag = "11")]
    pub(super) delivery_timestamp: Option<Timestamp>,
    #[prost(int32, tag = "16")]
    pub(super) delivery_attempt: i32,
    #[prost(bytes = "bytes", tag = "17")]
    pub(super) message_group: Bytes,
    #[prost(bytes = "bytes", tag = "18")]
    pub(super) trace_context: Bytes,
    #[prost(message, optional, tag = "19")]
    pub(super) orphaned_transaction_recovery_duration: Option<Duration>,
    #[prost(bytes = "bytes", tag = "21")]
    pub(super) lite_topic: Bytes,
    #[prost(int32, optional, tag = "22")]
    pub(super) priority: Option<i32>,
}

/// [`crate::proto::SendMessageResponse`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SendResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(message, repeated, tag = "2")]
    pub(super) entries: Vec<SendResult>,
}

/// [`crate::proto::SendResultEntry`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct SendResult {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) message_id: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) transaction_id: Bytes,
    #[prost(int64, tag = "4")]
    pub(super) offset: i64,
    #[prost(string, tag = "5")]
    pub(super) recall_handle: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Status {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(bytes = "bytes", tag = "2")]
    message: Bytes,
}

impl Status {
    pub(super) const OK: Status = Status { code: Code::Ok as i32, message: Bytes::from_static(b"OK") };
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        Status { code: error.code.into(), message: error.message.into() }
    }
}

impl WireMessage {
    /// Makes the user properties a sorted map, in which the last value of a name counts.
    pub(super) fn normalize(&mut self) {
        self.user_properties.reverse();
        self.user_properties.sort_by(|one, other| one.name.cmp(&other.name));
        self.user_properties.dedup_by(|one, other| one.name == other.name);
    }

    pub(super) fn user_property(&self, name: &str) -> Option<&Bytes> {
        self.user_properties.iter().find(|property| property.name == name).map(|property| &property.value)
    }
}

impl SystemProperties {
    pub(super) fn is_compressed(&self) -> bool {
        self.body_encoding() == Encoding::Gzip
    }

    pub(super) fn is_transactional(&self) -> bool {
        self.message_type() == MessageType::Transaction
    }
}

/// The value of a `string` field.
pub(super) fn text(field: &[u8]) -> Result<&str, Error> {
    str::from_utf8(field).map_err(|_| Error::new(Code::BadRequest, "a string of the message is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto;

    #[test]
    fn every_field_has_the_number_and_type_of_the_generated_one() {
        let some = |text: &str| Some(text.to_owned());
        let system = proto::SystemProperties {
            tag: some("tag"),
            keys: vec!["one".into(), "two".into()],
            message_id: "id".into(),
            body_encoding: Encoding::Gzip.into(),
            message_type: MessageType::Transaction.into(),
            born_timestamp: Some(Timestamp { seconds: 1, nanos: 2 }),
            born_host: "host".into(),
            delivery_timestamp: Some(Timestamp { seconds: 3, nanos: 4 }),
            delivery_attempt: Some(5),
            message_group: some("group"),
            trace_context: some("trace"),
            orphaned_transaction_recovery_duration: Some(Duration { seconds: 6, nanos: 7 }),
            lite_topic: some("lite"),
            priority: Some(0),
            ..Default::default()
        };
        let message = proto::Message {
            topic: Some(proto::Resource { resource_namespace: "namespace".into(), name: "topic".into() }),
            user_properties: [("name".to_owned(), "value".to_owned())].into(),
            system_properties: Some(system),
            body: "body".into(),
        };
        let request = proto::SendMessageRequest { messages: vec![message] }.encode_to_vec();
        assert_eq!(SendRequest::decode(&*request).unwrap().encode_to_vec(), request);

        let entry = proto::SendResultEntry {
            status: Some(proto::Status::ok()),
            message_id: "id".into(),
            transaction_id: "transaction".into(),
            offset: 8,
            recall_handle: "handle".into(),
        };
        let response = proto::SendMessageResponse { status: entry.status.clone(), entries: vec![entry] };
        let decoded = SendResponse::decode(&*response.encode_to_vec()).unwrap();
        assert_eq!((decoded.encode_to_vec(), decoded.status), (response.encode_to_vec(), Some(Status::OK)));
    }

    #[test]
    fn the_last_value_of_a_user_property_counts() {
        let property =
            |(name, value): (&'static str, &'static str)| Property { name: name.into(), value: value.into() };
        let user_properties = [("b", "1"), ("a", "2"), ("b", "3")].map(property).into();
        let mut message = WireMessage { user_properties, ..Default::default() };
        message.normalize();
        assert_eq!(message.user_properties, [("a", "2"), ("b", "3")].map(property));
        assert_eq!(text(b"\xFF").unwrap_err().code, Code::BadRequest);
    }
}
