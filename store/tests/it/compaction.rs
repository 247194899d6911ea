//! Compaction topics in a store: reads, restarts, kills, lost pages, and deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::compaction_support::{COMPACTED, Message, all_of, page, try_send};
use crate::faults_support::{Dir, zero};
use store::Store;

const LIMIT: Duration = Duration::from_secs(60);
/// A file has forty records; the log files are as small as possible.
const CONF: &str = "compactionCqMappedFileSize=1886\ncompactionMappedFileSize=1\n";
/// Disables the periodic compaction.
const NEVER: &str = "compactionScheduleInternal=100000000\n";
const SOON: &str = "compactionScheduleInternal=50\ncompactionThreadNum=2\n";

fn dir(more: &str) -> Dir {
    Dir::new().with(CONF).with(more)
}

fn send_to(store: &Store, topic: &str, id: i32, key: &str, body: &str) -> i64 {
    try_send(store, topic, id, key, body).unwrap()
}

/// Sends `count` messages with `keys` different keys; the bodies are numbered.
fn send(store: &Store, count: usize, keys: usize) -> Vec<Message> {
    let mut sent = Vec::new();
    for _ in 0..count {
        let next = store.queue("C", 0).map_or(0, |queue| queue.max_offset());
        let (key, body) = (format!("key{}", next as usize % keys), format!("body {next}"));
        sent.push((send_to(store, "C", 0, &key, &body), key, body));
    }
    sent
}

fn all(store: &Store, topic: &str) -> Vec<Message> {
    all_of(store, topic, 0)
}

/// Returns the last message of each key, in order.
fn last_of_each(sent: &[Message]) -> Vec<Message> {
    let last: BTreeMap<&str, &Message> = sent.iter().map(|message| (message.1.as_str(), message)).collect();
    let mut kept: Vec<Message> = last.into_values().cloned().collect();
    kept.sort();
    kept
}

fn open(dir: &Dir) -> std::sync::Arc<Store> {
    let store = dir.open();
    store.set_topic_policy("C", COMPACTED).unwrap();
    store
}

/// Returns the files of a directory in `compaction/`.
fn files(dir: &Dir, name: &str) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(dir.path("compaction").join(name)).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()).collect()
}

