//! Topics and queue ids that are not valid as names of directories: appends refuse them, and recovery skips
//! their records.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use config::{Live, MessageStoreConfig};
use store::commitlog::{AppendLimits, CommitLog, DiskSpace, NextOffset};
use store::record::properties;
use store::{AppendError, Store, StoreOptions, TopicPolicy};

use crate::faults_support::message;

const LOG_FILE: usize = 65_536;

/// Returns pairs of a topic and a queue id of which one is invalid.
fn impossible() -> Vec<(String, i32)> {
    let names = ["", ".", "..", "/", "../../x", "../config/topics.json", "a/b", "T/0", "%LMQ%/../../x", "a\0b"];
    let mut all: Vec<_> = names.map(|name| (name.to_owned(), 0)).into();
    all.extend([("x".repeat(256), 0), ("T".to_owned(), -1), ("T".to_owned(), i32::MIN)]);
    all
}

fn open(root: &Path) -> Arc<Store> {
    let config = MessageStoreConfig {
        store_path_root_dir: root.to_str().unwrap().to_owned(),
        mapped_file_size_commit_log: LOG_FILE as i32,
        flush_disk_type: config::FlushDiskType::Async,
        mapped_file_size_consume_queue: 2000,
        max_hash_slot_num: 100,
        max_index_num: 400,
        enable_lmq: true,
        enable_multi_dispatch: true,
        enable_consume_queue_ext: true,
        ..MessageStoreConfig::default()
    };
    let store_host = "127.0.0.1:10911".parse().unwrap();
    let config = Arc::new(Live::new(config));
    Store::open(StoreOptions::new(config, store_host)).unwrap()
}

fn names_in(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn an_impossible_name_is_refused_and_touches_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("a/b/store");
    let store = open(&root);
    let config_dir = root.join("config");
    fs::create_dir_all(&config_dir).unwrap();
    fs::write(config_dir.join("topics.json"), "{}").unwrap();
    store.append(&store.queue_or_create("T", 0), &message(b"", b"before")).unwrap();
    store.dispatch();
    for (topic, id) in impossible() {
        let queue = store.queue_or_create(&topic, id);
        let refused = store.append(&queue, &message(b"", b"x")).unwrap_err();
        assert!(matches!(refused, AppendError::Name { .. }) && refused.is_final(), "{topic:?} {id}: {refused}");
        assert!(store.queue(&topic, id).is_none(), "{topic:?}");
        if id == 0 {
            store.set_topic_policy(&topic, TopicPolicy { compaction: true, keep: None }).unwrap();
            assert_eq!(store.set_queue_kind(&topic, true).unwrap(), 0);
            store.delete_topic(&topic);
        }
    }
    // Of several light queues, the valid ones get their entries.
    let mut named = Vec::new();
    properties::push(&mut named, "INNER_MULTI_DISPATCH", b"%LMQ%/../../x,%LMQ%a|b$c,%LMQ%..");
    store.append(&store.queue_or_create("T", 0), &message(&named, b"light")).unwrap();
    store.dispatch();
    assert_eq!(store.queue("T", 0).unwrap().max_offset(), 2);
    assert_eq!(store.queue("%LMQ%a|b$c", 0).unwrap().max_offset(), 1);
    store.close();
    assert_eq!(names_in(&root.join("consumequeue")), ["%LMQ%..", "%LMQ%a|b$c", "T"]);
    assert_eq!((names_in(dir.path()), names_in(&dir.path().join("a/b"))), (vec!["a".into()], vec!["store".into()]));
    assert_eq!(names_in(&config_dir), ["topics.json"]);
}

