//! Restarts after a clean stop, a kill, and damage. The tests are named after the cases that they reproduce.
//!
//! A kill is simulated by a copy of the directory while the store is open, which equals the content of the page
//! cache.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::faults_support;
use config::{Live, MessageStoreConfig};
use store::record::RecordView;
use store::{All, Appended, ReadRequest, ReadResult, ReadStatus, Store, StoreError, StoreOptions};

const LOG_FILE: i32 = 64 * 1024;
const QUEUE_FILE: i32 = 2000;

struct Dir(tempfile::TempDir);

impl Dir {
    fn new() -> Dir {
        Dir(tempfile::tempdir().unwrap())
    }

    /// Returns a copy as a SIGKILL at this moment would leave it.
    fn killed(&self) -> Dir {
        let copy = Dir::new();
        copy_tree(self.0.path(), copy.0.path());
        copy
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn log_file(&self, base: u64) -> PathBuf {
        self.path(&format!("commitlog/{base:020}"))
    }

    fn config(&self) -> MessageStoreConfig {
        MessageStoreConfig {
            store_path_root_dir: self.0.path().to_str().unwrap().to_owned(),
            mapped_file_size_commit_log: LOG_FILE,
            flush_disk_type: config::FlushDiskType::Async,
            mapped_file_size_consume_queue: QUEUE_FILE,
            max_hash_slot_num: 100,
            max_index_num: 400,
            // No periodic checkpoint, as in `faults_support`.
            flush_interval_consume_queue: 3_600_000,
            ..MessageStoreConfig::default()
        }
    }

    fn try_open(&self) -> Result<Arc<Store>, StoreError> {
        Store::open(StoreOptions::new(Arc::new(Live::new(self.config())), SocketAddr::from(([127, 0, 0, 1], 10911))))
    }

    fn open(&self) -> Arc<Store> {
        self.try_open().unwrap()
    }
}

/// Copies like `cp -r --sparse=always`.
fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let mut entries = Vec::from_iter(fs::read_dir(from).unwrap().map(Result::unwrap));
    // The newest file comes first, so that appends during the copy leave no gap, which a kill would not leave either.
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.file_name()));
    for entry in entries {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_tree(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Sends a message whose record has exactly `size` bytes.
fn send_sized(store: &Store, topic: &str, key: &str, size: usize) -> Appended {
    let fixed = 91 + topic.len() + "KEYS".len() + key.len() + 2;
    let appended = faults_support::send(store, topic, 0, key, &vec![b'x'; size - fixed]);
    assert_eq!(appended.end - appended.phys_offset, size as u64);
    appended
}

fn send(store: &Store, topic: &str, key: &str) -> Appended {
    faults_support::send(store, topic, 0, key, format!("body of {key}").as_bytes())
}

/// Returns the readable messages of a queue: (queue offset, physical offset, key).
fn read(store: &Store, topic: &str) -> Vec<(i64, u64, String)> {
    let Some(queue) = store.queue(topic, 0) else { return Vec::new() };
    let mut found = Vec::new();
    let mut offset = queue.min_offset();
    while offset < queue.max_offset() {
        let mut result = ReadResult::default();
        let request = ReadRequest { offset, max_messages: 32, max_bytes: 1 << 20 };
        store.read(&queue, &request, &All, &mut result);
        assert_eq!(result.status, ReadStatus::Found, "at {offset}");
        assert!(result.next_offset > offset);
        for slice in &result.records {
            let view = RecordView::parse(slice).unwrap();
            assert!(view.body_crc_fits());
            assert_eq!(view.topic(), topic);
            found.push((view.queue_offset(), view.phys_offset() as u64, view.keys().unwrap().to_owned()));
        }
        offset = result.next_offset;
    }
    found
}

fn found_by_key(store: &Store, topic: &str, key: &str) -> usize {
    store.query(topic, key, 10, 0..i64::MAX).records.len()
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    OpenOptions::new().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
}

fn invert(path: &Path, at: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[!byte[0]], at).unwrap();
}

fn offsets(messages: &[(i64, u64, String)]) -> Vec<i64> {
    messages.iter().map(|(offset, ..)| *offset).collect()
}

#[test]
fn clean_stop() {
    let dir = Dir::new();
    let store = dir.open();
    for i in 0..300 {
        send_sized(&store, "T", &format!("k{i}"), 1000);
    }
    assert!(dir.path("abort").exists());
    let before = read(&store, "T");
    let range = store.log_range();
    store.close();
    store.close();
    assert!(!dir.path("abort").exists());
    assert!(store.append(&store.queue_or_create("T", 0), &faults_support::message(b"", b"late")).is_err());
    drop(store);
    let store = dir.open();
    assert_eq!((read(&store, "T"), store.log_range()), (before, range));
    assert_eq!(store.flushed().get(), store.log_range().end);
    assert_eq!(send(&store, "T", "next").queue_offset, 300);
    assert_eq!(found_by_key(&store, "T", "k3"), 1);
}

#[test]
fn a_directory_has_one_store() {
    let dir = Dir::new();
    let store = dir.open();
    assert!(matches!(dir.try_open(), Err(StoreError::Locked { .. })));
    store.close();
    dir.open();
}

/// The child process that takes the lock like Java's `FileChannel.tryLock`, prints the result, and holds the
/// lock until its input ends. It does nothing in an ordinary test run.
#[test]
fn child_process_with_the_lock() {
    let Ok(path) = std::env::var("STORE_LOCK") else { return };
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path).unwrap();
    let taken = rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_ok();
    println!("\nlock {taken}");
    let _ = std::io::stdin().read_line(&mut String::new());
}

