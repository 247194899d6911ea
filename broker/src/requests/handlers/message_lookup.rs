//! Finds the message that a client or a tool names by its physical offset.

use store::record::{RecordView, is_virtual_offset};
use store::{ReadError, RecordSlice, Store};

use crate::produce::forward::{final_destination, is_deleted_message};
use crate::produce::state_log::message_at;

/// What a physical offset names.
pub(super) enum NamedMessage {
    Stored(RecordSlice),
    /// The message was purged or deleted with its topic, or a compaction has replaced it.
    Deleted {
        topic: String,
    },
}

/// Looks a message up. `named_topic` is the topic that the request states, if any.
pub(super) fn find_message(store: &Store, offset: i64, named_topic: Option<&str>) -> Result<NamedMessage, ReadError> {
    match message_at(store, offset) {
        Ok(record) => match RecordView::parse(&record).ok().filter(|view| is_deleted_message(store, view)) {
            Some(view) => Ok(NamedMessage::Deleted { topic: final_destination(&view).unwrap_or(view.topic()).into() }),
            None => Ok(NamedMessage::Stored(record)),
        },
        Err(ReadError::NoRecord) if is_virtual_offset(offset) => {
            // A compacted log is deleted with its topic, so only the request can tell that topic.
            let deleted = named_topic.filter(|topic| store.deletions().start_of_topic(topic) > 0);
            let topic = store.topic_of_replaced_message(offset.cast_unsigned()).or(deleted.map(str::to_owned));
            topic.map(|topic| NamedMessage::Deleted { topic }).ok_or(ReadError::NoRecord)
        }
        Err(error) => Err(error),
    }
}
