//! The files in a broker's `config` directory.

use std::path::Path;

/// Reads a metadata file of a running broker.
///
/// # Panics
/// The file cannot be read.
#[track_caller]
pub fn read_metadata(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
