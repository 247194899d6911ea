//! What other machines may do with default settings. The servers run in a second network namespace, and the test reaches
//! them from a private and from a public address, over IPv4 and IPv6.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::process::Command;

use compat_tests::harness::Scratch;
use compat_tests::harness::namespaces::{isolated, output};
use grpc::proto::{QueryRouteRequest, QueryRouteResponse};
use remoting::{RequestCode, ResponseCode};
use test_cluster::{TestClient, requests};
use test_support::{HttpClient, LIMIT, LoggedProcess, binary, block_on, eventually, skip};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Each pair has an address of this side, and the address of the servers' machine that it reaches.
const PRIVATE: [(&str, &str); 2] = [("10.2.0.2", "10.1.0.1"), ("fd02::2", "fd01::1")];
const PUBLIC: [(&str, &str); 2] = [("203.0.113.9", "10.1.0.1"), ("2001:db8:9::9", "fd01::1")];
const NAME_SERVER_PORT: u16 = 9876;
const CONTROLLER_PORT: u16 = 9878;
const BROKER_PORT: u16 = 10911;
const REPLICATION_PORT: u16 = 10912;
const CONTROLLER_KEYS: &str =
    "controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-127.0.0.1:9878\ncontrollerDLegerSelfId=n0";
const BROKER_KEYS: &str = "brokerName=bk1\nmappedFileSizeCommitLog=1048576\nhaSendHeartbeatInterval=100\n\
                           cleanFileForciblyEnable=false\nmaxHashSlotNum=100\nmaxIndexNum=400";

/// The network namespace of the servers.
struct Machine {
    scratch: Scratch,
}

impl Machine {
    fn create() -> Machine {
        let mut script = "mount -t tmpfs run /run
            ip netns add servers
            ip link add wire type veth peer name eth0 netns servers
            ip link set wire up
            ip -n servers link set eth0 up
            ip -n servers link set lo up
            ip address add 10.1.0.2/24 dev wire
            ip address add fd01::2/64 dev wire nodad
            ip -n servers address add 10.1.0.1/24 dev eth0
            ip -n servers address add fd01::1/64 dev eth0 nodad
            ip -n servers route add default via 10.1.0.2
            ip -n servers route add default via fd01::2"
            .to_owned();
        for (source, _) in PRIVATE.into_iter().chain(PUBLIC) {
            script +=
                &format!("\nip address add {source} dev wire {}", if source.contains(':') { "nodad" } else { "" });
        }
        output(Command::new("sh").args(["-ec", &script]));
        Machine { scratch: Scratch::new() }
    }

    fn command(&self, program: &str, arguments: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", "servers"]).arg(binary(program)).args(arguments.split_whitespace());
        command.current_dir(self.scratch.path()).env_remove("NAMESRV_ADDR");
        command.env("JAVA_OPT_EXT", format!("-Duser.home={}", self.scratch.path().display()));
        command
    }

    /// Starts a program with the configuration file `FILE`, and waits until it has started.
    fn start(&self, program: &str, arguments: &str, keys: &str) -> LoggedProcess {
        let file = format!("{program}.conf");
        std::fs::write(self.scratch.path().join(&file), keys).unwrap();
        let command = self.command(program, &arguments.replace("FILE", &file));
        let log = self.scratch.path().join(format!("{program}.log"));
        std::fs::write(&log, "").unwrap();
        let mut process = LoggedProcess::start(program, command, &log);
        process.wait_for_output(if program == "ferromq" { "Ctrl-C" } else { "success" });
        process
    }

    /// Returns the ports that listen on loopback only, and the others.
    fn listening_ports(&self) -> [BTreeSet<u16>; 2] {
        let sockets = output(Command::new("ip").args(["netns", "exec", "servers", "ss", "-Hltn"]));
        let addresses = sockets.lines().filter_map(|line| line.split_whitespace().nth(3)?.rsplit_once(':'));
        let (local, open): (Vec<_>, Vec<_>) = addresses.partition(|(host, _)| ["127.0.0.1", "[::1]"].contains(host));
        [local, open].map(|ports| ports.into_iter().map(|(_, port)| port.parse().unwrap()).collect())
    }
}

