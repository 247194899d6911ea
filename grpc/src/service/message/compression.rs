//! Decompresses the bodies that remoting producers have compressed, and compresses those that are too large for an SDK.
//! The gRPC protocol knows only gzip.

use std::io::Write;

use config::ProxyConfig;
use flate2::Compression;
use flate2::write::GzEncoder;
use store::record::RecordView;

/// The limit for a decompressed body, unless `maxMessageSize` is higher.
pub(super) const MAX_DECOMPRESSED_SIZE: u64 = 16 << 20;

/// The original body; `None` if it is corrupt or too large.
pub(super) fn decompress(record: &RecordView<'_>, config: &ProxyConfig) -> Option<Vec<u8>> {
    let limit = u64::try_from(config.max_message_size).unwrap_or(0).max(MAX_DECOMPRESSED_SIZE);
    let result = compression::decompress(record.sys_flag(), record.body(), limit);
    let (topic, offset) = (record.topic(), record.phys_offset());
    result.inspect_err(|error| tracing::warn!(topic, offset, %error, "a message body cannot be decompressed")).ok()
}

/// The body as gzip; `None` if that is no smaller.
pub(super) fn gzip(body: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(body).ok()?;
    encoder.finish().ok().filter(|gzip| gzip.len() < body.len())
}
