//! The progress of the delay levels, as one entry.

use std::sync::Arc;

use parking_lot::Mutex;
use store::StoreError;

use crate::produce::forward::MAX_SCAN_BYTES;
use crate::produce::progress::{DeliveryProgress, DeliveryServices};
use crate::produce::schedule::{DelayProgress, Schedule};
use crate::produce::state_log::{ApplyError, Collected, Entries, Section, Value};

const KEY: &str = "progress";

pub(crate) struct DelayOffsetsSection {
    schedule: Arc<Schedule>,
    deliveries: Arc<DeliveryServices>,
    written: Mutex<DelayProgress>,
}

impl DelayOffsetsSection {
    pub(crate) fn new(schedule: Arc<Schedule>, deliveries: Arc<DeliveryServices>) -> DelayOffsetsSection {
        DelayOffsetsSection { schedule, deliveries, written: Mutex::default() }
    }

    fn write(&self, progress: DelayProgress, out: &mut Entries<'_>) {
        out.put(KEY, &progress);
        *self.written.lock() = progress;
    }
}

impl Section for DelayOffsetsSection {
    fn changes(&self, out: &mut Entries<'_>) {
        let (progress, written) = (self.schedule.checkpoint(), self.written.lock());
        let limit = written.log_offset.map(|offset| offset.saturating_add(MAX_SCAN_BYTES));
        if progress.offsets != written.offsets || progress.ahead != written.ahead || progress.log_offset > limit {
            drop(written);
            self.write(progress, out);
        }
    }

    fn snapshot(&self, out: &mut Entries<'_>) {
        self.write(self.schedule.checkpoint(), out);
    }

    fn apply(&self, key: &str, value: Option<Value<'_>>, at: Collected) -> Result<(), ApplyError> {
        if let (KEY, Some(value)) = (key, value) {
            self.deliveries.adopt(at.0, DeliveryProgress::DelayLevels(value.parse()?));
        }
        Ok(())
    }

    fn save(&self) -> Result<(), StoreError> {
        self.schedule.save()
    }
}