/// Starts a broker on this side, which registers with the servers' name server. It does not wait for the broker.
fn spawn_outside_broker(keys: &str) -> (LoggedProcess, Scratch) {
    let scratch = Scratch::new();
    std::fs::write(scratch.join("broker.conf"), format!("{BROKER_KEYS}\nstorePathRootDir=store\n{keys}")).unwrap();
    let mut command = Command::new(binary("mqbroker"));
    command.args(["-n", "10.1.0.1:9876", "-c", "broker.conf"]).current_dir(scratch.path());
    (LoggedProcess::start("outside broker", command, &scratch.join("log")), scratch)
}

/// Makes new connections come from `source`. Returns a function that gives the address of a server's port.
fn come_from((source, server): (&str, &str)) -> impl Fn(u16) -> SocketAddr + use<> {
    output(Command::new("ip").args(["route", "replace", server, "dev", "wire", "src", source]));
    let server: IpAddr = server.parse().unwrap();
    move |port| SocketAddr::new(server, port)
}

fn with_machine(test: impl AsyncFnOnce(Machine)) {
    if !Command::new("unshare").args(["--net", "ss"]).output().is_ok_and(|ended| ended.status.success()) {
        return skip("network namespaces need root and iproute2");
    }
    isolated(|| binary("mqbroker"), || block_on(test(Machine::create())));
}

/// Whether the replication port sends anything to a slave without a log.
async fn sends_log(address: SocketAddr) -> bool {
    let mut stream = TcpStream::connect(address).await.unwrap();
    _ = stream.write_all(&[0; 8]).await;
    tokio::time::timeout(LIMIT, stream.read(&mut [0; 64])).await.unwrap().is_ok_and(|count| count > 0)
}

/// Returns what a port says in each protocol that it speaks.
async fn responses(address: SocketAddr) -> Vec<String> {
    if let Ok((_, body)) = (HttpClient { addr: address, timeout: LIMIT }).request("GET", "/metrics", None).await {
        return vec![format!("HTTP: {body}")];
    }
    let remoting = async {
        let response = TestClient::new(address).try_call(requests::message("T", 0, "", "m")).await.ok()?;
        Some(format!("remoting: {}", response.remark.unwrap_or_default()))
    };
    let grpc = async {
        let client = grpc_client::Client::connect(address).await.ok()?;
        let response: QueryRouteResponse = client.unary("QueryRoute", &QueryRouteRequest::default()).await.ok()?;
        Some(format!("gRPC: {}", response.status?.message))
    };
    [remoting.await, grpc.await].into_iter().flatten().collect()
}

async fn assert_only_own_machine_is_served(machine: &Machine, is_exempt: impl Fn(u16) -> bool) {
    let [_, ports] = machine.listening_ports();
    let mut protocols = BTreeSet::new();
    for peer in PRIVATE.into_iter().chain(PUBLIC) {
        let at = come_from(peer);
        assert!(!sends_log(at(REPLICATION_PORT)).await, "{peer:?}");
        for port in ports.iter().copied().filter(|port| *port != REPLICATION_PORT && !is_exempt(*port)) {
            let responses = responses(at(port)).await;
            let names_remedy = |text: &String| text.contains(peer.0) && text.contains("bindAddress=0.0.0.0");
            assert!(!responses.is_empty() && responses.iter().all(names_remedy), "port {port}: {responses:?}");
            protocols.extend(responses.iter().filter_map(|text| Some(text.split_once(':')?.0.to_owned())));
        }
    }
    assert_eq!(Vec::from_iter(protocols), ["HTTP", "gRPC", "remoting"]);
    for name_server in ["127.0.0.1:9876", "10.1.0.1:9876", "[fd01::1]:9876"] {
        output(&mut machine.command("mqadmin", &format!("updateTopic -n {name_server} -c DefaultCluster -t Own")));
    }
}

