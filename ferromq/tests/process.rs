//! Starts the real process and checks its banner, its two servers and its stop.

#[path = "process/check.rs"]
mod check;
#[path = "process/cluster.rs"]
mod cluster;
#[path = "process/init.rs"]
mod init;
#[path = "process/permissions.rs"]
mod permissions;
#[path = "process/platforms.rs"]
mod platforms;
#[path = "process/shadow.rs"]
mod shadow;
#[path = "process/time_zones.rs"]
mod time_zones;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{ChildStdout, Command, Output, Stdio};

use config::tables::ServerTables;
use test_support::{LIMIT, Process, free_port, wait_for};

/// The running program.
struct Ferromq {
    process: Process,
    banner: String,
}

impl Ferromq {
    /// Starts on free ports and waits for the banner.
    fn start(dir: &Path) -> Ferromq {
        Ferromq::run(ferromq(dir))
    }

    fn run(command: Command) -> Ferromq {
        let (running, mut lines) = Ferromq::run_unread(command);
        // The pipe stays open, so that the program can go on printing.
        std::thread::spawn(move || lines.read_to_string(&mut String::new()));
        running
    }

    /// Starts the program and reads the banner, but nothing after it.
    fn run_unread(mut command: Command) -> (Ferromq, BufReader<ChildStdout>) {
        let child = command
            .args(["--namesrv-port", "0", "--listen-port", "0", "--bind", "127.0.0.1"])
            .args(["--set", "mappedFileSizeCommitLog=1048576"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut running = Ferromq { process: Process(child), banner: String::new() };
        let mut lines = BufReader::new(running.process.0.stdout.take().unwrap());
        // The output ends early if the program has failed.
        while !running.banner.contains("Ctrl-C") {
            assert!(lines.read_line(&mut running.banner).unwrap() > 0, "no banner: {}", running.banner);
        }
        (running, lines)
    }

    /// Returns the text of the banner after `word`.
    fn says(&self, word: &str) -> &str {
        let line = self.banner.lines().find_map(|line| line.trim().strip_prefix(word)).unwrap();
        line.split_whitespace().next().unwrap()
    }

    /// Sends a signal and waits for the end.
    fn stop(mut self, signal: &str) -> Option<i32> {
        self.process.signal(signal);
        self.process.end().code()
    }
}

fn ferromq(dir: &Path) -> Command {
    isolated(env!("CARGO_BIN_EXE_ferromq"), dir)
}

/// Runs the program through another one, which gets its path after `arguments`.
fn ferromq_through(launcher: &str, arguments: &[&str], dir: &Path) -> Command {
    let mut command = isolated(launcher, dir);
    command.args(arguments).arg(env!("CARGO_BIN_EXE_ferromq"));
    command
}

fn isolated(program: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).env_remove("NAMESRV_ADDR").env_remove("FERROMQ_LOG").env_remove("ROCKETMQ_SERIALIZE_TYPE");
    command
}

fn output(arguments: &[&str]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    ferromq(dir.path()).args(arguments).output().unwrap()
}

/// Sends a request with a JSON header; returns the answer's frame without its length.
fn exchange(addr: &str, code: i32) -> Vec<u8> {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    ask(&mut stream, code, "{}", b"")
}

/// `fields` are the fields of the request as a JSON object.
fn ask(stream: &mut TcpStream, code: i32, fields: &str, body: &[u8]) -> Vec<u8> {
    let header = format!(
        r#"{{"code":{code},"extFields":{fields},"flag":0,"language":"JAVA","opaque":1,"serializeTypeCurrentRPC":"JSON",
        "version":505}}"#
    );
    let mut frame = u32::try_from(4 + header.len() + body.len()).unwrap().to_be_bytes().to_vec();
    frame.extend(u32::try_from(header.len()).unwrap().to_be_bytes());
    frame.extend(header.as_bytes());
    frame.extend(body);
    stream.write_all(&frame).unwrap();

    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut rest = vec![0; usize::try_from(u32::from_be_bytes(length)).unwrap()];
    stream.read_exact(&mut rest).unwrap();
    rest
}

/// Sends a request; returns the code and the body of a JSON answer.
fn call(addr: &str, code: i32) -> (i64, String) {
    let (header, body) = split(&exchange(addr, code));
    (header["code"].as_i64().unwrap(), body)
}