#[test]
fn the_lock_excludes_java_and_ferromq() {
    let dir = Dir::new();
    dir.open().close();
    let other = || {
        let mut process = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "recovery::child_process_with_the_lock", "--nocapture"])
            .env("STORE_LOCK", dir.path("lock"))
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let said = lines.map_while(Result::ok).find(|line| line.starts_with("lock ")).unwrap();
        (process, said == "lock true")
    };
    let (mut process, taken) = other();
    assert!(taken);
    assert!(matches!(dir.try_open(), Err(StoreError::Locked { .. })));
    drop(process.stdin.take());
    process.wait().unwrap();
    let store = dir.open();
    let (mut process, taken) = other();
    assert!(!taken);
    drop(process.stdin.take());
    process.wait().unwrap();
    store.close();
}

#[test]
fn r_01_bad_crc_at_the_tail() {
    let dir = Dir::new();
    let store = dir.open();
    let sent: Vec<_> = (0..11).map(|i| send(&store, "T", &format!("k{i}"))).collect();
    let dir = dir.killed();
    invert(&dir.log_file(0), sent[10].phys_offset + 90);
    let store = dir.open();
    assert_eq!(store.queue("T", 0).unwrap().max_offset(), 10);
    assert_eq!(store.log_range().end, sent[10].phys_offset);
    assert_eq!(offsets(&read(&store, "T")), (0..10).collect::<Vec<_>>());
    let next = send(&store, "T", "new");
    assert_eq!((next.queue_offset, next.phys_offset), (10, sent[10].phys_offset));
    assert_eq!(read(&store, "T").last().unwrap().2, "new");
    assert_eq!(found_by_key(&store, "T", "k10"), 0);
    assert_eq!(found_by_key(&store, "T", "new"), 1);
}

#[test]
fn r_03_damage_in_the_middle() {
    let dir = Dir::new();
    let store = dir.open();
    for i in 0..10 {
        send_sized(&store, "T", &format!("k{i}"), 220);
    }
    let dir = dir.killed();
    // A power loss, in which the sector with the end of the sixth record was not written.
    fs::write(dir.path("abort"), "1").unwrap();
    faults_support::overwrite(&dir.log_file(0), 1100 + 100, &[0; 1536 - 1200]);
    let store = dir.open();
    assert_eq!((store.queue("T", 0).unwrap().max_offset(), store.log_range().end), (5, 1100));
    let next = send_sized(&store, "T", "new", 220);
    assert_eq!((next.queue_offset, next.phys_offset), (5, 1100));
    assert_eq!(read(&store, "T").last().unwrap(), &(5, 1100, "new".to_owned()));
    assert_eq!((found_by_key(&store, "T", "k8"), found_by_key(&store, "T", "k2")), (0, 1));
    // Old records of the same size follow in the file. None may be readable after the next kill.
    let dir = dir.killed();
    let store = dir.open();
    assert_eq!((store.queue("T", 0).unwrap().max_offset(), store.log_range().end), (6, 1320));
}

