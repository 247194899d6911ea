//! Runs the `docker run` commands of docs/containers.md as they are written.

use compat_tests::harness::binaries::workspace;
use compat_tests::harness::{Mqadmin, Scratch, until};
use test_support::HttpClient;

use super::with_image;
use crate::container::ROCKETMQ;
use crate::engine::{client_command, docker, round_trip_in_network};
use crate::host::output;
use crate::traffic::{Traffic, round_trip};

/// Runs the first block of the page that contains `text`.
fn run_block(scratch: &Scratch, text: &str) {
    let page = std::fs::read_to_string(workspace().join("docs/containers.md")).unwrap();
    let block = page.split("```").filter_map(|part| part.strip_prefix("sh\n")).find(|block| block.contains(text));
    output(client_command("timeout").args(["300", "sh", "-ec", block.expect(text)]).current_dir(scratch.path()));
}

#[test]
#[ignore = "cargo xtask packages"]
fn one_line_serves_the_host_the_console_and_other_containers() {
    with_image(|image, scratch| {
        let start = || {
            run_block(scratch, "--published");
            until("the startup", || docker(&["logs", "mq"]).contains("] boot success"));
        };
        start();
        let mut traffic = Traffic::new("127.0.0.1:9876", "127.0.0.1:10911", "DefaultCluster");
        traffic.send();
        assert!(Mqadmin::new("127.0.0.1:9876").text("clusterList").contains("127.0.0.1:10911"));
        assert_eq!(HttpClient::local(8180).get_blocking("/").unwrap().0, 200);
        assert!(docker(&["port", "mq"]).lines().all(|port| port.contains("-> 127.0.0.1:")));
        docker(&["stop", "--time=300", "mq"]);
        assert_eq!(docker(&["wait", "mq"]), "0");
        docker(&["rm", "mq"]);
        start();
        traffic.receive();
        docker(&["rm", "--force", "mq"]);

        docker(&["network", "create", "shop"]);
        let server = image.container(&["--published"]).network("shop").option("--network-alias=mq");
        let _server = server.start_until("] boot success");
        round_trip_in_network(image, "shop", "mq:9876", "mq:10911");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn separate_servers_carry_messages_and_save_a_setting() {
    with_image(|_, scratch| {
        run_block(scratch, "--name namesrv");
        round_trip("127.0.0.1:9876", "127.0.0.1:8081");
        std::os::unix::fs::chown(scratch.join("broker.conf"), Some(ROCKETMQ), None).unwrap();
        Mqadmin::new("127.0.0.1:9876").text("updateBrokerConfig -c DefaultCluster -k fileReservedTime -v 720");
        assert!(std::fs::read_to_string(scratch.join("broker.conf")).unwrap().contains("fileReservedTime=720"));
    });
}
