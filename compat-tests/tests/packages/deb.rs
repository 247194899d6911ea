//! The deb, installed with dpkg in a container whose PID 1 is systemd.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, until};

use crate::host::{ADDRESS, artifact, artifacts, isolated, output, script};
use crate::traffic::Traffic;

const UNITS: &str = "ferromq-namesrv ferromq-controller ferromq-broker ferromq-proxy ferromq-console";
const INSTALL: &str = "dpkg --install /artifacts/*.deb";
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(300);

/// A booted container of `boot.sh`, in the network of the test.
struct Machine {
    process: Process,
    /// The process id of its systemd.
    init: String,
    _scratch: Scratch,
}

impl Machine {
    fn boot() -> Self {
        let scratch = Scratch::new();
        let mut command = Command::new("unshare");
        command.args(["--mount", "--cgroup", "sh"]).arg(script("boot.sh")).arg(scratch.path()).arg(artifacts());
        let mut process = Process::start("the container", command, &scratch.join("boot.log"));
        let mut init = None;
        until("systemd in the container", || {
            assert_eq!(process.ended(), None);
            // The PID namespace of the test has no other systemd.
            let mut processes = fs::read_dir("/proc").unwrap().flatten();
            init = processes.find(|entry| fs::read(entry.path().join("comm")).is_ok_and(|name| name == b"systemd\n"));
            init.is_some()
        });
        let machine = Self { process, init: init.unwrap().file_name().into_string().unwrap(), _scratch: scratch };
        machine.await_success("systemctl is-active multi-user.target");
        // A forbidden system call now kills the server, which might otherwise ignore the error.
        machine.drop_in("ferromq-", "SystemCallErrorNumber=kill");
        machine
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &self.init, "env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", script]);
        command.stdin(Stdio::null());
        command
    }

    /// Runs a script as root, and returns its output. Each of its commands must succeed.
    #[track_caller]
    fn sh(&self, script: &str) -> String {
        output(&mut self.command(script))
    }

    #[track_caller]
    fn await_success(&self, script: &str) {
        until(script, || self.command(script).output().is_ok_and(|ended| ended.status.success()));
    }

    fn drop_in(&self, unit: &str, lines: &str) {
        let directory = format!("/etc/systemd/system/{unit}.service.d");
        self.sh(&format!("mkdir {directory}; printf '[Service]\n{lines}\n' >{directory}/{unit}.conf"));
        self.sh("systemctl daemon-reload");
    }

    /// Returns the values of a property of all units.
    fn property(&self, name: &str) -> Vec<String> {
        self.sh(&format!("systemctl show -P {name} {UNITS}")).split_whitespace().map(str::to_owned).collect()
    }

    /// Fails if a server has ever failed, except by the test's SIGKILL.
    fn assert_no_failure(&self) {
        let journal = self.sh("journalctl --sync; journalctl --output=cat --unit='ferromq-*'");
        let signs = ["Main process exited", "timed out", "Permission denied", "not permitted", "Read-only file system"];
        let failed = |line: &&str| signs.iter().any(|sign| line.contains(sign)) && !line.ends_with("status=9/KILL");
        assert!(journal.contains("boot success"));
        assert_eq!(journal.lines().find(failed), None);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = self.command("journalctl --no-pager --lines=100 >&2").status();
        }
        // The script removes its cgroup only if it is not killed.
        let _ = self.command("systemctl --no-block start poweroff.target").status();
        self.process.wait(SHUTDOWN_TIMEOUT);
    }
}

