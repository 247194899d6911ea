//! Finds the programs of this workspace.

use std::path::PathBuf;

pub use test_support::revisions::LAST_RELEASE;
pub use test_support::{binary, target, workspace};

/// Returns the path of `mqbroker` or `mqcontroller` of an earlier release: from `FERROMQ_RELEASE_BIN_DIR`, or else of the
/// last one, which is built once.
///
/// # Panics
/// The build fails.
pub fn released(name: &str) -> PathBuf {
    test_support::revisions::server(LAST_RELEASE, name)
}
