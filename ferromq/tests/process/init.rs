//! `ferromq init`. The test of the deployment guide starts the cluster that it writes.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use test_support::{LoggedProcess, binary, skip, target};

use super::ferromq_through;
use super::permissions::{USUAL_UMASK, modes};

fn run(dir: &Path, arguments: &[&str]) -> Output {
    ferromq_through("sh", &USUAL_UMASK, dir).args(arguments).output().unwrap()
}

fn init(dir: &Path, nodes: &str, name: &str) -> Output {
    run(dir, &["init", "--nodes", nodes, "--dir", name])
}

#[test]
fn all_files_are_private_and_each_cluster_has_its_own_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
    fs::create_dir(dir.path().join("empty")).unwrap();
    for name in ["new", "empty"] {
        let output = init(dir.path(), "mq-1.example.com, 192.0.2.2,2001:db8::3", name);
        assert!(output.status.success(), "{output:?}");
    }
    let created = modes(&dir.path().join("new"));
    assert!(created.iter().all(|(_, mode)| mode & 0o077 == 0), "{created:#?}");
    for name in ["ca/ca.key", "node1/conf/tls/tls.key", "node1/ferromq.env", "node3/conf/broker.conf"] {
        assert_ne!(read(&format!("new/{name}")), read(&format!("empty/{name}")), "{name}");
    }
    assert_eq!(read("new/ca/names"), "subjectAltName=DNS:mq-1.example.com,IP:192.0.2.2,IP:2001:db8::3,IP:127.0.0.1\n");
    let controller = read("new/node2/conf/controller.conf");
    assert!(controller.contains("=n1-mq-1.example.com:9878;n2-192.0.2.2:9878;n3-[2001:db8::3]:9878\n"), "{controller}");
    assert!(controller.contains("SelfId=n2\n"), "{controller}");

    let before = read("new/node1/ferromq.env");
    let repetition = init(dir.path(), "a,b,c", "new");
    assert!(String::from_utf8_lossy(&repetition.stderr).contains("not empty"), "{repetition:?}");
    assert_eq!((repetition.status.code(), read("new/node1/ferromq.env")), (Some(1), before));
}

#[test]
fn wrong_nodes_are_named_and_nothing_is_written() {
    let dir = tempfile::tempdir().unwrap();
    for (nodes, cause) in [
        ("a,b", "three to five"),
        ("a,b,A", "a twice"),
        ("a,b,c:10911", "no port"),
        ("a,b,10.0.0", "10.0.0"),
        ("a,b,0.0.0.0", "0.0.0.0"),
        ("localhost,10.0.0.2,10.0.0.3", "localhost, at which"),
        ("a,b,127.0.0.1", "127.0.0.1, at which"),
        ("a,::1,c", "::1, at which"),
        ("a;b;c", "a;b;c"),
        ("a,b,c'$(id)", "$(id)"),
        ("a,b,c\nauthenticationEnabled=false", "not the IP address"),
    ] {
        let output = init(dir.path(), nodes, "cluster");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
        assert!(!dir.path().join("cluster").exists());
    }
}

/// The nine servers of three machines share one network namespace, in which each machine has an IPv6 address.
#[test]
fn a_cluster_whose_servers_all_start_at_once_gets_a_master() {
    const NODES: [&str; 3] = ["fd00::1", "fd00::2", "fd00::3"];
    if !Command::new("unshare").args(["--net", "ip", "link"]).output().is_ok_and(|ended| ended.status.success()) {
        return skip("network namespaces need root and iproute2");
    }
    let dir = tempfile::Builder::new().prefix("init-cluster-").tempdir_in(target()).unwrap().keep();
    println!("After a failure, the logs and stores stay in {}", dir.display());
    assert!(init(&dir, &NODES.join(","), "cluster").status.success());
    let addresses = String::from_iter(NODES.map(|node| format!("ip address add {node} dev lo nodad\n")));
    let mut holder = Command::new("unshare");
    holder.args(["--net", "sh", "-ec", &format!("ip link set lo up\n{addresses}echo ready\nexec sleep 900")]);
    let mut network = LoggedProcess::start("the network", holder, &dir.join("network.log"));
    network.wait_for_output("ready");
    let shell = |home: &Path, script: &str| {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &network.pid().to_string(), "sh", "-ec", script]).arg(binary("ferromq"));
        command.current_dir(home).env("HOME", home).env("JAVA_OPT_EXT", format!("-Duser.home={}", home.display()));
        command
    };

    let mut servers = Vec::new();
    for (number, node) in (1..).zip(NODES) {
        let home = dir.join(format!("cluster/node{number}"));
        let move_paths = |file: &str, more: &str| {
            let text = fs::read_to_string(home.join(file)).unwrap() + more;
            let text = text.replace("/etc/ferromq", &format!("{}/conf", home.display()));
            fs::write(home.join(file), text.replace("/var/lib/ferromq", &home.to_string_lossy())).unwrap();
        };
        move_paths("ferromq.env", "");
        for program in ["broker", "controller", "namesrv"] {
            let file = format!("conf/{program}.conf");
            let size = if program == "broker" { "mappedFileSizeCommitLog=1048576\n" } else { "" };
            move_paths(&file, &format!("bindAddress={node}\n{size}"));
            let command = shell(&home, &format!(r#"exec "$0" {program} -c {file}"#));
            servers.push(LoggedProcess::start(
                &format!("{program} {number}"),
                command,
                &home.join(format!("{program}.log")),
            ));
        }
    }
    let mut list = shell(
        &dir.join("cluster/node1"),
        r#". ./ferromq.env; exec "$0" admin getSyncStateSet -a "[fd00::1]:9878" -b broker-a"#,
    );
    let in_sync = test_support::poll(LoggedProcess::TIMEOUT / 2, || {
        std::thread::sleep(std::time::Duration::from_millis(500));
        let listed = String::from_utf8_lossy(&list.output().unwrap().stdout).into_owned();
        (listed.matches("InSyncReplica:").count() == NODES.len() && !listed.contains("NotInSync")).then_some(listed)
    });
    let listed = in_sync.expect("three brokers in sync");
    assert!((1..=NODES.len()).all(|id| listed.contains(&format!("brokerId={id}"))), "{listed}");
    drop(servers);
    fs::remove_dir_all(dir).unwrap();
}
