use std::sync::Barrier;

use parking_lot::Mutex;

use super::*;

fn table(dir: &Path, config: BrokerConfig) -> TopicTable {
    TopicTable::load(dir, Arc::new(Live::new(config)), &MessageStoreConfig::default()).unwrap()
}

#[test]
fn a_topic_that_the_state_log_has_rejected_takes_no_message_until_it_is_logged() {
    let dir = tempfile::tempdir().unwrap();
    let topics = table(dir.path(), BrokerConfig::default());
    let results = Mutex::new([Err(AppendError::Busy), Err(AppendError::Busy), Ok(())].into_iter());
    topics.set_write_ahead(move || results.lock().next().expect("nothing is left to append"));
    topics.create_all_for_send_back(vec![TopicConfig::new("T", 1, PERM_WRITE)]);
    assert_eq!([(); 3].map(|()| topics.check_logged().is_ok()), [false, true, true]);
}

#[test]
fn the_sorted_list_follows_each_kind_of_change() {
    let dir = tempfile::tempdir().unwrap();
    let topics = table(dir.path(), BrokerConfig::default());
    let config = |name: &str, queues| TopicConfig::new(name, queues, PERM_WRITE);
    let listed = || Vec::from_iter(topics.with_prefix("a").iter().map(|topic| topic.config.clone()));
    topics.update(vec![config("a3", 1), config("a1", 1), config("a4", 1)]).unwrap();
    assert_eq!(listed(), [config("a1", 1), config("a3", 1), config("a4", 1)]);
    topics.update(vec![config("a2", 1), config("a3", 2)]).unwrap();
    topics.delete("a1");
    assert_eq!(listed(), [config("a2", 1), config("a3", 2), config("a4", 1)]);
    assert_eq!(topics.snapshot().len(), topics.len());
    topics.take_over([("a".to_owned(), config("a", 1))].into(), DataVersion::default());
    assert_eq!(listed(), [config("a", 1)]);
}

/// The topics that a new Java broker with traces registers.
#[test]
fn the_topics_of_a_fresh_broker() {
    let dir = tempfile::tempdir().unwrap();
    let config = BrokerConfig { broker_name: "broker-a".into(), trace_topic_enable: true, ..Default::default() };
    let topics = table(dir.path(), config);
    let found: Vec<_> = topics
        .snapshot()
        .iter()
        .map(|topic| {
            assert_eq!(topic.read_queue_nums, topic.write_queue_nums);
            assert!(topics.system.contains(&topic.topic_name), "{}", topic.topic_name);
            (topic.topic_name.clone(), topic.perm, topic.write_queue_nums)
        })
        .collect();
    let expected = [
        ("BenchmarkTest", 6, 1024),
        ("DefaultCluster", 7, 16),
        ("DefaultCluster_REPLY_TOPIC", 6, 1),
        ("OFFSET_MOVED_EVENT", 6, 1),
        ("RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC", 6, 1),
        ("RMQ_SYS_ROCKSDB_TRANS_OP_HALF_TOPIC", 6, 1),
        ("RMQ_SYS_TRACE_TOPIC", 6, 1),
        ("RMQ_SYS_TRANS_HALF_TOPIC", 6, 1),
        ("RMQ_SYS_TRANS_OP_HALF_TOPIC", 6, 1),
        ("SCHEDULE_TOPIC_XXXX", 6, 18),
        ("SELF_TEST_TOPIC", 6, 1),
        ("TBW102", 7, 8),
        ("broker-a", 7, 1),
        ("rmq_sys_REVIVE_LOG_DefaultCluster", 6, 8),
        ("rmq_sys_SYNC_BROKER_MEMBER_broker-a", 1, 1),
        ("rmq_sys_wheel_timer", 6, 1),
    ];
    assert_eq!(found, expected.map(|(name, perm, queues)| (name.to_owned(), perm, queues)));
    assert_eq!(topics.data_version().counter, 0);
}

