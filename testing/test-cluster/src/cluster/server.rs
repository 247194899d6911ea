//! One server process, with its ports and files.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::Value;
use test_support::{FreePort, Process, assert_no_panic, binary, eventually, free_broker_port, free_port, until};
use tokio::net::TcpStream;

/// How much of each log a failed test prints.
const PRINTED_LOG_LINES: usize = 150;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    NameServer,
    Controller,
    Broker,
    Proxy,
}

impl Program {
    fn path(self) -> PathBuf {
        binary(match self {
            Program::NameServer => "mqnamesrv",
            Program::Controller => "mqcontroller",
            Program::Broker => "mqbroker",
            Program::Proxy => "mqproxy",
        })
    }
}

/// A name server, controller, broker or proxy. Dropping it kills the process, and fails the test if the server has
/// logged a panic. A failed test prints the log.
pub struct Server {
    program: Program,
    path: PathBuf,
    dir: PathBuf,
    keys: BTreeMap<String, Value>,
    process: Option<Process>,
    is_frozen: bool,
    expects_panic: bool,
    env: BTreeMap<String, String>,
    ports: Ports,
    /// The ports of a broker's `--enable-proxy`.
    proxy_ports: Option<[FreePort; 2]>,
}

struct Ports {
    remoting: FreePort,
    /// Replication of a broker, gRPC of a proxy.
    second: FreePort,
    metrics: FreePort,
}

/// Addresses, files and settings.
impl Server {
    /// Reserves ports, and creates the server's directory.
    pub(super) fn new(program: Program, dir: PathBuf) -> Server {
        std::fs::create_dir(&dir).unwrap();
        let (path, keys, ports) = (program.path(), BTreeMap::new(), Ports::reserve());
        let mut server = Server {
            program,
            path,
            dir,
            keys,
            process: None,
            is_frozen: false,
            expects_panic: false,
            env: BTreeMap::new(),
            ports,
            proxy_ports: None,
        };
        let (store, stored_config) = (server.store(), server.dir.join("stored.properties"));
        let paths = match program {
            Program::NameServer => {
                vec![("kvConfigPath", store.join("kvConfig.json")), ("configStorePath", stored_config)]
            }
            Program::Controller => vec![("controllerStorePath", store), ("configStorePath", stored_config)],
            Program::Broker => vec![("storePathRootDir", store)],
            Program::Proxy => Vec::new(),
        };
        paths.iter().for_each(|(key, path)| server.set_key(key, path.display()));
        server.set_key("bindAddress", Ipv4Addr::LOCALHOST);
        server.set_port_keys();
        server
    }

    fn set_port_keys(&mut self) {
        let Ports { remoting, second, metrics, .. } = &self.ports;
        let metrics = ("metricsPromExporterPort", metrics);
        let ports = match self.program {
            Program::NameServer => vec![("listenPort", remoting)],
            // Its own port is in `controllerDLegerPeers`.
            Program::Controller => vec![metrics],
            Program::Broker => vec![("listenPort", remoting), ("haListenPort", second), metrics],
            Program::Proxy => vec![("remotingListenPort", remoting), ("grpcServerPort", second), metrics],
        };
        self.keys.extend(ports.into_iter().map(|(key, port)| (key.to_owned(), port.number().into())));
        if self.program != Program::NameServer {
            self.set_key("metricsPromExporterHost", Ipv4Addr::LOCALHOST);
        }
    }

    /// Returns the address for remoting clients. A broker and a proxy also serve gRPC there.
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports.remoting.number()).into()
    }

    pub(super) fn second_addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports.second.number()).into()
    }

    /// Returns the port of `/metrics` and `/ready`, which `metricsExporterType=PROM` opens.
    pub fn metrics_port(&self) -> u16 {
        self.ports.metrics.number()
    }

    /// Returns the directory with its data.
    pub fn store(&self) -> PathBuf {
        self.dir.join("store")
    }

    /// Returns what it has logged since its first startup.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.dir.join("server.log")).unwrap_or_default()).into_owned()
    }

    /// Sets a key for the next startup.
    pub fn set_key(&mut self, key: &str, value: impl ToString) {
        self.set_json_key(key, value.to_string().into());
    }

    pub(super) fn set_json_key(&mut self, key: &str, value: Value) {
        self.keys.insert(key.to_owned(), value);
    }

    /// Sets an environment variable from the next startup on. The server also inherits the test's variables.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.env.insert(name.to_owned(), value.to_owned());
    }

    /// Keeps a panic in the server's log from failing the test.
    pub fn expect_panic(&mut self) {
        self.expects_panic = true;
    }

    /// Gives a broker `--enable-proxy` from its next startup on. `keys` is an object with keys of `rmq-proxy.json`.
    pub fn enable_proxy(&mut self, mut keys: Value) {
        let ports = self.proxy_ports.insert([free_port(), free_port()]);
        (keys["remotingListenPort"], keys["grpcServerPort"]) = (ports[0].number().into(), ports[1].number().into());
        std::fs::write(self.dir.join("rmq-proxy.json"), keys.to_string()).unwrap();
    }

    /// Chooses another program for the next startup, such as an earlier release; `None` is the one under test.
    pub fn set_program(&mut self, path: Option<&Path>) {
        self.path = path.map_or_else(|| self.program.path(), Path::to_owned);
    }

    /// Gives a stopped broker or proxy new ports.
    pub fn change_ports(&mut self) {
        assert!(!self.is_started(), "{} is running", self.name());
        self.ports = Ports::reserve();
        self.set_port_keys();
    }

    /// Removes all data of a stopped server, including its identity.
    pub fn wipe(&self) {
        assert!(!self.is_started(), "{} is running", self.name());
        std::fs::remove_dir_all(self.store()).unwrap();
    }

    fn name(&self) -> String {
        format!("{} at {}", self.dir.file_name().unwrap_or_default().display(), self.addr())
    }
}

