//! The `scrub` thread: reads the whole commit log slowly, again and again, so that corrupt records and consume queue
//! entries are found before a consumer needs them. It also resolves what readers have found.
//!
//! The file `scrub` keeps its position and the offsets of the corrupt ranges over a restart. It is only a hint.

use std::fs::File;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::background::Core;
use crate::error::StoreError;
use crate::queue::EntryCache;
use crate::segment::{ColdPages, Segment};
use crate::store::Store;

/// With [`STEP_INTERVAL`] 8 MiB/s: a terabyte in 36 hours.
const STEP_BYTES: u64 = 1 << 20;
const STEP_INTERVAL: Duration = Duration::from_millis(125);
/// The scrub reads at most one block of a consume queue file in this time on average, however many queues the store has.
const QUEUE_READ_INTERVAL: Duration = Duration::from_millis(1);
/// Leaves the disk to the clients that catch up after a restart.
const STARTUP_DELAY: Duration = Duration::from_secs(30);
/// A pass begins after this many times the duration of the last one, within the following bounds.
const IDLE_FACTOR: u32 = 50;
const MIN_PASS_INTERVAL: Duration = Duration::from_secs(60);
const MAX_PASS_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The position is saved after this many bytes.
const SAVE_BYTES: u64 = 1 << 30;
/// How often expired ranges are forgotten while the scrub is idle.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    /// The start of the file that the scrub has reached.
    position: u64,
    corrupt: Vec<u64>,
}

/// One pass through the log.
struct Pass {
    position: u64,
    /// The end of the log when the pass began. Later records were in memory a moment ago.
    end: u64,
    began: Instant,
    entries: EntryCache,
    /// The offset and the cold pages of the current file.
    cold: Option<(u64, ColdPages)>,
}

impl Pass {
    fn new(core: &Core, Range { start, end }: Range<u64>) -> Pass {
        Pass { position: start, end, began: Instant::now(), entries: EntryCache::new(&core.queues), cold: None }
    }

    /// Notes the cold pages of a file before the first read of it.
    fn enter(&mut self, file: &Segment) {
        if self.cold.as_ref().is_none_or(|(base, _)| *base != file.base()) {
            let end = self.end.min(file.end()).saturating_sub(file.base()) as usize;
            self.cold = File::open(file.path()).ok().map(|opened| (file.base(), ColdPages::of(&opened, end)));
        }
    }
}

impl Store {
    /// The bytes of the commit log that the scrub has verified since the store was opened.
    pub fn scrubbed_bytes(&self) -> u64 {
        self.core().scrubbed.load(Ordering::Relaxed)
    }

    /// Scrubs the whole log before this returns. For tests.
    #[cfg(any(debug_assertions, feature = "failpoints"))]
    pub fn scrub_now(&self) {
        let mut pass = Pass::new(self.core(), 0..self.dispatched());
        while self.core().scrub_step(&mut pass).is_continue() {}
        self.core().log_corrupt_ranges();
    }
}

impl Core {
    pub(crate) fn run_scrub(&self) {
        let corruption = &self.log.corruption;
        let mut saved = self.load_scrub();
        // The log may have been truncated or replaced since, so that no record begins there.
        saved.corrupt.iter().for_each(|offset| _ = self.log.locate(*offset));
        let (mut pass, mut resume_at, mut due) = (None, saved.position, Instant::now() + STARTUP_DELAY);
        loop {
            self.rebuild_suspects();
            corruption.expire_before(self.log.range().start);
            self.forget_resolved_entries();
            self.log_corrupt_ranges();
            if Instant::now() >= due && !self.stopped() {
                let current = pass.get_or_insert_with(|| {
                    let start = self.log.segments().find(resume_at).map_or(0, |file| file.base());
                    Pass::new(self, start..self.dispatcher.position())
                });
                let (idle, position) = match self.scrub_step(current) {
                    ControlFlow::Continue(pause) => (pause, current.position),
                    ControlFlow::Break(()) => {
                        let idle = current.began.elapsed() * IDLE_FACTOR;
                        pass = None;
                        (idle.clamp(MIN_PASS_INTERVAL, MAX_PASS_INTERVAL), 0)
                    }
                };
                (due, resume_at) = (Instant::now() + idle, position / SAVE_BYTES * SAVE_BYTES);
            }
            let corrupt = corruption.ranges().into_iter().map(|(range, _)| range.start).collect();
            let now = Saved { position: resume_at, corrupt };
            if now != saved {
                self.save_scrub(&now);
                saved = now;
            }
            if self.stopped() {
                return corruption.changes.finish();
            }
            let sleep = due.saturating_duration_since(Instant::now()).min(MAX_SLEEP);
            corruption.wakeup.wait(u64::MAX, Some(sleep), || 0);
        }
    }

    /// Rebuilds the entries that readers have found not to fit their records.
    pub(crate) fn rebuild_suspects(&self) {
        self.log
            .corruption
            .resolve_suspects(|(queue, entry)| self.warn_unless_rebuilt(self.rebuild_entries(queue, entry)));
    }

    /// Verifies the next records and their entries. Returns the pause before the next step.
    fn scrub_step(&self, pass: &mut Pass) -> ControlFlow<(), Duration> {
        let from = pass.position.max(self.log.range().start);
        let file = self.log.segments().find(from);
        let to = pass.end.min(from + STEP_BYTES).min(file.as_ref().map_or(u64::MAX, |file| file.end()));
        if let Some(file) = &file {
            pass.enter(file);
            file.read_ahead((from - file.base()) as usize..to.saturating_sub(file.base()) as usize);
        }
        let (mut checked, reads_before) = (Ok(()), pass.entries.reads());
        let scanned = self.log.scan(from..to, self.log.checksums(), |phys, record| {
            checked = std::mem::replace(&mut checked, Ok(()))
                .and_then(|()| self.check_entries(&mut pass.entries, phys, record));
            ControlFlow::Continue(())
        });
        self.warn_unless_rebuilt(checked);
        // Pages that only the scrub needs must not displace those of consumers.
        if let (Some(file), Some((base, cold))) = (&file, &pass.cold) {
            let ranges = cold.to_evict((from - base) as usize..(scanned.end - base) as usize);
            ranges
                .filter_map(|range| file.slice(range.start..range.end.min(file.published())))
                .for_each(|bytes| bytes.evict());
        }
        self.scrubbed.fetch_add(scanned.end - from, Ordering::Relaxed);
        pass.position = scanned.end;
        // A step at the end of a file is shorter.
        let pause = STEP_INTERVAL.mul_f64(to.saturating_sub(from) as f64 / STEP_BYTES as f64);
        let pause = pause.max(QUEUE_READ_INTERVAL * (pass.entries.reads() - reads_before) as u32);
        if from < scanned.end && scanned.end < pass.end { ControlFlow::Continue(pause) } else { ControlFlow::Break(()) }
    }

    fn warn_unless_rebuilt(&self, result: Result<(), StoreError>) {
        if let Err(error) = result {
            tracing::warn!(%error, "cannot compare a consume queue with the commit log, or rebuild its entries");
            // Readers ask again at once.
            std::thread::sleep(STEP_INTERVAL);
        }
    }

    fn scrub_path(&self) -> PathBuf {
        self.root().join("scrub")
    }

    fn load_scrub(&self) -> Saved {
        std::fs::read(self.scrub_path()).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
    }

    fn save_scrub(&self, saved: &Saved) {
        if let Err(error) = std::fs::write(self.scrub_path(), serde_json::to_vec(saved).unwrap_or_default()) {
            tracing::warn!(%error, "cannot save the position of the scrub");
        }
    }
}
