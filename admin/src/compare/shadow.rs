//! A shadow follows its source with a delay, so a comparison waits for it.

use std::time::{Duration, Instant};

use remoting::body::shadow::{SHADOW_LAG_ENTRY, SHADOW_STATUS_ENTRY};

use crate::{Admin, Broker, Error};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BrokerKind {
    Ordinary,
    Shadow,
}

impl Admin {
    /// If the broker is a shadow, waits until it has all that its source has now.
    pub(super) async fn await_shadow(&self, broker: &Broker) -> Result<BrokerKind, Error> {
        let start = Instant::now();
        loop {
            let (waited, entries) = (start.elapsed(), self.runtime_stats(&broker.address).await);
            let entries = match entries {
                Err(error) if error.is_denied() => return Ok(BrokerKind::Ordinary),
                entries => entries?.table,
            };
            let Some(status) = entries.get(SHADOW_STATUS_ENTRY) else { return Ok(BrokerKind::Ordinary) };
            let lag = entries.get(SHADOW_LAG_ENTRY).and_then(|millis| millis.parse().ok());
            if lag.is_some_and(|millis| Duration::from_millis(millis) < waited) {
                return Ok(BrokerKind::Shadow);
            } else if waited > CATCH_UP_TIMEOUT {
                return Err(Error::Failed(status.clone()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
