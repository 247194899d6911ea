//! Rolling updates and Services while pods are not ready.

use std::process::Command;
use std::time::Duration;

use compat_tests::harness::sdk::{Client, Kind, Sdk};
use compat_tests::harness::{Mqadmin, until};
use serde_json::{Value, json};

use super::api;
use super::cluster::Cluster;
use super::release::{BROKERS, broker_config, grpc_endpoint, install, namesrv, pod_ids, replicated};
use crate::host::{isolated, output};
use crate::json::items;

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

fn await_send(cluster: &mut Cluster) {
    let send = format!("sendMessage -t {TOPIC} -p text");
    cluster.until("a send", |_| Mqadmin::new(&namesrv()).run(&send).stdout.contains("SEND_OK"));
}

/// Returns the response of a broker to its readiness probe.
fn readiness(cluster: &Cluster, pod: &str) -> String {
    cluster.pod(pod).status.get(&json!("metrics"), "/ready", Duration::from_secs(30)).unwrap_or_default().1
}

/// Runs an upgrade that must fail because of this pod, and stop no pod.
#[track_caller]
fn assert_rejected(cluster: &mut Cluster, values: &Value, unready: &str) {
    let sets = || api::list("statefulsets").into_iter().map(|mut set| set["spec"].take()).collect::<Vec<_>>();
    let before = sets();
    let finished = cluster.helm(&[], values);
    assert!(finished.code == Some(1) && finished.stderr.contains(&format!("{unready} is not ready")), "{finished:?}");
    assert_eq!(sets(), before);
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_upgrade_is_rejected_while_a_broker_catches_up() {
    isolated(|| {
        let mut values = replicated(json!({"maxHaTransferByteInSecond": 50_000}));
        let mut cluster = install(&values);
        create_topic_and_group();
        cluster.hold(BROKERS[0]);
        await_send(&mut cluster);
        let producer = grpc_client(Kind::Producer);
        for _ in 0..30 {
            producer.send(&std::iter::repeat_with(fastrand::alphanumeric).take(1 << 20).collect::<String>(), &[]);
        }
        let throttle = |cluster: &Cluster, is_on: bool| {
            let update = format!("sh mqadmin updateBrokerConfig -b localhost:10911 -k haFlowControlEnable -v {is_on}");
            for pod in &BROKERS[1..] {
                cluster.pod(pod).container.sh(&update);
            }
        };
        throttle(&cluster, true);
        cluster.release(BROKERS[0]);
        cluster.until("replication", |cluster| readiness(cluster, BROKERS[0]).contains("catching up"));

        values["broker"]["config"]["fileReservedTime"] = json!(49);
        assert_rejected(&mut cluster, &values, BROKERS[0]);

        throttle(&cluster, false);
        cluster.await_rollout();
        cluster.deploy(&values);
        assert_eq!(BROKERS.map(|pod| broker_config(&cluster, pod, "fileReservedTime")), ["49"; 3]);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_upgrade_of_a_set_is_rejected_while_a_pod_is_down_unless_it_is_a_repair() {
    isolated(|| {
        let installed = replicated(json!({}));
        let mut cluster = install(&installed);
        create_topic_and_group();
        let down = [("nameServer", "mq-ferromq-namesrv-0"), ("controller", "mq-ferromq-controller-0")];
        for (section, pod) in down {
            cluster.hold(pod);
            let mut values = installed.clone();
            values[section] = json!({"podAnnotations": {"revision": "2"}});
            assert_rejected(&mut cluster, &values, pod);
            cluster.release(pod);
            cluster.await_rollout();
        }

        cluster.hold(BROKERS[0]);
        let mut values = replicated(json!({"fileReservedTime": 49}));
        assert_rejected(&mut cluster, &values, BROKERS[0]);
        await_send(&mut cluster);
        // An upgrade that stops no broker is harmless.
        let mut harmless = installed.clone();
        harmless["networkPolicy"] = json!({"enabled": false});
        cluster.helm_succeeds(&[], &harmless);

        let before = pod_ids();
        values["upgrade"] = json!({"allowUnready": ["broker-a"]});
        cluster.helm_succeeds(&[], &values);
        cluster.until("the update of the pod that is down", |_| pod_ids().get(BROKERS[0]) != before.get(BROKERS[0]));
        cluster.release(BROKERS[0]);
        cluster.await_rollout();
        assert_eq!(BROKERS.map(|pod| broker_config(&cluster, pod, "fileReservedTime")), ["49"; 3]);
        let replaced: Vec<_> = pod_ids().into_iter().filter(|(name, id)| before[name] != *id).map(|it| it.0).collect();
        assert_eq!(replaced, BROKERS);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_update_pauses_when_a_pod_fails_meanwhile() {
    isolated(|| {
        let mut values = replicated(json!({}));
        values["nameServer"] = json!({"replicas": 3});
        let mut cluster = install(&values);
        for (section, set) in [("broker", "broker-a"), ("controller", "controller"), ("nameServer", "namesrv")] {
            let [failing, next, first] = [0, 1, 2].map(|ordinal| format!("mq-ferromq-{set}-{ordinal}"));
            let before = pod_ids();
            cluster.kubelet.held.insert(first.clone());
            values[section]["podAnnotations"] = json!({"revision": "2"});
            cluster.helm_succeeds(&[], &values);
            cluster.until("the first step", |cluster| !cluster.kubelet.pods.contains_key(&first));
            // The last pod is the first to stop anyway, so an upgrade may replace it again.
            values[section]["podAnnotations"] = json!({"revision": "3"});
            cluster.helm_succeeds(&[], &values);
            let is_latest = |pod: Value| pod["metadata"]["annotations"]["revision"] == "3";
            cluster.until("the latest revision", |_| api::get(&format!("pods/{first}")).is_some_and(is_latest));

            cluster.hold(&failing);
            cluster.release(&first);
            // The probe names the other pod only while its own server is ready.
            cluster.until("the pause", |cluster| {
                assert_eq!(pod_ids().get(&next), before.get(&next), "{next} was stopped");
                cluster.pod(&first).status.startup_failures().iter().filter(|it| it.contains(&failing)).count() >= 3
            });
            cluster.release(&failing);
            cluster.await_rollout();
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn grpc_consumers_connect_while_all_disks_of_a_replica_group_are_full() {
    isolated(|| {
        let mut cluster = Cluster::start();
        let disk = cluster.kubelet.runtime.claims();
        output(Command::new("mount").args(["-t", "tmpfs", "-o", "size=1G", "disk"]).arg(&disk));
        cluster.deploy(&replicated(json!({
            "cleanFileForciblyEnable": false,
            "cleanResourceInterval": 1000,
            "diskSpaceWarningLevelRatio": 50,
        })));
        create_topic_and_group();
        await_send(&mut cluster);

        output(Command::new("fallocate").args(["--length", "512M"]).arg(disk.join("filler")));
        cluster.until("full disks", |_| !grpc_has_serving_endpoints());
        cluster.sync();
        for pod in BROKERS {
            assert!(readiness(&cluster, pod).contains("disk"), "{}", readiness(&cluster, pod));
        }
        // A replica group cannot record a pop then. Its consumers stay connected, and continue once there is room.
        let consumer = grpc_client(Kind::Simple);
        let receive = || consumer.try_receive(Duration::from_secs(10));
        until("the broker's response", || receive().is_err_and(|error| error.contains("disk")));
        std::fs::remove_file(disk.join("filler")).unwrap();
        until("the message", || receive().is_ok_and(|messages| messages.iter().any(|it| it.body() == "text")));
    });
}

/// Whether the EndpointSlices of the gRPC Service still have a ready pod.
fn grpc_has_serving_endpoints() -> bool {
    let slices = api::list("endpointslices");
    let slices = slices.iter().filter(|it| it["metadata"]["labels"]["kubernetes.io/service-name"] == "mq-ferromq-grpc");
    slices.flat_map(|slice| items(&slice["endpoints"])).any(|it| it["conditions"]["serving"] == true)
}