#[test]
fn no_port_of_a_server_that_nobody_has_opened_serves_another_machine() {
    with_machine(async |machine| {
        let controller = format!("enableControllerInNamesrv=true\n{CONTROLLER_KEYS}");
        let sets = String::from_iter(BROKER_KEYS.lines().map(|line| format!(" --set {line}")));
        let flags = format!("--namesrv-config FILE --enable-proxy --set metricsExporterType=PROM{sets}");
        let mut server = machine.start("ferromq", &flags, &controller);
        assert!(server.log().contains("Only this machine is served"), "{}", server.log());
        assert_only_own_machine_is_served(&machine, |_| false).await;
        server.kill();

        let _server = machine.start("ferromq", &format!("{flags} --bind 0.0.0.0"), &controller);
        let at = come_from(PRIVATE[0]);
        TestClient::new(at(BROKER_PORT)).ok(requests::delete_topic("Own")).await;
        assert!(sends_log(at(REPLICATION_PORT)).await);
    });
}

#[test]
fn a_separate_broker_stays_closed_until_its_store_has_unknown_clients() {
    with_machine(async |machine| {
        let _name_server = machine.start("mqnamesrv", "", "");
        let keys = format!("{BROKER_KEYS}\nmetricsExporterType=PROM");
        let start = || machine.start("mqbroker", "-n localhost:9876 -c FILE", &keys);
        start().terminate(LIMIT);
        let mut broker = start();
        assert_only_own_machine_is_served(&machine, |port| port == NAME_SERVER_PORT).await;
        broker.terminate(LIMIT);

        // No store of an earlier release has this file.
        std::fs::remove_file(machine.scratch.path().join("store/config/created-protected")).unwrap();
        start().terminate(LIMIT);
        let _broker = start();
        TestClient::new(come_from(PRIVATE[0])(BROKER_PORT)).ok(requests::message("Own", 0, "", "m")).await;
    });
}

#[test]
fn every_port_of_every_program_follows_the_bind_address() {
    with_machine(async |machine| {
        let keys =
            |port: u16| format!("bindAddress=127.0.0.1\nmetricsExporterType=PROM\nmetricsPromExporterPort={port}");
        let proxy = r#"{"bindAddress": "127.0.0.1", "metricsExporterType": "PROM", "metricsPromExporterPort": 5559,
                        "grpcServerPort": 8091, "remotingListenPort": 8090}"#;
        let broker = format!("{BROKER_KEYS}\nconsolePort=8180\n{}", keys(5557));
        let _servers = [
            machine.start("mqnamesrv", "-c FILE", "bindAddress=127.0.0.1\nlistenerPorts=outside:19876"),
            machine.start("mqcontroller", "-c FILE", &format!("{CONTROLLER_KEYS}\n{}", keys(5558))),
            machine.start("mqbroker", "-n 127.0.0.1:9876 --enable-proxy -c FILE", &broker),
            machine.start("mqproxy", "-n 127.0.0.1:9876 -pc FILE", proxy),
        ];
        let expected = [5557, 5558, 5559, 8080, 8081, 8090, 8091, 8180, 9876, 9878, 10909, 10911, 10912, 19876];
        assert_eq!(machine.listening_ports(), [expected.into(), BTreeSet::new()]);
    });
}

/// Returns the remark if the server denies a request.
async fn denial(address: SocketAddr, request: remoting::Command) -> Option<String> {
    let response = TestClient::new(address).call(request).await;
    response.remark.filter(|_| response.code == ResponseCode::NO_PERMISSION.0)
}