/// Sends a message to queue 0 of the topic `T`; returns its queue offset.
fn send(broker: &str) -> u64 {
    let message = r#"{"producerGroup":"PG","topic":"T","defaultTopic":"TBW102","defaultTopicQueueNums":"1","queueId":"0",
        "sysFlag":"0","bornTimestamp":"1","flag":"0","properties":"","reconsumeTimes":"0"}"#;
    let mut stream = TcpStream::connect(broker).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let response = split(&ask(&mut stream, SEND_MESSAGE, message, b"body")).0;
    response["extFields"]["queueOffset"].as_str().unwrap_or_else(|| panic!("{response}")).parse().unwrap()
}

/// Splits a frame with a JSON header.
fn split(frame: &[u8]) -> (serde_json::Value, String) {
    let header = usize::from(frame[1]) << 16 | usize::from(frame[2]) << 8 | usize::from(frame[3]);
    let (header, body) = frame[4..].split_at(header);
    (serde_json::from_slice(header).unwrap(), String::from_utf8_lossy(body).into_owned())
}

/// GET_BROKER_CLUSTER_INFO
const CLUSTER_INFO: i32 = 106;
/// GET_BROKER_CONFIG
const BROKER_CONFIG: i32 = 26;
const UPDATE_BROKER_CONFIG: i32 = 25;
const GET_DIAGNOSTICS: i32 = 900_001;
const SEND_MESSAGE: i32 = 10;
const UPDATE_NAMESRV_CONFIG: i32 = 318;
const GET_NAMESRV_CONFIG: i32 = 319;

#[test]
fn it_stops_cleanly_with_unread_output() {
    for signal in ["TERM", "INT", "HUP"] {
        let dir = tempfile::tempdir().unwrap();
        // If the tests run under `nohup`, the program would inherit an ignored SIGHUP.
        let mut command = ferromq_through("env", &["--default-signal=HUP"], dir.path());
        command.stderr(Stdio::piped());
        let (mut ferromq, output) = Ferromq::run_unread(command);
        drop((output, ferromq.process.0.stderr.take()));
        let abort = dir.path().join("ferromq-data/abort");
        assert!(abort.exists());
        assert_eq!(ferromq.stop(signal), Some(0), "{signal}");
        assert!(!abort.exists(), "a clean stop after {signal}");
    }
}

#[test]
fn unread_logs_do_not_block_requests() {
    let dir = tempfile::tempdir().unwrap();
    // The standard error takes no more bytes from the start.
    let (mut log, _unread) = std::os::unix::net::UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write_all(&[b'x'; 4096]).is_ok() {}
    log.set_nonblocking(false).unwrap();
    let mut command = ferromq(dir.path());
    command.env("FERROMQ_LOG", "info").stderr(std::os::fd::OwnedFd::from(log));
    let ferromq = Ferromq::run(command);
    let mut stream = TcpStream::connect(ferromq.says("broker")).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    // Each change is logged.
    for number in 0..30 {
        let change = format!("maxMessageSize={}\n", 1_000_000 + number);
        ask(&mut stream, UPDATE_BROKER_CONFIG, "{}", change.as_bytes());
    }
    assert_eq!(ferromq.stop("TERM"), Some(0));
}

#[test]
fn it_survives_its_terminal_under_nohup() {
    let dir = tempfile::tempdir().unwrap();
    let command = ferromq_through("sh", &["-c", "trap '' HUP; exec \"$0\" \"$@\""], dir.path());
    let ferromq = Ferromq::run(command);
    ferromq.process.signal("HUP");
    assert_eq!(call(ferromq.says("broker"), BROKER_CONFIG).0, 0);
    assert_eq!(ferromq.stop("TERM"), Some(0));
}

#[test]
fn it_may_open_as_many_files_as_the_system_allows() {
    let dir = tempfile::tempdir().unwrap();
    let command = ferromq_through("sh", &["-c", "ulimit -Sn 256; exec \"$0\" \"$@\""], dir.path());
    let ferromq = Ferromq::run(command);
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", ferromq.process.0.id())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    let [soft, hard, ..] = files.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{files}") };
    assert!(soft == hard && soft != "256", "{files}");
    assert_eq!(ferromq.stop("TERM"), Some(0));
}

