//! The machines and servers of a [`Deployment`]. A machine is a network namespace, and the applications run in the test's own.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::namespaces::{self, output};
use compat_tests::harness::{Running, Scenarios, Scratch, ServerKind};
use remoting::body::route::TopicRouteData;
use serde_json::json;
use test_cluster::{ADMIN, AUTHENTICATION_KEYS, Program, Server, TestClient};
use test_support::{LoggedProcess, by_level, eventually_within};
use tokio::time::sleep;

use super::super::POLL_INTERVAL;
use super::table::{Client, Deployment, Fault, Protection, Row};

const NAME_SERVER_PORT: u16 = 9876;
const CONTROLLER_PORT: u16 = 9878;
const BROKER_PORT: u16 = 10911;
/// These are the settings in `conf/broker.conf` of Apache's distribution.
const SAMPLE_KEYS: &str = "\
brokerClusterName=DefaultCluster
brokerName=broker-a
brokerId=0
deleteWhen=04
fileReservedTime=48
brokerRole=ASYNC_MASTER
flushDiskType=ASYNC_FLUSH";
const SLAVE_KEYS: &str = "brokerId=1\nbrokerRole=SLAVE";
/// Options of its own keep the fixture's keys out of a Java broker's file.
const JVM_OPTIONS: [&str; 3] = ["-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];
const CRAWL_PAUSE: Duration = Duration::from_millis(700);
const CRAWL_STEP: Duration = Duration::from_millis(10);

/// What each broker's file has besides the path of its store and the keys of its deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokerFile {
    Sample,
    Empty,
}

impl BrokerFile {
    pub(super) const ALL: [BrokerFile; 2] = [BrokerFile::Sample, BrokerFile::Empty];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Machine {
    Own,
    First,
    Second,
}

impl Machine {
    fn ip(self) -> IpAddr {
        Ipv4Addr::new(10, 1, 0, 1 + self as u8).into()
    }

    fn port(self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), port)
    }

    fn namespace(self) -> Option<String> {
        (self != Machine::Own).then(|| format!("{self:?}"))
    }
}

/// Connects the machines with a bridge. The test must be [isolated](namespaces::isolated).
pub(super) fn create_machines() {
    let own = Machine::Own.ip();
    let mut script = format!(
        "mount -t tmpfs run /run
        ip address del {public}/24 dev eth0
        ip address add {public}/32 dev lo
        ip link add lan type bridge
        ip address add {own}/24 dev lan
        ip link set lan up",
        public = namespaces::ADDRESS
    );
    for machine in [Machine::First, Machine::Second] {
        script += &format!(
            "
            ip netns add {machine:?}
            ip link add {machine:?} type veth peer name eth0 netns {machine:?}
            ip link set {machine:?} master lan up
            ip -n {machine:?} link set lo up
            ip -n {machine:?} link set eth0 up
            ip -n {machine:?} address add {}/24 dev eth0
            ip -n {machine:?} route add default via {own}",
            machine.ip()
        );
    }
    output(Command::new("sh").args(["-ec", &script]));
}

pub(super) struct Site {
    kind: ServerKind,
    deployment: Deployment,
    file: BrokerFile,
    /// The machine of the name server and the first master.
    main: Machine,
    servers: Vec<Server>,
    slave: Option<Server>,
    scratch: Scratch,
}

