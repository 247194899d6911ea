//! What a topic has in the commit log. `reports/usage/` counts it in the background.

use std::num::NonZeroU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

/// The bytes of one topic. Only the sends to a topic with `quota.bytes` use this type.
#[derive(Debug, Default)]
pub(crate) struct TopicUsage {
    bytes: AtomicU64,
    /// The part of `bytes` that does not count for the quota.
    outdated_bytes: AtomicU64,
    /// The bytes that sends have reserved since the last count began.
    reserved_bytes: AtomicI64,
    /// The bits of an `f64`.
    bytes_per_second: AtomicU64,
}

/// The result of one count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UsageCount {
    pub(crate) bytes: u64,
    pub(crate) outdated_bytes: u64,
    /// The result of [`TopicUsage::reserved_bytes`] before the count. The count includes these bytes.
    pub(crate) included_reservations: i64,
    pub(crate) bytes_per_second: f64,
}

impl TopicUsage {
    /// Returns the result of the last count.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn bytes_per_second(&self) -> f64 {
        f64::from_bits(self.bytes_per_second.load(Relaxed))
    }

    pub(crate) fn reserved_bytes(&self) -> i64 {
        self.reserved_bytes.load(Relaxed)
    }

    /// Returns the bytes that count for the quota.
    pub(crate) fn charged_bytes(&self) -> u64 {
        self.charged_with(self.reserved_bytes())
    }

    fn charged_with(&self, reserved_bytes: i64) -> u64 {
        self.bytes().saturating_sub(self.outdated_bytes.load(Relaxed)).saturating_add_signed(reserved_bytes)
    }

    /// Reserves space for a send. If that would exceed the quota, it returns the charged bytes as an error.
    pub(crate) fn reserve(&self, bytes: u64, quota: NonZeroU64) -> Result<(), u64> {
        let add =
            |reserved: i64| Some(reserved + bytes.cast_signed()).filter(|all| self.charged_with(*all) <= quota.get());
        self.reserved_bytes
            .fetch_update(Relaxed, Relaxed, add)
            .map(drop)
            .map_err(|reserved| self.charged_with(reserved))
    }

    /// Replaces a reservation with the size that the send has really stored.
    pub(crate) fn settle(&self, reserved_bytes: u64, stored_bytes: u64) {
        self.reserved_bytes.fetch_add(stored_bytes.cast_signed() - reserved_bytes.cast_signed(), Relaxed);
    }

    pub(crate) fn publish(&self, count: UsageCount) {
        self.bytes.store(count.bytes, Relaxed);
        self.outdated_bytes.store(count.outdated_bytes, Relaxed);
        self.reserved_bytes.fetch_sub(count.included_reservations, Relaxed);
        self.bytes_per_second.store(count.bytes_per_second.to_bits(), Relaxed);
    }
}
