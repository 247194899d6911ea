//! This broker's role in the [move](remoting::body::topic_move) of a topic, which is an attribute of that topic.
//!
//! So the role is saved, replicated and deleted with its topic, and a change of it invalidates all that is cached.

use std::sync::Arc;

use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::body::topic_move::{MOVE_ATTRIBUTE, MoveRole, MoveSource, MoveTarget};
use store::StoreError;

use super::{Topic, TopicTable};
use crate::base::names;
use crate::metadata::tables::replicated::Replicated;

impl Topic {
    /// Returns this broker's role if the topic is moving.
    #[inline]
    pub(crate) fn move_role(&self) -> Option<&MoveRole> {
        self.move_role.as_deref()
    }

    pub(crate) fn move_source(&self) -> Option<&MoveSource> {
        self.move_role()?.source()
    }

    #[inline]
    pub(crate) fn move_target(&self) -> Option<&MoveTarget> {
        self.move_role()?.target()
    }

    /// Whether a group must finish the source of a move before it reads here. That holds for all groups of an ordered
    /// topic. In another topic it holds for an ordered group, and if `consumes_in_order` says that the request is ordered.
    #[cold]
    pub(crate) fn holds_back(
        &self,
        group: &str,
        settings: Option<&SubscriptionGroupConfig>,
        consumes_in_order: impl FnOnce() -> bool,
    ) -> bool {
        self.move_target().is_some_and(|target| {
            let is_released =
                target.is_source_empty || target.released_groups.contains(group) || names::is_system_group(group);
            let is_ordered = self.order
                || self.attributes.get("message.type").is_some_and(|kind| kind == "FIFO")
                || settings.is_some_and(|settings| settings.consume_message_orderly)
                || target.locking_groups.contains(group);
            !is_released && (is_ordered || consumes_in_order())
        })
    }
}

impl TopicTable {
    /// Changes this broker's role in the move of a topic, and returns the topic if it exists. The caller registers it.
    ///
    /// # Errors
    /// The table cannot be saved. The change holds until a restart.
    pub(crate) fn change_move(
        &self,
        name: &str,
        change: impl FnOnce(&mut Option<MoveRole>),
    ) -> Result<Option<Arc<Topic>>, StoreError> {
        let mut topics = self.topics.write();
        let Some(mut topic) = topics.get(name).cloned() else { return Ok(None) };
        let mut role = topic.move_role().cloned();
        change(&mut role);
        if role.as_ref() != topic.move_role() {
            let mut config = topic.config.clone();
            config.attributes.remove(MOVE_ATTRIBUTE);
            let text = role.and_then(|role| serde_json::to_string(&role).ok());
            config.attributes.extend(text.map(|text| (MOVE_ATTRIBUTE.to_owned(), text)));
            topic = self.put(&mut topics, config);
        }
        drop(topics);
        self.save().map(|()| Some(topic))
    }
}