impl Site {
    /// Starts the servers, and waits until clients can find the brokers and the slave is in sync.
    pub(super) async fn start(kind: ServerKind, deployment: Deployment, file: BrokerFile) -> Site {
        println!("{deployment:?} with the {file:?} file");
        // The test's own machine has two addresses, and Java's broker would advertise the one that it has not bound.
        let is_local =
            matches!(deployment, Deployment::OneMachine | Deployment::SyncMaster(Protection::None | Protection::Users));
        let main = if is_local { Machine::Own } else { Machine::First };
        let source = if deployment == Deployment::PublicClient {
            namespaces::ADDRESS.parse().unwrap()
        } else {
            Machine::Own.ip()
        };
        let route = format!("route replace {} dev lan src {source}", Machine::First.ip());
        output(Command::new("ip").args(route.split(' ')));

        let mut site = Site { kind, deployment, file, main, servers: Vec::new(), slave: None, scratch: Scratch::new() };
        site.launch(site.server(Program::NameServer, main), main.port(NAME_SERVER_PORT)).await;
        let mut master = site.broker(main);
        let mut second = site.broker(Machine::Second);
        match deployment {
            Deployment::OneMachine | Deployment::PublicClient => {}
            Deployment::TwoMasters => second.set_key("brokerName", "broker-b"),
            Deployment::Slave(_) => second.set_keys(SLAVE_KEYS),
            Deployment::SyncMaster(protection) => {
                master.set_keys("brokerRole=SYNC_MASTER\ntotalReplicas=2\ninSyncReplicas=2");
                second.set_keys(SLAVE_KEYS);
                protect(&mut master, main, protection);
                protect(&mut second, Machine::Second, protection);
            }
            Deployment::ControlledReplica(_) => {
                let address = main.port(CONTROLLER_PORT);
                let mut controller = site.server(Program::Controller, main);
                controller.set_keys(&format!(
                    "controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-{address}\ncontrollerDLegerSelfId=n0"
                ));
                site.launch(controller, address).await;
                let keys = format!("enableControllerMode=true\ncontrollerAddr={address}");
                master.set_keys(&keys);
                second.set_keys(&keys);
            }
        }
        site.launch(master, main.port(BROKER_PORT)).await;
        site.await_masters(1).await;
        match deployment {
            Deployment::OneMachine | Deployment::PublicClient => {}
            Deployment::TwoMasters => {
                site.launch(second, Machine::Second.port(BROKER_PORT)).await;
                site.await_masters(2).await;
            }
            Deployment::Slave(Fault::Joins) => site.slave = Some(second),
            Deployment::SyncMaster(_) | Deployment::Slave(_) | Deployment::ControlledReplica(_) => {
                site.slave.insert(second).spawn();
                let master = site.client(main.port(BROKER_PORT));
                wait(async || master.in_sync_connections().await == Some(1)).await;
            }
        }
        site
    }

    /// Runs the applications of some rows at the same time, and returns their verdicts.
    pub(super) async fn run(mut self, rows: &[&Row]) -> Vec<String> {
        let topic = |row: &Row| row.name.replace(' ', "-");
        let start = |row: &&Row| {
            self.scenarios(row.client).option("topic", topic(row)).start(&format!("ordinary-{}", row.application))
        };
        let applications = Vec::from_iter(rows.iter().map(start));
        if let Deployment::Slave(fault) | Deployment::ControlledReplica(fault) = self.deployment {
            disturb(self.slave.as_mut().expect("a slave"), fault, &applications).await;
        }
        let verdicts = applications.into_iter().map(|application| application.finish().remove(0).details).collect();
        for row in rows {
            self.read_strictly(&topic(row)).await;
        }
        verdicts
    }

    /// Java's client skips a malformed property. The test client fails at one, as some other clients do.
    async fn read_strictly(&self, topic: &str) {
        let queues = self.route(topic).await.map_or(0, |route| route.queue_datas[0].read_queue_nums);
        for queue_id in 0..queues {
            self.client(self.main.port(BROKER_PORT)).messages(topic, queue_id).await;
        }
    }

    /// The machine's own servers and applications find the name server at `localhost`.
    fn name_server_for(&self, machine: Machine) -> String {
        match (machine, self.main) {
            (Machine::Own, Machine::Own) => format!("localhost:{NAME_SERVER_PORT}"),
            (_, main) => main.port(NAME_SERVER_PORT).to_string(),
        }
    }

    fn has_users(&self) -> bool {
        self.deployment == Deployment::SyncMaster(Protection::Users)
    }