#[test]
fn r_04_illegal_record_head() {
    for (at, bytes) in
        [(4, [0xde, 0xad, 0xbe, 0xef]), (0, (-100i32).to_be_bytes()), (0, i32::MAX.to_be_bytes()), (0, [0; 4])]
    {
        let dir = Dir::new();
        let store = dir.open();
        let sent: Vec<_> = (0..4).map(|i| send(&store, "T", &format!("k{i}"))).collect();
        let dir = dir.killed();
        overwrite(&dir.log_file(0), sent[3].phys_offset + at, &bytes);
        let store = dir.open();
        assert_eq!(offsets(&read(&store, "T")), [0, 1, 2]);
        assert_eq!(send(&store, "T", "new").queue_offset, 3);
        assert_eq!(read(&store, "T").len(), 4);
    }
}

#[test]
fn r_05_sigkill() {
    let dir = Dir::new();
    let store = dir.open();
    for i in 0..10 {
        send(&store, "T", &format!("ka{i}"));
    }
    let (before, end) = (read(&store, "T"), store.log_range().end);
    let dir = dir.killed();
    assert!(dir.path("abort").exists());
    let store = dir.open();
    assert_eq!(read(&store, "T"), before);
    assert_eq!(found_by_key(&store, "T", "ka3"), 1);
    let next = send(&store, "T", "new");
    assert_eq!((next.queue_offset, next.phys_offset), (10, end));
}

/// Full index files are on disk and stay; the last one is rebuilt from the log. No key may be missing, whatever
/// the checkpoint says about the queues.
#[test]
fn r_05_every_key_after_a_kill() {
    for synced in [0, 900, 1000] {
        let dir = Dir::new();
        let store = dir.open();
        send(&store, "Gone", "gone");
        store.delete_topic("Gone");
        for i in 0..1000 {
            send_sized(&store, "T", &format!("k{i}"), 220);
            if i + 1 == synced {
                // Queues and checkpoint are synced up to here, the last index file is not.
                store.sync_all().unwrap();
            }
        }
        let dir = dir.killed();
        for life in 0..2 {
            let store = dir.open();
            let missing: Vec<_> = (0..1000).filter(|i| found_by_key(&store, "T", &format!("k{i}")) != 1).collect();
            assert!(missing.is_empty(), "synced {synced}, life {life}: {missing:?}");
            assert_eq!(read(&store, "T").len(), 1000 + life);
            // The log is read again for the index, but this must not restore the queues of a deleted topic.
            assert!(synced == 0 || store.queue("Gone", 0).is_none());
            assert!(life == 0 || found_by_key(&store, "T", "later0") == 1);
            send(&store, "T", &format!("later{life}"));
            assert_eq!(found_by_key(&store, "T", &format!("later{life}")), 1);
            store.close();
        }
    }
}

/// The index may be on disk while the end of the log is not.
#[test]
fn an_index_that_knows_more_than_the_log() {
    for clean in [true, false] {
        let dir = Dir::new();
        let store = dir.open();
        let sent: Vec<_> = (0..850).map(|i| send_sized(&store, "T", &format!("k{i}"), 220)).collect();
        store.close();
        drop(store);
        let cut = sent[820].phys_offset;
        faults_support::zero(&dir.log_file(cut / LOG_FILE as u64 * LOG_FILE as u64), cut % LOG_FILE as u64);
        fs::remove_file(dir.path("checkpoint")).unwrap();
        if !clean {
            fs::write(dir.path("abort"), "1").unwrap();
        }
        let store = dir.open();
        assert_eq!(read(&store, "T").len(), 820);
        let missing: Vec<_> = (0..820).filter(|i| found_by_key(&store, "T", &format!("k{i}")) != 1).collect();
        assert!(missing.is_empty(), "clean {clean}: {missing:?}");
        send(&store, "T", "new");
        assert_eq!(found_by_key(&store, "T", "new"), 1);
    }
}

/// Sends messages of two topics: RB has 130 in the first file, RC has 600 in total.
fn two_topics(dir: &Dir) -> Arc<Store> {
    let store = dir.open();
    for i in 0..600 {
        if i < 130 {
            send_sized(&store, "RB", &format!("b{i}"), 220);
        }
        send_sized(&store, "RC", &format!("c{i}"), 220);
    }
    assert!(store.log().segments().snapshot().len() >= 3);
    assert!(read(&store, "RB").last().unwrap().1 < LOG_FILE as u64);
    store
}

