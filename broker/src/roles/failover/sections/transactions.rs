//! The outcomes of transactions. They are records of the op topic, which each flush writes out. The one entry follows
//! them, so that a wait for the state log covers them, and says from where recovery scans the commit log for commits.

use std::sync::Arc;

use parking_lot::Mutex;
use store::StoreError;

use crate::produce::forward::MAX_SCAN_BYTES;
use crate::produce::progress::{DeliveryProgress, DeliveryServices};
use crate::produce::state_log::{ApplyError, Collected, Entries, Section, Value};
use crate::produce::transaction::{CheckService, OpCheckpoint};

const KEY: &str = "recordedUntil";

pub(crate) struct TransactionsSection {
    checks: Arc<CheckService>,
    deliveries: Arc<DeliveryServices>,
    written: Mutex<OpCheckpoint>,
}

impl TransactionsSection {
    pub(crate) fn new(checks: Arc<CheckService>, deliveries: Arc<DeliveryServices>) -> TransactionsSection {
        TransactionsSection { checks, deliveries, written: Mutex::default() }
    }

    fn write(&self, checkpoint: OpCheckpoint, out: &mut Entries<'_>) {
        out.put(KEY, &checkpoint.recorded_until);
        *self.written.lock() = checkpoint;
    }
}

impl Section for TransactionsSection {
    fn changes(&self, out: &mut Entries<'_>) {
        let (checkpoint, written) = (self.checks.checkpoint(), *self.written.lock());
        if checkpoint.ops_end != written.ops_end || checkpoint.recorded_until > written.recorded_until + MAX_SCAN_BYTES
        {
            self.write(checkpoint, out);
        }
    }

    fn snapshot(&self, out: &mut Entries<'_>) {
        self.write(self.checks.checkpoint(), out);
    }

    fn apply(&self, key: &str, value: Option<Value<'_>>, at: Collected) -> Result<(), ApplyError> {
        if let (KEY, Some(value)) = (key, value) {
            self.deliveries.adopt(at.0, DeliveryProgress::Transactions { scan_from: value.parse()? });
        }
        Ok(())
    }

    /// There is no file: without the entry, recovery scans from the first open half message.
    fn save(&self) -> Result<(), StoreError> {
        Ok(())
    }
}
