//! Faults of mapped files while the store is open: a file is truncated, its disk cannot be read, or the disk is
//! full. The process must continue, report the loss, and serve the rest. A fault affects the whole process, so
//! this test has its own program.

#[path = "faults_support/mod.rs"]
mod faults_support;

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faults_support::{Dir, LOG_FILE, message, messages, messages_of, send};
use store::failpoint::{self, Action, Plan, Point};
use store::{AppendError, ReadRequest, ReadResult, ReadStatus, Store, copy_record};

const EFAULT: i32 = 14;
const ENOSPC: i32 = 28;
const LIMIT: Duration = Duration::from_secs(60);
/// Disables the periodic flushes.
const QUIET: &str = "flushIntervalCommitLog=6000000\nflushCommitLogThoroughInterval=6000000\n";

/// Creates a store with two full log files and a part of a third one, and a queue file that is not full.
fn filled(conf: &str) -> (Dir, Arc<Store>) {
    let dir = Dir::new().with(conf);
    let store = dir.open();
    while store.wrote().get() < 2 * LOG_FILE + LOG_FILE / 2 {
        send(&store, "T", 0, "key", &[b'x'; 3000]);
    }
    (dir, store)
}

fn cut(path: &Path, len: u64) {
    OpenOptions::new().write(true).open(path).unwrap().set_len(len).unwrap();
}

fn append(store: &Store) -> Result<(), AppendError> {
    store.append(&store.queue_or_create("T", 0), &message(b"", b"late")).map(|_| ())
}

/// On such a file system a full disk must cause an error when a file is created, not a fault at a later write.
fn a_file_system_that_cannot_reserve() {
    const EOPNOTSUPP: i32 = 95;
    let never = Plan { point: Point::FileAllocate, action: Action::Fail(EOPNOTSUPP), after: 0, times: u64::MAX };
    failpoint::arm(Some(never));
    let (dir, store) = filled(QUIET);
    let known = messages(&store);
    for file in 0..3 {
        let blocks = std::fs::metadata(dir.log_file(file * LOG_FILE)).unwrap().blocks();
        assert!(blocks * 512 >= LOG_FILE, "log file {file} has holes");
    }
    store.close();
    drop(store);
    assert_eq!(messages(&dir.open()), known);
    failpoint::arm(None);
}

/// The newest log file of a Java broker has no blocks behind its records. A start must not need them, so that consumers
/// can read and old files can be deleted.
fn a_disk_that_is_full_at_the_start() {
    let (dir, store) = filled(QUIET);
    let known = messages(&store);
    store.close();
    drop(store);
    let never = Plan { point: Point::FileAllocate, action: Action::Fail(ENOSPC), after: 0, times: u64::MAX };
    failpoint::arm(Some(never));
    let store = dir.open();
    assert_eq!(messages(&store), known);
    for _ in 0..2 {
        let error = append(&store).unwrap_err();
        assert!(matches!(error, AppendError::NoSpace(_)), "{error}");
    }
    failpoint::arm(None);
    append(&store).unwrap();
    store.dispatch();
    assert_eq!(messages(&store).len(), known.len() + 1);
    store.close();
}

/// The tests run in sequence, because a fault affects the whole process.
#[test]
fn the_process_continues_with_a_damaged_file() {
    a_file_system_that_cannot_reserve();
    a_disk_that_is_full_at_the_start();
    a_log_file_that_is_written();
    a_log_file_that_gets_a_large_append();
    a_log_file_that_is_read();
    a_log_file_that_is_copied();
    a_queue_file();
    a_sync_of_a_file_that_was_cut();
}

fn a_log_file_that_is_written() {
    let (dir, store) = filled(QUIET);
    let known = messages(&store);
    let end = store.wrote().get();
    let last = dir.log_file(2 * LOG_FILE);
    cut(&last, 8192);
    let next = store.queue("T", 0).unwrap().max_offset();
    for _ in 0..3 {
        let error = append(&store).unwrap_err();
        assert!(matches!(error, AppendError::NotWritable("the last file of the log is damaged")), "{error}");
    }
    assert_eq!((store.wrote().get(), store.queue("T", 0).unwrap().max_offset()), (end, next));
    assert!(store.health().why_refused().is_some());
    // Data before the truncation is served.
    let whole = known.iter().filter(|message| message.end() <= 2 * LOG_FILE + 8192).count();
    assert!(whole > 40 && whole < known.len());
    assert_eq!(messages(&store), known[..whole]);
    store.close();
    assert!(dir.path("abort").exists(), "closed as if all were on disk");
    drop(store);
    // The error of the start names the file.
    let error = dir.try_open().map(drop).unwrap_err().to_string();
    assert!(error.contains(last.to_str().unwrap()), "{error}");
}