/// Returns the denial of each change and registration.
async fn denials(at: impl Fn(u16) -> SocketAddr) -> Vec<Option<String>> {
    let request = |code| requests::request(code, &[]);
    let mut denials = Vec::new();
    for (port, request) in [
        (BROKER_PORT, requests::create_topic("Made", 16)),
        (BROKER_PORT, request(RequestCode::UPDATE_BROKER_CONFIG)),
        (BROKER_PORT, request(RequestCode::GET_COMMIT_LOG_COPY)),
        (BROKER_PORT, request(RequestCode::AUTH_LIST_USER)),
        (BROKER_PORT - 2, requests::delete_topic("Made")),
        (NAME_SERVER_PORT, request(RequestCode::REGISTER_BROKER)),
        (NAME_SERVER_PORT, request(RequestCode::DELETE_TOPIC_IN_NAMESRV)),
        (CONTROLLER_PORT, request(RequestCode::CONTROLLER_REGISTER_BROKER)),
        (CONTROLLER_PORT, request(RequestCode::CLEAN_BROKER_DATA)),
    ] {
        denials.push(denial(at(port), request).await);
    }
    denials
}

#[test]
fn a_public_address_uses_a_cluster_but_cannot_administer_register_or_replicate() {
    with_machine(async |machine| {
        let start = |lines: &str| {
            [
                machine.start("mqnamesrv", "-c FILE", lines),
                machine.start("mqcontroller", "-c FILE", &format!("{CONTROLLER_KEYS}\n{lines}")),
                machine.start(
                    "mqbroker",
                    "-n 127.0.0.1:9876 -c FILE",
                    &format!("{BROKER_KEYS}\nbrokerIP1=10.1.0.1\n{lines}"),
                ),
            ]
        };
        let mut servers = start("");
        for peer in PRIVATE {
            assert_eq!(Vec::from_iter(denials(come_from(peer)).await.into_iter().flatten()), [""; 0], "{peer:?}");
            assert!(sends_log(come_from(peer)(REPLICATION_PORT)).await);
        }
        let mut lines = BTreeSet::new();
        for (number, peer) in PUBLIC.into_iter().enumerate() {
            let (at, topic) = (come_from(peer), format!("Auto{number}"));
            let client = TestClient::new(at(BROKER_PORT));
            client.send(&topic, 0, "", "m").await;
            client.heartbeat("c", "AutoGroup", &[&topic]).await;
            client.ok(requests::pull("AutoGroup", &topic, 0, 0, "*")).await;
            client.commit_offset("AutoGroup", &topic, 0, 1).await;
            eventually(async || TestClient::new(at(NAME_SERVER_PORT)).route(&topic).await.is_some()).await;

            assert!(!sends_log(at(REPLICATION_PORT)).await);
            let denials = denials(at).await.into_iter().map(|denial| denial.expect("a denial"));
            lines = denials.map(|denial| denial.rsplit(' ').next().unwrap().to_owned()).collect();
            assert_eq!(lines, ["admin", "ha"].map(|key| format!("{key}Addresses=default,{}", peer.0)).into());
        }

        // A broker and a tool at a public address print the line that they need.
        _ = come_from(PUBLIC[0]);
        let keys = "brokerRole=SLAVE\nbrokerId=1\nbrokerIP1=203.0.113.9\nhaMasterAddress=10.1.0.1:10912";
        let (mut slave, _files) = spawn_outside_broker(keys);
        slave.wait_for_output("rejects it: 203.0.113.9 is a public address");
        assert!(slave.log().contains("haAddresses=default,203.0.113.9") && !slave.log().contains("success"));
        slave.kill();
        let arguments = "updateTopic -n 10.1.0.1:9876 -c DefaultCluster -t Tool -r 16 -w 16".split(' ');
        let tool = Command::new(binary("mqadmin")).args(arguments).output().unwrap();
        assert!(String::from_utf8_lossy(&tool.stderr).contains("adminAddresses=default,203.0.113.9"), "{tool:?}");

        servers.iter_mut().rev().for_each(|server| _ = server.terminate(LIMIT));
        let _servers = start(&Vec::from_iter(lines).join("\n"));
        for (peer, is_allowed) in [(PUBLIC[1], true), (PRIVATE[0], true), (PUBLIC[0], false)] {
            assert!(denials(come_from(peer)).await.iter().all(|denial| denial.is_none() == is_allowed), "{peer:?}");
            assert_eq!(sends_log(come_from(peer)(REPLICATION_PORT)).await, is_allowed, "{peer:?}");
        }
    });
}