#[test]
fn r_06_lost_queue_files_after_a_clean_stop() {
    let dir = Dir::new();
    let store = two_topics(&dir);
    let before = (read(&store, "RB"), read(&store, "RC"));
    store.close();
    drop(store);
    fs::remove_dir_all(dir.path("consumequeue/RB")).unwrap();
    let store = dir.open();
    assert_eq!((read(&store, "RB"), read(&store, "RC")), before);
    assert_eq!(send(&store, "RB", "new").queue_offset, 130);
    assert_eq!(send(&store, "RC", "new").queue_offset, 600);
}

/// One unit of a queue is overwritten after a clean stop. No message may be missing, and new messages must be
/// readable.
#[test]
fn a_damaged_unit_after_a_clean_stop() {
    let unit = |phys: i64, size: i32| [&phys.to_be_bytes()[..], &size.to_be_bytes(), &[0; 8]].concat();
    let damages = [
        unit(i64::MAX, 100),
        unit(3, i32::MAX - 1),
        unit(1 << 40, 100),
        unit(-1, -1),
        vec![0; 20],
        // All units from there on.
        vec![0; QUEUE_FILE as usize],
    ];
    for damage in damages {
        for at in [0, 1, 5, 9] {
            let damage = &damage[..damage.len().min(QUEUE_FILE as usize - 20 * at)];
            let dir = Dir::new();
            let store = dir.open();
            for key in 0..10 {
                send(&store, "A", &format!("a{key}"));
                send(&store, "B", &format!("b{key}"));
            }
            store.dispatch();
            store.close();
            drop(store);
            overwrite(&dir.path("consumequeue/A/0/00000000000000000000"), 20 * at as u64, damage);
            let store = dir.open();
            send(&store, "A", "new");
            store.dispatch();
            for topic in ["A", "B"] {
                let count = if topic == "A" { 11 } else { 10 };
                assert_eq!(offsets(&read(&store, topic)), (0..count).collect::<Vec<i64>>(), "{topic} {at} {damage:?}");
            }
            store.close();
        }
    }
}

/// A file from the copy of an older clean stop, among those of the last one.
#[test]
fn a_file_from_an_older_copy() {
    let dir = Dir::new();
    let store = dir.open();
    for key in 0..30 {
        send(&store, "T", &format!("k{key}"));
    }
    store.close();
    drop(store);
    let old = dir.killed();
    let store = dir.open();
    for key in 30..60 {
        send(&store, "T", &format!("k{key}"));
    }
    store.close();
    drop(store);
    let index = fs::read_dir(dir.path("index")).unwrap().next().unwrap().unwrap().file_name();
    let index = format!("index/{}", index.to_str().unwrap());
    for name in ["checkpoint", "consumequeue/T/0/00000000000000000000", &index] {
        let mixed = dir.killed();
        fs::copy(old.path(name), mixed.path(name)).unwrap();
        let store = mixed.open();
        assert_eq!(offsets(&read(&store, "T")), (0..60).collect::<Vec<_>>(), "{name}");
        let missing: Vec<_> = (0..60).filter(|key| found_by_key(&store, "T", &format!("k{key}")) != 1).collect();
        assert!(missing.is_empty(), "{name}: {missing:?}");
        assert_eq!(send(&store, "T", "new").queue_offset, 60);
        store.close();
    }
}

/// The copy of a running store took its time: a queue was copied first, the log and the checkpoint long after.
#[test]
fn a_queue_that_was_copied_before_the_log() {
    let dir = Dir::new();
    let store = dir.open();
    for key in 0..10 {
        send(&store, "T", &format!("k{key}"));
    }
    let early = dir.killed();
    for key in 10..90 {
        send_sized(&store, "T", &format!("k{key}"), 3000);
    }
    // A queue that is up to date: recovery does not begin where the older one ends.
    send(&store, "Other", "k");
    store.sync_all().unwrap();
    let late = dir.killed();
    copy_tree(&early.path("consumequeue/T"), &late.path("consumequeue/T"));
    let store = late.open();
    assert_eq!(offsets(&read(&store, "T")), (0..90).collect::<Vec<_>>());
    assert_eq!(send(&store, "T", "new").queue_offset, 90);
}

