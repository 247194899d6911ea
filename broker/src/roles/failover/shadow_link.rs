//! Keeps a shadow pointed at the master of its source, and logs its progress.

use std::time::{Duration, Instant};

use super::Slave;
use crate::cluster::namesrv_link::NamesrvLink;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const SETTINGS_INTERVAL: Duration = Duration::from_secs(60);

impl Slave {
    /// Runs for ever on a shadow, and returns at once on any other broker.
    pub(crate) async fn follow_source(&self, link: &NamesrvLink) {
        let Some(shadow) = self.ha.shadow() else { return };
        let (mut logged, mut probed_at) = (String::new(), Instant::now());
        loop {
            match shadow.find_new_source().await {
                Ok(Some(source)) => {
                    // The log follows when the topics are copied.
                    self.master_is_gone();
                    *self.log_from.lock() = Some(source.replication_address);
                    self.sync.set_master(Some(&source.settings.address));
                }
                // A master that is missing in the routes may still serve the shadow.
                Err(error) if !self.ha.is_compared() => shadow.progress.set_error(Some(error.to_string())),
                Ok(None) | Err(_) => {}
            }
            let before = link.servers.addresses();
            link.servers.screen().await;
            if link.servers.addresses() != before {
                link.register_all(true).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            if probed_at.elapsed() > SETTINGS_INTERVAL {
                shadow.probe_source().await;
                probed_at = Instant::now();
            }
            let status = shadow.progress.describe(self.sync.parts.store.log_range());
            if status != logged {
                tracing::info!(target: "shadow", "{status}");
                logged = status;
            }
        }
    }
}
