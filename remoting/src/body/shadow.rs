//! What shadows add to the protocol. Java has none of it.

/// A shadow reports this in place of its offset. No master counts a negative offset as an acknowledgement or as in sync.
pub const SHADOW_ACK_OFFSET: i64 = -(1 << 50);

/// A name server with `acceptShadows` adds this field to the response that has its uptime.
pub const ACCEPTS_SHADOWS: &str = "acceptShadows";

/// This entry of GET_BROKER_RUNTIME_INFO describes the progress of a shadow in a sentence. Other brokers lack it.
pub const SHADOW_STATUS_ENTRY: &str = "shadowStatus";

/// With this entry, a shadow has all that its source had so many milliseconds ago. A shadow that has not caught up since
/// its start lacks the entry.
pub const SHADOW_LAG_ENTRY: &str = "shadowLagMillis";
