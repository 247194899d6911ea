//! `ferromq init`. The test of the deployment guide starts the cluster that it writes.

use std::fs;
use std::path::Path;
use std::process::Output;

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
        ("a;b;c", "a;b;c"),
        ("a,b,c'$(id)", "$(id)"),
        ("a,b,c\nauthenticationEnabled=false", "not the IP address"),
    ] {
        let output = init(dir.path(), nodes, "cluster");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
        assert!(!dir.path().join("cluster").exists());
    }
}
