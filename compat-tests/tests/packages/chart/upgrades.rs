//! Upgrades that fail, that grow a volume, and that begin with the chart of 0.3.0.

use compat_tests::harness::Scratch;
use serde_json::{Value, json};

use super::api;
use super::cluster::{Cluster, SHORT_DNS_TTL, values_file, with_kubernetes};
use super::helm::{packaged_chart, released_chart, template};
use super::pod::Pod;
use super::release::{
    BROKER, BROKERS, SECRET, assert_authentication, await_jvm_dns, broker_config, grpc_endpoint, install, namesrv,
    pod_ids, replicated,
};
use crate::container::Image;
use crate::engine::docker;
use crate::traffic::Traffic;

/// Kubernetes adds a ConfigMap without labels to each namespace.
const CONFIG_MAPS: &str = "configmaps?labelSelector=app.kubernetes.io/name";

/// Returns the objects that configure or start servers, without their states.
fn objects() -> Vec<[Value; 3]> {
    let objects = ["statefulsets", CONFIG_MAPS, "services"].into_iter().flat_map(api::list);
    objects.map(|mut it| [it["metadata"]["name"].take(), it["spec"].take(), it["data"].take()]).collect()
}

/// Runs an upgrade that must fail with this message, and change no object.
#[track_caller]
pub fn assert_rejected(cluster: &Cluster, values: &Value, message: &str) {
    let before = objects();
    let finished = cluster.helm(&[], values);
    assert_eq!(finished.code, Some(1), "{finished:?}");
    assert!(objects() == before, "objects have changed: {finished:?}");
    assert!(finished.stderr.contains(message), "{finished:?}");
}

/// Applies manifests that were rendered without a cluster. The API server must reject the brokers' StatefulSet.
#[track_caller]
fn assert_rejected_without_helm(cluster: &Cluster, values: &Value) {
    let scratch = Scratch::new();
    std::fs::write(scratch.join("all.yaml"), template(&values_file(values))).unwrap();
    let finished = cluster.kubectl_apply(&scratch.join("all.yaml"));
    assert!(
        finished.code == Some(1) && finished.stderr.contains(r#""mq-ferromq-broker-a" is invalid"#),
        "{finished:?}"
    );
}

fn restart(cluster: &Cluster, pod: &str) {
    cluster.hold(pod);
    cluster.release(pod);
    cluster.await_rollout();
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_rejected_change_of_a_volume_leaves_authentication_on() {
    with_kubernetes(|| {
        let cluster = install(&json!({"auth": {"existingSecret": SECRET}}));
        Pod(BROKER).sh("sh mqadmin updateTopic -c DefaultCluster -t T");
        let larger = json!({"broker": {"persistence": {"size": "50Gi"}}});
        assert_rejected(&cluster, &larger, "broker.persistence.size cannot change from 20Gi to 50Gi");
        let moved = json!({"nameServer": {"persistence": {"storageClass": "fast"}}});
        assert_rejected(&cluster, &moved, "nameServer.persistence.storageClass cannot change");
        assert_rejected_without_helm(&cluster, &larger);

        restart(&cluster, BROKER);
        assert_eq!(broker_config(BROKER, "authenticationEnabled"), "true");
        assert_authentication("T");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_rejected_change_of_the_mode_leaves_one_master() {
    with_kubernetes(|| {
        let cluster = install(&replicated(json!({})));
        let single = json!({"dns": {"cacheSeconds": 2}});
        assert_rejected(&cluster, &single, "mode cannot change from replicated to single");
        assert_rejected_without_helm(&cluster, &json!({"dns": {"cacheSeconds": 2}, "nameServer": {"replicas": 2}}));

        restart(&cluster, BROKERS[1]);
        assert_eq!(broker_config(BROKERS[1], "enableControllerMode"), "true");
        let masters = BROKERS.iter().filter(|pod| broker_config(pod, "brokerId") == "0");
        assert_eq!(masters.count(), 1);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_new_volume_size_is_accepted_once_the_stateful_set_is_orphaned() {
    with_kubernetes(|| {
        // The API server stores both sizes in other units.
        let sized =
            |size| json!({"broker": {"persistence": {"size": size}}, "nameServer": {"persistence": {"size": "1.2Gi"}}});
        let cluster = install(&sized("1.5Ti"));
        let pods = pod_ids();
        cluster.deploy(&sized("1.5Ti"));

        let set = "statefulsets/mq-ferromq-broker-a";
        api::delete(set, &json!({"propagationPolicy": "Orphan"}));
        cluster.until("the end of the StatefulSet", || api::get(set).is_none());
        assert_rejected(&cluster, &json!({"mode": "replicated", "nameServer": sized("")["nameServer"]}), "mode cannot");
        cluster.helm_succeeds(&["--reuse-values", "--set=broker.persistence.size=2Ti"], &json!({}));
        cluster.await_rollout();
        let claim = &api::get(set).unwrap()["spec"]["volumeClaimTemplates"][0];
        assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "2Ti");
        assert_eq!(pod_ids(), pods);
    });
}

/// Installs the chart of 0.3.0, and upgrades to this one with these options and values.
fn upgrade_from_config_maps(installed: &Value, options: &[&str], values: &Value) {
    // The old chart runs the present program, under the name of its own image.
    let images = [Image::built(), Image { name: "ferromq:0.1.0".to_owned() }];
    docker(&["tag", &images[0].name, &images[1].name]);
    let (mut cluster, scratch) = (Cluster::start_with(SHORT_DNS_TTL, &images), Scratch::new());
    cluster.chart = released_chart(&scratch);
    cluster.deploy(installed);
    let mut traffic = Traffic::new(&namesrv(), &grpc_endpoint(), "DefaultCluster");
    traffic.send();
    let (pods, config_maps) = (pod_ids(), api::list(CONFIG_MAPS));

    cluster.chart = packaged_chart();
    let mut larger = installed.clone();
    larger["broker"]["persistence"] = json!({"size": "50Gi"});
    assert_rejected(&cluster, &larger, "broker.persistence.size cannot change");
    cluster.helm_succeeds(options, values);
    // An old pod needs its ConfigMap if its node restarts.
    let data = |maps: Vec<Value>| maps.into_iter().map(|mut map| map["data"].take()).collect::<Vec<_>>();
    assert_eq!(data(api::list(CONFIG_MAPS)), data(config_maps));
    cluster.await_rollout();
    assert!(pod_ids().iter().all(|(name, id)| pods[name] != *id));
    assert_eq!(broker_config(BROKER, "fileReservedTime"), "49");

    let pods = pod_ids();
    cluster.helm_succeeds(options, values);
    cluster.await_rollout();
    assert_eq!((pod_ids(), api::list(CONFIG_MAPS)), (pods, Vec::new()));
    await_jvm_dns();
    traffic.receive();
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_single_broker_with_config_maps_upgrades_with_reused_values() {
    let values = json!({"broker": {"config": {"fileReservedTime": 49}}});
    with_kubernetes(|| upgrade_from_config_maps(&values, &["--reuse-values"], &json!({})));
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_replica_group_with_config_maps_upgrades() {
    let values = replicated(json!({"fileReservedTime": 49}));
    with_kubernetes(|| upgrade_from_config_maps(&values, &[], &values));
}
