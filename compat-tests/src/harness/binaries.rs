//! Finds the programs of this workspace.

use std::path::PathBuf;

pub use test_support::{binary, target, workspace};

/// Returns the path of a program of an earlier release.
///
/// # Panics
/// `FERROMQ_RELEASE_BIN_DIR` is not set.
pub fn released(name: &str) -> PathBuf {
    let directory = std::env::var_os("FERROMQ_RELEASE_BIN_DIR").expect("FERROMQ_RELEASE_BIN_DIR is set");
    workspace().join(directory).join(name)
}