fn a_log_file_that_gets_a_large_append() {
    let dir = Dir::new().with(QUIET);
    let store = dir.open();
    let end = send(&store, "T", 0, "key", &[b'x'; 10_000]).end;
    cut(&dir.log_file(0), 8192);
    let error = store.append(&store.queue_or_create("T", 0), &message(b"", &[b'x'; 40_000])).unwrap_err();
    assert!(matches!(error, AppendError::NotWritable("the last file of the log is damaged")), "{error}");
    assert_eq!((store.wrote().get(), dir.log_file(0).metadata().unwrap().len()), (end, 8192));
    store.close();
}

fn a_log_file_that_is_read() {
    let (dir, store) = filled(QUIET);
    let known = messages(&store);
    cut(&dir.log_file(0), 10_000);
    let lost = |phys: u64, end: u64| phys < LOG_FILE && end > 10_000;
    let queue = store.queue("T", 0).unwrap();
    // Like a pull, this copies the records and only then finds the loss.
    let mut result = ReadResult::default();
    store.read(&queue, &ReadRequest { offset: 0, max_messages: 32, max_bytes: 1 << 20 }, &store::All, &mut result);
    let mut body = Vec::new();
    result.records.iter().for_each(|record| copy_record(record, &mut body));
    let sizes = known.iter().take(result.records.len()).filter(|message| !lost(message.phys, message.end()));
    assert_eq!(body.len() as u64, sizes.map(|message| message.size).sum::<u64>());
    // Later reads skip the file and serve the rest.
    let first_lost = known.iter().find(|message| lost(message.phys, message.end())).unwrap();
    let request = ReadRequest { offset: first_lost.offset, max_messages: 1, max_bytes: 1 };
    store.read(&queue, &request, &store::All, &mut result);
    assert!(result.status == ReadStatus::MessageWasRemoving && result.next_offset > first_lost.offset);
    let expected: Vec<_> = known.iter().filter(|message| !lost(message.phys, message.end())).cloned().collect();
    assert_eq!(messages_of(&store, &queue), expected);
    // Appends use another file.
    append(&store).unwrap();
    assert_eq!(store.health().why_refused(), None);
}

/// A slave receives the log directly from the mapping; the system refuses the missing part.
fn a_log_file_that_is_copied() {
    let (dir, store) = filled(QUIET);
    cut(&dir.log_file(0), 10_000);
    let (socket, _peer) = UnixStream::pair().unwrap();
    let slice = store.source().slice(0).unwrap();
    let error = (&socket).write(&slice[12_288..16_384]).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(EFAULT));
    // A file that is known to be damaged is not sent as zeros.
    assert!(slice[12_288..16_384].iter().all(|byte| *byte == 0) && store.source().slice(0).is_none());
    assert!(store.source().slice(LOG_FILE).is_some());
}

fn a_queue_file() {
    let (dir, store) = filled(QUIET);
    let known = messages(&store);
    send(&store, "Other", 0, "key", b"body");
    cut(&dir.queue_file("T", 0, 0), 0);
    let queue = store.queue("T", 0).unwrap();
    let mut result = ReadResult::default();
    store.read(&queue, &ReadRequest { offset: 3, max_messages: 32, max_bytes: 1 << 20 }, &store::All, &mut result);
    // The consumer's offset does not move, because the messages are in the log.
    assert_eq!((result.records.len(), result.next_offset), (0, 3));
    assert_eq!(messages_of(&store, &store.queue("Other", 0).unwrap()).len(), 1);
    send(&store, "Other", 0, "key", b"body");
    assert_eq!(messages_of(&store, &store.queue("Other", 0).unwrap()).len(), 2);
    store.close();
    assert!(dir.path("abort").exists(), "closed as if all were on disk");
    drop(store);
    // The queue is rebuilt from the log.
    assert_eq!(messages(&dir.open()).len(), known.len() + 2);
}

/// After a truncation the system has nothing to write for the missing part, so the sync succeeds.
fn a_sync_of_a_file_that_was_cut() {
    let (dir, store) = filled(QUIET);
    store.request_flush();
    assert!(store.flushed().wait(store.wrote().get(), LIMIT));
    let flushed = store.flushed().get();
    send(&store, "T", 0, "key", &[b'x'; 30_000]);
    cut(&dir.log_file(2 * LOG_FILE), flushed - 2 * LOG_FILE);
    store.request_flush();
    let begin = Instant::now();
    assert!(!store.flushed().wait(store.wrote().get(), LIMIT) && begin.elapsed() < LIMIT);
    assert!(store.health().flush_failed);
}
