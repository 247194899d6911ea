//! Predicts from the rates of the topics when the disk reaches its limit.

use std::sync::Arc;
use std::time::Duration;

use config::MessageStoreConfig;
use store::{DiskLimit, Store};

use crate::metadata::tables::topics::Topic;

/// The rates are those of the last minute, so on a disk with much free space they say little about later times.
const SHORT_HORIZON: Duration = Duration::from_hours(1);
/// This horizon applies above `diskMaxUsedSpaceRatio`, where retention has already deleted all expired files.
const LONG_HORIZON: Duration = Duration::from_hours(6);

/// Returns the limit if the present rates reach it soon. A topic stops growing at its quota.
pub(crate) fn predict_disk_limit(
    store: &Store,
    config: &MessageStoreConfig,
    topics: &[Arc<Topic>],
) -> Option<DiskLimit> {
    let total_rate: f64 = topics.iter().map(|topic| topic.usage.bytes_per_second()).sum();
    let earliest = store.predict_disk_limit(0, total_rate as u64, LONG_HORIZON)?;
    let (mut bytes_until_quotas, mut lasting_rate) = (0, 0.0);
    for topic in topics {
        let rate = topic.usage.bytes_per_second();
        match topic.quota_bytes().map(|quota| quota.get().saturating_sub(topic.usage.charged_bytes())) {
            Some(left) if left as f64 <= rate * earliest.time.as_secs_f64() => bytes_until_quotas += left,
            _ => lasting_rate += rate,
        }
    }
    let is_tight = earliest.usage * 100.0 > f64::from(config.disk_max_used_ratio());
    store.predict_disk_limit(
        bytes_until_quotas,
        lasting_rate as u64,
        if is_tight { LONG_HORIZON } else { SHORT_HORIZON },
    )
}
