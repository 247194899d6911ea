//! Rolling updates and Services while pods are not ready.

use std::process::Command;
use std::time::{Duration, Instant};

use compat_tests::harness::sdk::{Client, Kind, Sdk};
use compat_tests::harness::{Mqadmin, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, with_kubernetes};
use super::helm::NAMESPACE;
use super::pod::{Eviction, Pod};
use super::release::{BROKERS, broker_config, grpc_endpoint, install, namesrv, pod_ids, replicated};
use super::{api, node, volumes};
use crate::host::output;

const TOPIC: &str = "orders";

/// The group is ordered, because a replica group with full disks rejects other pops.
fn create_topic_and_group() {
    let admin = Mqadmin::new(&namesrv());
    admin.text(&format!("updateTopic -c DefaultCluster -t {TOPIC} -r 1 -w 1 -a +message.type=NORMAL"));
    admin.text(&format!("updateSubGroup -c DefaultCluster -g {TOPIC} -o true"));
}

fn grpc_client(kind: Kind) -> Client {
    Client::start(Sdk::Java, kind, TOPIC, &[("endpoint", &grpc_endpoint()), ("group", TOPIC)]).expect("a gRPC client")
}

fn await_send(cluster: &Cluster) {
    let send = format!("sendMessage -t {TOPIC} -p text");
    cluster.until("a send", || Mqadmin::new(&namesrv()).run(&send).stdout.contains("SEND_OK"));
}

/// Runs an upgrade that must fail because of this pod, and stop no pod.
#[track_caller]
fn assert_rejected(cluster: &Cluster, values: &Value, unready: &str) {
    let sets = || api::list("statefulsets").into_iter().map(|mut set| set["spec"].take()).collect::<Vec<_>>();
    let before = sets();
    let finished = cluster.helm(&[], values);
    assert!(finished.code == Some(1) && finished.stderr.contains(&format!("{unready} is not ready")), "{finished:?}");
    assert_eq!(sets(), before);
}