/// Writes a log with records of invalid names between those of `T`; returns the number of records of `T`.
fn write_log(root: &Path) -> i64 {
    let log = CommitLog::load(root.join("commitlog"), LOG_FILE).unwrap();
    let store_host = "127.0.0.1:10911".parse().unwrap();
    let limits =
        AppendLimits { max_body: 1 << 20, long_topics: true, crc_property: false, hidden_checksum: false, store_host };
    let next = AtomicI64::new(0);
    let put = |topic: &str, queue_id, next: &AtomicI64, names: &str| {
        let mut bytes = Vec::new();
        properties::push(&mut bytes, "INNER_MULTI_DISPATCH", names.as_bytes());
        properties::push(&mut bytes, "INNER_MULTI_QUEUE_OFFSET", b"0,-7");
        bytes.extend(b"no value\x01\x02\x02\x01\x01");
        log.append(
            DiskSpace::BelowWarningLevel,
            NextOffset { topic, queue_id, next },
            &message(&bytes, b"body"),
            &limits,
        )
        .unwrap();
    };
    for (topic, id) in impossible() {
        put("T", 0, &next, "%LMQ%/../../x,%LMQ%a");
        put(&topic, id, &AtomicI64::new(0), "%LMQ%/../../x");
        put("No offset", 0, &AtomicI64::new((1 << 62) - 1), "");
    }
    put("T", 0, &next, "");
    next.into_inner()
}

#[test]
fn a_log_with_impossible_names_opens() {
    for killed in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("a/b/store");
        let count = write_log(&root);
        for life in 0..3 {
            if killed {
                fs::write(root.join("abort"), "").unwrap();
            }
            let store = open(&root);
            let queue = store.queue("T", 0).unwrap();
            assert_eq!((queue.min_offset(), queue.max_offset()), (0, count + life), "killed: {killed}");
            let sent = store.append(&queue, &message(b"", b"more")).unwrap();
            store.dispatch();
            assert_eq!((sent.queue_offset, queue.max_offset()), (count + life, count + life + 1));
            store.close();
        }
        assert_eq!(names_in(&root.join("consumequeue")), ["T"]);
        assert_eq!((names_in(dir.path()), names_in(&dir.path().join("a/b"))), (vec!["a".into()], vec!["store".into()]));
    }
}

#[test]
fn a_file_in_the_place_of_a_topic_is_moved_aside() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for place in ["consumequeue/T", "consumequeue/U"] {
        fs::write(dir.path().join(place), "a note").unwrap();
    }
    for topic in ["T", "U"] {
        store.append(&store.queue_or_create(topic, 0), &message(b"", b"x")).unwrap();
        store.dispatch();
        assert_eq!(store.queue(topic, 0).unwrap().max_offset(), 1);
    }
    store.close();
    assert_eq!(fs::read(dir.path().join("consumequeue/T.aside1")).unwrap(), b"a note");
    let store = open(dir.path());
    assert_eq!(store.queue("T", 0).unwrap().max_offset(), 1);
}

/// A symbolic link makes the store assume a case-insensitive file system.
#[test]
fn a_name_that_would_share_a_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let queues = dir.path().join("consumequeue");
    fs::create_dir_all(queues.join("empty")).unwrap();
    std::os::unix::fs::symlink(&queues, dir.path().join("CONSUMEQUEUE")).unwrap();
    for restarts in 0..2 {
        let store = open(dir.path());
        let append = |topic: &str, light: &str| {
            let mut named = Vec::new();
            properties::push(&mut named, "INNER_MULTI_DISPATCH", light.as_bytes());
            store.append(&store.queue_or_create(topic, 0), &message(&named, b"body"))
        };
        assert_eq!(append("Orders", "%LMQ%Äb").unwrap().queue_offset, restarts);
        for (topic, light) in [("orders", ""), ("Orders", "%LMQ%äB"), ("Orders", "%LMQ%new,%LMQ%NEW")] {
            assert!(matches!(append(topic, light), Err(AppendError::Name { .. })), "{topic} {light}");
        }
        store.delete_topic("ORDERS");
        store.close();
        assert_eq!(names_in(&queues), ["%LMQ%Äb", "Orders"]);
    }
}
