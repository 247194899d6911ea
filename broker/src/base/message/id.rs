//! Compares the message id in a request with the record at the offset that it names.

use store::record::{MessageId, RecordView, sys_flag};

use super::properties::Known;

/// The length of the shortest ids that RocketMQ's clients generate.
const MIN_CLIENT_ID_LEN: usize = 32;

/// Whether a record is the message that a client means, by any of the ids in its request. After a power loss another
/// message may have the offset. True if there is nothing to compare.
pub(crate) fn has_id<const N: usize>(record: &RecordView<'_>, ids: [Option<&str>; N]) -> bool {
    // The messages inside a batch have ids of their own.
    let Some(unique_key) = record.uniq_key().filter(|_| record.sys_flag() & sys_flag::INNER_BATCH == 0) else {
        return true;
    };
    // Java ignores the id, so a program may send a placeholder: a short text that does not resemble its keys.
    let resembles_key = |id: &str| id.len() == unique_key.len() && id.bytes().next() == unique_key.bytes().next();
    let is_id = |id: &&str| id.len() >= MIN_CLIENT_ID_LEN || resembles_key(id);
    let mut ids = ids.into_iter().flatten().filter(is_id).peekable();
    let is_own = |id: &str| {
        id == unique_key
            || record.properties().get(Known::OriginMessageId.name()) == Some(id)
            || MessageId::parse(id).is_some_and(|id| id.phys_offset == record.phys_offset().cast_unsigned())
    };
    ids.peek().is_none() || ids.any(is_own)
}
