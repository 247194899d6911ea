//! Finds the programs of this workspace.

use std::path::PathBuf;

pub use test_support::{binary, target, workspace};

use super::revisions::{self, Profile};

/// The commit of the last release, 0.3.0.
pub const LAST_RELEASE: &str = "dd5ded4";

/// Returns the path of `mqbroker` or `mqcontroller` of an earlier release: from `FERROMQ_RELEASE_BIN_DIR`, or else of the
/// last one, which is built once.
///
/// # Panics
/// The build fails.
pub fn released(name: &str) -> PathBuf {
    let directory = match std::env::var_os("FERROMQ_RELEASE_BIN_DIR") {
        Some(directory) => workspace().join(directory),
        None => revisions::build(LAST_RELEASE, Profile::Dev, &["mqbroker", "mqcontroller"]).expect("the last release"),
    };
    directory.join(name)
}