#[test]
#[ignore = "cargo xtask packages"]
fn upgrades_and_evictions_are_rejected_while_a_broker_catches_up() {
    with_kubernetes(|| {
        let mut values = replicated(json!({"maxHaTransferByteInSecond": 50_000}));
        let cluster = install(&values);
        create_topic_and_group();
        cluster.hold(BROKERS[0]);
        await_send(&cluster);
        let producer = grpc_client(Kind::Producer);
        for _ in 0..30 {
            producer.send(&std::iter::repeat_with(fastrand::alphanumeric).take(1 << 20).collect::<String>(), &[]);
        }
        let throttle = |is_on: bool| {
            let update = format!("sh mqadmin updateBrokerConfig -b localhost:10911 -k haFlowControlEnable -v {is_on}");
            for pod in &BROKERS[1..] {
                Pod(pod).sh(&update);
            }
        };
        throttle(true);
        cluster.release(BROKERS[0]);
        let probe = format!(r#"probeType="Readiness" pod="{NAMESPACE}/{}""#, BROKERS[0]);
        cluster.until("replication", || Pod(BROKERS[0]).get("/ready").contains("catching up"));
        let earlier_failures = node::probe_failures(&probe);
        cluster.until("a failed readiness probe", || node::probe_failures(&probe) > earlier_failures);
        assert_eq!(Pod(BROKERS[0]).services(), [""; 0]);
        assert_eq!([1, 2].map(|other| Pod(BROKERS[other]).evict()), [const { Eviction::RejectedByBudget }; 2]);

        values["broker"]["config"]["fileReservedTime"] = json!(49);
        assert_rejected(&cluster, &values, BROKERS[0]);

        throttle(false);
        cluster.await_rollout();
        cluster.deploy(&values);
        assert_eq!(BROKERS.map(|pod| broker_config(pod, "fileReservedTime")), ["49"; 3]);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_upgrade_of_a_set_is_rejected_while_a_pod_is_down_unless_it_is_a_repair() {
    with_kubernetes(|| {
        let installed = replicated(json!({}));
        let cluster = install(&installed);
        create_topic_and_group();
        let down = [("nameServer", "mq-ferromq-namesrv-0"), ("controller", "mq-ferromq-controller-0")];
        for (section, pod) in down {
            cluster.hold(pod);
            let mut values = installed.clone();
            values[section] = json!({"podAnnotations": {"revision": "2"}});
            assert_rejected(&cluster, &values, pod);
            cluster.release(pod);
            cluster.await_rollout();
        }

        cluster.hold(BROKERS[0]);
        let mut values = replicated(json!({"fileReservedTime": 49}));
        assert_rejected(&cluster, &values, BROKERS[0]);
        await_send(&cluster);
        // An upgrade that stops no broker is harmless.
        let mut harmless = installed.clone();
        harmless["networkPolicy"] = json!({"enabled": false});
        cluster.helm_succeeds(&[], &harmless);

        let before = pod_ids();
        values["upgrade"] = json!({"allowUnready": ["broker-a"]});
        cluster.helm_succeeds(&[], &values);
        cluster.until("the update of the pod that is down", || pod_ids().get(BROKERS[0]) != before.get(BROKERS[0]));
        cluster.release(BROKERS[0]);
        cluster.await_rollout();
        assert_eq!(BROKERS.map(|pod| broker_config(pod, "fileReservedTime")), ["49"; 3]);
        let replaced: Vec<_> = pod_ids().into_iter().filter(|(name, id)| before[name] != *id).map(|it| it.0).collect();
        assert_eq!(replaced, BROKERS);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_update_pauses_when_a_pod_fails_meanwhile() {
    with_kubernetes(|| {
        let mut values = replicated(json!({}));
        values["nameServer"] = json!({"replicas": 3});
        let cluster = install(&values);
        for (section, set) in [("broker", "broker-a"), ("controller", "controller"), ("nameServer", "namesrv")] {
            let [failing, next, first] = [0, 1, 2].map(|ordinal| format!("mq-ferromq-{set}-{ordinal}"));
            let before = pod_ids();
            volumes::withhold(&first);
            values[section]["podAnnotations"] = json!({"revision": "2"});
            cluster.helm_succeeds(&[], &values);
            cluster.until("the first step", || Pod(&first).is_pending());
            // The last pod is the first to stop anyway, so an upgrade may replace it again.
            values[section]["podAnnotations"] = json!({"revision": "3"});
            cluster.helm_succeeds(&[], &values);
            let is_latest = |pod: Value| pod["metadata"]["annotations"]["revision"] == "3";
            cluster.until("the latest revision", || api::get(&format!("pods/{first}")).is_some_and(is_latest));

            cluster.hold(&failing);
            let failures = || node::probe_failures(&format!("waiting until {failing} is ready"));
            let earlier_failures = failures();
            cluster.release(&first);
            // The probe names the other pod only while its own server is ready.
            cluster.until("the pause", || {
                assert_eq!(pod_ids().get(&next), before.get(&next), "{next} was stopped");
                failures() >= earlier_failures + 6
            });
            cluster.release(&failing);
            cluster.await_rollout();
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn grpc_consumers_connect_while_all_disks_of_a_replica_group_are_full() {
    with_kubernetes(|| {
        let disk = volumes::directory();
        output(Command::new("mount").args(["--mkdir", "-t", "tmpfs", "-o", "size=1G", "disk"]).arg(&disk));
        let cluster = install(&replicated(json!({
            "cleanFileForciblyEnable": false,
            "cleanResourceInterval": 1000,
            "diskSpaceWarningLevelRatio": 50,
        })));
        create_topic_and_group();
        await_send(&cluster);

        output(Command::new("fallocate").args(["--length", "512M"]).arg(disk.join("filler")));
        cluster.until("full disks", || BROKERS.iter().all(|pod| Pod(pod).get("/ready").contains("disk")));
        assert_eq!(BROKERS.map(|pod| Pod(pod).get("/ready?for=service")), ["ok\n"; 3]);
        let probed = Instant::now() + Pod(BROKERS[0]).readiness_timeout();
        cluster.until("the kubelet's probes", || {
            assert_eq!(BROKERS.map(|pod| Pod(pod).is_ready()), [true; 3]);
            Instant::now() > probed
        });
        // Consumers can drain a full disk.
        let consumer = grpc_client(Kind::Simple);
        let receive = || consumer.try_receive(Duration::from_secs(10));
        until("the message", || receive().is_ok_and(|messages| messages.iter().any(|it| it.body() == "text")));
        assert!(BROKERS.iter().all(|pod| Pod(pod).get("/ready").contains("disk")));
        std::fs::remove_file(disk.join("filler")).unwrap();
        await_send(&cluster);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_restarted_broker_joins_its_services_when_no_other_broker_is_left() {
    with_kubernetes(|| {
        let cluster = install(&replicated(json!({})));
        cluster.hold(BROKERS[0]);
        let failures = || node::probe_failures(&format!("waiting until {} is ready", BROKERS[0]));
        let earlier_failures = failures();
        Pod(BROKERS[2]).delete();
        cluster.until("the startup probe", || failures() > earlier_failures);
        cluster.until("the other broker", || Pod(BROKERS[1]).is_reachable());
        create_topic_and_group();
        await_send(&cluster);

        cluster.hold(BROKERS[1]);
        cluster.until("the last broker", || Pod(BROKERS[2]).is_reachable());
        let print = format!("printMsg -t {TOPIC}");
        cluster.until("the message", || Mqadmin::new(&namesrv()).run(&print).stdout.contains("text"));
    });
}
