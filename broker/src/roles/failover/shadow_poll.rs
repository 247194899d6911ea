//! Decides which tables a shadow asks its source for, so that an idle source sends no whole tables.
//!
//! A FerroMQ source says whether a table has changed, so the shadow asks every second. A Java source cannot say that about
//! consumer offsets, and older versions cannot about topics and groups. So the shadow watches its [`Activity`] instead.
//!
//! A *full check* copies all tables and compares all queues. It follows startup, a new source, and each `mqadmin compare`.

use std::time::{Duration, Instant};

use super::master_client::Activity;
use super::metadata::ALL_PERIOD;
use super::{MetadataSync, SyncError};
use crate::cluster::shadow::Shadow;

/// A Java source is idle after this time without a change. Its clients commit their offsets every 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12);
/// RocketMQ 5 scans its timer wheel to report its activity.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// An admin command can change a table of an idle Java source.
const JAVA_REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// A Java slave copies topics and groups at the same interval.
const UNPAGED_TABLE_INTERVAL: Duration = Duration::from_secs(10);

/// When the shadow has last asked its current source for what.
#[derive(Default)]
pub(super) struct ShadowSchedule {
    /// The source's activity, and the checksum of its consumer offsets.
    seen: Option<(Activity, u32)>,
    changed_at: Option<Instant>,
    probed_at: Option<Instant>,
    all_tables_at: Option<Instant>,
    unpaged_tables_at: Option<Instant>,
    small_tables_at: Option<Instant>,
    /// The end of the source's log when the numbers of its scheduled messages were copied.
    timer_counts_end: u64,
    check: FullCheck,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum FullCheck {
    #[default]
    Due,
    /// The queues are compared when the shadow has dispatched the log up to this offset.
    AwaitsLog(u64),
    Comparing,
    Done,
}

fn is_due(last: Option<Instant>, interval: Duration) -> bool {
    last.is_none_or(|time| time.elapsed() >= interval)
}

impl ShadowSchedule {
    /// `own_end` is the end of the shadow's log.
    fn is_idle(&self, own_end: u64) -> bool {
        self.check == FullCheck::Done
            && self.seen.is_some_and(|(activity, _)| !activity.is_ferromq && activity.log_end == own_end)
            && is_due(self.changed_at, IDLE_TIMEOUT)
            && !is_due(self.all_tables_at, JAVA_REFRESH_INTERVAL)
    }

    fn observe(&mut self, activity: Activity, offsets_checksum: u32) {
        if self.seen.replace((activity, offsets_checksum)) != Some((activity, offsets_checksum)) {
            self.changed_at = Some(Instant::now());
        }
    }
}

impl MetadataSync {
    /// Runs one round. `copy_log` lets the replication of the log begin.
    pub(super) async fn poll_source(
        &self,
        shadow: &Shadow,
        source: &str,
        schedule: &mut ShadowSchedule,
        copy_log: impl Fn(),
    ) -> Result<(), SyncError> {
        let own_end = self.store.wrote().get();
        let progress = &shadow.progress;
        if progress.take_check_request() {
            schedule.check = FullCheck::Due;
        }
        if schedule.is_idle(own_end) && !is_due(schedule.probed_at, IDLE_PROBE_INTERVAL) {
            return Ok(());
        }
        let is_first = schedule.probed_at.replace(Instant::now()).is_none();
        if is_first && own_end == 0 {
            self.copy_first_topics().await;
        }
        if self.ha.master().is_none() {
            copy_log();
        }
        progress.begin_poll();
        let activity = self.client.activity(source).await?;
        // A source that has lost its store must not take the shadow's topics and offsets with it.
        if own_end > 0 && !(self.ha.is_compared() && activity.log_end >= own_end) {
            schedule.check = FullCheck::Due;
            return Ok(());
        }
        schedule.observe(activity, self.client.offsets_checksum());
        if schedule.check == FullCheck::Due {
            (schedule.check, schedule.all_tables_at) = (FullCheck::AwaitsLog(activity.log_end), None);
        }
        if schedule.all_tables_at.is_none()
            || !activity.is_ferromq && is_due(schedule.all_tables_at, JAVA_REFRESH_INTERVAL)
        {
            let copied_at = self.copy_all().await.then(Instant::now);
            (schedule.all_tables_at, schedule.unpaged_tables_at) = (copied_at, copied_at);
            (schedule.small_tables_at, schedule.timer_counts_end) = (copied_at, activity.log_end);
        } else if schedule.is_idle(own_end) {
            progress.note_unchanged();
        } else {
            let copied = self.copy_changes(source, schedule).await;
            if copied.is_err() {
                schedule.changed_at = Some(Instant::now());
            }
            self.report(copied);
        }
        if is_due(schedule.small_tables_at, ALL_PERIOD) {
            schedule.small_tables_at = Some(Instant::now());
            self.report(self.copy_users(source).await);
            self.report(self.copy_request_modes(source).await);
            if std::mem::replace(&mut schedule.timer_counts_end, activity.log_end) != activity.log_end {
                self.report(self.copy_timer_counts(source).await);
            }
            self.compare_next();
        }
        if activity.is_ferromq {
            self.report(self.copy_purges(source).await);
        }
        self.report(self.apply_progress());
        self.continue_check(shadow, source, schedule).await
    }

    async fn copy_changes(&self, source: &str, schedule: &mut ShadowSchedule) -> Result<(), SyncError> {
        let has_new_topic = self.tables.topics.has_unknown_topic.swap(false, std::sync::atomic::Ordering::Relaxed);
        if self.client.has_pages() {
            self.copy_changed_tables(source).await?;
        } else if self.add_recreated() || has_new_topic || is_due(schedule.unpaged_tables_at, UNPAGED_TABLE_INTERVAL) {
            schedule.unpaged_tables_at = Some(Instant::now());
            self.copy_topics_and_groups().await;
        }
        self.copy_offsets(source).await
    }

    async fn continue_check(
        &self,
        shadow: &Shadow,
        source: &str,
        schedule: &mut ShadowSchedule,
    ) -> Result<(), SyncError> {
        if let FullCheck::AwaitsLog(end) = schedule.check
            && self.store.dispatched() >= end
            && schedule.all_tables_at.is_some()
            && shadow.progress.has_offsets()
        {
            self.compare_all();
            schedule.check = FullCheck::Comparing;
        }
        self.compare_queues().await?;
        if self.to_compare.lock().has_offsets() {
            schedule.changed_at = Some(Instant::now());
        }
        if schedule.check == FullCheck::Comparing && self.to_compare.lock().is_empty() {
            if shadow.progress.lag().is_none() && self.store.log_range().start > 0 {
                self.copy_queue_ends(source).await?;
            }
            schedule.check = FullCheck::Done;
            shadow.progress.finish_check();
            program::off_worker(|| shadow.save_source_or_warn());
        }
        Ok(())
    }
}
