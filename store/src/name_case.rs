//! Names that differ only in case. On a case-insensitive file system they would share a directory, so the first one
//! keeps it and the others are rejected.

use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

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
            // Some file systems give each spelling its own inode number.
            Some(found) if Some(found) == id(dir) || is_unlisted(&upper) => NameCase::Insensitive,
            _ => NameCase::Sensitive,
        }
    }

    /// Fails if the file system of `root` forgets the case of names, because a topic's name is that of its directory.
    pub(crate) fn check_preserved(self, root: &Path) -> io::Result<()> {
        let probe = root.join("Case-Probe");
        // A full disk does not prevent the startup.
        if self == NameCase::Sensitive || fs::write(&probe, "").is_err() {
            return Ok(());
        }
        let is_forgotten = is_unlisted(&probe);
        fs::remove_file(&probe)?;
        if is_forgotten { Err(io::Error::other("the file system does not preserve the case of names")) } else { Ok(()) }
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

/// Whether the directory of a path has no entry with exactly its name.
fn is_unlisted(path: &Path) -> bool {
    let names =
        path.parent().and_then(|dir| fs::read_dir(dir).ok()?.map(|entry| Some(entry.ok()?.file_name())).collect());
    names.is_some_and(|names: Vec<_>| !names.iter().any(|name| Some::<&OsStr>(name) == path.file_name()))
}
