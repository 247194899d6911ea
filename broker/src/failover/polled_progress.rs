//! Copies the progress of consumers from a master without a state log.
//!
//! When this broker becomes the master, its log must have the retries and pop checkpoints of the messages that an offset
//! has passed. So polled offsets apply only when the own log has reached the master's end at the time of the poll. A shadow
//! can lag far, so it treats the progress of delayed and scheduled messages in the same way.

use std::ops::Range;

use program::off_worker;
use store::timer::Marks;

use super::metadata::PERIOD;
use super::{MetadataSync, SyncError};
use crate::schedule::DelayOffsets;
use crate::tables::offsets::{LiteOffsetList, OffsetTables};
use crate::timer::offset_before_deliveries;

/// The result of a poll, which waits for the log.
pub(super) struct PolledProgress {
    /// The end of the own log before the poll, and that of the master's log after it.
    log: Range<u64>,
    offsets: OffsetTables,
    lite: LiteOffsetList,
    delays: Option<DelayOffsets>,
    timer: Option<Marks>,
}

impl MetadataSync {
    pub(super) async fn copy_offsets(&self, master: &str) -> Result<(), SyncError> {
        let horizon = self.parts.store.wrote().get();
        let progress = self.parts.ha.shadow().map(|shadow| &shadow.progress);
        let delays = async {
            progress?;
            Some(self.client.delay_offsets(master).await)
        };
        let timer = async {
            progress.and(self.parts.timer.as_ref())?;
            // The master may have no timer.
            self.client.timer_marks(master).await.ok()
        };
        let (offsets, delays, timer) = tokio::join!(self.client.offsets_with_lite(master), delays, timer);
        let ((offsets, lite), delays) = (offsets?, delays.transpose()?);
        let end = self.client.log_end(master).await?;
        progress.inspect(|progress| progress.set_source_end(end));
        let is_there = tokio::time::timeout(PERIOD, self.parts.store.wrote().reached(end)).await.is_ok();
        {
            let mut ahead = self.offsets_ahead.lock();
            // A slave that keeps lagging reaches the older poll first.
            if is_there || ahead.is_none() {
                *ahead = Some(PolledProgress { log: horizon..end, offsets, lite, delays, timer });
                progress.inspect(|progress| progress.hold_offsets());
            }
        }
        self.apply_offsets()
    }

    /// Applies the polled progress if the own log is far enough.
    pub(super) fn apply_offsets(&self) -> Result<(), SyncError> {
        let parts = &self.parts;
        let log_end = parts.store.wrote().get();
        let polled = self.offsets_ahead.lock().take_if(|polled| polled.log.end <= log_end);
        let Some(PolledProgress { log, offsets, lite, delays, timer }) = polled else { return Ok(()) };
        let recreated = self.to_compare.lock().take_offsets();
        parts.offsets.set_copied_at(log.end);
        // On a shadow, the groups that the master lacks are those of trial consumers.
        if !parts.identity.role.is_shadow() {
            self.remove_offsets_missing_in(&offsets, |group| !parts.groups.contains(group));
        }
        let saved = off_worker(|| parts.offsets.take_over_with_lite(offsets, &lite, &recreated));
        parts.offsets.set_lite_horizon(log.start);
        delays.inspect(|delays| off_worker(|| parts.schedule.take_over_at(delays, Some(log.start))));
        if let Some((own, marks)) = parts.timer.as_ref().zip(timer) {
            // Java responds with its last saved checkpoint, so it may have delivered later messages before the poll.
            own.follow(&marks, Some(offset_before_deliveries(&parts.store, marks.read_time).min(log.start)));
        }
        if let Some(shadow) = parts.ha.shadow() {
            shadow.progress.apply_offsets();
            off_worker(|| shadow.save_source_or_warn());
        }
        Ok(saved?)
    }

    /// Replaces the offsets of a shadow, including those of its trial consumers, by the file of its stopped source.
    pub(crate) fn take_final_offsets(&self, of_source: OffsetTables) -> Result<(), SyncError> {
        self.apply_offsets()?;
        self.remove_offsets_missing_in(&of_source, |_| true);
        // The file lacks the offsets of lite topics, so it must not replace the polled table then.
        if self.parts.store_config.load().enable_lmq {
            return Ok(());
        }
        let recreated = self.to_compare.lock().take_offsets();
        Ok(off_worker(|| self.parts.offsets.take_over(of_source, &recreated))?)
    }

    fn remove_offsets_missing_in(&self, of_master: &OffsetTables, is_affected: impl Fn(&str) -> bool) {
        for (group, topic) in self.parts.offsets.pairs() {
            let needs_no_entry =
                crate::names::is_system_group(&group) || [&group, &topic].iter().any(|it| store::lmq::is_lmq(it));
            if !needs_no_entry
                && is_affected(&group)
                && !of_master.offset_table.contains_key(&format!("{topic}@{group}"))
            {
                self.parts.offsets.remove_entry(&group, &topic);
            }
        }
    }
}
