//! One `mqbroker` process, with its ports and files.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use test_support::{FreePort, Process, free_port, until};
use tokio::net::TcpSocket;

const MQBROKER: &str = env!("CARGO_BIN_EXE_mqbroker");
/// How much of each log a failed test prints.
const PRINTED_LOG_LINES: usize = 150;

pub struct Broker {
    dir: PathBuf,
    program: PathBuf,
    keys: BTreeMap<String, String>,
    process: Option<Process>,
    is_frozen: bool,
    port: FreePort,
    metrics_port: FreePort,
    _vip_port: TcpSocket,
    _ha_port: FreePort,
}

impl Broker {
    /// Reserves ports. Later `keys` override earlier ones.
    pub fn new(dir: PathBuf, keys: &[(String, String)]) -> Broker {
        std::fs::create_dir(&dir).unwrap();
        let ((port, vip_port), ha_port, metrics_port) = (reserve_client_ports(), free_port(), free_port());
        let own = [
            ("listenPort", port.to_string()),
            ("haListenPort", ha_port.to_string()),
            ("metricsPromExporterPort", metrics_port.to_string()),
            ("metricsPromExporterHost", "127.0.0.1".to_owned()),
            ("storePathRootDir", dir.join("store").display().to_string()),
        ];
        let keys = own.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(keys.iter().cloned()).collect();
        Broker {
            dir,
            program: MQBROKER.into(),
            keys,
            process: None,
            is_frozen: false,
            port,
            metrics_port,
            _vip_port: vip_port,
            _ha_port: ha_port,
        }
    }

    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number()).into()
    }

    pub fn metrics_port(&self) -> u16 {
        self.metrics_port.number()
    }

    pub fn store(&self) -> PathBuf {
        self.dir.join("store")
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.dir.join("broker.log")).unwrap_or_default()).into_owned()
    }

    pub fn set_key(&mut self, key: &str, value: impl ToString) {
        self.keys.insert(key.to_owned(), value.to_string());
    }

    pub fn set_program(&mut self, program: Option<&Path>) {
        self.program = program.unwrap_or(Path::new(MQBROKER)).to_owned();
    }

    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Whether it is started and not frozen.
    pub fn is_running(&self) -> bool {
        self.is_started() && !self.is_frozen
    }

    pub fn spawn(&mut self) {
        assert!(!self.is_started(), "the broker is already running");
        let lines: String = self.keys.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        std::fs::write(self.dir.join("broker.conf"), lines).unwrap();
        let log = File::options().create(true).append(true).open(self.dir.join("broker.log")).unwrap();
        let mut command = Command::new(&self.program);
        command.arg("-c").arg(self.dir.join("broker.conf")).current_dir(&self.dir).env("HOME", &self.dir);
        for variable in ["NAMESRV_ADDR", "FERROMQ_LOG_FILE", "ROCKETMQ_HOME", "JAVA_OPT", "JAVA_OPT_EXT"] {
            command.env_remove(variable);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(Process(command.spawn().unwrap()));
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    pub fn freeze(&mut self) {
        self.signal(Signal::STOP);
        waitpid(Some(self.pid()), WaitOptions::UNTRACED).unwrap();
        self.is_frozen = true;
    }

    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.is_frozen = false;
    }

    pub fn kill(&mut self) {
        (self.process, self.is_frozen) = (None, false);
    }

    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("a running broker");
        until(|| process.0.try_wait().unwrap().is_some()).await;
        process.0.wait().unwrap()
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.process.as_ref().expect("a running broker").0)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(PRINTED_LOG_LINES)..].join("\n");
            println!("---- log of {} at {} ----\n{tail}", self.dir.file_name().unwrap().display(), self.addr());
        }
    }
}

/// Reserves `listenPort`, and the VIP port two below it.
fn reserve_client_ports() -> (FreePort, TcpSocket) {
    loop {
        let (port, vip) = (free_port(), TcpSocket::new_v4().unwrap());
        // The option is set after binding, so that a port which another test has reserved is rejected.
        if vip.bind((Ipv4Addr::UNSPECIFIED, port.number() - 2).into()).is_ok() {
            vip.set_reuseaddr(true).unwrap();
            return (port, vip);
        }
    }
}