/// Pages of a queue that could not be written may pass for written: their units are written again, not only synced.
#[test]
fn units_behind_a_failed_sync() {
    let dir = Dir::new();
    let store = dir.open();
    let fill = || (0..10).for_each(|key| _ = send(&store, "T", &format!("k{key}")));
    fill();
    store.sync_all().unwrap();
    fill();
    let dir = dir.killed();
    let queue = dir.path("consumequeue/T/0/00000000000000000000");
    let before = fs::read(&queue).unwrap();
    // Another tag shows which units are written again.
    overwrite(&queue, 15 * 20 + 12, &[7; 8]);
    let abort = fs::read_to_string(dir.path("abort")).unwrap();
    fs::write(dir.path("abort"), format!("{abort}\nsync-failed")).unwrap();
    let store = dir.open();
    assert_eq!(offsets(&read(&store, "T")), (0..20).collect::<Vec<_>>());
    store.close();
    assert!(fs::read(&queue).unwrap() == before);
}

#[test]
fn r_06_lost_queue_files_after_a_kill() {
    for lost in ["consumequeue", "consumequeue/RB"] {
        let dir = Dir::new();
        let store = two_topics(&dir);
        let before = (read(&store, "RB"), read(&store, "RC"));
        store.sync_all().unwrap();
        let dir = dir.killed();
        fs::remove_dir_all(dir.path(lost)).unwrap();
        let store = dir.open();
        assert_eq!((read(&store, "RB"), read(&store, "RC")), before);
        assert_eq!(send(&store, "RB", "new").queue_offset, 130);
        assert_eq!(send(&store, "RC", "new").queue_offset, 600);
    }
}

#[test]
fn a_deleted_topic_does_not_come_back() {
    let dir = Dir::new();
    let store = two_topics(&dir);
    store.delete_topic("RB");
    store.close();
    drop(store);
    let store = dir.open();
    assert!(store.queue("RB", 0).is_none());
    assert_eq!(read(&store, "RC").len(), 600);
}

#[test]
fn r_07_empty_last_queue_file() {
    let dir = Dir::new();
    let store = dir.open();
    for i in 0..100 {
        send(&store, "T", &format!("k{i}"));
    }
    let before = read(&store, "T");
    store.close();
    drop(store);
    let path = dir.path(&format!("consumequeue/T/0/{:020}", QUEUE_FILE));
    fs::write(&path, vec![0; QUEUE_FILE as usize]).unwrap();
    let store = dir.open();
    assert_eq!(read(&store, "T"), before);
    assert_eq!(send(&store, "T", "new").queue_offset, 100);
    assert_eq!(read(&store, "T").len(), 101);
}

#[test]
fn r_09_log_file_length() {
    let dir = Dir::new();
    let store = dir.open();
    send(&store, "T", "k");
    let before = read(&store, "T");
    store.close();
    drop(store);
    // An empty file after the last one is removed.
    fs::write(dir.log_file(LOG_FILE as u64), "").unwrap();
    let store = dir.open();
    assert_eq!(read(&store, "T"), before);
    assert!(!dir.log_file(LOG_FILE as u64).exists());
    store.close();
    drop(store);
    // A file with ten additional bytes refuses the start and stays unchanged.
    let mut bytes = fs::read(dir.log_file(0)).unwrap();
    bytes.extend([0; 10]);
    fs::write(dir.log_file(0), &bytes).unwrap();
    let checkpoint = fs::read(dir.path("checkpoint")).unwrap();
    let error = dir.try_open().unwrap_err().to_string();
    assert!(error.contains("commitlog/00000000000000000000"), "{error}");
    assert_eq!(fs::read(dir.log_file(0)).unwrap(), bytes);
    assert_eq!(fs::read(dir.path("checkpoint")).unwrap(), checkpoint);
    assert!(!dir.path("abort").exists());
}

#[test]
fn r_10_checkpoint_file() {
    for cut in [false, true] {
        let dir = Dir::new();
        let store = dir.open();
        send(&store, "T", "k0");
        send(&store, "T", "k1");
        let dir = if cut {
            let dir = dir.killed();
            fs::write(dir.path("checkpoint"), "").unwrap();
            dir
        } else {
            store.close();
            drop(store);
            fs::remove_file(dir.path("checkpoint")).unwrap();
            dir
        };
        let store = dir.open();
        assert_eq!(offsets(&read(&store, "T")), [0, 1]);
        store.close();
        assert_eq!(fs::metadata(dir.path("checkpoint")).unwrap().len(), 4096);
    }
}