#[test]
fn a_signal_ends_a_long_start() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("ferromq-data/config");
    std::fs::create_dir_all(&config).unwrap();
    // The start reads this file as long as the test has it open.
    let topics = config.canonicalize().unwrap().join("topics.json");
    assert!(Command::new("mkfifo").arg(&topics).status().unwrap().success());
    let _open = std::fs::File::options().read(true).write(true).open(&topics).unwrap();
    let child = ferromq(dir.path()).args(["--namesrv-port", "0", "--listen-port", "0", "--bind", "127.0.0.1"]).spawn();
    let ferromq = Ferromq { process: Process(child.unwrap()), banner: String::new() };
    let files = format!("/proc/{}/fd", ferromq.process.0.id());
    let is_read = || {
        let mut files = std::fs::read_dir(&files).unwrap().flatten();
        files.any(|file| std::fs::read_link(file.path()).is_ok_and(|path| path == topics))
    };
    wait_for("the start reads its tables", is_read);
    assert_eq!(ferromq.stop("TERM"), Some(0));
}

#[test]
fn sigquit_logs_the_state_and_the_server_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = ferromq(dir.path());
    command.stderr(Stdio::piped());
    let mut ferromq = Ferromq::run_unread(command).0;
    ferromq.process.signal("QUIT");
    assert_eq!(call(ferromq.says("broker"), BROKER_CONFIG).0, 0);
    let errors = BufReader::new(ferromq.process.0.stderr.take().unwrap());
    let (sender, lines) = std::sync::mpsc::channel();
    std::thread::spawn(move || errors.lines().map_while(Result::ok).all(|line| sender.send(line).is_ok()));
    let mut log = String::new();
    while !log.split_once("SIGQUIT").is_some_and(|(_, threads)| threads.contains("store-flush")) {
        let line = lines.recv_timeout(LIMIT).unwrap_or_else(|_| panic!("the threads are not listed: {log}"));
        log.push_str(&line);
    }
    assert_eq!(ferromq.stop("TERM"), Some(0));
}

#[test]
fn unsupported_settings_stop_the_start_before_any_write() {
    let dir = tempfile::tempdir().unwrap();
    let refused = |command: &mut Command, asked: &str| {
        let output = command.args(["--namesrv-port", "0", "--listen-port", "0"]).output().unwrap();
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{complaint}");
        assert!(complaint.lines().any(|line| line.starts_with(asked)), "{complaint}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "{asked}");
    };
    refused(ferromq(dir.path()).args(["--set", "timerRocksDBEnable=true"]), "timerRocksDBEnable=true is not supported");
    refused(ferromq(dir.path()).env("JAVA_OPT_EXT", "-Dtls.config.file=/no/such"), "/no/such: ");
    let certificate = ["--set", "tls.server.certPath=/no/such", "--set", "tls.server.keyPath=/no/such"];
    refused(ferromq(dir.path()).args(certificate), "TLS: /no/such: cannot read this file: ");
}

#[test]
fn the_start_names_what_has_no_effect_on_this_machine() {
    let dir = tempfile::tempdir().unwrap();
    let mut start = ferromq(dir.path());
    // This setting ends the start after the warnings.
    start.args(["--set", "timerRocksDBEnable=true"]).env("JAVA_OPT", "-Drocketmq.zone.mode=a");
    let output = start.output().unwrap();
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(warnings.contains("-Drocketmq.zone.mode has no effect"), "{warnings}");
}

#[test]
fn it_prints_its_banner_serves_and_stops_cleanly() {
    let dir = tempfile::tempdir().unwrap();
    for signal in ["TERM", "INT"] {
        let ferromq = Ferromq::start(dir.path());
        let (namesrv, broker) = (ferromq.says("name server"), ferromq.says("broker"));
        let store = dir.path().join("ferromq-data").canonicalize().unwrap();
        assert_eq!(ferromq.says("store"), store.to_str().unwrap());

        let (code, cluster) = call(namesrv, CLUSTER_INFO);
        assert_eq!(code, 0);
        assert!(cluster.contains(broker), "{broker} is registered: {cluster}");
        let (code, config) = call(broker, BROKER_CONFIG);
        assert_eq!(code, 0);
        assert!(config.contains("\nautoCreateTopicEnable=true\n"), "{config}");
        assert!(config.contains(&format!("\nnamesrvAddr={namesrv}\n")), "{config}");
        assert!(store.join("abort").exists());

        assert_eq!(ferromq.stop(signal), Some(0), "{signal}");
        assert!(!store.join("abort").exists(), "a clean stop after {signal}");
    }
}

#[test]
fn changed_settings_outlive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    for file in ["broker.conf", "namesrv.conf"] {
        std::fs::write(dir.path().join(file), "# mine\n").unwrap();
    }
    for is_changed in [false, true] {
        let mut command = ferromq(dir.path());
        command.args(["-c", "broker.conf", "--namesrv-config", "namesrv.conf"]);
        let ferromq = Ferromq::run(command);
        for (server, get, update, key) in [
            ("broker", BROKER_CONFIG, UPDATE_BROKER_CONFIG, "rejectTransactionMessage"),
            ("name server", GET_NAMESRV_CONFIG, UPDATE_NAMESRV_CONFIG, "orderMessageEnable"),
        ] {
            let list = call(ferromq.says(server), get).1;
            assert!(list.contains(&format!("\n{key}={is_changed}\n")), "{list}");
            let mut stream = TcpStream::connect(ferromq.says(server)).unwrap();
            stream.set_read_timeout(Some(LIMIT)).unwrap();
            ask(&mut stream, update, "{}", format!("{key}=true\n").as_bytes());
        }
        assert_eq!(ferromq.stop("TERM"), Some(0));
    }
}

