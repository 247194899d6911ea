//! Token buckets by key.
//!
//! A bucket is one number: the time at which it is full again. So a full bucket needs no entry, and there are only as
//! many entries as keys were used within the last window.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

/// The number of locks. Requests for different keys rarely need the same one.
const SHARDS: usize = 32;

/// Buckets for any number of keys. All times are nanoseconds since the same moment.
#[derive(Default)]
pub(super) struct Buckets {
    hasher: RandomState,
    /// The time at which each bucket is full again, by the hash of its key. The keys themselves take no memory.
    shards: [RwLock<HashMap<u64, AtomicU64>>; SHARDS],
}

/// A bucket, and what a request takes from it.
#[derive(Clone, Copy)]
pub(super) struct Take {
    pub(super) bucket: u64,
    /// The time in which the bucket refills by the taken amount.
    pub(super) time: u64,
    /// The time in which an empty bucket fills.
    pub(super) window: u64,
}

impl Buckets {
    /// The bucket of a key.
    pub(super) fn bucket(&self, key: impl Hash) -> u64 {
        self.hasher.hash_one(key)
    }

    /// The time until a request may take from a bucket. A request for more than half a bucket may pass when the bucket
    /// is half full. The requests after it then wait longer.
    pub(super) fn wait(&self, take: &Take, now: u64) -> u64 {
        let full_at = self.shard(take.bucket).read().get(&take.bucket).map_or(0, |at| at.load(Ordering::Relaxed));
        (full_at.saturating_sub(now) + take.time.min(take.window / 2)).saturating_sub(take.window)
    }

    /// Takes from a bucket.
    pub(super) fn take(&self, take: &Take, now: u64) {
        let later = |full_at: u64| full_at.max(now).saturating_add(take.time);
        let shard = self.shard(take.bucket);
        if let Some(full_at) = shard.read().get(&take.bucket) {
            full_at.update(Ordering::Relaxed, Ordering::Relaxed, later);
            return;
        }
        let mut shard = shard.write();
        if shard.len() == shard.capacity() {
            shard.retain(|_, full_at| *full_at.get_mut() > now);
        }
        let full_at = shard.entry(take.bucket).or_default().get_mut();
        *full_at = later(*full_at);
    }

    fn shard(&self, bucket: u64) -> &RwLock<HashMap<u64, AtomicU64>> {
        &self.shards[bucket as usize % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_bucket_gives_its_rate() {
        let buckets = Buckets::default();
        // Ten a second.
        let take = Take { bucket: buckets.bucket("a"), time: SECOND / 10, window: SECOND };
        let taken = |from: u64, to: u64| {
            let mut taken = 0;
            for now in (from..to).step_by(1_000_000) {
                if buckets.wait(&take, now) == 0 {
                    buckets.take(&take, now);
                    taken += 1;
                }
            }
            taken
        };
        assert_eq!((taken(0, SECOND), taken(SECOND, 11 * SECOND)), (19, 100), "a full bucket, and the rate");
        assert_eq!(buckets.wait(&Take { bucket: buckets.bucket("b"), ..take }, 0), 0);
        // One large request passes, and later ones make up for it.
        let now = 20 * SECOND;
        buckets.take(&Take { time: 5 * SECOND, ..take }, now);
        assert_eq!(buckets.wait(&take, now + 4 * SECOND), SECOND / 10);
        assert_eq!(buckets.wait(&take, now + 5 * SECOND), 0);
    }

    #[test]
    fn unused_buckets_take_no_memory() {
        let buckets = Buckets::default();
        for second in 0..200 {
            for name in 0..1000 {
                let take = Take { bucket: buckets.bucket((second, name)), time: SECOND / 10, window: SECOND };
                buckets.take(&take, second * SECOND);
            }
        }
        let kept: usize = buckets.shards.iter().map(|shard| shard.read().len()).sum();
        assert!(kept < 10_000, "{kept}");
    }
}
