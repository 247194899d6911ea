//! The rendered pods, with clients.

use compat_tests::harness::{Mqadmin, until};
use serde_json::json;

use super::cluster::{Cluster, put_secret, with_kubernetes};
use super::pod::Pod;
use super::release::{
    BROKER, SECRET, TEXT, USERS, await_jvm_dns, broker_config, grpc_endpoint, install, namesrv, replicated,
};
use super::{api, volumes};
use crate::engine::ADDRESS;
use crate::traffic::Traffic;

#[test]
#[ignore = "cargo xtask packages"]
fn one_value_adds_a_listener_on_the_node_ports() {
    with_kubernetes(|| {
        let mut values = replicated(json!({}));
        values["external"] = json!({"host": ADDRESS});
        let (cluster, external) = (install(&values), format!("{ADDRESS}:30876"));
        let mut traffic = Traffic::new(&external, &grpc_endpoint(), "DefaultCluster");
        traffic.send();
        traffic.receive();
        let outside = Mqadmin::new(&external);
        outside.text("doctor --min-brokers 3 --max-disk 100 --wait 1m");
        let listed = outside.text("clusterList") + &outside.text("topicRoute -t broker-a");
        assert!((30910..=30913).all(|port| listed.contains(&format!("{ADDRESS}:{port}"))), "{listed}");
        assert!(!listed.contains(".svc.") && !Mqadmin::new(&namesrv()).text("clusterList").contains(ADDRESS));

        Pod(BROKER).disconnect();
        cluster.until("the pod's removal from shared Services", || Pod(BROKER).services() == [format!("{BROKER}-ext")]);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_single_broker_keeps_messages_through_an_upgrade_and_a_kill() {
    with_kubernetes(|| {
        let mut cluster = install(&json!({}));
        let mut traffic = Traffic::new(&namesrv(), &grpc_endpoint(), "DefaultCluster");
        traffic.send();
        let pod = Pod(BROKER);
        pod.sh("sh mqadmin doctor");
        pod.sh("sh mqadmin updateBrokerConfig -c DefaultCluster -k fileReservedTime -v 99");
        assert!(pod.sh("cat /run/ferromq/broker.conf").contains("fileReservedTime=99"));
        let metrics = pod.get("/metrics");
        assert!(metrics.contains("rocketmq_messages_in_total"), "{metrics}");

        let config = json!({"regionId": TEXT, "quotaAddressBytes": 20_000_000_000_u64, "traceTopicEnable": true});
        cluster.deploy(&json!({"broker": {"names": ["broker-a", "broker-b"], "config": config}}));
        for (key, expected) in [
            ("regionId", TEXT),
            ("quotaAddressBytes", "20000000000"),
            ("traceTopicEnable", "true"),
            ("fileReservedTime", "72"),
        ] {
            assert_eq!(broker_config(BROKER, key), expected);
        }
        await_jvm_dns();
        traffic.receive();
        let offsets = || Pod(BROKER).sh("cat /home/rocketmq/store/config/consumerOffset.json");
        until("the saved offsets", || traffic.is_committed_in(&offsets()));
        traffic.send();

        cluster.kill(BROKER);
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
fn only_the_brokers_get_the_web_identity_of_their_service_account() {
    with_kubernetes(|| {
        let cluster = Cluster::start();
        api::create("serviceaccounts", &json!({"metadata": {"name": "mq-broker"}}));
        let token = json!({"serviceAccountToken": {"audience": "sts.amazonaws.com", "path": "token"}});
        cluster.deploy(&json!({"broker": {
            "serviceAccountName": "mq-broker",
            "extraVolumes": [{"name": "identity", "projected": {"sources": [token]}}],
            "extraVolumeMounts": [{"name": "identity", "mountPath": "/etc/identity"}],
        }}));
        let token = Pod(BROKER).sh("cat /etc/identity/token");
        let review = json!({"spec": {"token": token, "audiences": ["sts.amazonaws.com"]}});
        let review = api::call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", &review).unwrap();
        assert_eq!(review["status"]["user"]["username"], "system:serviceaccount:messaging:mq-broker");
        assert_eq!(Pod("mq-ferromq-namesrv-0").object()["spec"]["serviceAccountName"], "default");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_broker_does_not_start_with_an_unusable_secret() {
    with_kubernetes(|| {
        let mut cluster = Cluster::start();
        volumes::withhold(BROKER);
        cluster.helm_succeeds(&[], &json!({"auth": {"existingSecret": SECRET}}));
        cluster.until("the broker's pod", || Pod(BROKER).is_pending());
        for wrong in [("admin-password", "secret\n"), ("broker-password", ""), ("broker-username", "admin")] {
            put_secret(SECRET, &[&USERS[..], &[wrong]].concat());
            cluster.monitor.allow_failure(Pod(BROKER));
            volumes::provide(BROKER);
            cluster.until("the error", || Pod(BROKER).log().contains(&format!("{} in the Secret", wrong.0)));
            cluster.until("the exit", || Pod(BROKER).last_exit_code() == Some(1));
            cluster.hold(BROKER);
        }
    });
}