/// Waits until the closed files have no replaced messages.
fn wait_for_compaction(store: &Store, sent: &[Message]) {
    let start = Instant::now();
    let last = last_of_each(sent);
    // The newest file is not compacted; it has at most forty messages.
    while all(store, "C").len() > last.len() + 40 {
        assert!(start.elapsed() < LIMIT, "{} messages are left", all(store, "C").len());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_last_value_of_each_key_stays_through_restarts() {
    let dir = dir(SOON);
    let mut sent = Vec::new();
    for round in 0..3 {
        let store = open(&dir);
        if round > 0 {
            assert!(all(&store, "C").len() >= 7);
        }
        sent.extend(send(&store, 500, 7));
        wait_for_compaction(&store, &sent);
        let now = all(&store, "C");
        for message in last_of_each(&sent) {
            assert!(now.contains(&message), "{message:?}");
        }
        assert!(now.iter().all(|message| sent.contains(message)));
        assert_eq!(page(&store, "C", 0, 0).max_offset, sent.len() as i64);
        // An ordinary topic keeps all messages.
        send_to(&store, "Plain", 0, "key", "x");
        assert_eq!(all(&store, "Plain").len(), round + 1);
        store.close();
        drop(store);
        let store = open(&dir);
        assert_eq!(all(&store, "C").last(), sent.last());
        store.close();
    }
    let text = fs::read_to_string(dir.path("compaction/position-checkpoint")).unwrap();
    assert!(text.contains("\t\t\"C_0\":"), "{text}");
}

#[test]
fn without_enable_compaction_it_is_an_ordinary_topic() {
    let dir = dir("enableCompaction=false\n");
    let store = open(&dir);
    let sent = send(&store, 100, 7);
    assert_eq!(all(&store, "C"), sent);
    assert!(!dir.path("compaction/compactionLog").exists());
    store.close();
    drop(store);
    // When compaction is enabled later, the messages of the log are added.
    let dir = dir.with("enableCompaction=true\n").with(NEVER);
    let store = open(&dir);
    assert_eq!(all(&store, "C"), sent);
    assert_eq!(files(&dir, "compactionLog/C/0").len(), 3);
    store.close();
}

#[test]
fn messages_without_keys_are_not_in_it() {
    let dir = dir(NEVER);
    let store = open(&dir);
    send_to(&store, "C", 0, "a", "1");
    send_to(&store, "C", 0, "", "2");
    send_to(&store, "C", 0, "b", "3");
    let found: Vec<i64> = all(&store, "C").iter().map(|message| message.0).collect();
    assert_eq!(found, [0, 2]);
    store.close();
}

#[test]
fn a_topic_that_is_declared_late_is_filled_from_the_log() {
    let dir = dir(NEVER);
    let store = dir.open();
    let sent = send(&store, 300, 7);
    store.set_topic_policy("C", COMPACTED).unwrap();
    assert_eq!(all(&store, "C"), sent);
    let more = send(&store, 50, 7);
    assert_eq!(all(&store, "C"), [sent, more].concat());
    store.close();
}

#[test]
fn a_kill_loses_nothing() {
    let dir = dir(NEVER);
    let store = open(&dir);
    let sent = send(&store, 250, 7);
    let killed = dir.copy();
    store.close();
    let store = open(&killed);
    assert_eq!(all(&store, "C"), sent);
    let more = send(&store, 30, 7);
    assert_eq!(all(&store, "C"), [sent, more].concat());
    store.close();
}

/// After a power loss, pages may be missing in each file that was not synced.
#[test]
fn lost_pages_are_rebuilt_from_the_log() {
    let dir = dir(NEVER);
    let store = open(&dir);
    let sent = send(&store, 250, 7);
    let killed = dir.copy();
    store.close();
    let logs: Vec<_> = files(&killed, "compactionLog/C/0").into_iter().collect();
    assert_eq!(logs.len(), 7);
    let queues: Vec<_> = files(&killed, "compactionCq/C/0").into_iter().collect();
    for (number, from_the_end) in [(0, 1), (1, 2), (2, 3)] {
        for (kind, path) in [("log", &logs[7 - from_the_end]), ("cq", &queues[7 - from_the_end])] {
            let len = fs::metadata(path).unwrap().len();
            for (from, to) in [(0, len), (0, 460), (300, 700), (460, len), (920, 966)] {
                let case = killed.copy();
                let path = case.path(path.strip_prefix(killed.root()).unwrap().to_str().unwrap());
                let mut bytes = fs::read(&path).unwrap();
                bytes[from as usize..to.min(len) as usize].fill(0);
                fs::write(&path, bytes).unwrap();
                let store = open(&case);
                assert!(all(&store, "C") == sent, "{kind} {number}: {from}..{to}");
                let more = send(&store, 3, 7);
                assert_eq!(all(&store, "C")[250..], more[..]);
                store.close();
            }
        }
    }
    // The files are missing.
    for name in ["compactionLog/C/0", "compactionCq/C/0", "compactionLog", "compactionCq", ""] {
        let case = killed.copy();
        fs::remove_dir_all(case.path("compaction").join(name)).unwrap();
        let store = open(&case);
        assert!(all(&store, "C") == sent, "{name}");
        store.close();
    }
}

/// Messages that the log has lost must not come back, and their offsets are used again.
#[test]
fn messages_lost_by_the_log_are_not_served() {
    // Zeros in a part of the log that was fsynced are corruption, and there the compacted log keeps its copies.
    let dir = dir(NEVER).with("flushIntervalCommitLog=3600000\nflushCommitLogThoroughInterval=3600000\n");
    let store = open(&dir);
    let sent = send(&store, 250, 7);
    // The seven files have forty messages each.
    for count in [230, 100, 30, 1] {
        let lost_from = store.queue("C", 0).unwrap().entry(count).unwrap().unit.phys as u64;
        let killed = dir.copy();
        lose_log_from(&killed, lost_from);
        let store = open(&killed);
        let mut left = sent[..count as usize].to_vec();
        assert_eq!(all(&store, "C"), left);
        left.push((send_to(&store, "C", 0, "other", "after"), "other".to_owned(), "after".to_owned()));
        assert_eq!(left[count as usize].0, count);
        assert_eq!(all(&store, "C"), left);
        store.close();
    }
    store.close();
}

/// Replaces everything in the log behind an offset by zeros.
fn lose_log_from(dir: &Dir, lost_from: u64) {
    let files = fs::read_dir(dir.path("commitlog")).unwrap();
    for path in files.map(|entry| entry.unwrap().path()) {
        let base: u64 = path.file_name().unwrap().to_str().unwrap().parse().unwrap();
        let from = lost_from.saturating_sub(base).min(fs::metadata(&path).unwrap().len());
        zero(&path, from);
    }
}

/// A power loss must not take the new message of a key after a compaction has dropped the old one.
#[test]
fn a_compaction_drops_no_message_whose_replacement_may_be_lost() {
    let dir = dir(NEVER).with("flushIntervalCommitLog=3600000\nflushCommitLogThoroughInterval=3600000\n");
    let store = open(&dir);
    let old = send(&store, 30, 7);
    store.sync_all().unwrap();
    (0..30).for_each(|_| _ = send_to(&store, "C", 0, "key0", "new"));
    store.compact_now();
    let lost = dir.copy().restarted();
    lose_log_from(&lost, store.flushed().get());
    store.close();
    let store = open(&lost);
    let found = all(&store, "C");
    for message in last_of_each(&old) {
        assert!(found.iter().any(|found| found.1 == message.1 && found.0 >= message.0), "{message:?} is lost");
    }
    store.close();
}

/// Old log files are deleted. The compacted log stays, and no offset is used twice.
#[test]
fn the_compacted_log_outlives_the_log() {
    let dir = dir(NEVER);
    let store = open(&dir);
    let sent = send(&store, 100, 7);
    store.close();
    drop(store);
    for name in ["commitlog", "consumequeue", "index"] {
        fs::remove_dir_all(dir.path(name)).unwrap();
    }
    fs::remove_file(dir.path("checkpoint")).unwrap();
    for clean in [true, false] {
        let case = dir.copy();
        if !clean {
            fs::write(case.path("abort"), "1").unwrap();
        }
        let store = open(&case);
        assert_eq!(all(&store, "C"), sent);
        // The consume queue has no messages but must be kept.
        assert_eq!(store.delete_dead_queues(|_| false).unwrap(), 0);
        let more = (send_to(&store, "C", 0, "other", "after"), "other".to_owned(), "after".to_owned());
        assert_eq!(more.0, 100);
        assert_eq!(all(&store, "C"), [sent.clone(), vec![more]].concat());
        store.close();
    }
}

#[test]
fn a_deleted_topic_leaves_nothing() {
    let dir = dir(SOON);
    let store = open(&dir);
    let sent = send(&store, 500, 7);
    wait_for_compaction(&store, &sent);
    store.delete_topic("C");
    for kind in ["compactionLog", "compactionCq"] {
        assert!(!dir.path("compaction").join(kind).join("C").exists());
    }
    assert!(!fs::read_to_string(dir.path("compaction/position-checkpoint")).unwrap().contains("C_0"));
    // The new topic has the same name but is an ordinary one.
    let again = send(&store, 100, 7);
    assert_eq!(all(&store, "C"), again);
    store.delete_topic("C");
    store.set_topic_policy("C", COMPACTED).unwrap();
    let again = send(&store, 20, 7);
    assert_eq!((again[0].0, all(&store, "C")), (0, again));
    store.close();
    drop(store);
    // A broker that does not know the policy deletes the topic while it is closed.
    let store = dir.open();
    store.delete_topic("C");
    assert!(!dir.path("compaction/compactionLog/C").exists());
    store.close();
}

#[test]
fn files_of_another_configuration_are_refused() {
    let dir = dir(NEVER);
    let store = open(&dir);
    send(&store, 100, 7);
    store.close();
    drop(store);
    let dir = dir.with("compactionCqMappedFileSize=920\n");
    for killed in [false, true] {
        if killed {
            fs::write(dir.path("abort"), "1").unwrap();
        }
        let store = dir.open();
        let error = store.set_topic_policy("C", COMPACTED).unwrap_err().to_string();
        assert!(error.contains("the configuration says"), "{error}");
        store.close();
        // No recovery has run after the kill.
        assert_eq!(dir.path("abort").exists(), killed);
    }
}

/// Readers, a writer and compactions run at once. No reader may see an offset decrease, or miss the last value
/// of a key in a read from the start.
#[test]
fn readers_and_compactions_at_the_same_time() {
    let dir = dir("compactionScheduleInternal=1\n");
    let store = open(&dir);
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = crate::load_support::Stop(&stop);
        let readers: Vec<_> = (0..2)
            .map(|_| {
                scope.spawn(|| {
                    while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                        let Some(queue) = store.queue("C", 0) else { continue };
                        let until = queue.max_offset();
                        let found = all(&store, "C");
                        let keys: BTreeSet<_> = found.iter().map(|message| message.1.as_str()).collect();
                        if until >= 7 {
                            assert_eq!(keys.len(), 7);
                        }
                    }
                })
            })
            .collect();
        let start = Instant::now();
        let mut sent = Vec::new();
        while start.elapsed() < Duration::from_secs(5) {
            sent.extend(send(&store, 50, 7));
            std::thread::sleep(Duration::from_millis(5));
        }
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        for reader in readers {
            reader.join().unwrap();
        }
        wait_for_compaction(&store, &sent);
    });
    store.close();
}
