//! `mqbroker` as a process that runs out of file descriptors.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;

use remoting::{Command, RequestCode};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tempfile::TempDir;
use test_support::{LIMIT, Process, eventually, until};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::common::{TestClient, message, number, pull, records};

const MAX_FILES: u64 = 256;
const FLUSH_TYPES: [&str; 2] = ["ASYNC_FLUSH", "SYNC_FLUSH"];
/// Small files and short intervals, so that every part of the store opens files all the time.
const SETTINGS: &str = "listenPort=0
bindAddress=127.0.0.1
brokerIP1=127.0.0.1
brokerIP2=127.0.0.1
mappedFileSizeCommitLog=102400
mappedFileSizeConsumeQueue=2000
maxHashSlotNum=100
maxIndexNum=100
flushIntervalCommitLog=10
flushCommitLogThoroughInterval=10
flushIntervalConsumeQueue=10
flushConsumeQueueThoroughInterval=10
timerFlushIntervalMs=10
osPageCacheBusyTimeOutMills=30000
cleanFileForciblyEnable=false";

struct Broker {
    process: Process,
    addr: SocketAddr,
    /// Stays connected, so it would notice a restart inside the process.
    client: TestClient,
    dir: TempDir,
    /// Queue offset and key of each message that the topic `T` has accepted.
    accepted: Vec<(i64, String)>,
}

impl Broker {
    async fn new(settings: &str) -> Broker {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("store");
        let text = format!("{SETTINGS}\n{settings}\nstorePathRootDir={}\n", root.display());
        std::fs::write(dir.path().join("broker.conf"), text).unwrap();
        let broker = Broker::start(dir, Vec::new()).await;
        broker.client.create_topic("T", 1).await;
        broker
    }

