//! Running and starting Java clients, while the pods of a release are upgraded, lost, evicted and killed.

use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use compat_tests::harness::binaries::{LAST_RELEASE, workspace};
use compat_tests::harness::load::{self, GROUPS, GRPC_GROUP, GRPC_TOPIC, Load, Settings, TOPIC};
use compat_tests::harness::revisions::{self, Profile};
use compat_tests::harness::sdk::{Client, Kind, Sdk};
use compat_tests::harness::{Mqadmin, Scenarios, Scratch, until, until_some};
use serde_json::json;

use super::cluster::{Cluster, DEFAULT_DNS_TTL, put_secret, with_kubernetes, with_kubernetes_after};
use super::helm::packaged_chart;
use super::pod::{Eviction, Pod};
use super::release::{BROKER, BROKERS, SECRET, USERS, assert_authentication, grpc_endpoint, install, namesrv, pod_ids};
use super::{api, volumes};
use crate::container::Image;
use crate::host::{artifact_in, output};

const USER: &str = "shop";
const PASSWORD: &str = "secret";
const NEW_CLIENTS_TOPIC: &str = "NewClients";
/// The clients' default of three seconds is too short for a busy machine.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
const CLIENT_START_INTERVAL: Duration = Duration::from_secs(3);
/// If one of three endpoints is dead, this many connections all miss it in less than one of 1,000 runs.
const CHECKED_CLIENT_STARTS: usize = 18;

