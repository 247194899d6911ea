//! Compose files under Docker Compose: packaging/compose.yaml, and a file for Apache's image.

use std::path::PathBuf;

use compat_tests::harness::binaries::workspace;
use compat_tests::harness::{Scratch, until};
use test_support::HttpClient;

use crate::container::Image;
use crate::engine::{client_command, docker, round_trip_in_network, with_engine};
use crate::host::output;
use crate::traffic::{Traffic, round_trip};

/// The name server's health check cannot reach the address that the broker advertises.
const FILE_WITH_HEALTH_CHECK: &str = r#"
name: apache
services:
  namesrv:
    image: IMAGE
    command: sh mqnamesrv
    ports: ["9876:9876"]
    healthcheck: {test: "sh mqadmin clusterList -n localhost:9876", interval: 1s, retries: 1, start_period: 5m}
  broker:
    image: IMAGE
    command: sh mqbroker -n namesrv:9876 --enable-proxy -c ../conf/broker.conf
    ports: ["10911:10911", "8081:8081"]
    volumes: ["./broker.conf:/home/rocketmq/rocketmq-5.3.2/conf/broker.conf"]
    depends_on:
      namesrv: {condition: service_healthy}
"#;

struct Project {
    file: PathBuf,
    advertise: &'static str,
}

impl Project {
    fn packaged(advertise: &'static str) -> Self {
        Self { file: workspace().join("packaging/compose.yaml"), advertise }
    }

    #[track_caller]
    fn compose(&self, arguments: &str) -> String {
        let mut compose = client_command("docker-compose");
        compose.arg("--file").arg(&self.file).args(arguments.split(' '));
        output(compose.env("FERROMQ_ADVERTISE", self.advertise).env_remove("FERROMQ_IMAGE"))
    }

    #[track_caller]
    fn up(&self) {
        self.compose("up --wait --wait-timeout=300 --pull=never");
    }
}

#[test]
#[ignore = "cargo xtask packages"]
fn clients_on_the_host_keep_their_messages_through_down_and_up() {
    with_engine(|| {
        let (_image, project) = (Image::built(), Project::packaged(""));
        project.up();
        let mut traffic = Traffic::new("127.0.0.1:9876", "127.0.0.1:8081", "DefaultCluster");
        traffic.send();
        assert_eq!(HttpClient::local(8180).get_blocking("/").unwrap().0, 200);
        project.compose("exec -T broker sh mqadmin updateKvConfig -s space -k key -v kept");
        for id in project.compose("ps --quiet").lines() {
            let ports = docker(&["port", id]);
            assert!(ports.lines().all(|port| port.contains("-> 127.0.0.1:")), "{ports}");
            assert_eq!(docker(&["inspect", "--format={{.HostConfig.ReadonlyRootfs}}", id]), "true");
        }
        project.compose("stop");
        assert_eq!(project.compose("ps --all --format={{.ExitCode}}"), "0\n0\n");
        project.compose("down");

        project.up();
        traffic.receive();
        assert!(project.compose("exec -T namesrv cat /home/rocketmq/namesrv/kvConfig.json").contains("kept"));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn clients_in_the_network_use_their_own_listener_or_the_advertised_name() {
    with_engine(|| {
        let image = Image::built();
        for (advertise, namesrv) in [("", "namesrv:19876"), ("broker", "namesrv:9876")] {
            let project = Project::packaged(advertise);
            project.up();
            round_trip_in_network(&image, "ferromq_default", namesrv, "broker:8081");
            project.compose("down --volumes");
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_name_server_stays_healthy_beside_a_broker_that_advertises_loopback() {
    with_engine(|| {
        let (image, scratch) = (Image::built(), Scratch::new());
        let project = Project { file: scratch.join("compose.yaml"), advertise: "" };
        std::fs::write(&project.file, FILE_WITH_HEALTH_CHECK.replace("IMAGE", &image.name)).unwrap();
        std::fs::write(scratch.join("broker.conf"), "brokerIP1=127.0.0.1\n").unwrap();
        project.up();
        round_trip("127.0.0.1:9876", "127.0.0.1:8081");
        let health = || docker(&["inspect", "--format={{json .State.Health}}", "apache-namesrv-1"]);
        until("a health check that lists the broker", || health().contains("127.0.0.1:10911"));
        assert!(health().contains(r#""Status":"healthy""#), "{}", health());
        project.up();
    });
}
