//! Copies the progress of consumers, and of delayed and scheduled messages, from a master without a state log.
//!
//! When this broker becomes the master, its log must have the retries, pop checkpoints and deliveries of the messages that
//! the progress has passed. So a poll applies only when the own log has reached the master's end at the time of the poll.

use std::mem::discriminant;
use std::ops::Range;
use std::time::Duration;

use program::off_worker;
use store::timer::Marks;

use super::{MetadataSync, SyncError};
use crate::metadata::tables::offsets::{LiteOffsetList, OffsetTables};
use crate::produce::schedule::DelayOffsets;
use crate::produce::timer::offset_before_deliveries;

/// After this time a poll no longer waits for the log, and is applied later.
const LOG_WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a poll, which waits for the log.
pub(super) struct PolledProgress {
    /// The end of the own log before the poll, and that of the master's log after it.
    log: Range<u64>,
    progress: Progress,
}

enum Progress {
    Consumers(OffsetTables, LiteOffsetList),
    Delays(DelayOffsets),
    Timer(Marks),
}

impl MetadataSync {
    /// A shadow is often far away, so it polls all progress in the same round trip.
    pub(super) async fn copy_offsets(&self, master: &str) -> Result<(), SyncError> {
        let delays = async {
            self.parts.ha.shadow()?;
            Some(self.client.delay_offsets(master).await.map(Progress::Delays))
        };
        let timer = async {
            self.parts.ha.shadow().and(self.parts.timer.as_ref())?;
            // The master may have no timer.
            self.client.timer_marks(master).await.ok().map(Progress::Timer)
        };
        let request = async {
            let (offsets, delays, timer) = tokio::join!(self.client.offsets_with_lite(master), delays, timer);
            let (offsets, lite) = offsets?;
            Ok([delays.transpose()?, timer, Some(Progress::Consumers(offsets, lite))].into_iter().flatten().collect())
        };
        self.poll_progress(master, request).await
    }

    pub(super) async fn copy_delay_offsets(&self, master: &str) -> Result<(), SyncError> {
        if self.parts.identity.role.is_shadow() {
            return Ok(());
        }
        self.poll_progress(master, async { Ok(vec![Progress::Delays(self.client.delay_offsets(master).await?)]) }).await
    }

    /// Copies the checkpoint of the master's timer.
    ///
    /// # Errors
    /// See [`SyncError`].
    pub async fn copy_timer_marks(&self) -> Result<(), SyncError> {
        let (Some(master), Some(timer)) = (self.master(), &self.parts.timer) else { return Ok(()) };
        if timer.delivers() || self.parts.identity.role.is_shadow() {
            return Ok(());
        }
        self.poll_progress(&master, async { Ok(vec![Progress::Timer(self.client.timer_marks(&master).await?)]) }).await
    }

    async fn poll_progress(
        &self,
        master: &str,
        request: impl Future<Output = Result<Vec<Progress>, SyncError>>,
    ) -> Result<(), SyncError> {
        let (shadow, start) = (self.parts.ha.shadow(), self.parts.store.wrote().get());
        let polled = request.await?;
        let end = self.client.log_end(master).await?;
        shadow.inspect(|shadow| shadow.progress.set_source_end(end));
        let has_log = tokio::time::timeout(LOG_WAIT_TIMEOUT, self.parts.store.wrote().reached(end)).await.is_ok();
        for progress in polled {
            let mut pending = self.pending_progress.lock();
            match pending.iter().position(|older| discriminant(&older.progress) == discriminant(&progress)) {
                // A slave that keeps lagging reaches the older poll first.
                Some(_) if !has_log => continue,
                Some(older) => drop(pending.remove(older)),
                None => {}
            }
            if let (Some(shadow), Progress::Consumers(..)) = (shadow, &progress) {
                shadow.progress.hold_offsets();
            }
            pending.push(PolledProgress { log: start..end, progress });
        }
        self.apply_progress()
    }

    /// Applies the polls that the own log has reached.
    pub(super) fn apply_progress(&self) -> Result<(), SyncError> {
        let (parts, log_end) = (&self.parts, self.parts.store.wrote().get());
        let reached = Vec::from_iter(self.pending_progress.lock().extract_if(.., |polled| polled.log.end <= log_end));
        let mut result = Ok(());
        for PolledProgress { log, progress } in reached {
            match progress {
                Progress::Consumers(offsets, lite) => result = self.apply_offsets(offsets, &lite, log),
                Progress::Delays(delays) => off_worker(|| parts.schedule.take_over_at(&delays, Some(log.start))),
                Progress::Timer(marks) => self.apply_timer_marks(&marks, log.start),
            }
        }
        result
    }

    fn apply_offsets(&self, offsets: OffsetTables, lite: &LiteOffsetList, log: Range<u64>) -> Result<(), SyncError> {
        let parts = &self.parts;
        let recreated = self.to_compare.lock().take_offsets();
        parts.offsets.set_copied_at(log.end);
        // On a shadow, the groups that the master lacks are those of trial consumers.
        if !parts.identity.role.is_shadow() {
            self.remove_offsets_missing_in(&offsets, |group| !parts.groups.contains(group));
        }
        let saved = off_worker(|| parts.offsets.take_over_with_lite(offsets, lite, &recreated));
        parts.offsets.set_lite_horizon(log.start);
        if let Some(shadow) = parts.ha.shadow() {
            shadow.progress.apply_offsets();
            off_worker(|| shadow.save_source_or_warn());
        }
        Ok(saved?)
    }

    fn apply_timer_marks(&self, marks: &Marks, mut deliveries_from: u64) {
        let Some(timer) = &self.parts.timer else { return };
        if self.parts.identity.role.is_shadow() {
            // Java responds with its last saved checkpoint, so it may have delivered later messages before the poll.
            deliveries_from = deliveries_from.min(offset_before_deliveries(&self.parts.store, marks.read_time));
        }
        timer.follow(marks, Some(deliveries_from));
    }

    /// Replaces the offsets of a shadow, including those of its trial consumers, by the file of its stopped source.
    pub(crate) fn take_final_offsets(&self, of_source: OffsetTables) -> Result<(), SyncError> {
        self.apply_progress()?;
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
                crate::base::names::is_system_group(&group) || [&group, &topic].iter().any(|it| store::lmq::is_lmq(it));
            if !needs_no_entry
                && is_affected(&group)
                && !of_master.offset_table.contains_key(&format!("{topic}@{group}"))
            {
                self.parts.offsets.remove_entry(&group, &topic);
            }
        }
    }
}