#[test]
#[ignore = "cargo xtask packages"]
fn a_replica_group_of_the_last_release_serves_clients_through_every_disruption() {
    with_kubernetes_after(released_artifacts, || {
        let images = [Image::load(&artifact_in(&released_artifacts(), "-image-")), Image::built()];
        let mut cluster = Cluster::start_with(DEFAULT_DNS_TTL, &images);
        let values =
            json!({"mode": "replicated", "auth": {"existingSecret": SECRET}, "antiAffinity": {"required": false}});
        put_secret(SECRET, &USERS);
        cluster.chart = artifact_in(&released_artifacts(), ".tgz");
        cluster.deploy(&values);
        create_topics_and_user();
        let settings = Settings {
            send_interval: Duration::from_millis(100),
            send_timeout: Some(CLIENT_TIMEOUT),
            connect_timeout: Some(CLIENT_TIMEOUT),
            user: Some((USER, PASSWORD)),
            ..Settings::default()
        };
        let load = Load::start(&namesrv(), Some(&grpc_endpoint()), settings);
        println!("| event | duration | failed sends | failed starts, remoting | failed starts, gRPC |");

        let before = pod_ids();
        cluster.chart = packaged_chart();
        report(&load, "rolling upgrade", || cluster.deploy(&values));
        assert!(pod_ids().iter().all(|(name, id)| before[name] != *id));

        let lost = until_some("a master", master);
        report(&load, "lost node of the master", || {
            Pod(&lost).disconnect();
            await_failover(&cluster, &lost);
        });
        assert_group_serves_without(&cluster, &lost);
        Pod(&lost).reconnect();
        cluster.await_rollout();

        let evicted = until_some("a master", master);
        report(&load, "eviction of the master", || {
            cluster.until("the eviction", || Pod(&evicted).evict() == Eviction::Started);
            cluster.await_rollout();
        });

        report(&load, "pod that cannot start", || {
            let first = Pod(BROKERS[2]);
            volumes::withhold(first.0);
            cluster.helm_succeeds(&["--set=broker.config.flushDiskType=NEVER"], &values);
            cluster.until("the first step", || first.is_pending());
            cluster.monitor.allow_failure(first);
            volumes::provide(first.0);
            cluster.until("the failed start", || first.last_exit_code().is_some());
            assert_group_serves_without(&cluster, first.0);
            cluster.deploy(&values);
        });

        let killed = until_some("a master", master);
        report(&load, "kill -9 of the master", || {
            cluster.kill(&killed);
            await_failover(&cluster, &killed);
            cluster.await_rollout();
        });

        let observed = load.finish();
        load::print_table(&observed);
        for (client, seen) in &observed {
            assert_eq!(seen.lost, 0, "{client}");
        }
        Pod(BROKER).sh("sh mqadmin doctor --min-brokers 3 --max-disk 100 --wait 2m");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn grpc_clients_start_after_the_loss_of_another_master() {
    with_kubernetes(|| {
        let cluster = install(&json!({"broker": {"names": ["broker-a", "broker-b"]}}));
        Pod(BROKER).sh(&format!("sh mqadmin updateTopic -b localhost:10911 -t {NEW_CLIENTS_TOPIC}"));
        until("the first client", || start_grpc_producer().is_ok());
        let lost = Pod("mq-ferromq-broker-b-0");
        lost.disconnect();
        cluster.until("the removal from the Service", || lost.services().is_empty());
        for _ in 0..CHECKED_CLIENT_STARTS {
            start_grpc_producer().unwrap();
        }
    });
}

/// Returns the directory with the image and the chart of the last release, which that release's `xtask` builds once.
fn released_artifacts() -> PathBuf {
    let programs = revisions::build(LAST_RELEASE, Profile::Dev, &["ferromq"]).expect("the last release");
    let source = programs.with_file_name("packages");
    let artifacts = source.join("target/artifacts");
    if !artifacts.join("SHA256SUMS").exists() {
        // The image takes the first libgcc_s, which must be Debian's.
        let script = r#"mkdir -p "$1"; git archive "$0" | tar -xC "$1"; cd "$1"
            export LD_LIBRARY_PATH="/lib/$(uname -m)-linux-gnu"
            cargo xtask dist --only image,chart --binary "$2/ferromq""#;
        let mut build = Command::new("sh");
        build.args(["-ec", script, LAST_RELEASE]).args([source, programs]);
        output(build.current_dir(workspace()).env_remove("CARGO_TARGET_DIR"));
    }
    artifacts
}

/// Starts new clients during an event, and prints a table row with the failures of running and of new clients.
fn report(load: &Load, name: &str, event: impl FnOnce()) {
    let (start, earlier_failures) = (Instant::now(), load.failed_sends());
    let [remoting, grpc] = std::thread::scope(|scope| {
        let starters = [start_remoting_producer, start_grpc_producer].map(|start_producer| {
            let (running, stopped) = mpsc::channel::<()>();
            let starter = scope.spawn(move || {
                let mut results = Vec::new();
                while stopped.recv_timeout(CLIENT_START_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    results.push(start_producer().inspect_err(|error| println!("{name}: {error:.600}")));
                }
                format!("{} of {}", results.iter().filter(|result| result.is_err()).count(), results.len())
            });
            (running, starter)
        });
        event();
        load.await_sends();
        starters.map(|(_running, starter)| starter).map(|starter| starter.join().unwrap())
    });
    let failed_sends = load.failed_sends() - earlier_failures;
    println!("| {name} | {} s | {failed_sends} | {remoting} | {grpc} |", start.elapsed().as_secs());
}

fn await_failover(cluster: &Cluster, old_master: &str) {
    cluster.until("the removal from the Services", || Pod(old_master).services().is_empty());
    cluster.until("another master", || master().is_some_and(|master| master != old_master));
}

/// Asserts that every new client works while a broker is down, and that no further broker can be evicted.
#[track_caller]
fn assert_group_serves_without(cluster: &Cluster, failed: &str) {
    assert_eq!(Pod(failed).services(), [""; 0]);
    for _ in 0..CHECKED_CLIENT_STARTS {
        assert_eq!([start_remoting_producer(), start_grpc_producer()], [Ok(()), Ok(())]);
    }
    let budget = || api::get("poddisruptionbudgets/mq-ferromq-broker-a").unwrap();
    cluster.until("the disruption budget", || budget()["status"]["currentHealthy"] == 2);
    for other in BROKERS.into_iter().filter(|pod| *pod != failed) {
        assert_eq!(Pod(other).evict(), Eviction::RejectedByBudget);
    }
}

/// Starts a producer, and sends one message.
fn start_remoting_producer() -> Result<(), String> {
    let scratch = Scratch::new();
    let file = scratch.join("results");
    let running = Scenarios::new(&namesrv())
        .option("topic", NEW_CLIENTS_TOPIC)
        .option("file", file.display())
        .option("count", 1)
        .option("timeout", CLIENT_TIMEOUT.as_millis())
        .option("user", USER)
        .option("password", PASSWORD)
        .start("produce");
    // The verdict follows the producer's shutdown, which waits for lost brokers.
    let is_acknowledged = || std::fs::read_to_string(&file).is_ok_and(|results| results.contains("acked"));
    until("the result", || is_acknowledged() || running.log().contains("VERDICT produce "));
    match running.log() {
        _ if is_acknowledged() => Ok(()),
        // The client lists the node's interfaces before it connects, and fails if that of a pod disappears meanwhile.
        log if log.contains("NetworkUtil.getLocalAddress") => start_remoting_producer(),
        log => Err(log),
    }
}

/// Starts a producer, and sends one message.
fn start_grpc_producer() -> Result<(), String> {
    let (endpoint, timeout) = (grpc_endpoint(), CLIENT_TIMEOUT.as_secs().to_string());
    let fields = [("endpoint", &*endpoint), ("timeout", &timeout), ("user", USER), ("password", PASSWORD)];
    Client::start(Sdk::Java, Kind::Producer, NEW_CLIENTS_TOPIC, &fields)?.try_send("text", &[]).map(drop)
}

/// Uses the administrator's credentials in a pod. Gives [`USER`] only the permissions that the load needs.
fn create_topics_and_user() {
    let admin = |line: &str| Pod(BROKER).sh(&format!("sh mqadmin {line} -c DefaultCluster"));
    let mut resources = Vec::new();
    for topic in [TOPIC, GRPC_TOPIC, NEW_CLIENTS_TOPIC] {
        admin(&format!("updateTopic -t {topic} -r 4 -w 4"));
        resources.push(format!("Topic:{topic}"));
    }
    for group in GROUPS.into_iter().chain([GRPC_GROUP]) {
        admin(&format!("updateSubGroup -g {group}"));
        resources.push(format!("Group:{group}"));
    }
    admin(&format!("setConsumeMode -t {TOPIC} -g pop -m POP"));
    // A new group would skip the messages from before its first rebalance.
    for group in GROUPS {
        Pod(BROKER).sh(&format!("sh mqadmin resetOffsetByTime -g {group} -t {TOPIC} -s 0"));
    }
    admin(&format!("createUser -u {USER} -p {PASSWORD}"));
    admin(&format!("createAcl -s User:{USER} -r {} -a Pub,Sub -d Allow", resources.join(",")));
    assert_authentication(TOPIC);
}

/// Returns the pod that the name servers list as the master.
fn master() -> Option<String> {
    // Routes have the address of the group's Service instead.
    let listed = Mqadmin::new(&namesrv()).run("clusterList").stdout;
    let rows = listed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row.get(2) == Some(&"0")).find_map(|row| Some(row.get(3)?.split_once('.')?.0.to_owned()))
}