#[test]
fn a_public_address_creates_only_topics_that_a_send_could_create() {
    with_machine(async |machine| {
        let _name_server = machine.start("mqnamesrv", "", "");
        let start = |keys| machine.start("mqbroker", "-n 10.1.0.1:9876 -c FILE", &format!("{BROKER_KEYS}\n{keys}"));
        let mut broker = start("");
        let fifo = requests::create_topic("Fifo", 1).field("attributes", "+message.type=FIFO");
        TestClient::new(come_from(PRIVATE[0])(BROKER_PORT)).ok(fifo).await;
        let at = come_from(PUBLIC[0])(BROKER_PORT);
        let with = |name, value| requests::set(requests::create_topic("Other", 4), name, value);
        for (request, is_allowed) in [
            (requests::create_topic("New", 8), true),
            (requests::create_topic("New", 8), true),
            (requests::create_topic("Fifo", 1), true),
            (requests::create_topic("New", 4), false),
            (requests::create_topic("Fifo", 2), false),
            (requests::create_topic("Other", 9), false),
            (requests::create_topic("SCHEDULE_TOPIC_XXXX", 4), false),
            (with("perm", "7"), false),
            (with("readQueueNums", "1"), false),
            (with("order", "true"), false),
            (with("attributes", "+retention.hours=1"), false),
        ] {
            assert_eq!(denial(at, request.clone()).await.is_none(), is_allowed, "{:?}", request.fields);
        }
        assert!(TestClient::new(come_from(PUBLIC[0])(NAME_SERVER_PORT)).route("New").await.is_some());
        for keys in ["autoCreateTopicEnable=false", "adminAddresses=10.2.0.2"] {
            broker.terminate(LIMIT);
            broker = start(keys);
            assert!(denial(at, requests::create_topic("Other", 4)).await.is_some(), "{keys}");
        }
    });
}

/// Returns whether a request succeeds after a PROXY header of version 1 that names a client.
async fn succeeds_for(client: &str, address: SocketAddr, request: remoting::Command) -> bool {
    let connection = TestClient::connect(address).await;
    connection.write_raw(format!("PROXY TCP4 {client} {} 40000 {}\r\n", address.ip(), address.port()).as_bytes()).await;
    connection.call(request).await.code == 0
}

#[test]
fn neither_a_load_balancer_nor_a_shared_subnet_makes_a_stranger_private() {
    with_machine(async |machine| {
        let script = "ip -n servers address add 198.51.100.7/24 dev eth0
            ip address add 198.51.100.200/24 dev wire
            ip address add 198.51.100.201/24 dev wire";
        output(Command::new("sh").args(["-ec", script]));
        let _name_server = machine.start("mqnamesrv", "", "");
        let _broker = machine.start("mqbroker", "-n 127.0.0.1:9876;198.51.100.201:9876 -c FILE", BROKER_KEYS);
        let entry = requests::request(RequestCode::PUT_KV_CONFIG, &[("namespace", "n"), ("key", "k"), ("value", "v")]);
        let changes = [(BROKER_PORT, requests::delete_topic("T")), (NAME_SERVER_PORT, entry)];
        for (port, change) in &changes {
            for (source, client, is_allowed) in
                [(PRIVATE[0], "10.3.0.3", true), (PRIVATE[0], PUBLIC[0].0, false), (PUBLIC[0], "10.3.0.3", false)]
            {
                assert_eq!(
                    succeeds_for(client, come_from(source)(*port), change.clone()).await,
                    is_allowed,
                    "{client}"
                );
            }
            assert!(denial(come_from(("198.51.100.200", "198.51.100.7"))(*port), change.clone()).await.is_some());
        }
        let send = requests::message("T", 0, "", "m");
        assert!(succeeds_for(PUBLIC[0].0, come_from(PRIVATE[0])(BROKER_PORT), send).await);
        // The broker's settings name this machine.
        assert_eq!(
            denial(come_from(("198.51.100.201", "198.51.100.7"))(BROKER_PORT), changes[0].1.clone()).await,
            None
        );
    });
}

