//! The file `commitlog-dirs` lists the directories of a commit log that has several, one on each line. Without it a
//! backup could not tell files in an unknown directory from expired ones.

use std::path::{Path, PathBuf};
use std::{fs, io};

const NAME: &str = "commitlog-dirs";

/// Returns no directory for a log that has only one.
pub(crate) fn read(root: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read(root.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => Ok(String::from_utf8_lossy(&bytes?).lines().map(PathBuf::from).collect()),
    }
}

/// Saves the directories if they have changed. A failure is only logged, because a store with a full disk must open.
pub(crate) fn update(root: &Path, dirs: &[PathBuf]) {
    let mut dirs: Vec<_> = dirs.iter().flat_map(std::path::absolute).collect();
    dirs.sort();
    dirs.dedup();
    let result = match read(root) {
        Ok(saved) if saved == dirs || saved.is_empty() && dirs.len() == 1 => return,
        _ if dirs.len() == 1 => fs::remove_file(root.join(NAME)),
        _ => {
            let lines: Vec<_> = dirs.iter().map(|dir| format!("{}\n", dir.display())).collect();
            config::replace::replace(&root.join(NAME), lines.concat().as_bytes())
        }
    };
    if let Err(error) = result {
        tracing::warn!(%error, "cannot update the file {NAME}");
    }
}
