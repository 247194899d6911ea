//! A debug build of a server reads injected faults from the files that these environment variables name.

/// The file of this variable holds the milliseconds by which the wall clock is ahead.
pub const CLOCK_OFFSET_VARIABLE: &str = "FERROMQ_CLOCK_FILE";
/// The file of this variable holds the milliseconds by which each sync of the store is delayed.
pub const DISK_DELAY_VARIABLE: &str = "FERROMQ_DISK_DELAY_FILE";
