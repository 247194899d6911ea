//! Java's clients and tools use one cluster from both sides of a NAT.
//!
//! The servers listen on the loopback address of their namespace. A second namespace reaches them only through mapped
//! ports, whose numbers differ from the servers' own.

use std::process::Command;

use compat_tests::harness::load::MigrationLoad;
use compat_tests::harness::namespaces::{isolated, output};
use compat_tests::harness::{Scratch, java_servers};
use test_cluster::requests::create_topic;
use test_cluster::{Cluster, Fault};
use test_support::java::Java;
use test_support::maven::rocketmq_servers;
use test_support::{binary, block_on, skip};

const VERSIONS: [&str; 2] = ["4.9.7", "5.5.0"];
const GATEWAY: &str = "198.51.100.1";
const LISTENER_PORT: u16 = 19876;
/// The gateway maps this address to [`LISTENER_PORT`].
const EXTERNAL_NAMESRV: &str = "198.51.100.1:9876";
/// The gateway maps this address to `listenPort`, which is the usual mistake.
const WRONG_NAMESRV: &str = "198.51.100.1:9877";

fn external_address(broker: usize) -> String {
    format!("{GATEWAY}:{}", 30911 + broker)
}

fn create_nat(cluster: &Cluster) {
    let mut script = format!(
        "mount -t tmpfs run /run
        ip netns add outside
        ip link add gateway type veth peer name eth0 netns outside
        ip address add {GATEWAY}/24 dev gateway
        ip link set gateway up
        ip -n outside address add 198.51.100.2/24 dev eth0
        ip -n outside link set eth0 up
        ip -n outside link set lo up
        echo 1 >/proc/sys/net/ipv4/conf/gateway/route_localnet
        nft 'add table ip nat; add chain ip nat ports {{ type nat hook prerouting priority -100; }}'"
    );
    let name_server = [(EXTERNAL_NAMESRV, LISTENER_PORT), (WRONG_NAMESRV, cluster.name_server_addr().port())];
    let brokers = cluster.all().map(|broker| (external_address(broker), cluster.addr(broker).port()));
    for (address, target) in brokers.chain(name_server.map(|(address, target)| (address.to_owned(), target))) {
        let (_, port) = address.split_once(':').unwrap();
        script += &format!("\nnft add rule ip nat ports tcp dport {port} dnat to 127.0.0.1:{target}");
    }
    output(Command::new("sh").args(["-ec", &script]));
}

fn outside(command: Command) -> Command {
    let mut wrapped = Command::new("ip");
    wrapped.args(["netns", "exec", "outside"]).arg(command.get_program()).args(command.get_args());
    wrapped
}

/// Returns all that the command prints in the outer network.
fn printed(command: Command, line: &str) -> String {
    let ended = outside(command).args(line.split(' ')).output().unwrap();
    String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap()
}

#[track_caller]
fn assert_prints(command: Command, line: &str, expected: &str) {
    let text = printed(command, line);
    assert!(text.contains(expected), "{line} does not print {expected}:\n{text}");
}

async fn use_tools_from_outside(cluster: &Cluster) {
    let (scratch, master) = (Scratch::new(), cluster.master().await);
    let mut options = Java::options_for("5.5.0", scratch.path());
    options.push(format!("-Drocketmq.home.dir={}", scratch.path().display()));
    let main = "org.apache.rocketmq.tools.command.MQAdminStartup";
    let java = || Java::short(&rocketmq_servers("5.5.0"), main, &options).into_command();
    let native = || Command::new(binary("mqadmin"));
    let line = |words: &str| format!("{words} -n {EXTERNAL_NAMESRV}");

    assert_prints(java(), &line("updateTopic -c C1 -t tools"), &format!("{} success", external_address(master)));
    let sent = cluster.client(master).send("tools", 0, "UNIQ_KEY\u{1}0A0B\u{2}KEYS\u{1}k\u{2}", "body").await;
    assert_prints(java(), &line("clusterList"), &external_address(cluster.others(master)[0]));
    assert_prints(java(), &line("queryMsgByKey -t tools -k k"), "0A0B");
    // Java's tool connects to the address in an offset id. FerroMQ's tool asks the registered brokers.
    let by_offset_id = line(&format!("queryMsgById -t tools -i {}", sent.get("msgId").unwrap()));
    assert!(!printed(java(), &by_offset_id).contains("Queue Offset:"));
    assert_prints(native(), &by_offset_id, "Queue Offset:");
    assert_prints(native(), &line("doctor --max-disk 100 --wait 1m"), "Healthy");
    assert_prints(native(), &format!("doctor -n {WRONG_NAMESRV}"), "advertisedListeners");
}

async fn run_clients_on_both_sides() {
    let keys = "transactionCheckInterval=3000\nmappedFileSizeCommitLog=16777216\ncontrollerHeartBeatTimeoutMills=30000";
    let mut cluster = Cluster::replica_group().keys(keys).without_starting_brokers().await;
    cluster.name_server().set_key("listenerPorts", format!("external:{LISTENER_PORT}"));
    cluster.name_server().restart().await;
    for broker in cluster.all() {
        cluster.broker(broker).set_key("advertisedListeners", format!("external://{}", external_address(broker)));
    }
    cluster.start_brokers().await;
    create_nat(&cluster);
    use_tools_from_outside(&cluster).await;

    let internal = cluster.name_server_addr().to_string();
    let inside: fn(Command) -> Command = std::convert::identity;
    for version in VERSIONS {
        let mut loads = Vec::new();
        for (namesrv, place) in [(&*internal, inside), (EXTERNAL_NAMESRV, outside)] {
            let prefix = format!("v{}-side{}-", &version[..1], loads.len());
            for flow in MigrationLoad::flows(version) {
                cluster.create_topic(create_topic(&format!("{prefix}{flow}"), 2), [0]).await;
                if flow == "popped" {
                    cluster
                        .mqadmin()
                        .ok(&format!("setConsumeMode -c C1 -t {prefix}{flow} -g {prefix}{flow} -m POP"))
                        .await;
                }
            }
            loads.push(MigrationLoad::start_with(version, namesrv, ("nobody", "unused"), &prefix, place));
        }
        let failover = cluster.fail_over(Fault::Kill).await;
        loads.iter().for_each(MigrationLoad::await_progress);
        std::thread::scope(|scope| loads.iter().for_each(|load| _ = scope.spawn(|| load.verify())));
        cluster.recover(failover.old).await;
    }
}

#[test]
#[ignore = "slow"]
fn clients_on_both_sides_of_a_nat_work_across_a_failover() {
    let trial = Command::new("unshare").args(["--net", "nft", "add table ip trial"]).output();
    if !trial.is_ok_and(|ended| ended.status.success()) {
        return skip("network namespaces need root and nftables");
    }
    let prepare = || (binary("mqbroker"), VERSIONS.map(MigrationLoad::compile), java_servers(2));
    isolated(prepare, || block_on(run_clients_on_both_sides()));
}
