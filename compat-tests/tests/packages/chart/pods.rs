//! The rendered pods, with clients.

use std::time::Duration;

use compat_tests::harness::load::{self, GROUPS, GRPC_GROUP, GRPC_TOPIC, Load, Settings, TOPIC};
use compat_tests::harness::{Mqadmin, until};
use serde_json::{Value, json};

use super::api;
use super::cluster::{Cluster, put_secret};
use super::release::{
    BROKER, JVM_DNS_TIME, SECRET, TEXT, USERS, assert_authentication, await_jvm_dns, broker_config, grpc_endpoint,
    namesrv, pod_ids, replicated,
};
use crate::host::{ADDRESS, isolated};
use crate::traffic::Traffic;

const STALE_DNS_TIME: Duration = Duration::from_secs(10);

/// Installs the release in a cluster whose DNS is slow to learn new addresses.
fn install(values: &Value) -> Cluster {
    let mut cluster = Cluster::start();
    cluster.services.stale_dns_time = STALE_DNS_TIME;
    put_secret(SECRET, &USERS);
    cluster.deploy(values);
    cluster
}

#[test]
#[ignore = "cargo xtask packages"]
fn one_value_adds_a_listener_on_the_node_ports() {
    isolated(|| {
        let mut values = replicated(json!({}));
        values["external"] = json!({"host": ADDRESS});
        let (_cluster, external) = (install(&values), format!("{ADDRESS}:30876"));
        let mut traffic = Traffic::new(&external, &grpc_endpoint(), "DefaultCluster");
        traffic.send();
        traffic.receive();
        let outside = Mqadmin::new(&external);
        outside.text("doctor --min-brokers 3 --max-disk 100 --wait 1m");
        let listed = outside.text("clusterList") + &outside.text("topicRoute -t broker-a");
        assert!((30910..=30913).all(|port| listed.contains(&format!("{ADDRESS}:{port}"))), "{listed}");
        assert!(!listed.contains(".svc.") && !Mqadmin::new(&namesrv()).text("clusterList").contains(ADDRESS));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_single_broker_keeps_messages_through_an_upgrade_and_a_kill() {
    isolated(|| {
        let mut cluster = install(&json!({}));
        let mut traffic = Traffic::new(&namesrv(), &grpc_endpoint(), "DefaultCluster");
        traffic.send();
        let pod = cluster.pod(BROKER);
        pod.container.sh("sh mqadmin doctor");
        pod.container.sh("sh mqadmin updateBrokerConfig -c DefaultCluster -k fileReservedTime -v 99");
        assert!(pod.container.sh("cat /run/ferromq/broker.conf").contains("fileReservedTime=99"));
        let (_, metrics) = pod.status.get(&json!("metrics"), "/metrics", Duration::from_secs(60)).unwrap();
        assert!(metrics.contains("rocketmq_messages_in_total"), "{metrics}");

        let config = json!({"regionId": TEXT, "quotaAddressBytes": 20_000_000_000_u64, "traceTopicEnable": true});
        cluster.deploy(&json!({"broker": {"names": ["broker-a", "broker-b"], "config": config}}));
        for (key, expected) in [
            ("regionId", TEXT),
            ("quotaAddressBytes", "20000000000"),
            ("traceTopicEnable", "true"),
            ("fileReservedTime", "72"),
        ] {
            assert_eq!(broker_config(&cluster, BROKER, key), expected);
        }
        traffic.receive();
        let offsets = || cluster.pod(BROKER).container.sh("cat /home/rocketmq/store/config/consumerOffset.json");
        until("the saved offsets", || traffic.is_committed_in(&offsets()));
        traffic.send();

        cluster.kubelet.kill(BROKER);
        cluster.await_rollout();
        await_jvm_dns();
        traffic.receive();

        let mut on_both = Traffic::new(&namesrv(), &grpc_endpoint(), "DefaultCluster");
        on_both.send();
        on_both.receive();
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_replica_group_keeps_messages_through_a_rolling_update_and_a_kill_of_the_master() {
    isolated(|| {
        let values = |revision: &str| {
            let changed = json!({"podAnnotations": {"revision": revision}});
            let dns = json!({"cacheSeconds": (STALE_DNS_TIME + JVM_DNS_TIME).as_secs()});
            let sets = json!({"broker": changed, "nameServer": changed, "controller": changed});
            let mut values = json!({"mode": "replicated", "auth": {"existingSecret": SECRET}, "dns": dns});
            values.as_object_mut().unwrap().extend(sets.as_object().unwrap().clone());
            values
        };
        let mut cluster = install(&values("1"));
        let user = create_topics_and_user(&cluster);
        let settings = Settings {
            send_interval: Duration::from_millis(20),
            // The default of three seconds is too short for a busy machine.
            send_timeout: Some(Duration::from_secs(30)),
            user: Some(user),
            ..Settings::default()
        };
        let load = Load::start(&namesrv(), Some(&grpc_endpoint()), settings);

        let before = pod_ids();
        cluster.deploy(&values("2"));
        assert!(pod_ids().iter().all(|(name, id)| before[name] != *id));
        load.await_sends();
        println!("failed sends in the rolling update: {}", load.failed_sends());

        let killed = master().expect("a master");
        cluster.kubelet.kill(&killed);
        until("another master", || master().is_some_and(|master| master != killed));
        load.await_sends();
        cluster.await_rollout();

        let observed = load.finish();
        load::print_table(&observed);
        for (client, seen) in &observed {
            assert_eq!(seen.lost, 0, "{client}");
        }
        cluster.pod(BROKER).container.sh("sh mqadmin doctor --min-brokers 3");
    });
}

/// Uses the administrator's credentials in a pod. Returns a user with only the permissions that the load needs.
fn create_topics_and_user(cluster: &Cluster) -> (&'static str, &'static str) {
    let admin = |line: &str| cluster.pod(BROKER).container.sh(&format!("sh mqadmin {line} -c DefaultCluster"));
    let mut resources = Vec::new();
    for topic in [TOPIC, GRPC_TOPIC] {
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
        cluster.pod(BROKER).container.sh(&format!("sh mqadmin resetOffsetByTime -g {group} -t {TOPIC} -s 0"));
    }
    admin("createUser -u shop -p secret");
    admin(&format!("createAcl -s User:shop -r {} -a Pub,Sub -d Allow", resources.join(",")));
    assert_authentication(TOPIC);
    ("shop", "secret")
}

/// Returns the pod that the name servers list as the master.
fn master() -> Option<String> {
    // Routes have the address of the group's Service instead.
    let listed = Mqadmin::new(&namesrv()).run("clusterList").stdout;
    let rows = listed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row.get(2) == Some(&"0")).find_map(|row| Some(row.get(3)?.split_once('.')?.0.to_owned()))
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_broker_does_not_start_with_an_unusable_secret() {
    isolated(|| {
        let mut cluster = Cluster::start();
        cluster.kubelet.held.insert(BROKER.to_owned());
        cluster.helm_succeeds(&[], &json!({"auth": {"existingSecret": SECRET}}));
        let pod = || api::get(&format!("pods/{BROKER}"));
        cluster.until("the broker's pod", |_| pod().is_some());
        for wrong in [("admin-password", "secret\n"), ("broker-password", ""), ("broker-username", "admin")] {
            put_secret(SECRET, &[&USERS[..], &[wrong]].concat());
            let (code, output) = cluster.kubelet.runtime.prepare(&pod().unwrap()).run();
            assert!(code == 1 && output.contains(&format!("{} in the Secret", wrong.0)), "{code}: {output}");
        }
    });
}