    async fn start(dir: TempDir, accepted: Vec<(i64, String)>) -> Broker {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &format!("ulimit -n {MAX_FILES} && exec \"$0\" -c broker.conf 2>>log")]);
        shell.arg(env!("CARGO_BIN_EXE_mqbroker")).current_dir(dir.path()).stdout(Stdio::piped());
        shell.env("HOME", dir.path()).env("FERROMQ_LOG", "warn");
        shell.env_remove("NAMESRV_ADDR").env_remove("ROCKETMQ_HOME").env_remove("FERROMQ_LOG_FILE");
        let mut process = Process(shell.spawn().unwrap());
        let mut lines = BufReader::new(process.0.stdout.as_mut().unwrap()).lines().map_while(Result::ok);
        let boot = lines.find(|line| line.contains("boot success")).expect("the broker starts");
        let addr = boot.split([' ', ']']).find_map(|word| word.parse().ok()).unwrap();
        Broker { process, addr, client: TestClient::connect(addr).await, dir, accepted }
    }

    fn limit_files(&self, files: u64) {
        let limit = Rlimit { current: Some(files), maximum: Some(MAX_FILES) };
        prlimit(Some(Pid::from_child(&self.process.0)), Resource::Nofile, limit).unwrap();
    }

    fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.dir.path().join(file)).unwrap_or_default()).into_owned()
    }

    /// Sends 2 KB and returns the response code. With FLUSH_DISK_TIMEOUT (10) the message is stored, too.
    async fn send(&mut self) -> i32 {
        let key = format!("key{}", self.accepted.len());
        let response = self.client.call(message("T", 0, &format!("KEYS={key};"), &format!("{key:2000}"))).await;
        if matches!(response.code, 0 | 10) {
            self.accepted.push((number(&response, "queueOffset"), key));
        }
        response.code
    }

    async fn assert_has_all_messages(&mut self) {
        self.client.wait_for_offset("T", 0, self.accepted.last().unwrap().0 + 1).await;
        for (offset, key) in &self.accepted {
            // A pull that finds no descriptor for an unmapped queue file is repeated at the same offset.
            let mut stored = Vec::new();
            eventually(async || {
                let response = self.client.call(pull("G", "T", 0, *offset, "*")).await;
                stored = records(&response.body);
                assert!(!stored.is_empty() || number(&response, "nextBeginOffset") == *offset, "{response:?}");
                !stored.is_empty()
            })
            .await;
            assert_eq!(stored[0].body.trim_end(), key);
            let query = Command::request(RequestCode::QUERY_MESSAGE).field("topic", "T").field("key", key);
            let query = query.field("maxNum", 1).field("beginTimestamp", 0).field("endTimestamp", i64::MAX);
            eventually(async || self.client.call(query.clone()).await.code == 0).await;
        }
    }

    /// Ends the process with a signal and starts another one on its store.
    async fn restart(mut self, signal: &str) -> Broker {
        self.process.signal(signal);
        let is_clean = self.process.end().success() && !self.dir.path().join("store/abort").exists();
        assert_eq!(is_clean, signal == "TERM", "{}", self.read("log"));
        Broker::start(self.dir, self.accepted).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_leave_descriptors_to_the_store() {
    for flush in FLUSH_TYPES {
        let mut broker = Broker::new(&format!("flushDiskType={flush}\nsyncFlushTimeout=30000")).await;
        let mut idle = Vec::new();
        // The main port, the VIP channel and the port for replicas.
        for port in [broker.addr.port(), broker.addr.port() - 2, broker.addr.port() + 1] {
            for _ in 0..if idle.is_empty() { MAX_FILES } else { 40 } {
                idle.push(TcpStream::connect((broker.addr.ip(), port)).await.unwrap());
            }
            let closed = tokio::time::timeout(LIMIT, idle.last_mut().unwrap().read(&mut [0])).await;
            assert_eq!(closed.unwrap().unwrap(), 0, "{port}");
        }
        for _ in 0..150 {
            assert_eq!(broker.send().await, 0, "{flush}: {}", broker.read("log"));
        }
        broker.assert_has_all_messages().await;
        let log = broker.read("log");
        assert!(log.contains("connection rejected: too many open files") && !log.contains("ERROR"), "{log}");
        drop(idle);
        let client = remoting::client::Client::new(None);
        let addr = broker.addr.to_string();
        eventually(async || client.call(&addr, pull("G", "T", 0, 0, "*"), LIMIT).await.is_ok()).await;
        broker.restart("KILL").await.assert_has_all_messages().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_without_any_descriptor_needs_no_restart_and_loses_nothing() {
    for (flush, signal) in FLUSH_TYPES.into_iter().flat_map(|flush| [(flush, "TERM"), (flush, "KILL")]) {
        let mut broker = Broker::new(&format!("flushDiskType={flush}\nsyncFlushTimeout=100")).await;
        // The second file of the commit log is created ahead, and its name is not synced before it is used.
        for _ in 0..30 {
            assert!(matches!(broker.send().await, 0 | 10));
        }
        let second = broker.dir.path().join("store/commitlog/00000000000000102400");
        until(|| second.exists()).await;
        broker.limit_files(0);
        broker.client.create_topic("Unsaved", 1).await;
        let timed = broker.client.call(message("Unsaved", 0, "TIMER_DELAY_MS=1000;", "timed")).await;
        assert!(matches!(timed.code, 0 | 10), "{timed:?}");
        let mut last = 0;
        for _ in 0..25 {
            last = broker.send().await;
        }
        assert_eq!(last, if flush == "SYNC_FLUSH" { 10 } else { 0 }, "what is not durable is not confirmed");
        if flush == "ASYNC_FLUSH" {
            // A third file cannot be created.
            eventually(async || broker.send().await == 1).await;
        }
        until(|| broker.read("log").contains("the flush is delayed")).await;

        broker.limit_files(MAX_FILES);
        broker.assert_has_all_messages().await;
        eventually(async || broker.send().await == 0).await;
        broker.client.wait_for_offset("Unsaved", 0, 1).await;
        until(|| broker.read("store/config/topics.json").contains("Unsaved")).await;
        assert!(!broker.read("store/abort").contains("sync-failed"), "{}", broker.read("log"));
        broker.restart(signal).await.assert_has_all_messages().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn only_the_disk_limits_the_number_of_log_and_index_files() {
    let mut broker = Broker::new("mappedFileSizeCommitLog=4096\nmaxIndexNum=3\nmaxHashSlotNum=4").await;
    let files = 3 * MAX_FILES as usize;
    for _ in 0..files {
        assert_eq!(broker.send().await, 0, "{}", broker.read("log"));
    }
    broker.assert_has_all_messages().await;
    let count = |broker: &Broker, dir: &str| broker.dir.path().join("store").join(dir).read_dir().unwrap().count();
    assert!(count(&broker, "commitlog") >= files && count(&broker, "index") >= files / 2);
    broker = broker.restart("KILL").await;
    broker.assert_has_all_messages().await;
    // Recovery reads every file.
    std::fs::remove_dir_all(broker.dir.path().join("store/consumequeue")).unwrap();
    broker = broker.restart("KILL").await;
    broker.assert_has_all_messages().await;
    assert!(!broker.read("log").contains("open files ("), "{}", broker.read("log"));
}
