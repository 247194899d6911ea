//! Releases with `tls.existingSecret`.

use std::process::Command;
use std::time::Duration;

use compat_tests::harness::sdk::{Client, Kind, Sdk};
use compat_tests::harness::{Mqadmin, Scenarios, Scratch, until};
use serde_json::{Value, json};

use super::api;
use super::cluster::{Cluster, put_secret, with_kubernetes};
use super::metadata::job_logs;
use super::pod::Pod;
use super::release::{BROKER, SECRET, USERS, await_jvm_dns, grpc_endpoint, install, namesrv, pod_ids, replicated};
use super::upgrades::assert_rejected;
use crate::host::output;
use crate::json::text;

const TLS_SECRET: &str = "mq-tls";
const METADATA: &str = "topics: {orders: {}, events: {}}\ngroups: {billing: {}}";
const DOCTOR: &str = "sh mqadmin doctor --max-disk 100 --wait 2m";
/// A name server accepts this change only from a client with a certificate.
const PROTECTED_COMMAND: &str = "updateKvConfig -s space -k key -v value";

/// Returns a directory with a new CA and its certificate. The key is RSA in PKCS#1, which is cert-manager's default.
fn certificates() -> Scratch {
    let script = "openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=ca -keyout ca.key -out ca.crt
        openssl genrsa -traditional -out tls.key 2048
        echo 'subjectAltName=DNS:*.mq-ferromq-pods.messaging.svc.cluster.local' >names
        openssl req -new -key tls.key -subj /CN=mq |
            openssl x509 -req -CA ca.crt -CAkey ca.key -days 90 -extfile names -out tls.crt";
    let directory = Scratch::new();
    output(Command::new("sh").args(["-ec", script]).current_dir(directory.path()));
    directory
}

fn put_tls_secret(certificates: &Scratch, keys: &[&str]) {
    let texts = Vec::from_iter(keys.iter().map(|key| std::fs::read_to_string(certificates.join(key)).unwrap()));
    put_secret(TLS_SECRET, &Vec::from_iter(keys.iter().copied().zip(texts.iter().map(String::as_str))));
}

/// Returns the `mqadmin` of an application, which has the CA but no certificate.
fn application(certificates: &Scratch) -> Mqadmin {
    Mqadmin::new(&namesrv()).env("ROCKETMQ_TLS_CA", certificates.join("ca.crt").display())
}

/// Asserts that clients need TLS, and that only the `mqadmin` in the pods may change the name servers.
#[track_caller]
fn assert_secured(certificates: &Scratch) {
    let plaintext = Mqadmin::new(&namesrv()).run("topicRoute -t orders");
    assert!(plaintext.code == Some(1) && plaintext.stderr.contains("may require TLS"), "{plaintext:?}");
    application(certificates).text("topicRoute -t orders");
    let rejected = application(certificates).run(PROTECTED_COMMAND);
    assert!(rejected.code == Some(1) && rejected.stderr.contains("certificate"), "{rejected:?}");
    for pod in api::list("pods?labelSelector=ferromq/set") {
        Pod(text(&pod["metadata"]["name"])).sh(&format!("sh mqadmin {PROTECTED_COMMAND}"));
    }
    Pod(BROKER).sh(DOCTOR);
}

fn with_tls(mut values: Value) -> Value {
    values["tls"] = json!({"existingSecret": TLS_SECRET});
    values
}

#[test]
#[ignore = "cargo xtask packages"]
fn one_secret_secures_all_servers_and_the_job() {
    with_kubernetes(|| {
        let (cluster, certificates) = (Cluster::start(), certificates());
        let mut values = with_tls(replicated(json!({})));
        values["auth"] = json!({"existingSecret": SECRET});
        values["metadata"] = json!({"inline": METADATA});
        put_secret(SECRET, &USERS);

        // `kubectl create secret tls` makes such a Secret.
        put_tls_secret(&certificates, &["tls.crt", "tls.key"]);
        let helm = cluster.start_helm(&[], &values);
        let names_the_key = |event: &Value| event["message"].as_str().is_some_and(|it| it.ends_with("key: ca.crt"));
        cluster.until("an event about the missing key", || api::list("events").iter().any(names_the_key));
        put_tls_secret(&certificates, &["ca.crt", "tls.crt", "tls.key"]);

        let finished = cluster.await_helm(helm);
        assert_eq!(finished.code, Some(0), "{finished:?}\n{:?}", job_logs());
        println!("{}", job_logs().concat());
        cluster.await_rollout();
        assert_secured(&certificates);
        Pod(BROKER).sh("echo replicated | sh mqadmin produce -t orders");
        assert_eq!(Pod(BROKER).sh("sh mqadmin tail -t orders --raw"), "replicated\n");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_replica_group_gets_tls_in_two_upgrades() {
    with_kubernetes(|| {
        let mut plaintext = replicated(json!({}));
        plaintext["metadata"] = json!({"inline": METADATA});
        let (cluster, certificates) = (install(&plaintext), certificates());
        let acknowledgements = certificates.join("acknowledgements");
        let remoting =
            || Scenarios::new(&namesrv()).option("topic", "orders").option("file", acknowledgements.display());
        remoting().option("count", 20).run("produce");
        put_tls_secret(&certificates, &["ca.crt", "tls.crt", "tls.key"]);
        let required = with_tls(plaintext.clone());
        assert_rejected(&cluster, &required, "tls.existingSecret cannot be added or removed in one upgrade");

        let mut optional = required.clone();
        for section in ["broker", "nameServer", "controller"] {
            let config = &mut optional[section]["config"];
            config["tls.server.mode"] = json!("permissive");
            config["tls.client.authServer"] = json!(false);
            config["peerCertificateRequired"] = json!(false);
        }
        cluster.deploy(&optional);
        Mqadmin::new(&namesrv()).text("topicRoute -t orders");
        cluster.deploy(&required);
        assert_secured(&certificates);
        let pods = pod_ids();
        assert_rejected(&cluster, &plaintext, "tls.existingSecret cannot be added or removed in one upgrade");
        assert_eq!(pod_ids(), pods);

        await_jvm_dns();
        remoting()
            .jvm("-Dtls.enable=true")
            .jvm("-Dtls.test.mode.enable=false")
            .jvm("-Dtls.client.authServer=true")
            .jvm(&format!("-Dtls.client.trustCertPath={}", certificates.join("ca.crt").display()))
            .option("group", "billing")
            .run("consume");
        let fields = [("endpoint", &*grpc_endpoint()), ("group", "billing"), ("tls", "true")];
        Client::start(Sdk::Java, Kind::Producer, "events", &fields).unwrap().send("encrypted", &[]);
        let consumer = Client::start(Sdk::Java, Kind::Simple, "events", &fields).unwrap();
        until("the message", || consumer.receive(Duration::from_secs(60)).iter().any(|it| it.body() == "encrypted"));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_job_says_why_it_cannot_reach_a_name_server() {
    with_kubernetes(|| {
        let cluster = Cluster::start();
        put_tls_secret(&certificates(), &["ca.crt", "tls.crt", "tls.key"]);
        let without_ca = json!({"inline": METADATA, "env": [{"name": "ROCKETMQ_TLS_CA", "value": ""}]});
        let _helm = cluster.start_helm(&[], &with_tls(json!({"metadata": without_ca})));
        let has_reason = |line: &str| line.contains("broker-a is registered with") && line.contains("may require TLS");
        cluster.until("the reason", || job_logs().concat().lines().any(has_reason));
        println!("{}", job_logs().concat());
    });
}