#[test]
fn a_rejected_broker_reports_success_once_a_name_server_accepts_it() {
    with_machine(async |machine| {
        let mut name_server = machine.start("mqnamesrv", "", "");
        _ = come_from(PUBLIC[0]);
        let (mut broker, _files) = spawn_outside_broker("");
        broker.wait_for_output("The broker keeps trying to register");
        name_server.terminate(LIMIT);
        assert!(!broker.log().contains("success"), "{}", broker.log());
        let _name_server = machine.start("mqnamesrv", "-c FILE", "haAddresses=default,203.0.113.9");
        broker.wait_for_output("boot success");
    });
}

#[test]
fn doctor_reports_a_closed_broker_in_a_cluster_with_another_machine() {
    with_machine(async |machine| {
        let _name_server = machine.start("mqnamesrv", "", "");
        let _closed = machine.start("mqbroker", "-n localhost:9876 -c FILE", BROKER_KEYS);
        let doctor = || machine.command("mqadmin", "doctor -n localhost:9876 --json").output().unwrap().stdout;
        assert!(!String::from_utf8_lossy(&doctor()).contains("closed-broker"));
        let (mut other, _files) = spawn_outside_broker("brokerName=bk2\nbrokerIP1=10.1.0.2");
        other.wait_for_output("boot success");
        assert_eq!(String::from_utf8_lossy(&doctor()).matches("closed-broker").count(), 1);
    });
}

#[test]
fn with_authentication_only_the_address_of_a_super_user_replicates() {
    with_machine(async |machine| {
        let _name_server = machine.start("mqnamesrv", "", "");
        let users = r#"authenticationEnabled=true
            authorizationEnabled=true
            initAuthenticationUser={"username":"admin","password":"12345678"}"#;
        let _broker = machine.start("mqbroker", "-n 127.0.0.1:9876 -c FILE", &format!("{BROKER_KEYS}\n{users}"));
        let status = || requests::request(RequestCode::GET_BROKER_HA_STATUS, &[]);
        let admin = |at: SocketAddr| TestClient::new(at).as_user("admin", "12345678");

        let at = come_from(PUBLIC[0]);
        admin(at(BROKER_PORT)).create_user(("monitor", "secret"), &[("Cluster:DefaultCluster", "Get")]).await;
        admin(at(BROKER_PORT)).ok(status()).await;
        assert!(sends_log(at(REPLICATION_PORT)).await);

        let at = come_from(PRIVATE[1]);
        let announcement = status().field("replicaAddress", PRIVATE[1].0);
        let response = TestClient::new(at(BROKER_PORT)).as_user("monitor", "secret").ok(announcement.clone()).await;
        assert!(response.get("replicationDenial").unwrap().ends_with("haAddresses=default,fd02::2"));
        TestClient::new(at(BROKER_PORT)).as_user("admin", "wrong").call(announcement.clone()).await;
        assert!(!sends_log(at(REPLICATION_PORT)).await);

        // A replica with a network of its own for replication signs from another address, and may connect first.
        let signer = admin(come_from(PRIVATE[0])(BROKER_PORT));
        let (is_served, _) = tokio::join!(sends_log(at(REPLICATION_PORT)), signer.ok(announcement));
        assert!(is_served);
    });
}
