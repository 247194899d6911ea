//! The state of a directory tree, to show that a program has changed nothing.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Permissions, modification time and content of everything in a directory.
pub struct Tree {
    root: PathBuf,
    entries: BTreeMap<PathBuf, (Permissions, SystemTime, Vec<u8>)>,
}

impl Tree {
    /// Reads a directory and everything below it.
    ///
    /// # Panics
    /// It cannot be read.
    pub fn read(root: &Path) -> Tree {
        let (mut entries, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
        while let Some(path) = pending.pop() {
            let metadata = fs::metadata(&path).unwrap();
            if metadata.is_dir() {
                pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            }
            let content = if metadata.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
            entries.insert(path, (metadata.permissions(), metadata.modified().unwrap(), content));
        }
        Tree { root: root.to_owned(), entries }
    }

    /// The regular files, relative to the root.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        self.entries.keys().filter(|path| path.is_file()).filter_map(|path| path.strip_prefix(&self.root).ok())
    }

    /// Reads the directory again and compares it.
    ///
    /// # Panics
    /// A file or directory was created, changed or removed.
    #[track_caller]
    pub fn assert_unchanged(&self) {
        let now = Tree::read(&self.root).entries;
        let paths = self.entries.keys().chain(now.keys());
        let changed: Vec<_> = paths.filter(|path| self.entries.get(*path) != now.get(*path)).collect();
        assert!(changed.is_empty(), "changed: {changed:?}");
    }
}
