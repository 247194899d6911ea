//! The services of packaging/compose.yaml, as Compose resolves them, started from the image.

use std::fs::{self, Permissions};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use compat_tests::harness::binaries::workspace;
use compat_tests::harness::{Scratch, until};
use serde_json::Value;

use crate::bridge::{Bridge, Interface, forward};
use crate::container::{Container, Image};
use crate::host::{isolated, output};
use crate::json::{items, number, text};
use crate::traffic::Traffic;

/// In the order of `depends_on`.
const SERVICES: [&str; 2] = ["namesrv", "broker"];

#[test]
#[ignore = "cargo xtask packages"]
fn clients_on_the_host_keep_their_messages_through_down_and_up() {
    isolated(|| {
        let project = Project::new("");
        project.publish_ports();
        let containers = project.up();
        let mut traffic = Traffic::new("127.0.0.1:9876", "127.0.0.1:8081", "DefaultCluster");
        traffic.send();
        containers[1].sh("wget -q -O /dev/null --header 'Host: 127.0.0.1:8180' http://broker:8180/");
        containers[1].sh("sh mqadmin updateKvConfig -s space -k key -v kept");
        for mut container in containers.into_iter().rev() {
            assert_eq!(container.stop(), 0);
        }

        let containers = project.up();
        traffic.receive();
        assert!(containers[0].sh("cat /home/rocketmq/namesrv/kvConfig.json").contains("kept"));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn clients_in_the_network_reach_the_advertised_name() {
    run_clients_in_the_network("broker", "namesrv:9876");
}

#[test]
#[ignore = "cargo xtask packages"]
fn clients_in_the_network_have_their_own_listener() {
    run_clients_in_the_network("", "namesrv:19876");
}

/// No port is published here, so the clients have only the network's names, as in a container.
fn run_clients_in_the_network(advertise: &str, namesrv: &str) {
    isolated(|| {
        let project = Project::new(advertise);
        let _containers = project.up();
        let mut traffic = Traffic::new(namesrv, "broker:8081", "DefaultCluster");
        traffic.send();
        traffic.receive();
    });
}

/// The services with their network and volumes.
struct Project {
    services: [(Value, Interface); 2],
    image: Image,
    volumes: Scratch,
}

impl Project {
    fn new(advertise: &str) -> Self {
        let mut compose = Command::new("docker-compose");
        compose.arg("--file").arg(workspace().join("packaging/compose.yaml")).args(["config", "--format", "json"]);
        let config = output(compose.env("FERROMQ_ADVERTISE", advertise).env_remove("FERROMQ_IMAGE"));
        // The output is a Compose file again, with escaped dollar signs.
        let config: Value = serde_json::from_str(&config.replace("$$", "$")).unwrap();
        let mut bridge = Bridge::new();
        let services = SERVICES.map(|name| {
            assert_eq!(config["services"][name]["image"], concat!("ferromq:", env!("CARGO_PKG_VERSION")));
            let interface = bridge.add_interface();
            bridge.publish(name, interface.address);
            (config["services"][name].clone(), interface)
        });
        let volumes = Scratch::new();
        fs::set_permissions(volumes.path(), Permissions::from_mode(0o755)).unwrap();
        Self { services, image: Image::unpack(), volumes }
    }

    fn publish_ports(&self) {
        for (service, interface) in &self.services {
            for port in items(&service["ports"]) {
                let host: IpAddr = text(&port["host_ip"]).parse().unwrap();
                assert_eq!(host, Ipv4Addr::LOCALHOST);
                let target = SocketAddr::from((interface.address, number(&port["target"])));
                forward((host, text(&port["published"]).parse().unwrap()).into(), move || Some(target));
            }
        }
    }

    /// Like `up --wait`.
    fn up(&self) -> Vec<Container> {
        self.services.iter().map(|(service, interface)| self.start(service, interface)).collect()
    }

    fn start(&self, service: &Value, interface: &Interface) -> Container {
        let command: Vec<_> = items(&service["command"]).map(text).collect();
        assert_eq!(service["read_only"], true);
        let mut spec = interface.attach(self.image.container(&command).read_only());
        for (name, value) in service["environment"].as_object().unwrap() {
            spec = spec.env(name, text(value));
        }
        for target in items(&service["tmpfs"]).map(text) {
            let directory = tempfile::tempdir_in(self.volumes.path()).unwrap().keep();
            fs::set_permissions(&directory, Permissions::from_mode(0o1777)).unwrap();
            spec = spec.mount(&directory, target);
        }
        for volume in items(&service["volumes"]) {
            let (directory, target) = (self.volumes.join(text(&volume["source"])), text(&volume["target"]));
            if !directory.exists() {
                // A new volume gets the content and the owner of the image's directory.
                output(Command::new("cp").arg("-a").arg(self.image.root().join(&target[1..])).arg(&directory));
            }
            spec = spec.mount(&directory, target);
        }
        let container = spec.start();
        let check: Vec<_> = items(&service["healthcheck"]["test"]).map(text).collect();
        let check = check.strip_prefix(&["CMD"]).unwrap();
        until("the health check", || container.exec(check).code == Some(0));
        container
    }
}
