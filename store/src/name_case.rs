//! Names that differ only in case. On a case-insensitive file system they would share a directory, so the first one
//! keeps it and the others are rejected.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// How a file system compares names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameCase {
    /// Byte by byte.
    Sensitive,
    /// Regardless of case, as macOS does by default.
    Insensitive,
}

impl NameCase {
    /// Examines the file system of a directory that exists and has a name in lower case. Writes nothing.
    pub(crate) fn of(dir: &Path) -> NameCase {
        let id = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
        let upper = dir.with_file_name(dir.file_name().unwrap_or_default().to_ascii_uppercase());
        match id(&upper) {
            Some(found) if Some(found) == id(dir) => NameCase::Insensitive,
            _ => NameCase::Sensitive,
        }
    }

    /// Returns one of the `known` names that is not `name`, but would have the same directory.
    pub fn conflict<'k>(self, name: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
        fn folded(name: &str) -> impl Iterator<Item = char> {
            name.chars().flat_map(char::to_lowercase)
        }
        match self {
            NameCase::Sensitive => None,
            NameCase::Insensitive => known.into_iter().find(|known| *known != name && folded(known).eq(folded(name))),
        }
    }
}