#[test]
fn a_missing_log_stops_startup_and_keeps_the_queues() {
    let closed = Dir::new();
    let store = closed.open();
    send(&store, "T", "k0");
    send(&store, "T", "k1");
    let killed = closed.killed();
    store.close();
    drop(store);
    // A Java broker leaves only its process id.
    let crashed = closed.killed();
    fs::write(crashed.path("abort"), "4711").unwrap();
    for dir in [closed, killed, crashed] {
        let queue = dir.path("consumequeue/T/0/00000000000000000000");
        let entries = fs::read(&queue).unwrap();
        fs::rename(dir.path("commitlog"), dir.path("unmounted")).unwrap();
        let error = dir.try_open().map(drop).unwrap_err().to_string();
        assert!(error.contains("cannot find the commit log") && error.contains("storePathCommitLog"), "{error}");
        assert_eq!(fs::read(&queue).unwrap(), entries);
        assert!(!dir.path("commitlog").exists());
        fs::rename(dir.path("unmounted"), dir.path("commitlog")).unwrap();
        assert_eq!(read(&dir.open(), "T").len(), 2);
    }
}

#[test]
fn a_log_that_is_known_to_be_empty_takes_the_queues_along() {
    type Loss = fn(&Dir);
    let losses: [Loss; 3] = [
        // A full resync.
        |dir| store::delete_log(&dir.config()).unwrap(),
        // A power loss before the first fsync.
        |dir| {
            fs::remove_file(dir.log_file(0)).unwrap();
            fs::write(dir.path("checkpoint"), []).unwrap();
            fs::write(dir.path("abort"), "4711").unwrap();
        },
        // The operator follows the error message.
        |dir| ["commitlog", "consumequeue"].iter().for_each(|name| fs::remove_dir_all(dir.path(name)).unwrap()),
    ];
    for lose in losses {
        let dir = Dir::new();
        let store = dir.open();
        send(&store, "T", "k0");
        store.close();
        drop(store);
        lose(&dir);
        let store = dir.open();
        assert_eq!(read(&store, "T"), []);
        let next = send(&store, "T", "new");
        assert_eq!((next.queue_offset, next.phys_offset), (0, 0));
        assert_eq!(read(&store, "T").len(), 1);
        store.close();
        drop(store);
        fs::remove_dir_all(dir.path("commitlog")).unwrap();
        assert!(dir.try_open().is_err(), "the next loss is detected");
    }
}

#[test]
fn a_kill_while_threads_append() {
    let dir = Dir::new();
    let store = dir.open();
    let mut copies = Vec::new();
    std::thread::scope(|scope| {
        for thread in 0..3 {
            let store = &store;
            scope.spawn(move || {
                for i in 0..300 {
                    send_sized(store, "T", &format!("{thread}-{i}"), 300 + i);
                }
            });
        }
        for _ in 0..5 {
            let seen = store.queue_or_create("T", 0).max_offset();
            copies.push((seen, dir.killed()));
        }
    });
    for (seen, dir) in copies {
        let store = dir.open();
        let messages = read(&store, "T");
        assert_eq!(offsets(&messages), (0..messages.len() as i64).collect::<Vec<_>>());
        // Messages that were readable before the copy began were in the page cache.
        assert!(messages.len() as i64 >= seen, "{} of {seen}", messages.len());
        assert_eq!(send(&store, "T", "new").queue_offset, messages.len() as i64);
    }
}

#[test]
fn a_long_tail_is_checkpointed_before_the_interval_and_survives_a_power_loss() {
    let dir = faults_support::Dir::new().with(
        "\nmappedFileSizeCommitLog=67108864\nflushIntervalConsumeQueue=3600000\nflushConsumeQueueThoroughInterval=3600000",
    );
    let store = dir.open();
    let body = vec![1; 2 << 20];
    while faults_support::send(&store, "T", 0, "key", &body).end < 128 << 20 {}
    let checkpointed =
        || store::checkpoint::Checkpoint::open(&dir.path("checkpoint")).unwrap().logics_phys_offset.get();
    test_support::wait_for("the checkpoint", || checkpointed() > 120 << 20);
    for key in ["written", "lost"] {
        faults_support::send(&store, "T", 0, key, b"behind the checkpoint");
    }
    let mut whole = faults_support::messages(&store);
    let lost = whole.pop().unwrap();
    let crashed = dir.copy().restarted();
    store.close();
    faults_support::zero(&crashed.log_file(128 << 20), lost.phys - (128 << 20));
    let store = crashed.open();
    assert_eq!(faults_support::messages(&store), whole);
    assert_eq!(store.query("T", "written", 8, 0..i64::MAX).records.len(), 1);
    assert_eq!(faults_support::send(&store, "T", 0, "new", b"new").queue_offset, lost.offset);
    store.close();
}
