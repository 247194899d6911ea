//! The machines of the guides, 10.0.0.1 to 10.0.0.6: each is a directory and a set of free ports on loopback.
//!
//! A script gets their addresses and paths in place of the page's. A line that begins with `systemctl` starts or stops
//! a process of the test; `cargo xtask packages` tests the real units. With root, the servers and `runuser` have an
//! unprivileged account.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs::{self, File, Permissions};
use std::ops::RangeInclusive;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use test_support::{FreePort, Process, free_broker_port, poll, wait_for};

use super::package::{ServerAccount, unit_setting};

const MACHINE_COUNT: usize = 6;
const PORTS: [u16; 6] = [9876, 9878, 10911, 10912, 5557, 5558];
const DIRECTORIES: [&str; 3] = ["/etc/ferromq", "/var/lib/ferromq", "/var/backups"];
const PROGRAMS: [&str; 6] = ["ferromq", "mqadmin", "mqbroker", "mqcontroller", "mqnamesrv", "store-ctl"];
/// `ferromq init` gets the addresses of the page, and then its files get those of the test.
const INIT_NODES: &str = "--nodes 10.0.0.1,10.0.0.2,10.0.0.3";
/// Some scripts wait without a limit.
const SCRIPT_SHELL: [&str; 3] = ["timeout", "180", "bash"];
/// The name of a script that keeps running.
const RUNNING: &str = "running";
/// Beside the model tests, the JVM can get a twentieth of a core.
const MAX_SPRING_STARTUP: Duration = Duration::from_mins(5);
const PRINTED_LOG_LINES: usize = 15;

/// Small files, and settings with which a busy machine or a nearly full disk changes no response.
const BROKER_KEYS: [&str; 11] = [
    "mappedFileSizeCommitLog=1048576",
    "mappedFileSizeConsumeQueue=6000",
    "mappedFileSizeTimerLog=1048576",
    "maxHashSlotNum=1000",
    "maxIndexNum=4000",
    "shutdownWaitTimeSeconds=0",
    "osPageCacheBusyTimeOutMills=30000",
    "slaveTimeout=10000",
    "syncFlushTimeout=30000",
    "cleanFileForciblyEnable=false",
    "metricsPromExporterHost=127.0.0.1",
];