#[test]
#[ignore = "cargo xtask packages"]
fn carries_messages_across_a_crash_an_upgrade_and_a_purge() {
    isolated(|| {
        let machine = Machine::boot();
        machine.sh(INSTALL);
        assert_eq!(machine.property("ActiveState"), ["inactive"; 5]);
        assert_eq!(machine.property("UnitFileState"), ["disabled"; 5]);
        assert_eq!(machine.sh("systemd-analyze verify /usr/lib/systemd/system/ferromq-*.service 2>&1"), "");

        machine.sh(&format!("systemctl enable --now {UNITS}"));
        let mut traffic = Traffic::new("localhost:9876", "localhost:8081", "DefaultCluster");
        assert!(machine.sh("mqadmin clusterList -n localhost:9876").contains(&format!("{ADDRESS}:10911")));
        until("the broker on the console's page", || console_page("/brokers").contains("broker-a"));
        traffic.send();
        machine.sh("systemctl kill --signal=KILL ferromq-broker");
        machine.await_success("systemctl show -P NRestarts ferromq-broker | grep -x 1");
        traffic.receive();
        traffic.send();

        // For dpkg a reinstallation is an upgrade. It keeps changed files, and leaves the servers running.
        machine.sh("mqadmin updateBrokerConfig -b localhost:10911 -k fileReservedTime -v 99
            mqadmin updateNamesrvConfig -n localhost:9876 -k orderMessageEnable -v true
            mqadmin updateControllerConfig -a localhost:9878 -k notifyBrokerRoleChanged -v false");
        let processes = machine.property("MainPID");
        machine.sh(INSTALL);
        assert_eq!(machine.property("MainPID"), processes);
        machine.sh("cd /etc/ferromq
            grep -x fileReservedTime=99 broker.conf
            grep -x orderMessageEnable=true namesrv.conf
            grep -x notifyBrokerRoleChanged=false controller.conf");
        assert_eq!(machine.sh("stat -c '%U:%G %a' /etc/ferromq"), "root:ferromq 770\n");
        machine.sh(&format!("systemctl restart {UNITS}"));
        traffic.send();

        machine.sh("dpkg --remove ferromq");
        assert_eq!(machine.property("ActiveState"), ["inactive"; 5]);
        machine.sh("test ! -e /var/lib/ferromq/store/abort; grep -x fileReservedTime=99 /etc/ferromq/broker.conf");
        machine.sh("dpkg --purge ferromq; test ! -e /etc/ferromq; test ! -e /var/log/ferromq");
        assert_eq!(machine.sh("find /etc/systemd -type l -name 'ferromq-*'"), "");

        machine.sh(&format!("{INSTALL}; store-ctl check /var/lib/ferromq/store; systemctl start {UNITS}"));
        traffic.receive();
        machine.assert_no_failure();
    });
}

/// With the drop-in of docs/install.md.
#[test]
#[ignore = "cargo xtask packages"]
fn a_broker_in_controller_mode_runs_with_another_store_and_a_log_file() {
    isolated(|| {
        let machine = Machine::boot();
        machine.sh(INSTALL);
        machine.sh("install -d -o ferromq -g ferromq /home/rocketmq/store
            echo storePathRootDir=/home/rocketmq/store >>/etc/ferromq/broker.conf
            echo enableControllerMode=true >>/etc/ferromq/broker.conf
            echo controllerAddr=127.0.0.1:9878 >>/etc/ferromq/broker.conf");
        let lines = "ReadWritePaths=/home/rocketmq/store\nProtectHome=read-only\n\
            Environment=FERROMQ_LOG_FILE=/var/log/ferromq/broker.log";
        machine.drop_in("ferromq-broker", lines);
        // The files override the units' default name server.
        machine.sh(r#"cd /etc/ferromq
            sed -i s/9876/9886/ namesrv.conf
            echo namesrvAddr=localhost:9886 | tee -a broker.conf console.conf
            echo '{"namesrvAddr": "localhost:9886"}' >rmq-proxy.json"#);
        machine.sh(&format!("systemctl start {UNITS}"));
        let mut traffic = Traffic::new("localhost:9886", "localhost:8081", "DefaultCluster");
        until("the broker on the console's page", || console_page("/brokers").contains("broker-a"));
        traffic.send();
        machine.sh(&format!("systemctl restart {UNITS}"));
        traffic.receive();
        machine.sh("grep path=/home/rocketmq/store /var/log/ferromq/broker.log; test ! -e /var/lib/ferromq/store");
        machine.sh("dpkg --purge ferromq; test -d /home/rocketmq/store/commitlog; test ! -e /var/log/ferromq");
        machine.assert_no_failure();
    });
}

/// GitHub's runners have these mounts, whatever this machine has.
#[test]
#[ignore = "cargo xtask packages"]
fn the_container_boots_on_a_host_with_cgroup_v2() {
    isolated(|| {
        let mounts = "mount -t tmpfs tmpfs /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup";
        output(Command::new("sh").args(["-ec", mounts]));
        Machine::boot().sh(&format!("{INSTALL}; systemctl start ferromq-namesrv"));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn passes_lintian_and_has_hardened_units() {
    output(Command::new("lintian").args(["--allow-root", "--fail-on=error,warning"]).arg(artifact(".deb")));
    let root = Scratch::new();
    output(Command::new("dpkg-deb").arg("--extract").arg(artifact(".deb")).arg(root.path()));
    for unit in UNITS.split(' ') {
        let file = root.join(&format!("usr/lib/systemd/system/{unit}.service"));
        // An exposure of at most 2.0, of 10, leaves room for the checks of later versions.
        let report =
            output(Command::new("systemd-analyze").args(["security", "--offline=true", "--threshold=20"]).arg(file));
        println!("{}", report.trim_end().lines().last().unwrap_or_default());
    }
}

/// Returns the response of the console, or nothing if it is not listening yet.
fn console_page(path: &str) -> String {
    test_support::HttpClient::local(8180).get_blocking(path).unwrap_or_default().1
}
