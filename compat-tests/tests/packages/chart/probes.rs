//! The probes of a pod, run as by the kubelet.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;
use test_support::HttpClient;

use crate::container::Container;
use crate::json::{items, named, number, seconds, text};

/// The state of a pod.
pub struct Status {
    pub address: Ipv4Addr,
    /// The pod as it was at its start.
    pub pod: Value,
    started: Instant,
    startup_failures: Mutex<Vec<String>>,
    is_ready: AtomicBool,
    is_live: AtomicBool,
    is_terminating: AtomicBool,
}

impl Status {
    /// Starts the probes, which end when the pod terminates.
    pub fn watch(address: Ipv4Addr, pod: Value, container: &Container) -> Arc<Self> {
        let (is_ready, is_live, is_terminating) = (false.into(), true.into(), false.into());
        let (started, startup_failures) = (Instant::now(), Mutex::default());
        let status = Arc::new(Self { address, pod, started, startup_failures, is_ready, is_live, is_terminating });
        if status.is_job() {
            return status;
        }
        let startup = status.container().get("startupProbe");
        let command = startup.map(|it| container.command(&items(&it["exec"]["command"]).map(text).collect::<Vec<_>>()));
        let shared = status.clone();
        std::thread::spawn(move || {
            command.into_iter().for_each(|command| shared.await_startup(command));
            std::thread::scope(|scope| {
                scope.spawn(|| shared.run("readinessProbe", &shared.is_ready));
                shared.run("livenessProbe", &shared.is_live);
            });
        });
        status
    }

    pub fn is_job(&self) -> bool {
        self.pod["spec"]["restartPolicy"] == "Never"
    }

    /// Returns the output of each failed run of the startup probe.
    pub fn startup_failures(&self) -> Vec<String> {
        self.startup_failures.lock().unwrap().clone()
    }

    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed) && !self.is_terminating()
    }

    pub fn is_live(&self) -> bool {
        self.is_live.load(Ordering::Relaxed)
    }

    fn is_terminating(&self) -> bool {
        self.is_terminating.load(Ordering::Relaxed)
    }

    pub fn terminate(&self) {
        self.is_terminating.store(true, Ordering::Relaxed);
    }

    /// Returns the address of a named port.
    fn port(&self, name: &Value) -> SocketAddr {
        let port = named(&self.container()["ports"], name).unwrap_or_else(|| panic!("no port {name}"));
        (self.address, number(&port["containerPort"])).into()
    }

    /// Returns the status and the body of the response to a GET request.
    pub fn get(&self, port: &Value, path: &str, timeout: Duration) -> io::Result<(u16, String)> {
        HttpClient { addr: self.port(port), timeout }.get_blocking(path)
    }

    fn container(&self) -> &Value {
        &self.pod["spec"]["containers"][0]
    }

    /// Waits for a probe's initial delay, which counts from the start of the container.
    fn delay(&self, probe: &Value) {
        let delay = probe.get("initialDelaySeconds").map(seconds).unwrap_or_default();
        std::thread::sleep(delay.saturating_sub(self.started.elapsed()));
    }

    fn await_startup(&self, mut command: Command) {
        let probe = &self.container()["startupProbe"];
        self.delay(probe);
        while !self.is_terminating() {
            let ended = command.output().expect("nsenter");
            if ended.status.success() {
                return;
            }
            let mut failures = self.startup_failures.lock().unwrap();
            failures.push(String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned());
            self.is_live.store(failures.len() < number(&probe["failureThreshold"]), Ordering::Relaxed);
            drop(failures);
            std::thread::sleep(seconds(&probe["periodSeconds"]));
        }
    }

    fn run(&self, kind: &str, result: &AtomicBool) {
        let probe = &self.container()[kind];
        self.delay(probe);
        let mut failures = 0_u32;
        while !self.is_terminating() {
            failures = if self.passes(probe) { 0 } else { failures + 1 };
            if failures == 0 || failures >= number(&probe["failureThreshold"]) {
                result.store(failures == 0, Ordering::Relaxed);
            }
            std::thread::sleep(seconds(&probe["periodSeconds"]));
        }
    }

    fn passes(&self, probe: &Value) -> bool {
        let timeout = seconds(&probe["timeoutSeconds"]);
        match probe.get("httpGet") {
            Some(get) => self.get(&get["port"], text(&get["path"]), timeout).is_ok_and(|(status, _)| status == 200),
            None => TcpStream::connect_timeout(&self.port(&probe["tcpSocket"]["port"]), timeout).is_ok(),
        }
    }
}
