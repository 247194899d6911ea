//! One server process, with its ports and files.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use serde_json::Value;
use test_support::injection::{CLOCK_OFFSET_VARIABLE, DISK_DELAY_VARIABLE};
use test_support::{FreePort, LIMIT, LoggedProcess, eventually_within, free_broker_port, free_port};
use tokio::net::TcpStream;

use super::launcher::{Implementation, Launcher, Program};

const PROXY_FILE: &str = "rmq-proxy.json";
/// The defaults of a Java broker in tests. Each timer flush compares the whole wheel, which takes half of an idle
/// broker's CPU time. On a busy machine, the broker would reject sends that have waited for 200 ms.
const JAVA_KEYS: &str = "timerFlushIntervalMs=10000\nwaitTimeMillsInSendQueue=5000\n";

/// A name server, controller, broker or proxy. Dropping it kills the process, and fails the test if the server has
/// logged a panic. A failed test prints the log.
pub struct Server {
    program: Program,
    launcher: Launcher,
    dir: PathBuf,
    keys: BTreeMap<String, Value>,
    /// The last process stays here after its exit, so that its log is checked and printed at the end.
    process: Option<LoggedProcess>,
    state: ProcessState,
    expects_panic: bool,
    port: FreePort,
    metrics_port: FreePort,
    /// The ports of a broker's `--enable-proxy`.
    proxy_ports: Option<[FreePort; 2]>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProcessState {
    Stopped,
    Running,
    Frozen,
}

/// Addresses, files and settings.
impl Server {
    /// Reserves ports, and creates the server's directory. Only the keys of its ports and paths are set.
    pub fn new(program: Program, dir: PathBuf) -> Server {
        std::fs::create_dir_all(&dir).unwrap();
        let mut server = Server {
            program,
            launcher: Launcher::default(),
            dir,
            keys: BTreeMap::new(),
            process: None,
            state: ProcessState::Stopped,
            expects_panic: false,
            port: free_broker_port(),
            metrics_port: free_port(),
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
        server.set_port_keys();
        server
    }

    /// Like [`Server::new`], but the server listens only on loopback, and serves its metrics on [`Server::metrics_port`].
    pub fn on_loopback(program: Program, dir: PathBuf) -> Server {
        let mut server = Server::new(program, dir);
        server.set_key("bindAddress", Ipv4Addr::LOCALHOST);
        if program != Program::NameServer {
            server.set_key("metricsPromExporterHost", Ipv4Addr::LOCALHOST);
            server.set_json_key("metricsPromExporterPort", server.metrics_port().into());
        }
        server
    }

    fn set_port_keys(&mut self) {
        let keys: &[&str] = match self.program {
            Program::NameServer => &["listenPort"],
            // Its own port is in `controllerDLegerPeers`.
            Program::Controller => &[],
            Program::Broker => &["listenPort", "haListenPort"],
            Program::Proxy => &["remotingListenPort", "grpcServerPort"],
        };
        for (key, addr) in keys.iter().zip([self.addr(), self.second_addr()]) {
            self.set_json_key(key, addr.port().into());
        }
    }

    /// Returns the address for remoting clients. A broker and a proxy also serve gRPC there.
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number()).into()
    }

