//! Gives a tier the latency and the bandwidth of a remote object store. For tests.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// A file carries the settings to other processes.
const FILE_NAME: &str = "latency.json";
/// Concurrent downloads take turns on the link with this many bytes.
pub(crate) const PACKET_BYTES: usize = 16 << 10;

/// The delays of a tier's requests.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Latency {
    first_byte_millis: Option<RangeInclusive<u64>>,
    bytes_per_second: Option<u32>,
    #[serde(skip)]
    link_free_at: Mutex<Option<Instant>>,
}

impl Latency {
    /// Delays each request just enough to reorder the responses.
    pub fn low() -> Latency {
        Latency { first_byte_millis: Some(0..=3), ..Latency::default() }
    }

    /// Delays each request by 30 to 100 ms.
    pub fn of_s3() -> Latency {
        Latency { first_byte_millis: Some(30..=100), ..Latency::default() }
    }

    /// Lets all downloads share one link.
    #[must_use]
    pub fn with_bandwidth(self, bytes_per_second: u32) -> Latency {
        Latency { bytes_per_second: Some(bytes_per_second.max(1)), ..self }
    }

    /// Applies to each tier with this `tieredStoreFilePath` that is opened from now on, in any process.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn inject(&self, directory: &Path) -> std::io::Result<()> {
        std::fs::write(directory.join(FILE_NAME), serde_json::to_vec(self)?)
    }

    pub(crate) fn at(directory: &str) -> Latency {
        let file = std::fs::read(Path::new(directory).join(FILE_NAME));
        file.ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    pub(crate) async fn first_byte(&self) {
        if let Some(millis @ 1..) = self.first_byte_millis.clone().map(fastrand::u64) {
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
    }

    pub(crate) async fn transfer(&self, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let end = {
            let (mut free_at, now) = (self.link_free_at.lock(), Instant::now());
            let start = free_at.map_or(now, |at| at.max(now));
            *free_at.insert(start + Duration::from_secs(bytes as u64) / rate)
        };
        tokio::time::sleep_until(end).await;
    }
}
