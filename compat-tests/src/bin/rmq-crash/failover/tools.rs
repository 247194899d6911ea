//! Runs `mqadmin`, and judges what `doctor` says.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use compat_tests::harness::binaries::binary;
use test_cluster::{ADMIN, mutual_tls_keys};

use super::machine::{MACHINES, namesrvs};

/// `doctor` must report a fault that has lasted for this time.
const DETECTION_TIME: Duration = Duration::from_secs(30);

fn run(line: &str) -> Output {
    let tls = mutual_tls_keys();
    let identity = tls.lines().filter(|key| key.starts_with("tls.client.cert") || key.starts_with("tls.client.key"));
    let mut command = Command::new(binary("mqadmin"));
    command.args(line.split(' ')).env("NAMESRV_ADDR", namesrvs(MACHINES).join(";"));
    command.env("JAVA_OPT_EXT", identity.fold("-Dtls.enable=true".to_owned(), |all, key| all + " -D" + key));
    command.env("ROCKETMQ_ACCESS_KEY", ADMIN.0).env("ROCKETMQ_SECRET_KEY", ADMIN.1).output().expect("mqadmin")
}

/// Runs a command that must succeed.
pub fn mqadmin(line: &str) {
    let Output { status, stdout, stderr } = run(line);
    assert!(status.success(), "mqadmin {line}: {}", String::from_utf8_lossy(&[stdout, stderr].concat()));
}

fn doctor(brokers: usize) -> String {
    format!("doctor --quick --max-lag 1h --max-disk 100 --min-brokers {brokers}")
}

/// Requires that `doctor` reports the fault that began at `since`.
pub fn expect_unhealthy(brokers: usize, since: Instant) {
    loop {
        let age = since.elapsed();
        if run(&(doctor(brokers) + " --request-timeout 2s")).status.code() == Some(3) {
            return;
        }
        assert!(age < DETECTION_TIME, "doctor does not report the fault after {age:?}");
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Requires that `doctor` says Healthy soon.
pub fn expect_healthy(brokers: usize) {
    mqadmin(&(doctor(brokers) + " --wait 2m"));
}
