//! Flushes without a free file descriptor: nothing counts as durable, and nothing has failed for good.

use std::process::{Command, Stdio};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use store::Store;
use store::checkpoint::Checkpoint;
use store::failpoint::{self, Action, Plan, Point};
use store::timer::{Held, NORMAL, TimerFiles, TimerOptions, TimerRecord};
use test_support::wait_for;

use crate::EIO;
use crate::compaction_support::COMPACTED;
use crate::faults_support::{Dir, message, messages, send};

/// Disables the periodic flushes.
const QUIET: &str = "flushIntervalConsumeQueue=6000000\ncompactionScheduleInternal=100000000\n";
const CHILD: &str = "OPEN_FILES_CHILD";

#[test]
fn a_lack_of_file_descriptors_is_no_failed_sync() {
    if std::env::var_os(CHILD).is_none() {
        // The limit applies to the whole process.
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "open_files::a_lack_of_file_descriptors_is_no_failed_sync", "--nocapture"]);
        return assert!(child.env(CHILD, "").stdout(Stdio::null()).status().unwrap().success());
    }
    // Each leaves a new file whose name is not synced: of a queue, of a compacted log, of the index.
    flush_is_retried(|store| _ = send(store, "New", 0, "key", b"body"));
    flush_is_retried(|store| _ = send(store, "C", 0, "key", b"body"));
    flush_is_retried(|store| {
        _ = send(store, "T", 0, &(0..500).map(|key| format!("{key} ")).collect::<String>(), b"body")
    });
    timer_sync_is_retried();
    new_compacted_queue_is_compacted();
    failed_sync_is_noted();
}

fn without_descriptors<T>(work: impl FnOnce() -> T) -> T {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    let result = work();
    setrlimit(Resource::Nofile, limit).unwrap();
    result
}

fn flush_is_retried(write: fn(&Store)) {
    let dir = Dir::new().with(QUIET);
    let store = dir.open();
    store.set_topic_policy("C", COMPACTED).unwrap();
    send(&store, "T", 0, "key", b"body");
    store.sync_all().unwrap();
    let durable = || Checkpoint::open(&dir.path("checkpoint")).unwrap().logics_phys_offset.get();
    let before = durable();
    write(&store);
    let error = without_descriptors(|| store.sync_all()).unwrap_err();
    assert!(error.to_string().contains("Too many open files"), "{error}");
    assert_eq!(durable(), before, "{error}");
    store.sync_all().unwrap();
    assert!(durable() > before, "{error}");
    store.close();
    assert!(!dir.path("abort").exists(), "{error}");
    assert_eq!(messages(&dir.open()).len(), 2, "{error}");
}

struct NoMessages;

impl Held for NoMessages {
    fn end(&self) -> u64 {
        0
    }

    fn queue_offset(&self, _: u64) -> Option<i64> {
        None
    }
}

fn timer_sync_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let options =
        TimerOptions { root: dir.path(), log_file_len: 4096, precision: 1000, snapshots: false, held: &NoMessages };
    let (timer, _) = TimerFiles::open(&options).unwrap();
    let record = TimerRecord { prev: -1, magic: NORMAL, write_time: 0, delay: 1, phys: 0, size: 100, topic_hash: 0 };
    timer.log.append(&record).unwrap();
    without_descriptors(|| timer.sync()).unwrap_err();
    assert_eq!((timer.sync_failed(), timer.log.flushed()), (false, 0));
    timer.sync().unwrap();
    assert!(timer.log.flushed() > 0);
}

fn new_compacted_queue_is_compacted() {
    let dir = Dir::new().with(QUIET);
    let store = dir.open();
    store.set_topic_policy("C", COMPACTED).unwrap();
    assert!(without_descriptors(|| store.queue_or_create("C", 0)).is_compacted());
    store.close();
}

fn failed_sync_is_noted() {
    for is_abort_writable in [true, false] {
        let dir = Dir::new().with(QUIET);
        let store = dir.open();
        send(&store, "T", 0, "key", b"body");
        store.sync_all().unwrap();
        let fail = || {
            failpoint::arm(Some(Plan { point: Point::FlushPages, action: Action::Fail(EIO), after: 0, times: 1 }));
            store.append(&store.queue_or_create("T", 0), &message(b"", b"body")).unwrap();
            store.sync_all().unwrap_err();
        };
        let wait_for_note = || wait_for("the note in abort", || store.health().may_reopen);
        if is_abort_writable {
            without_descriptors(|| {
                fail();
                wait_for_note();
            });
        } else {
            std::fs::rename(dir.path("abort"), dir.path("away")).unwrap();
            fail();
            assert!(!store.health().may_reopen);
            std::fs::rename(dir.path("away"), dir.path("abort")).unwrap();
            wait_for_note();
        }
        assert!(std::fs::read_to_string(dir.path("abort")).unwrap().ends_with("\nsync-failed"));
        store.close();
    }
}
