//! Finds the programs of this workspace.

use std::path::PathBuf;
use std::process::Command;

use test_support::injection::DISK_DELAY_VARIABLE;
pub use test_support::revisions::LAST_RELEASE;
pub use test_support::{binary, target, workspace};

/// Returns whether `mqbroker` has the code for injected faults, as a debug build does.
///
/// # Panics
/// `grep` cannot be started.
pub fn supports_injection() -> bool {
    Command::new("grep").args(["-qF", DISK_DELAY_VARIABLE]).arg(binary("mqbroker")).status().expect("grep").success()
}

/// Returns the path of `mqbroker` or `mqcontroller` of an earlier release: from `FERROMQ_RELEASE_BIN_DIR`, or else of the
/// last one, which is built once.
///
/// # Panics
/// The build fails.
pub fn released(name: &str) -> PathBuf {
    test_support::revisions::server(LAST_RELEASE, name)
}