#[test]
fn inheritance() {
    let dir = tempfile::tempdir().unwrap();
    let topics = table(dir.path(), BrokerConfig::default());
    let make = |name: &str, default: &str, queues: i32| topics.create_for_send(name, default, queues, 0, &"peer");
    let few = make("Few", "TBW102", 4).unwrap();
    assert_eq!((few.perm, few.read_queue_nums, few.write_queue_nums), (6, 4, 4));
    assert_eq!(make("Many", "TBW102", 99).unwrap().write_queue_nums, 8);
    assert_eq!(make("Negative", "TBW102", -1).unwrap().write_queue_nums, 0);
    assert_eq!(make("X", "Nope", 4).unwrap_err(), CreateError::NoDefault("Nope".into()));
    assert!(matches!(make("X", "Few", 4), Err(CreateError::NotInheritable { .. })));
    assert!(!topics.contains("X"));
    // The file was written with each topic, so a crash now loses none of them.
    assert!(table(dir.path(), BrokerConfig::default()).contains("Negative"));
}

#[test]
fn nothing_is_made_from_a_left_over_default_topic() {
    let dir = tempfile::tempdir().unwrap();
    table(dir.path(), BrokerConfig::default()).create_for_send("T", "TBW102", 4, 0, &"peer").unwrap();
    let config = BrokerConfig { auto_create_topic_enable: false, ..BrokerConfig::default() };
    let topics = table(dir.path(), config);
    assert!(topics.contains("TBW102") && topics.create_for_send("T2", "TBW102", 4, 0, &"peer").is_err());
}

#[test]
fn changes_keep_counters_and_are_told() {
    let dir = tempfile::tempdir().unwrap();
    let topics = table(dir.path(), BrokerConfig::default());
    let told = Arc::new(Mutex::new(Vec::new()));
    let sink = told.clone();
    topics.set_listener(Box::new(move |changed| {
        sink.lock().extend(changed.iter().map(|topic| topic.topic_name.clone()));
    }));
    let first = topics.create_for_send("T", "TBW102", 1, 0, &"peer").unwrap();
    first.stats.put.add([5, 0, 1]);
    let changed = topics.update(vec![TopicConfig::new("T", 9, 6)]).unwrap();
    assert_eq!((changed[0].write_queue_nums, changed[0].stats.put.sum(0)), (9, 5));
    topics.create_for_send_back("%RETRY%G", 1, 6, true, 0);
    topics.create_for_send_back("%RETRY%G", 1, 6, true, 0);
    topics.mark_ordered(["T", "Unknown"]);
    assert!(topics.is_ordered("T") && topics.is_ordered("%RETRY%G"));
    assert_eq!(*told.lock(), ["T", "%RETRY%G"]);
    let version = topics.data_version().counter;
    assert!(topics.delete("T") && !topics.delete("T"));
    assert_eq!(topics.data_version().counter, version + 1);
}

#[test]
fn a_slave_takes_over_its_masters_topics() {
    let (of_master, of_slave) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let master = table(of_master.path(), BrokerConfig::default());
    // One change more than in the slave's table, because both may be of the same millisecond.
    master
        .update([("T", 8), ("T", 9), ("Same", 1)].map(|(name, queues)| TopicConfig::new(name, queues, 6)).into())
        .unwrap();
    let slave = table(of_slave.path(), BrokerConfig::default());
    slave.update(vec![TopicConfig::new("T", 1, 6), TopicConfig::new("Gone", 1, 6)]).unwrap();
    slave.get("T").unwrap().stats.put.add([5, 0, 1]);
    let told = Arc::new(Mutex::new(Vec::new()));
    let sink = told.clone();
    slave.set_settings_listener(Box::new(move |topic| sink.lock().push(topic.topic_name.clone())));
    let copy = || {
        let (topics, version) = master.snapshot_with_version();
        let topics = topics.iter().map(|topic| (topic.topic_name.clone(), topic.config.clone()));
        slave.take_over(topics.collect(), version);
    };
    copy();
    assert_eq!(*told.lock(), ["Same", "T"], "only what differs");
    assert_eq!((slave.get("T").unwrap().write_queue_nums, slave.get("T").unwrap().stats.put.sum(0)), (9, 5));
    assert!(!slave.contains("Gone") && slave.data_version() == master.data_version());
    let (changes, again) = (slave.generation(), table(of_slave.path(), BrokerConfig::default()));
    assert!(again.contains("Same") && !again.contains("Gone"), "saved");
    copy();
    assert_eq!(slave.generation(), changes, "the same version is the same table");
}