    /// Returns the gRPC address of a proxy, or the replication address of a broker. Java 4.x always uses this port.
    pub fn second_addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number() + 1).into()
    }

    /// Returns the port of `/metrics` and `/ready`, which `metricsExporterType=PROM` opens.
    pub fn metrics_port(&self) -> u16 {
        self.metrics_port.number()
    }

    /// Returns the directory with its configuration, its log and its store.
    pub fn home(&self) -> &Path {
        &self.dir
    }

    /// Returns the directory with its data.
    pub fn store(&self) -> PathBuf {
        self.dir.join("store")
    }

    /// Returns what it has logged since its first startup.
    pub fn log(&self) -> String {
        self.process.as_ref().map(LoggedProcess::log).unwrap_or_default()
    }

    /// Sets a key for the next startup.
    pub fn set_key(&mut self, key: &str, value: impl ToString) {
        self.set_json_key(key, value.to_string().into());
    }

    /// Removes a key for the next startup.
    pub fn remove_key(&mut self, key: &str) {
        self.keys.remove(key);
    }

    /// Sets keys for the next startup, from lines of `KEY=VALUE`.
    pub fn set_keys(&mut self, lines: &str) {
        lines.lines().filter_map(|line| line.split_once('=')).for_each(|(key, value)| self.set_key(key, value));
    }

    /// Sets a key of a proxy for the next startup.
    pub fn set_json_key(&mut self, key: &str, value: Value) {
        self.keys.insert(key.to_owned(), value);
    }

    /// Sets an environment variable from the next startup on. The server also inherits the test's variables.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.launcher.env.insert(name.to_owned(), value.to_owned());
    }

    /// Sets how far its wall clock is ahead of the machine's. The first call applies from the next startup on, and later
    /// calls at once. The times of files do not change.
    pub fn set_clock_offset(&mut self, millis: i64) {
        self.inject(CLOCK_OFFSET_VARIABLE, millis);
    }

    /// Delays each sync of a broker's or a controller's store. It applies like [`Server::set_clock_offset`], and to
    /// syncs that are waiting.
    pub fn set_disk_delay(&mut self, delay: Duration) {
        self.inject(DISK_DELAY_VARIABLE, delay.as_millis());
    }

    fn inject(&mut self, variable: &str, value: impl ToString) {
        let (new, path) = (self.dir.join("injected.new"), self.dir.join(variable));
        std::fs::write(&new, value.to_string()).and_then(|()| std::fs::rename(&new, &path)).unwrap();
        self.set_env(variable, path.to_str().unwrap());
    }

    /// Keeps a panic in the server's log from failing the test.
    pub fn expect_panic(&mut self) {
        self.expects_panic = true;
        self.process.iter_mut().for_each(LoggedProcess::expect_panic);
    }

    /// Gives a broker `--enable-proxy` from its next startup on. `keys` is an object with keys of `rmq-proxy.json`.
    pub fn enable_proxy(&mut self, mut keys: Value) {
        let ports = self.proxy_ports.insert([free_port(), free_port()]);
        for (key, port) in ["remotingListenPort", "grpcServerPort"].into_iter().zip(ports) {
            if keys[key].is_null() {
                keys[key] = port.number().into();
            }
        }
        std::fs::write(self.dir.join(PROXY_FILE), keys.to_string()).unwrap();
    }

    /// Chooses another program for the next startup, such as an earlier release; `None` is the one under test.
    pub fn set_program(&mut self, path: Option<&Path>) {
        self.set_implementation(Implementation::FerroMq);
        self.launcher.command = path.map(Command::new);
    }

    /// Runs FerroMQ's program through a command from the next startup on, which gets the server's arguments appended.
    pub fn set_command(&mut self, command: Command) {
        self.launcher.command = Some(command);
    }

    /// Chooses the implementation from the next startup on. The store and the ports stay.
    pub fn set_implementation(&mut self, implementation: Implementation) {
        self.launcher.implementation = implementation;
    }

    /// Limits FerroMQ's process from the next startup on, as in `set_ulimit("-n 4096")`.
    pub fn set_ulimit(&mut self, arguments: &str) {
        self.launcher.ulimit = Some(arguments.to_owned());
    }

    /// Runs the process in a namespace of `ip netns` from the next startup on. [`Server::addr`] does not lead there.
    pub fn set_network_namespace(&mut self, name: Option<String>) {
        self.launcher.network_namespace = name;
    }

    /// Sets the options of a Java server's JVM. Without any, the JVM is tuned for a short test.
    pub fn set_jvm_options(&mut self, options: &[impl ToString]) {
        self.launcher.jvm_options = options.iter().map(ToString::to_string).collect();
    }

    pub(super) fn is_java(&self) -> bool {
        matches!(self.launcher.implementation, Implementation::Java(_))
    }

    /// Gives a stopped broker or proxy new ports, except for its metrics.
    pub fn change_ports(&mut self) {
        assert!(!self.is_started(), "{} is running", self.name());
        self.port = free_broker_port();
        self.set_port_keys();
    }

    /// Removes all data of a stopped server, including its identity.
    pub fn wipe(&self) {
        assert!(!self.is_started(), "{} is running", self.name());
        std::fs::remove_dir_all(self.store()).unwrap();
    }

    fn name(&self) -> String {
        format!("{} in {} at {}", self.program.name(), self.dir.file_name().unwrap_or_default().display(), self.addr())
    }
}

/// The process. None of these waits for a registration, an election or the in-sync replicas.
impl Server {
    /// Whether it has a process, which may be frozen.
    pub fn is_started(&self) -> bool {
        self.state != ProcessState::Stopped
    }

