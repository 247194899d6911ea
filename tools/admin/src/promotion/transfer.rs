//! Gives a shadow what its source has stored since the last replication.
//!
//! The progress of delayed messages is not transferred, because RocketMQ 5.1 saves a wrong one at its shutdown. The new
//! master finds the latest deliveries in the commit log instead.

use std::path::Path;
use std::time::Duration;

use config::store_layout;
use remoting::body::shadow::{PromotionPlan, PromotionStep, SOURCE_SETTINGS_FILE, SourceState};
use store::ctl::{CtlError, StoppedLog};
use store::lock::StoreLock;

use super::Promotion;
use crate::Error;

/// A larger file does not fit into a request.
const MAX_TABLE_BYTES: u64 = 15 << 20;
/// With `transientStorePoolEnable`, a running master keeps its newest bytes in memory, by default for 200 ms.
const WRITE_DELAY: Duration = Duration::from_secs(1);

fn store_error(error: CtlError) -> Error {
    Error::Failed(error.to_string())
}

impl Promotion<'_> {
    /// Checks that `store` has the log that the shadow has copied, and no older file.
    pub async fn verify_store(&self, store: &Path, plan: &PromotionPlan) -> Result<StoppedLog, Error> {
        let log = StoppedLog::open(store, plan.source_log_path.as_deref()).map_err(store_error)?;
        let reject = |reason| Err(Error::Failed(format!("{} {reason}", store.display())));
        if plan.source_state == SourceState::Master && !StoreLock::is_held(store) {
            return reject("is not in use, so it is not the store of the running master");
        } else if store.join(SOURCE_SETTINGS_FILE).exists() {
            return reject("is the store of a shadow, not that of the master");
        } else if log.start() < plan.log.start {
            return reject("has files that the shadow has deleted, so the shadow's log is partial");
        }
        if plan.source_state == SourceState::Master {
            tokio::time::sleep(WRITE_DELAY).await;
        }
        match log.bytes_before(plan.records_end).map_err(store_error)? {
            Some((offset, bytes)) => _ = self.step(PromotionStep::Log, offset, bytes).await?,
            None if plan.log.end == 0 && log.start() == 0 => {}
            None => return reject("lacks the file in which the shadow's log ends"),
        }
        Ok(log)
    }

    /// Sends the rest of a stopped master's store to the shadow, and returns the end of its log. Returns `None` if a broker
    /// of an unknown role has opened the store meanwhile, because it may write there.
    pub async fn transfer(&self, store: &Path, plan: &PromotionPlan) -> Result<Option<u64>, Error> {
        let (log, mut end) = (self.verify_store(store, plan).await?, plan.log.end);
        // After a crash, the files can be older than what the shadow has polled.
        let is_saved = plan.source_state == SourceState::Slave || !store.join("abort").exists();
        let send_table = async |step, name: &str, end| {
            let path = store.join("config").join(name);
            let fits = path.metadata().is_ok_and(|file| (1..=MAX_TABLE_BYTES).contains(&file.len()));
            if !(plan.source_has_json_metadata && is_saved && fits) {
                self.admin.warn(&format!("{name} cannot be used, so the shadow keeps the copy of its last poll"));
                return Ok(());
            }
            let bytes = std::fs::read(&path).map_err(|source| store_error(CtlError::Read { path, source }))?;
            self.step(step, end, bytes).await.map(drop)
        };
        send_table(PromotionStep::Topics, store_layout::TOPICS.name(), end).await?;
        send_table(PromotionStep::Groups, store_layout::GROUPS.name(), end).await?;
        loop {
            let records = log.records_from(end).map_err(store_error)?;
            let bytes = records.len() as u64;
            if bytes == 0 {
                break;
            }
            self.step(PromotionStep::Log, end, records).await?;
            end += bytes;
        }
        send_table(PromotionStep::Offsets, store_layout::CONSUMER_OFFSETS.name(), end).await?;
        Ok((plan.source_state == SourceState::Slave || !StoreLock::is_held(store)).then_some(end))
    }
}