#[test]
fn a_refused_attribute_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let topics = table(dir.path(), BrokerConfig::default());
    let mut bad = TopicConfig::new("Bad", 1, 6);
    bad.attributes.insert("+nope".into(), "1".into());
    let version = topics.data_version();
    assert!(topics.update(vec![TopicConfig::new("Good", 1, 6), bad]).is_err());
    assert!(!topics.contains("Good") && topics.data_version() == version);
    assert_eq!(perm_text(PERM_READ | PERM_INHERIT), "R-X");
}

/// Threads find or create the same new topic at once, in four ways. A thread that has the topic acknowledges
/// its message, so the file must contain the topic by then.
#[test]
fn a_topic_that_another_thread_makes_is_in_the_file_when_it_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let topics = table(dir.path(), BrokerConfig::default());
    // Reads the files as a start after a crash would.
    let saved = |name: &str| {
        let file = SavedTable::new(dir.path().join("topics.json"));
        file.load::<TopicConfigTable>().unwrap().is_some_and(|found| found.topic_config_table.contains_key(name))
    };
    let find = |way: i32, name: &str| match way {
        0 => topics.create_for_send(name, "TBW102", 4, 0, &"peer").ok(),
        1 => Some(topics.create_for_send_back(name, 1, 6, false, 0)),
        2 => Some(topics.create_if_absent(TopicConfig::new(name, 4, 6))),
        _ => topics.get(name).map(|topic| topics.on_disk(topic)),
    };
    for round in 0..50 {
        let (name, start) = (format!("New{round}"), Barrier::new(8));
        std::thread::scope(|scope| {
            for thread in 0..8 {
                let (name, start, find) = (&name, &start, &find);
                scope.spawn(move || {
                    start.wait();
                    if find(thread % 4, name).is_some() {
                        assert!(saved(name), "way {} in round {round}", thread % 4);
                    }
                });
            }
        });
    }
}

/// The first send to such a topic allocated memory for two thousand million queues.
#[test]
fn a_file_with_too_many_queues_is_harmless() {
    let dir = tempfile::tempdir().unwrap();
    let text = r#"{"topicConfigTable":{"T":{"readQueueNums":2000000000,"writeQueueNums":"65537"}}}"#;
    std::fs::write(dir.path().join("topics.json"), text).unwrap();
    let topic = table(dir.path(), BrokerConfig::default()).get("T").unwrap();
    assert_eq!((topic.read_queue_nums, topic.write_queue_nums), (1 << 16, 1 << 16));
}

#[test]
fn clients_cannot_create_any_number_of_topics() {
    let dir = tempfile::tempdir().unwrap();
    let topics = TopicTable { most_created: 1000, ..table(dir.path(), BrokerConfig::default()) };
    let names = (0..1000).map(|at| TopicConfig::new(format!("T{at}"), 1, 6)).collect();
    topics.create_all_for_send_back(names);
    let create = |name: &str| topics.create_for_send(name, "TBW102", 4, 0, &"peer");
    assert!(matches!(create("T"), Err(CreateError::TooMany(_))) && create("T7").is_ok());
    topics.create_if_absent(TopicConfig::new("by-an-administrator", 1, 6));
    assert!(create("by-an-administrator").is_ok());
}