#[test]
fn the_values_of_flags_stay_out_of_the_file_and_their_secrets_out_of_responses() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("broker.conf");
    let lines = "# mine\nobjectStoreSecretKey=from-file\nobjectStoreBucket=from-file\n";
    std::fs::write(&file, lines).unwrap();
    let secrets = Vec::from_iter(config::BrokerSetup::keys().filter(|key| key.secret).map(|key| key.name));
    let mut command = ferromq(dir.path());
    command.args([
        "-c",
        "broker.conf",
        "--external",
        "127.0.0.1:1",
        "--external-namesrv-port",
        &free_port().to_string(),
    ]);
    command.args(["--set=objectStoreBucket=from-flag", "--set=brokerName=b", "--set=fileReservedTime=5"]);
    // Some of the secrets must be an account in JSON.
    let secret = r#"{"username":"u","password":"s3cret","accessKey":"u","secretKey":"s3cret"}"#;
    command.args(secrets.iter().map(|key| format!("--set={key}={secret}")));
    let ferromq = Ferromq::run(command);
    let mut stream = TcpStream::connect(ferromq.says("broker")).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();

    // A tool sends the masks back together with its change.
    let masks: String = secrets.iter().map(|key| format!("{key}=******\n")).collect();
    let update = format!("{masks}fileReservedTime=6\n");
    assert_eq!(split(&ask(&mut stream, UPDATE_BROKER_CONFIG, "{}", update.as_bytes())).0["code"], 0);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("{lines}fileReservedTime=6\n"));

    let list = call(ferromq.says("broker"), BROKER_CONFIG).1;
    for line in update.lines().chain(["objectStoreBucket=from-flag"]) {
        assert!(list.lines().any(|listed| listed == line), "{line} in {list}");
    }
    let diagnostics = split(&ask(&mut stream, GET_DIAGNOSTICS, r#"{"part":"config"}"#, b"")).1;
    assert!(diagnostics.contains("from-flag") && secrets.iter().all(|key| diagnostics.contains(key)), "{diagnostics}");
    assert!(!list.contains("s3cret") && !diagnostics.contains("s3cret"), "{list}{diagnostics}");
    assert_eq!(ferromq.stop("TERM"), Some(0));
}

#[test]
fn a_port_in_use_is_an_error_that_names_it() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap();
    let output = output(&["--namesrv-port", &addr.port().to_string(), "--listen-port", "0", "--bind", "127.0.0.1"]);
    assert_eq!(output.status.code(), Some(1));
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(complaint.contains(&addr.to_string()), "{complaint}");
}

