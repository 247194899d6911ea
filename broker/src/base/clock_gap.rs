//! Keeps retention's distrust of a jump of the clock across restarts.
//!
//! The file `clockGap` has the size of the jump in seconds. It exists only while retention ignores that jump.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use config::store_layout;
use store::lock::StoreLock;
use store::marker::Marker;
use workers::clock::{distrust_gap, host_millis, untrusted_step};

/// Distrusts the downtime and a jump from before it. The store must not be open yet.
pub(crate) fn restore(root: &Path) {
    if let Some(downtime) = downtime(root).filter(|_| !StoreLock::is_held(root)) {
        distrust_gap(downtime + saved_gap(root));
        save(root);
    }
}

/// Updates the file if the gap has changed.
pub(crate) fn save(root: &Path) {
    let gap = untrusted_step();
    let marker = Marker::new(root, store_layout::CLOCK_GAP);
    if gap.abs_diff(saved_gap(root)) > Duration::from_secs(2) {
        let saved = if gap.is_zero() { marker.remove() } else { marker.write(gap.as_secs().to_string().as_bytes()) };
        if let Err(error) = saved {
            tracing::warn!(%error, "the file clockGap cannot be updated");
        }
    }
}

fn saved_gap(root: &Path) -> Duration {
    let seconds = Marker::new(root, store_layout::CLOCK_GAP).read_number().and_then(|it| u32::try_from(it).ok());
    Duration::from_secs(seconds.unwrap_or(0).into())
}

/// Returns for how long the store seems to have been closed. An open store updates the time of its checkpoint file.
fn downtime(root: &Path) -> Option<Duration> {
    let now = UNIX_EPOCH + Duration::from_millis(host_millis().try_into().ok()?);
    Some(now.duration_since(root.join("checkpoint").metadata().ok()?.modified().ok()?).unwrap_or_default())
}
