//! Runs official Java clients and mqadmin over TLS. The Go client has no TLS.

use std::process::Command;
use std::time::Duration;

use compat_tests::harness::process::Process;
use compat_tests::harness::{Admin, ClientVersion, Scenarios, Scratch, binaries, ports};

/// Runs scenarios one after another, because the TLS of a new JVM needs much CPU time.
fn run(servers: &Servers, version: ClientVersion, jvm: &[&str]) {
    let scenarios = Scenarios::new(&servers.namesrv).version(version).option("parallel", 1);
    jvm.iter().fold(scenarios, |scenarios, option| scenarios.jvm(option)).run("lite-assign,push-cluster,send-sync");
}

/// A name server and a broker that take connections with TLS only, with this `broker.conf`.
struct Servers {
    process: Process,
    namesrv: String,
    _home: Scratch,
}

fn start(conf: &str) -> Servers {
    let home = Scratch::new();
    let (namesrv, broker) = (ports::broker_port(), ports::broker_port());
    std::fs::write(home.join("broker.conf"), format!("tls.server.mode=enforcing\n{conf}")).expect("a file");
    let mut command = Command::new(binaries::binary("ferromq"));
    command.args(["-c", "broker.conf", "--bind", "127.0.0.1", "--namesrv-port"]).arg(namesrv.to_string());
    command.arg("--listen-port").arg(broker.to_string()).current_dir(home.path());
    let mut process = Process::start("ferromq", command, &home.join("log"));
    process.wait_for_output("Ctrl-C stops it");
    Servers { process, namesrv: format!("127.0.0.1:{namesrv}"), _home: home }
}

impl Servers {
    #[track_caller]
    fn stop(mut self) {
        assert_eq!(self.process.terminate(Duration::from_secs(180)).code(), Some(0));
    }
}

/// Clients need no setting but `tls.enable`, and the server none at all for its certificate.
#[test]
fn java_clients_without_certificates() {
    let servers = start("");
    for version in ClientVersion::newest_and(&[ClientVersion::V4_9_8]) {
        run(&servers, version, &["-Dtls.enable=true"]);
    }
    servers.stop();
}

/// Certificates, keys and `tls.properties` as in Apache's guide, and both sides check each other.
#[test]
fn java_clients_and_mqadmin_with_certificates() {
    let scratch = Scratch::new();
    let properties = scratch.join("tls.properties");
    let files = binaries::workspace().join("remoting/tests/tls");
    let mut text = "tls.test.mode.enable=false\ntls.server.need.client.auth=require\n".to_owned();
    for (side, check) in [("server", "authClient"), ("client", "authServer")] {
        for (key, value) in [
            ("keyPath", format!("{side}.key")),
            ("certPath", format!("{side}.pem")),
            ("trustCertPath", "ca.pem".into()),
        ] {
            text += &format!("tls.{side}.{key}={}\n", files.join(value).display());
        }
        text += &format!("tls.{side}.keyPassword=123456\ntls.{side}.{check}=true\n");
    }
    std::fs::write(&properties, text).expect("a file");
    let file = format!("tls.config.file={}", properties.display());
    let servers = start(&file);
    let (enable, file) = ("-Dtls.enable=true", format!("-D{file}"));
    for version in ClientVersion::newest_and(&[ClientVersion::V4_9_8]) {
        run(&servers, version, &[enable, &file]);
    }
    let listed = |admin: Admin| admin.run(&[&["clusterList"]]).remove(0).stdout.contains("DefaultCluster");
    assert!(listed(Admin::new(&servers.namesrv).jvm(enable).jvm(&file)));
    assert!(!listed(Admin::new(&servers.namesrv).jvm(enable)), "without a certificate");
    servers.stop();
}