#[test]
fn wrong_flags_and_values_stop_the_start() {
    let wrong = output(&["--no-such-flag"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&wrong.stderr).contains("--no-such-flag"));
    let bad = output(&["--set", "maxMessageSize=big"]);
    assert_eq!(bad.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&bad.stderr).contains("maxMessageSize=big: expected a whole number"));
    let help = output(&["--help"]);
    assert_eq!(help.status.code(), Some(0));
    let text = String::from_utf8_lossy(&help.stdout);
    for flag in ["--config", "--namesrv-port", "--listen-port", "--store", "--set"] {
        assert!(text.contains(flag), "{flag} in {text}");
    }
}

#[test]
fn both_servers_lay_out_headers_as_the_environment_says() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = ferromq(dir.path());
    command.env("ROCKETMQ_SERIALIZE_TYPE", "ROCKETMQ");
    let ferromq = Ferromq::run(command);
    for (server, code) in [("name server", CLUSTER_INFO), ("broker", BROKER_CONFIG)] {
        // The first byte of the header's length is 1 for the binary layout.
        assert_eq!(exchange(ferromq.says(server), code)[0], 1, "{server}");
    }
    assert_eq!(ferromq.stop("TERM"), Some(0));

    let mut command = self::ferromq(dir.path());
    let output = command.env("ROCKETMQ_SERIALIZE_TYPE", "XML").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(complaint.contains("ROCKETMQ_SERIALIZE_TYPE=XML: expected JSON or ROCKETMQ"), "{complaint}");
}

/// The controller runs beside the name server and elects the broker of the same process, also after a restart.
#[test]
fn a_controller_in_the_process_elects_the_broker() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let controller = format!("127.0.0.1:{port}");
    let peers = format!("controllerDLegerPeers=n0-{controller}\ncontrollerDLegerSelfId=n0\n");
    std::fs::write(dir.path().join("namesrv.conf"), format!("enableControllerInNamesrv=true\n{peers}")).unwrap();
    let broker = format!("enableControllerMode=true\ncontrollerAddr={controller}\nbrokerName=b\n");
    std::fs::write(dir.path().join("broker.conf"), broker).unwrap();
    let message = r#"{"producerGroup":"PG","topic":"T","defaultTopic":"TBW102","defaultTopicQueueNums":"1","queueId":"0",
        "sysFlag":"0","bornTimestamp":"1","flag":"0","properties":"","reconsumeTimes":"0"}"#;
    for sent in 0..2 {
        let mut command = ferromq(dir.path());
        command.args(["-c", "broker.conf", "--namesrv-config", "namesrv.conf"]);
        let ferromq = Ferromq::run(command);
        let mut stream = TcpStream::connect(ferromq.says("broker")).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let mut answer = serde_json::Value::Null;
        wait_for("the broker is the master", || {
            answer = split(&ask(&mut stream, SEND_MESSAGE, message, b"body")).0;
            answer["code"] == 0
        });
        assert_eq!(answer["extFields"]["queueOffset"], sent.to_string());
        assert_eq!(ferromq.stop("TERM"), Some(0));
    }
}

#[test]
fn it_runs_every_program_by_subcommand_and_by_link() {
    let dir = tempfile::tempdir().unwrap();
    let overview = String::from_utf8(output(&["--help"]).stdout).unwrap();
    let programs = [
        ("broker", "mqbroker", "--printImportantConfig"),
        ("namesrv", "mqnamesrv", "--printConfigItem"),
        ("controller", "mqcontroller", "members"),
        ("store", "store-ctl", "from-dledger"),
    ];
    for (subcommand, name, flag) in programs {
        assert!(overview.contains(&format!("    {subcommand} ")), "{overview}");
        let help = String::from_utf8(output(&[subcommand, "--help"]).stdout).unwrap();
        assert!(help.contains(&format!("ferromq {subcommand} ")) && help.contains(flag), "{help}");

        let link = dir.path().join(name);
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_ferromq"), &link).unwrap();
        let help = String::from_utf8(Command::new(&link).arg("--help").output().unwrap().stdout).unwrap();
        assert!(help.contains(&format!("    {name} ")) && help.contains(flag), "{help}");
    }
    assert_eq!(output(&["broker", "-c", "missing.conf"]).status.code(), Some(255), "the exit code of mqbroker");
}

