//! Gives no messages to an ordered group that has yet to finish the source of a [topic's move](remoting::body::topic_move).

use std::time::Duration;

use config::BrokerConfig;
use remoting::Reply;
use remoting::server::Outcome;

use super::{Checked, Page, Puller, Request};
use crate::access::clients::lock_time;

/// The client pulls again as soon as it has the response.
const RESPONSE_DELAY: Duration = Duration::from_millis(500);

impl Puller {
    /// Responds to the pull of a group that must wait. A client locks its queues before it consumes them in order.
    #[cold]
    pub(super) fn hold_back(&self, config: &BrokerConfig, request: &Request<'_>, checked: &Checked) -> Option<Outcome> {
        let has_locks = || !self.locks.is_free(request.group, lock_time());
        if !checked.topic.holds_back(request.group, Some(&checked.group), has_locks) {
            return None;
        }
        let page = Page::nothing_new(config, checked, request.offset);
        Some(Outcome::Later(Box::pin(async move {
            tokio::time::sleep(RESPONSE_DELAY).await;
            Reply::code(page.code).remark(page.status.name()).header(&page)
        })))
    }
}
