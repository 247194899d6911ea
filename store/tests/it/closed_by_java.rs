//! A store that a Java broker closed although its queues lack entries. FerroMQ left no fingerprint in it that
//! would reveal this.

use std::fs;

use store::Store;
use store::record::{RecordView, properties};

use crate::faults_support::{Dir, Message, message, messages, zero};

/// Creates a store as a Java broker closes it, and returns its messages.
fn closed() -> (Dir, Vec<Message>) {
    let dir = Dir::golden("basic");
    let whole = dir.copy();
    let store = whole.open();
    let known = messages(&store);
    store.close();
    assert!(known.len() > 500, "{}", known.len());
    (dir, known)
}

/// Damages a copy. All messages must be there, and new messages must get new offsets.
fn loses_nothing(name: &str, (dir, known): &(Dir, Vec<Message>), fault: impl Fn(&Dir)) {
    let dir = dir.copy();
    fault(&dir);
    for life in 0..2 {
        let store = dir.open();
        let found = messages(&store);
        let missing: Vec<_> = known.iter().filter(|message| !found.contains(message)).take(3).collect();
        assert!(missing.is_empty() && found.len() == known.len(), "{name}, life {life}: {missing:?} are missing");
        assert!(store.queues_of("TopicGone").is_empty(), "{name}: a deleted topic is back");
        for queue in store.topics().iter().flat_map(|topic| store.queues_of(topic)) {
            let last = known.iter().rfind(|message| (&*message.topic, message.id) == (queue.topic(), queue.id()));
            let next = queue.next_offset().load(std::sync::atomic::Ordering::Relaxed);
            assert!(last.is_none_or(|last| next > last.offset), "{name}: {queue:?} gives {next} after {last:?}");
        }
        store.close();
    }
}

#[test]
fn a_lost_queue_is_rebuilt() {
    let store = closed();
    loses_nothing("nothing", &store, |_| {});
    for lost in ["Topic1/0", "Topic16/3", "Topic16/15", "TopicOrder/2", "Topic8", "TopicAuto"] {
        loses_nothing(lost, &store, |dir| fs::remove_dir_all(dir.path("consumequeue").join(lost)).unwrap());
    }
    loses_nothing("batch", &store, |dir| fs::remove_dir_all(dir.path("batchconsumequeue/TopicBatchCQ/1")).unwrap());
}

#[test]
fn a_short_queue_is_completed() {
    let store = closed();
    let files = |dir: &Dir| {
        let files = fs::read_dir(dir.path("consumequeue/Topic1/0")).unwrap();
        let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        files.sort();
        assert!(files.len() > 1);
        files
    };
    loses_nothing("the last file", &store, |dir| fs::remove_file(files(dir).last().unwrap()).unwrap());
    loses_nothing("the first file", &store, |dir| fs::remove_file(&files(dir)[0]).unwrap());
    for unit in [0, 1, 50, 99] {
        loses_nothing(&format!("from {unit} on"), &store, |dir| {
            let files = files(dir);
            zero(&files[files.len() - 2], unit * 20);
            fs::remove_file(files.last().unwrap()).unwrap();
        });
    }
}

#[test]
fn a_slave_does_not_bring_deleted_topics_back() {
    let dir = Dir::golden("basic").with("\nbrokerRole=SLAVE\n");
    let store = dir.open();
    assert!(store.queues_of("TopicGone").is_empty() && !messages(&store).is_empty());
    store.close();
}

/// Returns the bodies in a light queue, and its next offset.
fn light_queue(store: &Store, name: &str) -> (Vec<String>, i64) {
    let queue = store.queue(&format!("%LMQ%{name}"), 0).unwrap_or_else(|| panic!("{name} is missing"));
    let body = |offset| {
        let record = store.record_at(queue.entry(offset).unwrap().unit.phys as u64).unwrap();
        String::from_utf8(RecordView::parse(&record).unwrap().body().to_vec()).unwrap()
    };
    ((queue.min_offset()..queue.max_offset()).map(body).collect(), queue.max_offset())
}

fn bodies(name: &str, offsets: std::ops::Range<i64>) -> (Vec<String>, i64) {
    (offsets.clone().map(|offset| format!("{name}-{offset}")).collect(), offsets.end)
}

/// Returns the store whose light queues are in RocksDB, with the database in the given directory.
fn with_light_queues_in(directory: &str) -> Dir {
    let dir = Dir::golden("rocksdb_lmq");
    fs::create_dir_all(dir.path(directory)).unwrap();
    let files: Vec<_> = fs::read_dir(dir.path("consumequeue")).unwrap().map(Result::unwrap).collect();
    for file in files.iter().filter(|file| file.path().is_file()) {
        fs::rename(file.path(), dir.path(directory).join(file.file_name())).unwrap();
    }
    dir
}

