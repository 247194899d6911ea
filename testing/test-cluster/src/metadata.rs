//! The files in a broker's `config` directory.

use std::io::ErrorKind;
use std::path::Path;

use test_support::wait_for;

/// Reads a metadata file of a running broker. It is missing for a moment during each save.
///
/// # Panics
/// The file stays missing, or cannot be read.
#[track_caller]
pub fn read_metadata(path: &Path) -> String {
    let mut text = Err(ErrorKind::NotFound);
    wait_for(&format!("{} exists", path.display()), || {
        text = std::fs::read_to_string(path).map_err(|error| error.kind());
        text != Err(ErrorKind::NotFound)
    });
    text.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
