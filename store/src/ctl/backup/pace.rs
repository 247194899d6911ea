//! Writes chunks in small steps, so that a broker on the same disk does not wait for a whole chunk.
//!
//! A write to a mapped file can wait for the file system's journal, and the journal waits for the disk's queue. So a long queue
//! stalls sends even with `ASYNC_FLUSH`.

use std::fs::File;
use std::io::{self, Write};
use std::time::{Duration, Instant};

const STEP_BYTES: usize = 1 << 20;
/// The pauses alone allow at least 100 MiB/s, even if an fsync has a high latency.
const MAX_PAUSE: Duration = Duration::from_millis(10);

/// How fast a backup writes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// No broker uses the store.
    Unlimited,
    /// The disk gets this time for each step.
    Pause(Duration),
}

impl Pace {
    /// The pace beside a broker, until the disk's speed is known.
    pub(super) const BESIDE_BROKER: Pace = Pace::Pause(MAX_PAUSE);

    /// Writes and fsyncs a new file, and evicts it from the page cache.
    pub(super) fn write(&mut self, mut file: &File, bytes: &[u8]) -> io::Result<()> {
        for (number, step) in bytes.chunks(STEP_BYTES).enumerate() {
            if let (Pace::Pause(pause), 1..) = (*self, number) {
                platform::start_writeback(file, 0..(number * STEP_BYTES) as u64);
                std::thread::sleep(pause);
            }
            file.write_all(step)?;
        }
        let began = Instant::now();
        file.sync_all()?;
        // The fsync has written the last step, and whatever the pauses were too short for.
        if let Pace::Pause(pause) = self
            && bytes.len() >= STEP_BYTES
        {
            *pause = began.elapsed().min(MAX_PAUSE);
        }
        platform::evict(file, 0..bytes.len() as u64);
        Ok(())
    }
}