/// The process. None of these waits for a registration, an election or the in-sync replicas.
impl Server {
    /// Whether it has a process, which may be frozen.
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// The configuration file of a broker's last start.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join("broker.conf")
    }

    /// Whether it is started and not frozen.
    pub fn is_running(&self) -> bool {
        self.is_started() && !self.is_frozen
    }

    /// Starts it on its ports and store, without waiting.
    pub fn spawn(&mut self) {
        assert!(!self.is_started(), "{} is already running", self.name());
        let (flag, file, content) = match self.program {
            Program::Proxy => ("-pc", "rmq-proxy.json", serde_json::to_string(&self.keys).unwrap()),
            Program::Broker => ("-c", "broker.conf", self.properties()),
            Program::NameServer | Program::Controller => ("-c", "server.conf", self.properties()),
        };
        std::fs::write(self.dir.join(file), content).unwrap();
        let log = File::options().create(true).append(true).open(self.dir.join("server.log")).unwrap();
        let mut command = Command::new(&self.path);
        command.arg(flag).arg(self.dir.join(file)).current_dir(&self.dir).env("HOME", &self.dir);
        if self.proxy_ports.is_some() {
            command.args(["--enable-proxy", "-pc"]).arg(self.dir.join("rmq-proxy.json"));
        }
        for variable in ["NAMESRV_ADDR", "FERROMQ_LOG_FILE", "ROCKETMQ_HOME", "JAVA_OPT", "JAVA_OPT_EXT"] {
            command.env_remove(variable);
        }
        command.envs(&self.env).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(Process(command.spawn().unwrap()));
    }

    fn properties(&self) -> String {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        self.keys.iter().map(|(key, value)| format!("{key}={}\n", text(value))).collect()
    }

    /// Starts it, and waits until it accepts connections.
    pub async fn start(&mut self) {
        self.spawn();
        self.wait_for_port(self.addr()).await;
    }

    pub(super) async fn wait_for_port(&mut self, addr: SocketAddr) {
        let (name, process) = (self.name(), self.process.as_mut().expect("a started server"));
        eventually(async || {
            assert_eq!(process.0.try_wait().unwrap(), None, "{name} exited during its startup");
            TcpStream::connect(addr).await.is_ok()
        })
        .await;
    }

    /// Sends SIGTERM, without waiting. A second call is the second signal.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Waits until the process has exited.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("a started server");
        until(|| process.0.try_wait().unwrap().is_some()).await;
        process.0.wait().unwrap()
    }

    /// Sends SIGTERM, and waits for a successful exit.
    pub async fn stop(&mut self) {
        self.terminate();
        let status = self.wait_for_exit().await;
        assert!(status.success(), "{} stopped with {status}", self.name());
    }

    /// Stops and starts it.
    pub async fn restart(&mut self) {
        self.stop().await;
        self.start().await;
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        (self.process, self.is_frozen) = (None, false);
    }

    /// Sends SIGSTOP, and waits until it has taken effect.
    pub fn freeze(&mut self) {
        self.signal(Signal::STOP);
        waitpid(Some(self.pid()), WaitOptions::UNTRACED).unwrap();
        self.is_frozen = true;
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.is_frozen = false;
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.process.as_ref().expect("a started server").0)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(PRINTED_LOG_LINES)..].join("\n");
            println!("---- log of {} ----\n{tail}", self.name());
        } else if !self.expects_panic {
            assert_no_panic(&self.name(), &self.log());
        }
    }
}

impl Ports {
    fn reserve() -> Ports {
        Ports { remoting: free_broker_port(), second: free_port(), metrics: free_port() }
    }
}
