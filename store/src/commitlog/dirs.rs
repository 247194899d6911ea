//! The directories of the log's files, by Java's rules.
//!
//! `storePathCommitLog` may list several directories, and `readOnlyCommitLogStorePaths` those that get no new
//! files. Files are read from all of them. New files go to the writable directories in turn, by file number. A
//! directory on a nearly full disk is skipped while another one has room.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use arc_swap::ArcSwap;
use config::MessageStoreConfig;

use crate::error::StoreError;
use crate::segment::file_name;

/// All directories in which files of the log may be.
pub(super) fn all(config: &MessageStoreConfig) -> Vec<PathBuf> {
    let mut dirs = config.commit_log_dirs();
    dirs.extend(config.read_only_commit_log_dirs());
    dirs
}

/// Rejects a log with missing files while one of several directories is empty. Otherwise the store would lose messages
/// and assign their offsets again. `files` are the offsets of the files found; a record is known at `last_record`.
pub(super) fn check_mounted(dirs: &[PathBuf], files: &[Range<u64>], last_record: u64) -> Result<(), StoreError> {
    let is_empty =
        |dir: &&PathBuf| fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none()) || !dir.exists();
    let lacks_files = files.array_windows().any(|[file, next]| file.end != next.start)
        || files.last().is_some_and(|last| last.end <= last_record);
    match dirs.iter().find(is_empty).filter(|_| lacks_files && dirs.len() > 1) {
        Some(dir) => Err(StoreError::Corrupt {
            path: dir.clone(),
            offset: 0,
            what:
                "commit log files are missing and this directory is empty: is its disk mounted? To start without the \
                   files remove the directory from storePathCommitLog and readOnlyCommitLogStorePaths"
                    .to_owned(),
        }),
        None => Ok(()),
    }
}

/// The directories for new files.
#[derive(Debug)]
pub(super) struct NewFiles(ArcSwap<Vec<PathBuf>>);

impl NewFiles {
    pub(super) fn over(dirs: Vec<PathBuf>) -> NewFiles {
        NewFiles(ArcSwap::from_pointee(dirs))
    }

    /// Sets the writable directories from the configuration, without those that are nearly full.
    pub(super) fn set(&self, config: &MessageStoreConfig, full: &[PathBuf]) {
        let dirs = writable(config, full);
        if dirs != **self.0.load() {
            tracing::info!(?dirs, "new commitlog files are now created in these directories");
            self.0.store(dirs.into());
        }
    }

    /// The path for the file that begins at `base`; `None` when all directories are read-only.
    pub(super) fn path(&self, base: u64, file_len: usize) -> Option<PathBuf> {
        let dirs = self.0.load();
        let turn = (base / file_len as u64).checked_rem(dirs.len() as u64)?;
        Some(dirs.get(turn as usize)?.join(file_name(base)))
    }
}

/// The directories for new files, in the order of their names: all that are not read-only when all are full.
pub(super) fn writable(config: &MessageStoreConfig, full: &[PathBuf]) -> Vec<PathBuf> {
    let read_only = config.read_only_commit_log_dirs();
    let mut dirs = config.commit_log_dirs();
    dirs.retain(|dir| !read_only.contains(dir));
    // As texts: paths are ordered otherwise.
    dirs.sort_by(|a, b| a.as_os_str().cmp(b.as_os_str()));
    dirs.dedup();
    if !dirs.iter().all(|dir| full.contains(dir)) {
        dirs.retain(|dir| !full.contains(dir));
    }
    dirs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dirs: &str, read_only: &str) -> MessageStoreConfig {
        MessageStoreConfig {
            store_path_commit_log: Some(dirs.to_owned()),
            read_only_commit_log_store_paths: Some(read_only.to_owned()),
            ..MessageStoreConfig::default()
        }
    }

    fn chosen(dirs: &str, read_only: &str, full: &[&str]) -> String {
        let full: Vec<_> = full.iter().map(PathBuf::from).collect();
        let dirs = writable(&config(dirs, read_only), &full);
        dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn directories_for_new_files() {
        assert_eq!(chosen("/a", "", &[]), "/a");
        assert_eq!(chosen("/d/c,/d-a,/d/b,/d/b", "", &[]), "/d-a /d/b /d/c");
        assert_eq!(chosen("/a,/b,/c", "/b,/x", &[]), "/a /c");
        assert_eq!(chosen("/a,/b,/c", "/b", &["/c"]), "/a");
        assert_eq!(chosen("/a,/b,/c", "/b", &["/c", "/a"]), "/a /c");
        assert_eq!(chosen("/a,/b", "/b,/a", &[]), "");
        // One directory is no list, and Java looks at no other then.
        assert_eq!(chosen("/a", "/a", &[]), "/a");
        assert_eq!(all(&config("/a", "/b")), [PathBuf::from("/a")]);
        assert_eq!(all(&config("/a,", "/b")).len(), 2);
    }

    #[test]
    fn files_take_turns() {
        let config = config("/b,/a,/c", "");
        let files = NewFiles::over(writable(&config, &[]));
        let dirs = || [0, 1, 2, 3, 7].map(|number| files.path(number * 100, 100).unwrap().parent().unwrap().to_owned());
        assert_eq!(dirs(), ["/a", "/b", "/c", "/a", "/b"].map(PathBuf::from));
        assert_eq!(files.path(700, 100).unwrap(), PathBuf::from("/b/00000000000000000700"));
        files.set(&config, &[PathBuf::from("/b")]);
        assert_eq!(dirs(), ["/a", "/c", "/a", "/c", "/c"].map(PathBuf::from));
        assert_eq!(NewFiles::over(Vec::new()).path(0, 100), None);
    }
}