    fn scenarios(&self, client: Client) -> Scenarios {
        // The client's default is 3 s. Other tests of the default level can delay a send for longer than that.
        let send_timeout = by_level(Duration::from_secs(60), Duration::from_secs(3));
        let mut scenarios = Scenarios::new(&self.name_server_for(Machine::Own))
            .version(client.version())
            .option("send-timeout", send_timeout.as_millis().to_string());
        if client == Client::WithTls {
            scenarios = scenarios.jvm("-Dtls.enable=true");
        }
        if self.has_users() { scenarios.option("user", ADMIN.0).option("password", ADMIN.1) } else { scenarios }
    }

    fn client(&self, address: SocketAddr) -> TestClient {
        if self.has_users() { TestClient::new(address).signed(ADMIN) } else { TestClient::new(address) }
    }

    fn server(&self, program: Program, machine: Machine) -> Server {
        let mut server = Server::new(program, self.scratch.join(&format!("{program:?}-{machine:?}")));
        ["listenPort", "haListenPort"].into_iter().for_each(|key| server.remove_key(key));
        server.set_implementation(self.kind.into());
        server.set_jvm_options(&JVM_OPTIONS);
        server.set_network_namespace(machine.namespace());
        server
    }

    fn broker(&self, machine: Machine) -> Server {
        let mut broker = self.server(Program::Broker, machine);
        broker.set_env("NAMESRV_ADDR", &self.name_server_for(machine));
        if self.file == BrokerFile::Sample {
            broker.set_keys(SAMPLE_KEYS);
        }
        broker
    }

    async fn launch(&mut self, mut server: Server, address: SocketAddr) {
        server.spawn();
        wait(async || {
            assert_eq!(server.exit_status(), None, "the server at {address} has exited");
            TestClient::try_connect(address).await.is_ok()
        })
        .await;
        self.servers.push(server);
    }

    async fn route(&self, topic: &str) -> Option<TopicRouteData> {
        TestClient::new(self.main.port(NAME_SERVER_PORT)).route(topic).await
    }

    async fn await_masters(&self, count: usize) {
        let masters =
            |route: TopicRouteData| route.broker_datas.iter().filter(|it| it.broker_addrs.contains_key(&0)).count();
        wait(async || self.route("TBW102").await.is_some_and(|route| masters(route) == count)).await;
    }
}

fn protect(broker: &mut Server, machine: Machine, protection: Protection) {
    match protection {
        Protection::None => {}
        Protection::BindAddress => broker.set_key("bindAddress", machine.ip()),
        Protection::Users => {
            broker.set_keys(AUTHENTICATION_KEYS);
            broker.set_key("initAuthenticationUser", json!({"username": ADMIN.0, "password": ADMIN.1}));
            broker.set_key("innerClientAuthenticationCredentials", json!({"accessKey": ADMIN.0, "secretKey": ADMIN.1}));
        }
    }
}

/// Keeps a fault up until the applications have sent their messages.
async fn disturb(slave: &mut Server, fault: Fault, applications: &[Running]) {
    let have_sent =
        || applications.iter().all(|it| it.log().lines().any(|line| line == "SENT" || line.starts_with("EXIT")));
    match fault {
        Fault::Joins => slave.spawn(),
        Fault::Hangs => {
            slave.freeze();
            wait(async || have_sent()).await;
            slave.resume();
        }
        Fault::Crawls => {
            eventually_within(LoggedProcess::TIMEOUT, async || {
                slave.freeze();
                sleep(CRAWL_PAUSE).await;
                slave.resume();
                sleep(CRAWL_STEP).await;
                have_sent()
            })
            .await;
        }
    }
}

/// A Java server pays much for each request of a wait, so this one pauses between them.
async fn wait(mut condition: impl AsyncFnMut() -> bool) {
    eventually_within(LoggedProcess::TIMEOUT, async || {
        sleep(POLL_INTERVAL).await;
        condition().await
    })
    .await;
}
