//! Keeps the start that a client has chosen itself, in a topic with `consume.start=REQUESTED`.
//!
//! A lite pull consumer commits nothing for a queue until it has read a message there. If it starts at the end and then
//! restarts, it would skip the messages in between.

use remoting::attributes::starts_as_requested;
use remoting::body::heartbeat::MessageModel;
use store::Queue;

use super::{Puller, Request};
use crate::limits::LimitExceeded;
use crate::tables::topics::Topic;

impl Puller {
    /// Commits the offset of a group's first pull from a queue, unless the group has an offset there.
    #[cold]
    pub(super) fn commit_first_pull(&self, request: &Request<'_>, topic: &Topic, queue: &Queue) {
        if !starts_as_requested(&topic.attributes)
            || request.lite_topic.is_some()
            || self.parts.identity.role.is_slave()
        {
            return;
        }
        // Tools and broadcasting consumers keep no offsets at the broker.
        let group = self.parts.consumers.find(request.group, request.topic);
        if group.is_none_or(|group| group.message_model != Some(MessageModel::Clustering)) {
            return;
        }
        let offset = request.offset.min(queue.max_offset()).max(queue.min_offset());
        // Beyond the memory limit, the client's own commits fail too.
        if let Ok(positions) = self.parts.offsets.positions_or_create(request.group, request.topic, 1) {
            let _ = positions.initialize::<LimitExceeded>(queue.id(), offset, || Ok(()));
        }
    }
}
