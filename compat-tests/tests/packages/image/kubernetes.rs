//! Pods as Apache's Helm chart and the RocketMQ operator start them.

use std::path::Path;

use super::{LOGS, NAMESRV, PROXY_STARTED, STARTED, STORE, await_sh, dockerfile, with_image, write};
use crate::container::{Image, ROCKETMQ, Spec, volume};
use crate::engine::ADDRESS;
use crate::traffic::Traffic;

/// A pod of Apache's chart, which replaces the entry point and mounts a ConfigMap.
fn pod(image: &Image, line: &str, config_map: &Path) -> Spec {
    let spec = image.container(&["-c", line]).entrypoint("/bin/sh").env("NAMESRV_ADDR", NAMESRV);
    spec.env("HEAP_OPTS", "-Xms4g -Xmx4g").mount_read_only(config_map, "/home/rocketmq/conf")
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_pods_of_apaches_chart_carry_messages() {
    with_image(|image, scratch| {
        // Some keys of that chart exist in no release of RocketMQ.
        let broker = "brokerClusterName=k8s\nbrokerName=broker-0\nenableNameServerAddressResolve=true\n\
                      autoCreateTopicEnable=false\nenableIncrementalTopicCreation=true\nenablePopBufferMerge=true\n\
                      enableConsumePopRetryTopic=true\nflushDiskType=SYNC_FLUSH\ntransactionCheckMaxTimeInMs=14400000\n";
        let proxy = r#"{"enableFlowControl": true, "metricCollectorMode": "proxy", "rocketMQClusterName": "k8s"}"#;
        for (name, content) in [("namesrv.p", "listenPort=9876\n"), ("broker-0", broker), ("proxy.json", proxy)] {
            write(scratch, &format!("conf/{name}"), content);
        }
        let (conf, logs) = (scratch.join("conf"), volume(scratch.join("logs"), ROCKETMQ));
        let pods = [
            ("./mqproxy -pc /home/rocketmq/conf/proxy.json", PROXY_STARTED, 8081),
            ("./mqbroker -c /home/rocketmq/conf/broker-0", STARTED, 10911),
            ("./mqnamesrv -c /home/rocketmq/conf/namesrv.p", STARTED, 9876),
        ]
        .map(|(line, started, probed_port)| {
            let pod = pod(image, line, &conf).mount(&logs, LOGS).start_until(started);
            std::net::TcpStream::connect((ADDRESS, probed_port)).unwrap();
            pod
        });
        let mut traffic = Traffic::new(NAMESRV, &format!("{ADDRESS}:8081"), "k8s");
        traffic.send();
        traffic.receive();
        assert_eq!(pods.map(|mut pod| pod.stop()), [0; 3]);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_jraft_controllers_of_apaches_chart_elect_a_leader() {
    with_image(|image, scratch| {
        let addresses = |first_port: u16| [0, 1, 2].map(|index| format!("localhost:{}", first_port + index));
        let (internal, rpc) = (addresses(9880), addresses(9770));
        let controllers = [0, 1, 2].map(|index| {
            let file = format!(
                "controllerType=jRaft\njRaftGroupId=jRaft-controller-group\njRaftServerId = {}  \njRaftInitConf={}\n\
                 jRaftControllerRPCAddr={}\njRaftSnapshotIntervalSecs = 3600\ncontrollerStorePath={STORE}\n",
                internal[index],
                internal.join(","),
                rpc.join(",")
            );
            write(scratch, &format!("conf/{index}"), &file);
            pod(image, &format!("./mqcontroller -c /home/rocketmq/conf/{index}"), &scratch.join("conf")).start()
        });
        for (controller, address) in controllers.iter().zip(&rpc) {
            await_sh(controller, &format!("./mqadmin getControllerMetaData -a {address} | grep LeaderAddress"), ":977");
        }
        assert_eq!(controllers.map(|mut controller| controller.stop()), [0; 3]);
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_operator_starts_its_pods_and_replaces_the_name_server() {
    with_image(|image, scratch| {
        let operator = dockerfile::operator_image(scratch);
        let pod = |name: &str| {
            let spec = operator.container(&[""; 0]).mount(&volume(scratch.join(name).join("logs"), 0), "/root/logs");
            spec.mount(&volume(scratch.join(name).join("store"), 0), "/root/store")
        };
        let mut old_namesrv = pod("namesrv").start_until("The Name Server boot success");
        let _controller = pod("controller")
            .env("MY_POD_NAME", "controller-0")
            .env("controllerDLegerGroup", "ControllerGroup-controller")
            .env("controllerDLegerPeers", "controller0-localhost:9878")
            .env("controllerStorePath", "/root/store")
            .start_until("The Controller Server boot success");
        let common = write(scratch, "common.conf", "brokerName=replaced\nbrokerRole=ASYNC_MASTER\ndeleteWhen=04");
        let broker = pod("broker")
            .mount_read_only(&common, "/root/rocketmq/broker/conf/broker-common.conf")
            .env("NAMESRV_ADDR", NAMESRV)
            .env("BROKER_CLUSTER_NAME", "broker")
            .env("BROKER_NAME", "broker-0")
            .env("BROKER_ID", "0")
            .env("POD_IP", ADDRESS)
            .env("enableControllerMode", "true")
            .env("controllerAddr", "localhost:9878")
            .start_until(&format!("The broker[broker-0, {ADDRESS}:10911] boot success"));
        // The topic transfer passes a command line as one argument.
        await_sh(&broker, "sh mqadmin 'updatetopic -c broker -t T -n localhost:9876'", "create topic");
        broker.sh("grep boot /root/logs/rocketmqlogs/broker.log && grep '\"T\"' /root/store/config/topics.json");

        let file = write(scratch, "namesrv.conf", "listenPort=9877\n");
        let _new_namesrv = image.container(&["nameserver", "-c", "/c"]).mount(&file, "/c").start_until(STARTED);
        broker.sh("sh mqadmin updateBrokerConfig -c broker -k namesrvAddr -n localhost:9876 -v localhost:9877");
        assert_eq!(old_namesrv.stop(), 0);
        await_sh(&broker, "sh mqadmin 'topiclist -n localhost:9877' | grep -x T", "T");
    });
}