    /// The configuration file of its last startup.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join(match self.program {
            Program::Proxy => PROXY_FILE,
            Program::Broker => "broker.conf",
            Program::NameServer | Program::Controller => "server.conf",
        })
    }

    /// Whether it is started and not frozen.
    pub fn is_running(&self) -> bool {
        self.state == ProcessState::Running
    }

    /// Starts it on its ports and store, without waiting.
    pub fn spawn(&mut self) {
        self.write_config_file();
        self.respawn();
    }

    /// This method writes the current keys to [`Server::config_file`].
    pub fn write_config_file(&self) {
        let content = match self.program {
            Program::Proxy => serde_json::to_string(&self.keys).unwrap(),
            Program::Broker if self.is_java() && self.launcher.jvm_options.is_empty() => {
                JAVA_KEYS.to_owned() + &self.properties()
            }
            _ => self.properties(),
        };
        std::fs::write(self.config_file(), content).unwrap();
    }

    /// Like [`Server::spawn`], but keeps the configuration file, with the changes that the server has saved in it.
    pub fn respawn(&mut self) {
        assert!(!self.is_started(), "{} is already running", self.name());
        let (program, flags) = match (self.program, &self.proxy_ports) {
            (Program::Proxy, _) => (Program::Proxy, "-pc"),
            (_, Some(_)) if self.is_java() => (Program::Proxy, "-pm local -bc"),
            (program, Some(_)) => (program, "--enable-proxy -c"),
            (program, None) => (program, "-c"),
        };
        let mut arguments: Vec<_> = flags.split(' ').map(OsString::from).chain([self.config_file().into()]).collect();
        if self.proxy_ports.is_some() {
            arguments.extend(["-pc".into(), self.dir.join(PROXY_FILE).into()]);
        }
        // The new process appends to the same log, so it takes over the search for a panic.
        self.process.iter_mut().for_each(LoggedProcess::expect_panic);
        self.process = Some(self.launcher.spawn(&self.name(), program, &arguments, &self.dir.join("server.log")));
        self.state = ProcessState::Running;
        if self.expects_panic {
            self.expect_panic();
        }
    }

    /// Returns the process of its last startup.
    pub fn process(&self) -> &LoggedProcess {
        self.process.as_ref().expect("a started server")
    }

    /// Like [`Server::process`], for blocking waits.
    pub fn process_mut(&mut self) -> &mut LoggedProcess {
        self.process.as_mut().expect("a started server")
    }

    /// Returns the status if the last process has exited. The server then counts as stopped.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process_mut().ended().inspect(|_| self.state = ProcessState::Stopped)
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
        eventually_within(self.timeout(), async || {
            assert_eq!(self.exit_status(), None, "{} exited during its startup", self.name());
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
        eventually_within(self.timeout(), async || self.exit_status().is_some()).await;
        self.exit_status().unwrap()
    }

    fn timeout(&self) -> Duration {
        if self.is_java() { LoggedProcess::TIMEOUT } else { LIMIT }
    }

    /// Sends SIGTERM, and waits for a successful exit.
    pub async fn stop(&mut self) {
        self.terminate();
        self.wait_for_exit().await;
        self.assert_graceful_exit();
    }

    /// Like [`Server::stop`], for synchronous tests.
    #[track_caller]
    pub fn stop_blocking(&mut self) {
        self.terminate();
        self.process_mut().wait(LoggedProcess::TIMEOUT);
        self.assert_graceful_exit();
    }

    #[track_caller]
    fn assert_graceful_exit(&mut self) {
        // A JVM reports the signal even after a graceful shutdown.
        let expected = if self.is_java() { 143 } else { 0 };
        let status = self.exit_status().unwrap();
        assert_eq!(status.code(), Some(expected), "{} stopped with {status}", self.name());
    }

    /// Stops and starts it.
    pub async fn restart(&mut self) {
        self.stop().await;
        self.start().await;
    }

    /// Stops it, and starts another implementation on the same store and ports.
    pub async fn restart_as(&mut self, implementation: Implementation) {
        self.stop().await;
        self.set_implementation(implementation);
        self.start().await;
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.process.iter_mut().for_each(LoggedProcess::kill_if_running);
        self.state = ProcessState::Stopped;
    }

    /// Sends SIGSTOP, and waits until it has taken effect.
    pub fn freeze(&mut self) {
        self.signal(Signal::STOP);
        waitpid(Pid::from_raw(self.process().pid().cast_signed()), WaitOptions::UNTRACED).unwrap();
        self.state = ProcessState::Frozen;
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.state = ProcessState::Running;
    }

    fn signal(&self, signal: Signal) {
        assert!(self.is_started(), "{} is not running", self.name());
        self.process().signal(signal);
    }
}
