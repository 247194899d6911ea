//! Causes retention and a backup during a measurement. The broker rolls its files and scrubs its log by itself.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use compat_tests::harness::binaries::binary;
use compat_tests::harness::disk;

/// Retention runs at every hour, and an index file is full after 11 minutes at 2,000 messages/s.
pub(super) const BROKER_KEYS: &str = "\
deleteWhen=0;1;2;3;4;5;6;7;8;9;10;11;12;13;14;15;16;17;18;19;20;21;22;23
maxIndexNum=4000000";
/// The broker gets these bytes at full speed before the load begins.
pub(super) const BURST_BYTES: usize = 3 << 30;
const EXPIRED_FILE_AGE: Duration = Duration::from_hours(100);

/// Lets the oldest commit log file expire after a quarter of `duration`, and starts a backup after half of it.
pub(super) fn run(store: &Path, backup: &Path, duration: Duration) -> io::Result<()> {
    let (start, oldest) = (Instant::now(), store.join("commitlog").join(store::segment::file_name(0)));
    sleep(duration / 4);
    File::open(&oldest)?.set_modified(SystemTime::now() - EXPIRED_FILE_AGE)?;
    sleep(duration / 4);
    if oldest.exists() {
        return Err(io::Error::other("retention has not deleted the oldest file; raise --secs"));
    }
    let config = backup.with_extension("conf");
    fs::write(&config, format!("{BROKER_KEYS}\nstorePathRootDir={}\n", store.display()))?;
    disk::run(Command::new(binary("store-ctl")).arg("backup").args([store, backup]).arg("--conf").arg(config))?;
    eprintln!("  the backup ran from {:.0?} to {:.0?}", duration / 2, start.elapsed());
    sleep(duration.saturating_sub(start.elapsed()));
    fs::remove_dir_all(backup)
}
