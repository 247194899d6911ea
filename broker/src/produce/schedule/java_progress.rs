//! Prepares the progress that a Java broker has saved for a comparison with the commit log.
//!
//! That progress can be ahead of the deliveries: a shutdown of RocketMQ 5.0 to 5.3 passes the messages that fall due in its
//! last seconds. It can also be behind them. So each level moves back, and recovery then skips what the log has a copy of.

use std::sync::Arc;
use std::time::Duration;

use store::Queue;
use store::record::RecordView;

use super::progress::DelayProgress;
use super::service::ScheduleParts;

/// The levels move back to the messages that were due so long before Java's last delivery.
const REWIND: Duration = Duration::from_secs(60);

impl DelayProgress {
    /// Moves the offsets back, and sets a log offset that precedes all deliveries after them.
    pub(super) fn rewind(&mut self, parts: &ScheduleParts, queues: &[Arc<Queue>]) -> Option<()> {
        let store = &parts.store;
        let due_time = |level: i32, queue: &Queue, offset: i64| {
            let stored = (offset >= queue.local_min_offset()).then(|| store.try_store_time(queue, offset).ok()?);
            Some(stored??.saturating_add(parts.levels.millis(level)?))
        };
        let last_passed = |(level, queue): (i32, &Arc<Queue>)| due_time(level, queue, self.offsets.get(&level)? - 1);
        let last_due = (1..).zip(queues).filter_map(last_passed).max()?;

        let (log, file_bytes) = (store.log_range(), parts.store_config.load().mapped_file_size_commit_log);
        let file_starts: Vec<u64> = log.clone().step_by(usize::try_from(file_bytes).ok()?.max(1)).collect();
        let mut files = file_starts.into_iter().rev().filter_map(|start| {
            Some((start, RecordView::parse(&store.record_now(start).ok()?).ok()?.store_timestamp()))
        });
        // The shutdown came after the first record of the newest file, so the scan need not begin long before that.
        let newest = files.next()?;
        let since = last_due.max(newest.1).saturating_sub(REWIND.as_millis() as i64);
        let first_file = [newest].into_iter().chain(files).find(|(_, first_stored)| *first_stored < since);

        self.log_offset = Some(first_file.map_or(log.start, |(start, _)| start));
        for (level, queue) in (1..).zip(queues) {
            let Some(offset) = self.offsets.get_mut(&level) else { continue };
            while due_time(level, queue, *offset - 1).is_some_and(|due| due >= since) {
                *offset -= 1;
            }
        }
        Some(())
    }
}
