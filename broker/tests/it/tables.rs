//! The tables in `config/`: limits for requests that change them, and the content on disk when a request is
//! answered.

use std::fs;

use broker::tables::saved_table::SavedTable;
use remoting::body::topic::TopicConfigTable;
use remoting::{Command, RequestCode};

use crate::common::{TestBroker, TestClient, message, setup};

/// Many producers send the first messages of a new topic at once. At the first answer the file must contain the
/// topic, because a crash may follow.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_topic_is_on_disk_when_its_first_message_is_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let running = broker::start(setup(dir.path(), |_| {})).await.unwrap();
    let file = dir.path().join("config/topics.json");
    let mut peers = Vec::new();
    for _ in 0..6 {
        peers.push(TestClient::connect(running.addr()).await);
    }
    for round in 0..25 {
        let name = format!("New{round}");
        let sends: Vec<_> = peers
            .into_iter()
            .map(|peer| {
                let (name, file) = (name.clone(), file.clone());
                tokio::spawn(async move {
                    let answer = peer.call(message(&name, 0, "", "first")).await;
                    assert_eq!(answer.code, 0, "{:?}", answer.remark);
                    let left = SavedTable::new(file).load::<TopicConfigTable>().unwrap().unwrap_or_default();
                    assert!(left.topic_config_table.contains_key(&name), "{name} would be unknown after a crash");
                    peer
                })
            })
            .collect();
        peers = Vec::new();
        for send in sends {
            peers.push(send.await.unwrap());
        }
    }
    running.stop().await;
}

/// Numbers in requests must not determine the size of an allocation.
#[tokio::test(flavor = "multi_thread")]
async fn numbers_of_queues_have_a_limit() {
    let broker = TestBroker::start().await;
    let peer = broker.connect().await;
    let create = |code: RequestCode, read: i32, write: i32| {
        Command::request(code)
            .field("topic", "Q")
            .field("defaultTopic", "TBW102")
            .field("readQueueNums", read)
            .field("writeQueueNums", write)
            .field("perm", 6)
            .field("topicFilterType", "SINGLE_TAG")
            .field("topicSysFlag", 0)
            .field("order", false)
    };
    let group = |queues: i32| {
        let body = format!(r#"{{"groupName":"G","retryQueueNums":{queues}}}"#);
        Command::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(body.into_bytes())
    };
    for queues in [65_537, 2_000_000_000, i32::MAX] {
        for (read, write) in [(queues, 1), (1, queues)] {
            for code in [RequestCode::UPDATE_AND_CREATE_TOPIC, RequestCode::UPDATE_AND_CREATE_STATIC_TOPIC] {
                let answer = peer.call(create(code, read, write)).await;
                assert_eq!(answer.code, 29, "{queues}: {:?}", answer.remark);
            }
            let list = format!(
                r#"{{"topicConfigList":[{{"topicName":"Q","readQueueNums":{read},"writeQueueNums":{write}}}]}}"#
            );
            let answer =
                peer.call(Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST).body(list.into_bytes())).await;
            assert_eq!(answer.code, 29, "{queues}: {:?}", answer.remark);
        }
        let mapping = format!(r#"{{"topic":"Q","bname":"bk1","totalQueues":{queues}}}"#);
        let answer =
            peer.call(create(RequestCode::UPDATE_AND_CREATE_STATIC_TOPIC, 1, 1).body(mapping.into_bytes())).await;
        assert_eq!(answer.code, 29, "{queues}: {:?}", answer.remark);
        assert_eq!(peer.call(group(queues)).await.code, 29);
    }
    // This is the maximum number of queues, with a message in the first and in the last one.
    assert_eq!(peer.call(create(RequestCode::UPDATE_AND_CREATE_TOPIC, 65_536, 65_536)).await.code, 0);
    for queue in [0, 1023, 1024, 65_535] {
        peer.send("Q", queue, "", "x").await;
        peer.send("Q", queue, "", "x").await;
        assert_eq!(peer.max_offset("Q", queue).await, 2);
    }
    assert_eq!(peer.call(group(65_536)).await.code, 0);
    broker.stop().await;
}

/// A value with a line feed could set any key at the next start, and a path could point anywhere.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_the_configuration_sets_no_path_and_no_second_key() {
    let dir = tempfile::tempdir().unwrap();
    let conf = dir.path().join("broker.conf");
    fs::write(&conf, "brokerName=bk1\n").unwrap();
    let running = broker::start(setup(dir.path(), |setup| setup.file = Some(conf.clone()))).await.unwrap();
    let peer = TestClient::connect(running.addr()).await;
    let update = async |body: &str| {
        peer.call(Command::request(RequestCode::UPDATE_BROKER_CONFIG).body(body.as_bytes().to_vec())).await.code
    };
    for key in ["storePathRootDir", "storePathCommitLog", "readOnlyCommitLogStorePaths", "storePathOfSomeLaterVersion"]
    {
        assert_eq!(update(&format!("{key}=/tmp/x")).await, 16, "{key}");
    }
    for value in ["a\\nstorePathRootDir=/tmp/x", "a\\u000DstorePathRootDir=/tmp/x", "a\\u0000"] {
        assert_eq!(update(&format!("messageDelayLevel={value}")).await, 1, "{value}");
    }
    assert_eq!(fs::read_to_string(&conf).unwrap(), "brokerName=bk1\n");
    assert_eq!(update("regionId=a\\\\nstorePathRootDir=/tmp/x\\\\").await, 0);
    let (again, _) = config::BrokerSetup::read(Some(&conf)).unwrap();
    assert_eq!(again.broker.region_id, r"a\nstorePathRootDir=/tmp/x\");
    assert_ne!(again.store.store_path_root_dir, "/tmp/x");
    running.stop().await;
}