#[test]
fn light_queues_in_rocksdb_are_rebuilt() {
    for (directory, crashed) in [("consumequeue", false), ("consumequeue", true), ("consumequeue_rocksdb", false)] {
        let dir = with_light_queues_in(directory);
        if crashed {
            fs::write(dir.path("abort"), "4711").unwrap();
        }
        let store = dir.open();
        let killed = dir.copy();
        store.close();
        for dir in [dir, killed] {
            let store = dir.open();
            assert_eq!(light_queue(&store, "early"), bodies("early", 0..7));
            assert_eq!(light_queue(&store, "long"), bodies("long", 0..201));
            assert_eq!(light_queue(&store, "again"), bodies("again", 0..3));
            store.close();
        }
    }
}

#[test]
fn an_expired_light_queue_in_rocksdb_keeps_its_next_offset() {
    for directory in ["consumequeue", "consumequeue_rocksdb"] {
        let dir = with_light_queues_in(directory);
        fs::remove_file(dir.log_file(0)).unwrap();
        for _ in 0..2 {
            let store = dir.open();
            assert_eq!(light_queue(&store, "early"), bodies("early", 7..7));
            let long = light_queue(&store, "long");
            assert!((1..201).contains(&long.0.len()));
            assert_eq!(long, bodies("long", 201 - long.0.len() as i64..201));
            store.close();
        }
    }
}

/// After a rollback, Java runs for a minute before it changes FerroMQ's checkpoint.
#[test]
fn queues_in_rocksdb_are_found_before_the_first_checkpoint_of_java() {
    let (dir, before_rollback) = (Dir::golden("rocksdb_lmq"), Dir::golden("rocksdb_lmq"));
    before_rollback.open().close();
    fs::copy(before_rollback.path("checkpoint"), dir.path("checkpoint")).unwrap();
    fs::write(dir.path("abort"), "4711").unwrap();
    fs::remove_file(dir.log_file(0)).unwrap();
    assert!(store::check::was_last_used_by_java(&dir.root()));
    let store = dir.open();
    assert_eq!(light_queue(&store, "early"), bodies("early", 7..7));
    assert!(!store::check::was_last_used_by_java(&dir.root()));
    store.close();
}

/// A crash of an earlier release can leave `abort` empty. RocketMQ 4 does the same, so recovery reads RocksDB again.
#[test]
fn an_empty_abort_file_beside_the_stale_rocksdb_keeps_newer_messages_and_offsets() {
    let dir = Dir::golden("rocksdb_lmq");
    fs::remove_file(dir.log_file(0)).unwrap();
    let (store, mut named) = (dir.open(), Vec::new());
    properties::push(&mut named, "INNER_MULTI_DISPATCH", b"%LMQ%early");
    store.append(&store.queue_or_create("T", 0), &message(&named, b"early-7")).unwrap();
    store.dispatch();
    let long = light_queue(&store, "long");
    store.close();
    fs::write(dir.path("abort"), "").unwrap();
    assert!(store::check::was_last_used_by_java(&dir.root()));
    let store = dir.open();
    assert_eq!(light_queue(&store, "early"), bodies("early", 7..8));
    assert_eq!(light_queue(&store, "long"), long);
    store.close();
}

#[test]
fn the_stale_rocksdb_does_not_bring_back_a_deleted_light_queue() {
    let dir = Dir::golden("rocksdb_lmq");
    fs::remove_file(dir.log_file(0)).unwrap();
    let store = dir.open();
    store.delete_topic("%LMQ%early");
    store.close();
    let store = dir.open();
    assert!(store.queues_of("%LMQ%early").is_empty());
    store.close();
}

#[test]
fn unreadable_offsets_in_rocksdb_stop_startup_until_the_database_is_removed() {
    let dir = Dir::golden("rocksdb_lmq");
    fs::remove_file(dir.log_file(0)).unwrap();
    fs::write(dir.path("consumequeue/000010.sst"), "corrupt").unwrap();
    fs::write(dir.path("consumequeue/000011.sst"), "corrupt").unwrap();
    let error = dir.try_open().err().unwrap().to_string();
    assert!(error.contains("cannot read the queue offsets in RocksDB"), "{error}");
    fs::rename(dir.path("consumequeue"), dir.path("moved")).unwrap();
    let store = dir.open();
    assert_eq!(light_queue(&store, "again"), bodies("again", 0..3));
    store.close();
}