#[test]
fn a_store_of_the_first_release_with_a_comma_in_its_path_keeps_its_messages() {
    let dir = tempfile::tempdir().unwrap();
    let start = |store: &str| {
        let mut command = ferromq(dir.path());
        command.args(["--store", store]);
        Ferromq::run(command)
    };
    let next_offset = |store: &str| {
        let ferromq = start(store);
        let offset = send(ferromq.says("broker"));
        assert_eq!(ferromq.stop("TERM"), Some(0));
        offset
    };
    assert_eq!(next_offset("plain"), 0);
    std::fs::rename(dir.path().join("plain"), dir.path().join("a,b")).unwrap();
    assert_eq!(next_offset("a,b"), 1);
    assert!(!dir.path().join("a").exists() && !dir.path().join("b").exists());

    // The second release has started on it once: it found no log, and deleted the consume queues.
    let (log, hidden) = (dir.path().join("a,b/commitlog"), dir.path().join("hidden"));
    std::fs::rename(&log, &hidden).unwrap();
    std::fs::remove_dir_all(dir.path().join("a,b/consumequeue")).unwrap();
    assert_eq!(start("a,b").stop("TERM"), Some(0));
    std::fs::rename(&hidden, &log).unwrap();
    assert_eq!(next_offset("a,b"), 2);
}

#[test]
fn missing_topics_are_created_and_the_proxy_ports_open_on_request() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("proxy.json"), r#"{"grpcServerPort":0,"remotingListenPort":0}"#).unwrap();
    let topic = |addr: &str, code, name: &str| {
        let mut stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        split(&ask(&mut stream, code, &format!(r#"{{"topic":"{name}"}}"#), b"")).1
    };
    for (flags, has_proxy) in [
        (&["--topic", "A", "--topic", "B:fifo", "--enable-proxy", "-pc", "proxy.json"][..], true),
        (&["--topic", "B:DELAY"], false),
    ] {
        let mut command = ferromq(dir.path());
        command.args(flags);
        let running = Ferromq::run(command);
        assert_eq!(running.says("gRPC"), running.says("broker"));
        assert_eq!(running.banner.contains("rocketmq-proxy startup successfully"), has_proxy);
        for (name, message_type) in [("A", "NORMAL"), ("B", "FIFO")] {
            let config = topic(running.says("broker"), 351, name);
            assert!(config.contains(&format!(r#""message.type":"{message_type}""#)), "{config}");
        }
        let proxy = running.banner.split_whitespace().take_while(|word| *word != "(remoting)").last();
        let name_server = if has_proxy { proxy.unwrap() } else { running.says("name server") };
        assert!(topic(name_server, 105, "B").contains(running.says("broker")));
        assert_eq!(running.stop("TERM"), Some(0));
    }
}

#[test]
fn it_prints_the_startup_lines_of_both_servers() {
    let dir = tempfile::tempdir().unwrap();
    let banner = Ferromq::start(dir.path()).banner.clone();
    assert!(banner.starts_with("The Name Server boot success") && banner.contains("] boot success"), "{banner}");
}

#[test]
fn only_a_debug_build_says_that_it_is_not_for_measurements() {
    let dir = tempfile::tempdir().unwrap();
    let banner = Ferromq::start(dir.path()).banner.clone();
    for part in ["not for measurements", "cargo install --locked --path ferromq"] {
        assert_eq!(banner.contains(part), cfg!(debug_assertions), "{part} in {banner}");
    }
}

#[test]
fn a_store_keeps_its_broker_name_unless_another_one_is_configured() {
    let dir = tempfile::tempdir().unwrap();
    let host_name = config::environment::broker_name();
    for (configured, expected) in
        [(Some("old-host"), "old-host"), (None, "old-host"), (Some(&host_name), &host_name), (None, &host_name)]
    {
        let mut command = ferromq(dir.path());
        command.args(configured.map(|name| format!("--set=brokerName={name}")));
        let running = Ferromq::run(command);
        assert!(running.banner.contains(&format!("The broker[{expected}, ")), "{}", running.banner);
        assert_eq!(running.stop("TERM"), Some(0));
    }
}
