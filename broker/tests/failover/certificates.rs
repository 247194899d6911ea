//! `tls.directory`, and the warnings about a certificate that expires or cannot be loaded.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use test_cluster::requests::create_topic;
use test_cluster::{Cluster, Fault};
use test_support::{LoggedProcess, binary};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

fn shell(dir: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn issue(dir: &Path, days: u32, usage: &str) {
    let request = format!("openssl req {NEW_KEY} -subj /CN=mq -keyout tls.key");
    let signing = format!("openssl x509 -req -CA ca.crt -CAkey ca.key -days {days} -extfile usage -out tls.crt");
    shell(dir, &format!("echo extendedKeyUsage={usage} > usage; {request} | {signing}"));
}

/// Issues a certificate that has been valid for years. Only `openssl ca` can choose the start in OpenSSL 3.0.
fn issue_old(dir: &Path, days_left: u32) {
    let settings = "[own]\ndatabase=index\nrand_serial=yes\nnew_certs_dir=.\ndefault_md=sha256\npolicy=names\n\
                    [names]\ncommonName=supplied\n";
    for (name, text) in [("ca.cnf", settings), ("index", ""), ("usage", "extendedKeyUsage=serverAuth,clientAuth")] {
        std::fs::write(dir.join(name), text).unwrap();
    }
    shell(dir, &format!("openssl req {NEW_KEY} -subj /CN=mq -keyout tls.key -out request"));
    let signing = "openssl ca -batch -notext -config ca.cnf -name own -cert ca.crt -keyfile ca.key -extfile usage";
    shell(dir, &format!("{signing} -startdate 200101000000Z -days {days_left} -in request -out tls.crt"));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_key_secures_the_servers_and_each_one_reports_its_expiry() {
    let dir = tempfile::tempdir().unwrap();
    shell(dir.path(), &format!("openssl req -x509 {NEW_KEY} -days 400 -subj /CN=ca -keyout ca.key -out ca.crt"));
    issue_old(dir.path(), 10);
    // The clients of this test have no TLS.
    let keys = format!("tls.directory={}\ntls.server.mode=permissive", dir.path().display());
    let builder = Cluster::replica_group().keys(&keys).key("metricsExporterType", "PROM");
    let mut cluster = builder.without_starting_brokers().await;
    cluster.name_server().set_keys(&keys);
    cluster.name_server().restart().await;
    cluster.controller(0).set_keys(&keys);
    cluster.controller(0).restart().await;
    cluster.start_brokers().await;
    cluster.create_topic(create_topic("T", 1), [0]).await;

    let mqadmin = cluster.mqadmin();
    let count = async |cause| mqadmin.run("doctor --production --quick --json").await.stdout.matches(cause).count();
    cluster.wait("five warnings", async || (count("\"certificate-expiry\"").await == 5).then_some(())).await;
    assert_eq!(count("open-port").await, 0);
    assert!(cluster.log(0).contains("tls.crt expires at"));
    let url = format!("http://127.0.0.1:{}/metrics", cluster.metrics_port(0));
    let metrics = String::from_utf8(Command::new("curl").args(["-s", &url]).output().unwrap().stdout).unwrap();
    let series = metrics.lines().filter(|line| line.starts_with("ferromq_certificate_expiry_time_seconds"));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let days = series.map(|line| ((line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() - now) / 86_400.0).round());
    assert_eq!(days.collect::<Vec<_>>(), [400.0, 10.0]);
    assert!(metrics.lines().any(|it| it.starts_with("ferromq_certificate_start_time") && it.ends_with(" 1577836800")));

    // A new certificate causes no finding, however short its lifetime is.
    issue(dir.path(), 7, "serverAuth,clientAuth");
    cluster.wait("the reload", async || (count("certificate-expiry").await == 0).then_some(())).await;
    let master = cluster.fail_over(Fault::Kill).await.new;
    cluster.client(master).send("T", 0, "", "with the new certificate").await;

    issue(dir.path(), 100, "serverAuth");
    cluster.wait("the warning", async || cluster.log(master).contains("lacks clientAuth").then_some(())).await;
    let file = cluster.broker(master).config_file();
    let check = Command::new(binary("mqbroker")).args(["--check", "-c"]).arg(file).output().unwrap();
    let report = String::from_utf8(check.stdout).unwrap();
    for part in ["tls.crt: its extendedKeyUsage lacks clientAuth", "-Dtls.server.mode=permissive", "check passed"] {
        assert!(report.contains(part), "{part} in {report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn doctor_names_each_server_that_cannot_use_its_changed_files() {
    let dir = tempfile::tempdir().unwrap();
    shell(dir.path(), &format!("openssl req -x509 {NEW_KEY} -days 400 -subj /CN=ca -keyout ca.key -out ca.crt"));
    issue(dir.path(), 100, "serverAuth,clientAuth");
    // The clients of this test have no TLS.
    let keys = format!("tls.directory={}\ntls.server.mode=permissive", dir.path().display());
    let mut cluster = Cluster::builder().controllers(1).keys(&keys).without_starting_brokers().await;
    cluster.name_server().set_keys(&keys);
    cluster.name_server().restart().await;
    cluster.controller(0).set_keys(&keys);
    cluster.controller(0).restart().await;
    cluster.start_brokers().await;
    let [certificate, key, ca] = ["tls.crt", "tls.key", "ca.crt"].map(|name| dir.path().join(name));
    let proxy_keys = json!({
        "tlsTestModeEnable": false, "tlsCertPath": certificate, "tlsKeyPath": key, "tls.enable": true,
        "tls.client.certPath": certificate, "tls.client.keyPath": key, "tls.client.trustCertPath": ca,
        "tls.client.authServer": true,
    });
    let proxy = cluster.start_proxy(proxy_keys).await;
    std::fs::write(dir.path().join("console.conf"), &keys).unwrap();
    let mut command = Command::new(binary("mqconsole"));
    command
        .args(["--port", "0", "-n", &cluster.name_server_addr().to_string(), "-c"])
        .arg(dir.path().join("console.conf"));
    let console = LoggedProcess::start("mqconsole", command, &dir.path().join("console.log"));
    cluster.wait("the console", async || console.log().contains("The web console is at").then_some(())).await;
    let mqadmin = cluster.mqadmin();
    mqadmin.ok("doctor --quick --wait 60s").await;

    shell(dir.path(), "cp tls.key good.key; cp ca.key tls.key");
    let all_five = async || {
        let output = mqadmin.run("doctor --quick").await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        (output.stdout.matches("does not belong to the certificate").count() == 5).then_some(output)
    };
    let output = cluster.wait("five findings", all_five).await;
    assert_eq!(output.code, 3);
    for server in [
        format!("broker bk1 ({}): Invalid TLS file", cluster.addr(0)),
        format!("name server {}: Invalid TLS file", cluster.name_server_addr()),
        format!("The controller {} cannot use", cluster.controller(0).addr()),
        format!("The mqproxy at {} cannot use", proxy.grpc_addr()),
        "The mqconsole at 127.0.0.1:".to_owned(),
    ] {
        assert!(output.stdout.contains(&server), "{server} in {output:?}");
    }

    shell(dir.path(), "cp good.key tls.key");
    mqadmin.ok("doctor --quick --wait 60s").await;
    assert_eq!(cluster.log(0).matches("changed TLS files are not used").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_renewed_key_is_loaded_once_the_server_may_read_it() {
    let dir = tempfile::tempdir().unwrap();
    shell(dir.path(), &format!("openssl req -x509 {NEW_KEY} -days 400 -subj /CN=ca -keyout ca.key -out ca.crt"));
    issue(dir.path(), 100, "serverAuth,clientAuth");
    // Root reads every file unless it gives up these capabilities.
    let script = format!(
        "#!/bin/sh\n[ $(id -u) = 0 ] && prefix='setpriv --bounding-set=-dac_override,-dac_read_search'\n\
         exec $prefix {} \"$@\"\n",
        binary("mqnamesrv").display()
    );
    std::fs::write(dir.path().join("script"), script).unwrap();
    shell(dir.path(), "install -m 755 script mqnamesrv");
    let mut cluster = Cluster::builder().without_starting_brokers().await;
    let (mqadmin, name_server) = (cluster.mqadmin(), cluster.name_server());
    name_server.set_keys(&format!("tls.directory={}\ntls.server.mode=permissive", dir.path().display()));
    name_server.set_program(Some(&dir.path().join("mqnamesrv")));
    name_server.restart().await;

    shell(dir.path(), "cp tls.key new.key; chmod 000 new.key; mv new.key tls.key");
    assert!(mqadmin.wait_for_finding("invalid-tls-file").await.contains("Permission denied"));
    shell(dir.path(), "chmod 600 tls.key");
    let is_loaded = async || (!mqadmin.run("doctor --quick").await.stdout.contains("Invalid TLS file")).then_some(());
    cluster.wait("the reload", is_loaded).await;
    assert_eq!(cluster.name_server().log().matches("Permission denied").count(), 1);
}