/// Keeps exported variables between scripts. The host's disk and limits must not matter. `scp` changes the paths in a
/// copied file to those of its new machine. Scripts start in the directory `PROJECT`, if that is set.
const PRELUDE: &str = r#"set -e -o pipefail
exec 2>&1
umask 022
source ~/variables
trap 'export -p > ~/variables' EXIT
cd "${PROJECT:-.}"
scp() {
  cp "$@"
  sed -i "s|${HOME%-*}-[0-9]|$HOME|g" ~/etc/ferromq/*.conf $(compgen -G ~/'*.env')
}
mqadmin() {
  [ "$1" != doctor ] || set -- "$@" --max-disk 100 --min-open-files 256
  [ "$1" != drain ] || set -- "$@" --grace 1s
  command mqadmin "$@" --request-timeout 30s
}
"#;

pub(super) struct Network {
    /// By machine and name. They end before their files are removed.
    processes: BTreeMap<(usize, String), Process>,
    /// By machine and the port on the page.
    ports: BTreeMap<(usize, u16), FreePort>,
    directory: TempDir,
    account: ServerAccount,
    /// The order in which a block for several machines runs on the first three.
    pub(super) order: [usize; 3],
}

impl Network {
    pub(super) fn new() -> Network {
        let ports = (1..=MACHINE_COUNT).flat_map(|machine| PORTS.map(|port| ((machine, port), free_broker_port())));
        let directory = TempDir::new().unwrap();
        fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
        let (ports, account) = (ports.collect(), ServerAccount::for_directory(directory.path()));
        let mut network = Network { processes: BTreeMap::new(), ports, directory, account, order: [1, 2, 3] };
        let bin = network.bin();
        fs::create_dir(&bin).unwrap();
        fs::set_permissions(&bin, Permissions::from_mode(0o755)).unwrap();
        for program in PROGRAMS {
            let target = if program == "ferromq" { env!("CARGO_BIN_EXE_ferromq") } else { "ferromq" };
            symlink(target, bin.join(program)).unwrap();
        }
        for machine in 1..=MACHINE_COUNT {
            network.reinstall(machine);
        }
        // The servers' account cannot reach a build in root's home directory.
        let copy = "program=$(command -v ferromq)
runuser -u ferromq -- test -x \"$program\" || install -m 755 \"$(readlink \"$program\")\" \"$program\"";
        network.run_ok(1, copy);
        network
    }

    /// Gives a machine without running servers an empty disk, and installs the package.
    pub(super) fn reinstall(&mut self, machine: usize) {
        let home = self.path(machine, "");
        if home.exists() {
            fs::remove_dir_all(&home).unwrap();
        }
        fs::create_dir(&home).unwrap();
        fs::set_permissions(&home, Permissions::from_mode(0o755)).unwrap();
        fs::write(home.join("variables"), format!("export N={machine} IP=127.0.0.1\n")).unwrap();
        self.run_ok(machine, &self.account.installation());
    }

    /// Forgets the variables of a machine's shell, except for those that the guides have saved in a file.
    pub(super) fn open_new_shell(&self, machine: usize) {
        fs::write(self.path(machine, "/variables"), "source ~/ferromq.env\n").unwrap();
    }

    /// Returns the exit code of a script, and its output with the addresses and paths of the page.
    pub(super) fn run(&mut self, machine: usize, script: &str) -> (Option<i32>, String) {
        let is_systemctl = |line: &str| line.starts_with("systemctl ");
        let (lines, mut printed) = (Vec::from_iter(script.lines()), String::new());
        for part in lines.chunk_by(|one, next| !is_systemctl(one) && !is_systemctl(next)) {
            if is_systemctl(part[0]) {
                self.systemctl(machine, part[0]);
                continue;
            }
            // A failure ends the script, so a `&&` before `systemctl` has its effect.
            let output = self.shell(&SCRIPT_SHELL, machine, part.join("\n").trim_end_matches("&&")).output().unwrap();
            printed += &self.as_on_page(machine, &String::from_utf8_lossy(&output.stdout));
            if !output.status.success() {
                return (output.status.code(), printed);
            }
        }
        if script.contains(INIT_NODES) {
            (1..=3).for_each(|node| self.move_to_loopback(node, &self.path(machine, &format!("/cluster/node{node}"))));
        }
        (Some(0), printed)
    }

    /// Runs a script that must succeed, and returns its output.
    pub(super) fn run_ok(&mut self, machine: usize, script: &str) -> String {
        let (code, printed) = self.run(machine, script);
        assert_eq!(code, Some(0), "{script}\n{printed}");
        printed
    }

    /// As [`Network::run`], but returns the code 0 as soon as the output `is_ready`. The script then keeps running.
    pub(super) fn run_until(
        &mut self,
        machine: usize,
        script: &str,
        is_ready: impl Fn(&str) -> bool,
    ) -> (Option<i32>, String) {
        _ = fs::remove_file(self.path(machine, &format!("/{RUNNING}.log")));
        self.spawn(machine, RUNNING, script);
        let (key, mut has_exited) = ((machine, RUNNING.to_owned()), false);
        wait_for("the output", || {
            has_exited = self.processes.get_mut(&key).unwrap().0.try_wait().unwrap().is_some();
            has_exited || is_ready(&self.as_on_page(machine, &self.log(machine, RUNNING)))
        });
        if has_exited {
            self.finish_running().unwrap()
        } else {
            (Some(0), self.as_on_page(machine, &self.log(machine, RUNNING)))
        }
    }

    /// Waits for the script that keeps running, if there is one. Returns its exit code and its output.
    pub(super) fn finish_running(&mut self) -> Option<(Option<i32>, String)> {
        let ((machine, _), mut process) = self.processes.extract_if(.., |(_, name), _| name == RUNNING).next()?;
        Some((process.end().code(), self.as_on_page(machine, &self.log(machine, RUNNING))))
    }

    pub(super) fn in_order(&self, machines: RangeInclusive<usize>) -> Vec<usize> {
        self.order.into_iter().chain(4..=MACHINE_COUNT).filter(|machine| machines.contains(machine)).collect()
    }

    /// Kills all servers of these machines.
    pub(super) fn lose(&mut self, machines: RangeInclusive<usize>) {
        self.processes
            .iter()
            .filter(|((machine, _), _)| machines.contains(machine))
            .for_each(|(_, it)| it.signal("STOP"));
        self.processes.retain(|(machine, _), _| !machines.contains(machine));
    }

    /// Starts the command in the last line of a script. Waits until `ferromq` or a Spring application is ready.
    pub(super) fn start_in_terminal(&mut self, machine: usize, script: &str) {
        let mut command = format!("exec {}", script.lines().last().unwrap());
        let is_server = command.starts_with("exec ferromq");
        if is_server {
            let port = |machine, port| self.ports[&(machine, port)].number();
            // Shadows run beside the servers of the first machine, and choose their own ports.
            let [namesrv, broker, replication] = match command.starts_with("exec ferromq shadow") {
                true => [port(2, 9876), 0, 0],
                false => [9876, 10911, 10912].map(|on_page| port(machine, on_page)),
            };
            if !command.contains(" --bind 127.0.0.1") {
                command += " --bind 127.0.0.1";
            }
            write!(command, " --namesrv-port {namesrv} --listen-port {broker}").unwrap();
            write!(command, " --set haListenPort={replication} --set {}", BROKER_KEYS.join(" --set ")).unwrap();
        }
        let name = format!("terminal-{}", self.processes.len());
        self.spawn(machine, &name, &command);
        wait_for("the banner", || !is_server || self.log(machine, &name).contains("Ctrl-C"));
        let has_started = || !command.contains(" -jar ") || self.log(machine, &name).contains(": Started ");
        poll(MAX_SPRING_STARTUP, || has_started().then_some(())).expect("Spring's startup");
    }

    /// Ends the commands that run in terminals.
    pub(super) fn close_terminals(&mut self) {
        for (_, mut process) in self.processes.extract_if(.., |(_, name), _| name.starts_with("terminal-")) {
            process.signal("TERM");
            process.end();
        }
    }

    fn systemctl(&mut self, machine: usize, line: &str) {
        let action = line.split(' ').nth(1).unwrap();
        assert!(matches!(action, "start" | "stop" | "restart") || line.contains("able --now "), "{line}");
        for server in line.split(' ').filter_map(|word| word.strip_prefix("ferromq-")) {
            let key = (machine, server.to_owned());
            if !matches!(action, "start" | "enable")
                && let Some(mut process) = self.processes.remove(&key)
            {
                process.signal("TERM");
                assert!(process.end().success(), "{line}:\n{}", self.log(machine, server));
            }
            if !matches!(action, "stop" | "disable") && !self.processes.contains_key(&key) {
                self.configure(machine, server);
                // As the unit does, this uses the package's home directory, and of the shell's variables only a CA.
                let command = format!("{} mq{server} -c /etc/ferromq/{server}.conf", self.account.prefix);
                let environment = "PATH=\"$PATH\" HOME=\"$HOME\" JAVA_OPT=-Duser.home=/var/lib/ferromq \
                                   FERROMQ_SHARED_TEST_DISK=1 TMPDIR=\"$TMPDIR\" \
                                   ${SSL_CERT_FILE:+SSL_CERT_FILE=$SSL_CERT_FILE}";
                let (umask, old_log) = (unit_setting("UMask"), self.log(machine, server));
                self.spawn(machine, server, &format!("umask {umask}; exec env -i {environment} {command}"));
                // The next command may overwrite the file, and with it the ports.
                wait_for("the server to read its file", || self.log(machine, server).len() > old_log.len());
            }
        }
    }

    /// Sets the server's ports in its file.
    fn configure(&self, machine: usize, server: &str) {
        let port = |key: &str, port: u16| format!("{key}={}", self.ports[&(machine, port)]);
        let mut keys = vec!["bindAddress=127.0.0.1".to_owned()];
        match server {
            "namesrv" => keys.push(port("listenPort", 9876)),
            "controller" => {
                keys.extend([port("metricsPromExporterPort", 5558), "metricsPromExporterHost=127.0.0.1".to_owned()]);
            }
            _ => {
                keys.extend([port("listenPort", 10911), port("haListenPort", 10912)]);
                keys.push(port("metricsPromExporterPort", 5557));
                keys.extend(BROKER_KEYS.map(str::to_owned));
            }
        }
        let file = self.path(machine, &format!("/etc/ferromq/{server}.conf"));
        let text = fs::read_to_string(&file).unwrap_or_default();
        let is_replaced = |line: &str| keys.iter().any(|key| key.split('=').next() == line.split('=').next());
        let lines = text.lines().filter(|line| !is_replaced(line)).chain(keys.iter().map(String::as_str));
        fs::write(file, lines.collect::<Vec<_>>().join("\n") + "\n").unwrap();
    }

    fn spawn(&mut self, machine: usize, name: &str, script: &str) {
        let log = File::options().create(true).append(true).open(self.path(machine, &format!("/{name}.log")));
        let child = self.shell(&["bash"], machine, script).stdout(log.unwrap()).spawn().unwrap();
        assert!(self.processes.insert((machine, name.to_owned()), Process(child)).is_none(), "{name} was running");
    }

    fn shell(&self, program: &[&str], machine: usize, script: &str) -> Command {
        let (home, mut bash) = (self.path(machine, ""), Command::new(program[0]));
        let path = format!("{}:{}", self.bin().display(), std::env::var("PATH").unwrap());
        bash.env_clear().env("PATH", path).env("HOME", &home).current_dir(&home).stdin(Stdio::null());
        bash.env("FERROMQ_SHARED_TEST_DISK", "1").env("TMPDIR", std::env::temp_dir());
        let script = format!("{PRELUDE}{}{}", self.account.shell_functions(), self.on_loopback(machine, script));
        bash.args(&program[1..]).args(["--norc", "-c", &script]);
        bash
    }

    /// Changes the addresses and paths in the folder that `ferromq init` has written for a machine.
    fn move_to_loopback(&self, machine: usize, folder: &Path) {
        for name in
            ["ferromq.env", "conf/broker.conf", "conf/console.conf", "conf/controller.conf", "conf/namesrv.conf"]
        {
            let text = fs::read_to_string(folder.join(name)).unwrap();
            let text = text.replace(&format!("=10.0.0.{machine}\n"), "=127.0.0.1\n");
            fs::write(folder.join(name), self.on_loopback(machine, &text)).unwrap();
        }
    }

    fn on_loopback(&self, machine: usize, script: &str) -> String {
        let mut script = script.replace(INIT_NODES, "\x01");
        for directory in DIRECTORIES {
            // The mark stands for a machine, which an address before it can name.
            script = script.replace(directory, &format!("\0:{directory}"));
        }
        for other in 1..=MACHINE_COUNT {
            script = script.replace(&format!("10.0.0.{other}:\0:"), &self.path(other, "").display().to_string());
        }
        script = script.replace("\0:", &self.path(machine, "").display().to_string());
        for ((other, port), free) in &self.ports {
            script = script.replace(&format!("10.0.0.{other}:{port}"), &format!("127.0.0.1:{free}"));
        }
        for other in 1..=MACHINE_COUNT {
            // The remaining addresses precede a path below the home directory.
            script = script.replace(&format!("10.0.0.{other}:"), &self.path(other, "/").display().to_string());
        }
        for port in PORTS {
            script =
                script.replace(&format!("localhost:{port}"), &format!("127.0.0.1:{}", self.ports[&(machine, port)]));
        }
        assert!(!script.contains("10.0.0.") && !script.contains("localhost"), "an address is left in:\n{script}");
        script.replace('\x01', INIT_NODES)
    }

    fn as_on_page(&self, machine: usize, printed: &str) -> String {
        let printed = printed.replace(&self.path(machine, "").display().to_string(), "");
        self.ports.iter().fold(printed, |text, ((machine, port), free)| {
            text.replace(&format!("127.0.0.1:{free}"), &format!("10.0.0.{machine}:{port}"))
        })
    }

    fn bin(&self) -> PathBuf {
        self.directory.path().join("bin")
    }

    fn path(&self, machine: usize, path: &str) -> PathBuf {
        self.directory.path().join(format!("machine-{machine}{path}"))
    }

    fn log(&self, machine: usize, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(machine, &format!("/{name}.log"))).unwrap_or_default()).into_owned()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for (machine, name) in self.processes.keys().filter(|_| std::thread::panicking()) {
            let log = self.as_on_page(*machine, &self.log(*machine, name));
            let lines = Vec::from_iter(log.lines());
            let tail = lines[lines.len().saturating_sub(PRINTED_LOG_LINES)..].join("\n");
            println!("---- {name} on machine {machine} ----\n{tail}");
        }
    }
}
