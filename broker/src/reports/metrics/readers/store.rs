//! The store and its disk.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use program::metrics::Series;
use store::{FileKind, Repair, disk};

use crate::metadata::stats::now_millis;
use crate::reports::backlog::BacklogCounter;
use crate::reports::metrics::scrape::Scrape;
use crate::reports::usage::EarlyDeletionCheck;

/// The values of `storage_type` and `storage_medium`.
pub(super) const LOCAL_DISK: [&str; 2] = ["local", "disk"];

pub(in crate::reports::metrics) fn used_bytes(scrape: &Scrape, series: &mut Series<'_>) {
    if let Ok(stat) = rustix::fs::statvfs(&*scrape.parts().tables.store_config.load().store_path_root_dir) {
        series.add(&LOCAL_DISK, stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize));
    }
}

/// As the store measures it for its thresholds.
pub(in crate::reports::metrics) fn used_ratio(scrape: &Scrape, series: &mut Series<'_>) {
    let config = scrape.parts().tables.store_config.load_full();
    for dir in config.commit_log_dirs().into_iter().chain([config.root_dir()]).collect::<BTreeSet<_>>() {
        if let Some(partition) = disk::partition(&dir) {
            series.add_float(&[&dir.to_string_lossy()], partition.used);
        }
    }
}

pub(in crate::reports::metrics) fn log_bytes(scrape: &Scrape, series: &mut Series<'_>) {
    let log = scrape.parts().store.log_range();
    series.add(&LOCAL_DISK, log.end - log.start);
}

pub(in crate::reports::metrics) fn unowned_log_bytes(scrape: &Scrape, series: &mut Series<'_>) {
    series.add(&[], scrape.parts().tables.stats.unowned_log_bytes.load(Ordering::Relaxed));
}

/// Exports the forecast that `doctor` shows.
pub(in crate::reports::metrics) fn time_to_limit(scrape: &Scrape, series: &mut Series<'_>) {
    let parts = scrape.parts();
    let Some(forecast) = BacklogCounter::new(parts).disk_report(&parts.tables.groups.names()).forecast else { return };
    let check = EarlyDeletionCheck::new(parts);
    let effect = if forecast.rejects_sends {
        "rejects_sends"
    } else if !forecast.endangered.is_empty() || scrape.topics.iter().any(|topic| check.is_endangered(topic)) {
        "loses_messages"
    } else {
        "deletes_consumed"
    };
    series.add(&[effect], Duration::from_millis(forecast.time).as_secs());
}

pub(in crate::reports::metrics) fn unflushed_bytes(scrape: &Scrape, series: &mut Series<'_>) {
    let store = &scrape.parts().store;
    series.add(&LOCAL_DISK, store.log_range().end.saturating_sub(store.flushed().get()));
}

pub(in crate::reports::metrics) fn undispatched_bytes(scrape: &Scrape, series: &mut Series<'_>) {
    let store = &scrape.parts().store;
    series.add(&LOCAL_DISK, store.log_range().end.saturating_sub(store.dispatched()));
}

pub(in crate::reports::metrics) fn oldest_message(scrape: &Scrape, series: &mut Series<'_>) {
    if let Some(stored) = scrape.parts().store.first_local_store_time() {
        series.add(&LOCAL_DISK, now_millis() - stored);
    }
}

pub(in crate::reports::metrics) fn takes_messages(scrape: &Scrape, series: &mut Series<'_>) {
    series.add(&LOCAL_DISK, u8::from(crate::reports::metrics::readiness::why_not_writable(scrape.parts()).is_none()));
}

pub(in crate::reports::metrics) fn corruptions(scrape: &Scrape, series: &mut Series<'_>) {
    FileKind::ALL.iter().for_each(|kind| series.add(&[kind.name()], scrape.parts().store.finding_counts(*kind).found));
}

pub(in crate::reports::metrics) fn unrepaired_corruptions(scrape: &Scrape, series: &mut Series<'_>) {
    series.add(&[], scrape.parts().store.findings().iter().filter(|finding| finding.repair != Repair::Done).count());
}

pub(in crate::reports::metrics) fn corrupt_reads(scrape: &Scrape, series: &mut Series<'_>) {
    series.add(&[], scrape.parts().store.corrupt_reads());
}

pub(in crate::reports::metrics) fn scrubbed_bytes(scrape: &Scrape, series: &mut Series<'_>) {
    series.add(&[], scrape.parts().store.scrubbed_bytes());
}
