//! Takes over what is not in the log: the tables of `config/`, compacted logs, popped messages, and the next offsets of
//! queues without messages.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use config::store_layout;

use super::super::queues::QueueDump;
use super::super::{CtlError, list, read_error};
use super::member::Member;
use crate::dirs::sync_dir;
use crate::epochs::{Epoch, Epochs, text_of};
use crate::json_file::{JsonFile, Loaded};
use crate::lmq::is_lmq;
use crate::queue::configured_batch_topics;
use crate::rocksdb_queues::RocksDbQueues;
use crate::store::Store;

/// Bytes that are copied at a time.
const PIECE: usize = 1 << 16;
static ZEROS: [u8; PIECE] = [0; PIECE];

/// Replaces a directory of a new store by that of the old one.
pub(super) fn copy_directory(old: &Path, dir: &Path, name: &str) -> Result<(), CtlError> {
    let (from, to, new) = (old.join(name), dir.join(name), dir.join(format!("{name}.new")));
    let remove = |path: &Path| match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(read_error(path, error)),
        _ => Ok(()),
    };
    remove(&new)?;
    if !from.is_dir() {
        return remove(&to);
    }
    copy_tree(&from, &new)?;
    remove(&to)?;
    fs::rename(&new, &to).and_then(|()| sync_dir(dir)).map_err(|source| read_error(&to, source))
}

fn copy_tree(from: &Path, to: &Path) -> Result<(), CtlError> {
    // The directory of the users has their passwords, so a copy is not more open than its original.
    let mode = fs::metadata(from).map_err(|source| read_error(from, source))?.mode() & 0o777 | 0o700;
    fs::DirBuilder::new().recursive(true).mode(mode).create(to).map_err(|source| read_error(to, source))?;
    for path in list(from)? {
        let copy = to.join(named(&path));
        if path.is_dir() {
            copy_tree(&path, &copy)?;
        } else if path.is_file() {
            copy_file(&path, &copy)?;
        }
    }
    sync_dir(to).map_err(|source| read_error(to, source))
}

/// Copies a file to the disk. Zeros take no room there.
pub(super) fn copy_file(from: &Path, to: &Path) -> Result<(), CtlError> {
    let copy = || {
        let old = File::open(from)?;
        let mode = old.metadata()?.mode() & 0o777 | 0o600;
        let new = File::options().write(true).create(true).truncate(true).mode(mode).open(to)?;
        let len = old.metadata()?.len();
        new.set_len(len)?;
        let (mut piece, mut at) = (vec![0; PIECE.min(len as usize)], 0);
        while at < len {
            let bytes = &mut piece[..(len - at).min(PIECE as u64) as usize];
            old.read_exact_at(bytes, at)?;
            if !is_zero(bytes) {
                new.write_all_at(bytes, at)?;
            }
            at += bytes.len() as u64;
        }
        new.sync_all()
    };
    copy().map_err(|source| read_error(from, source))
}

/// Whether a piece has only zeros.
pub(super) fn is_zero(piece: &[u8]) -> bool {
    ZEROS.get(..piece.len()).is_some_and(|zeros| zeros == piece)
}

/// The name of a file or directory.
pub(super) fn named(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Brings the queues in line with the member's: gives those whose messages are all expired their next offsets, removes
/// those of deleted topics, whose records are still in the log, and makes batch queues of those that should be.
pub(super) fn settle_queues(member: &Member, store: &Store) -> Result<(), CtlError> {
    let start = member.files.first().map_or(0, |file| file.base);
    let (directory, has_messages) = (member.root.join("consumequeue"), |topic: &str, id| {
        store.queue(topic, id).is_some_and(|queue| queue.max_offset() > 0)
    });
    let mut expired = RocksDbQueues::find(&member.root).map_or(Ok(Vec::new()), |database| database.expired(start))?;
    for queue in QueueDump::all(&directory, false)?.into_iter().filter(|queue| !has_messages(&queue.topic, queue.id)) {
        let end = queue.end()?.filter(|(_, phys)| *phys < start as i64);
        expired.extend(end.map(|(next, _)| (queue.topic, queue.id, next)));
    }
    for (topic, id, next) in expired.into_iter().filter(|(topic, id, _)| !has_messages(topic, *id)) {
        let queue = store.queue_or_create(&topic, id);
        queue.begin_empty(next)?;
        queue.flush()?;
    }
    // Without the table of topics none counts as deleted.
    if let Loaded::Text { text, .. } = JsonFile::new(store_layout::TOPICS.path(&member.root)).load()? {
        let has_files = |topic: &str| {
            ["consumequeue", "batchconsumequeue"].iter().any(|kind| member.root.join(kind).join(topic).is_dir())
        };
        let is_known = |topic: &str| is_lmq(topic) || text.contains(&format!("\"{topic}\"")) || has_files(topic);
        store.topics().iter().filter(|topic| !is_known(topic)).for_each(|topic| store.delete_topic(topic));
    }
    for topic in configured_batch_topics(&member.root) {
        store.set_queue_kind(&topic, true)?;
    }
    Ok(())
}

/// Writes `epochFileCheckpoint` for a controller. The whole log gets epoch 0: a new controller begins with epoch 1, and
/// a broker refuses an epoch below its last one, which the terms of the old group may be.
pub(super) fn write_epochs(dir: &Path, start: u64) -> Result<(), CtlError> {
    let path = dir.join("epochFileCheckpoint");
    config::replace::replace(&path, text_of(&Epochs::of([Epoch { number: 0, start }])).as_bytes())
        .map_err(|source| read_error(&path, source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_as_java_writes_them() {
        let epochs = Epochs::of([(1, 0), (2, 4969), (3, 9938)].map(|(number, start)| Epoch { number, start }));
        assert_eq!(text_of(&epochs), "3\n255309056\n1-0\n2-4969\n3-9938\n");
    }

    #[test]
    fn a_directory_is_replaced_as_a_whole() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir_all(from.path().join("a/b")).unwrap();
        let bytes = [vec![0; PIECE + 5], vec![7; 10], vec![0; 3 * PIECE]].concat();
        fs::write(from.path().join("a/b/c"), &bytes).unwrap();
        for old in ["a", "a.new"] {
            fs::create_dir(to.path().join(old)).unwrap();
            fs::write(to.path().join(old).join("old"), "").unwrap();
        }
        copy_directory(from.path(), to.path(), "a").unwrap();
        assert_eq!(fs::read(to.path().join("a/b/c")).unwrap(), bytes);
        assert!(!to.path().join("a/old").exists() && !to.path().join("a.new").exists());
        copy_directory(from.path(), to.path(), "b").unwrap();
        assert_eq!(fs::read_dir(to.path()).unwrap().count(), 1);
    }
}
