//! Limits the unacknowledged messages of a lite consumer (`maxLiteRenewNumPerChannel`).
//!
//! A push consumer sends its next receive at once, so each backlog takes it above the limit. An SDK pauses for a second
//! after a rejection. The receive therefore waits for acknowledgements first.

use std::time::Duration;

use super::request::ValidRequest;
use super::{Consumer, PollingWindow};
use crate::Error;
use crate::proto::Code;
use crate::service::sessions::Session;
use crate::service::{Service, millis};

/// A client that needs longer to get below its limit has enough messages for the pause after a rejection.
const MAX_ACKNOWLEDGEMENT_WAIT: Duration = Duration::from_secs(1);

impl Service {
    pub(super) fn exceeds_lite_limit(&self, session: &Session) -> bool {
        session.unacknowledged(millis(self.config.renew_max_time_millis)) > self.lite_limit()
    }

    fn lite_limit(&self) -> usize {
        usize::try_from(self.config.max_lite_renew_num_per_channel).unwrap_or(0)
    }

    /// Waits until the client is within its limit, and fails if that takes too long.
    pub(super) async fn await_lite_limit(
        &self,
        consumer: Consumer<'_>,
        request: &ValidRequest<'_>,
        window: PollingWindow,
    ) -> Result<(), Error> {
        let Consumer { caller, session, .. } = consumer;
        let limit = self.lite_limit();
        let max_age = millis(self.config.renew_max_time_millis);
        let deadline = window.start + window.length.min(MAX_ACKNOWLEDGEMENT_WAIT);
        if tokio::time::timeout_at(deadline, session.wait_for_acknowledgements(limit, max_age)).await.is_err() {
            let count = session.unacknowledged(max_age);
            let reason = format!("The client [{}] has too many unacked messages. Unacked count: {count}", session.id);
            return Err(Error::new(Code::Forbidden, reason));
        }
        // The permission may have been revoked during the wait.
        self.authorize_subscription(caller, request.group, request.topic, None).await
    }
}
