//! FerroMQ's tools against old servers, and the ACL commands of an old `mqadmin` against FerroMQ.

use std::collections::BTreeSet;

use test_cluster::{ADMIN, Cluster};
use test_support::java::Java;
use test_support::maven::rocketmq_servers;

use super::{MASTER, SLAVE};

/// Creates the account `newcomer`, and creates and deletes the account `temporary`.
pub(super) fn edit_accounts_with_javas_tool(cluster: &mut Cluster, version: &str) {
    let home = cluster.broker(MASTER).home().to_owned();
    std::fs::write(home.join("conf/tools.yml"), format!("accessKey: {}\nsecretKey: \"{}\"\n", ADMIN.0, ADMIN.1))
        .unwrap();
    std::fs::write(home.join("conf/logback_tools.xml"), r#"<configuration><root level="OFF"/></configuration>"#)
        .unwrap();
    let run = |line: &str, expected: &str| {
        let java = Java::short(
            &rocketmq_servers(version),
            "org.apache.rocketmq.tools.command.MQAdminStartup",
            &Java::options_for(version, &home),
        );
        let java =
            java.arguments(line.split(' ')).arguments(["-c", "C1", "-n", &cluster.name_server_addr().to_string()]);
        let output = java.env("ROCKETMQ_HOME", &home).into_command().output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{line}: {output:?}");
    };
    let [get, delete] = if version < "4.9" {
        ["getAccessConfigSubCommand", "deleteAccessConfig"]
    } else {
        ["getAclConfig", "deleteAclConfig"]
    };
    run("updateAclConfig -a newcomer -s 12345678 -i DENY -t late=PUB,plain=SUB", "success");
    run("updateAclConfig -a temporary -s 12345678 -i PUB", "success");
    run(&format!("{delete} -a temporary"), "success");
    run("updateGlobalWhiteAddr -g 127.0.0.1,192.0.2.*", "success");
    run("clusterAclConfigVersion", " 4 ");
    run(get, "[late=PUB, plain=SUB]");
}

/// Runs `commands.txt` and the pages of the console. The clients of the load must be connected.
pub(super) async fn run_every_command(cluster: &Cluster, version: &str) {
    let (mqadmin, first) = (cluster.mqadmin(), cluster.client(MASTER).messages("plain", 0).await.remove(0));
    let (master, namesrv) = (cluster.addr(MASTER).to_string(), cluster.name_server_addr().to_string());
    let values = [
        ("{master}", master.clone()),
        ("{slave}", cluster.addr(SLAVE).to_string()),
        ("{namesrv}", namesrv.clone()),
        ("{id}", first.property("UNIQ_KEY").unwrap().to_owned()),
        ("{offset-id}", format!("7F000001{:08X}{:016X}", cluster.addr(MASTER).port(), first.phys_offset)),
    ];
    std::fs::write(
        mqadmin.file("topics.json"),
        r#"[{"topicName":"listed","perm":6,"readQueueNums":1,"writeQueueNums":1}]"#,
    )
    .unwrap();
    std::fs::write(mqadmin.file("groups.json"), r#"[{"groupName":"listed"}]"#).unwrap();
    let mut failures = std::thread::scope(|scope| {
        scope.spawn(|| crate::console::old_servers::visit(&namesrv, &master, ADMIN)).join().unwrap()
    });
    for (line, tags) in cases().filter(|(_, tags)| !tags.starts_with("not run")) {
        let output =
            mqadmin.run(&values.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value))).await;
        let (text, tag) =
            (output.stdout + &output.stderr, |name| tags.split("; ").find_map(|tag| tag.strip_prefix(name)));
        let is_right = match tag("needs ") {
            Some(first) if version < first => output.code == 1 && text.contains(&format!("RocketMQ {version} lacks")),
            _ if tag("may fail with ").is_some_and(|cause| text.contains(cause)) => output.code == 1,
            _ => {
                tag("exits ").unwrap_or("0").contains(&output.code.to_string())
                    && text.contains(tag("prints ").unwrap_or_default())
            }
        };
        if !is_right || tag("omits ").is_some_and(|part| text.contains(part)) {
            failures.push(format!("{line}: exit code {}\n{text:.1500}", output.code));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn cases() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("commands.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(" # ").unwrap_or((line, "")))
}

#[test]
fn every_command_has_a_case() {
    let covered: BTreeSet<_> = cases()
        .flat_map(|(line, tags)| line.split(' ').take(if tags.starts_with("not run") { usize::MAX } else { 1 }))
        .collect();
    let commands: BTreeSet<_> = include_str!("../../../../docs/mqadmin-reference.md")
        .lines()
        .filter_map(|line| line.strip_prefix("### "))
        .collect();
    assert_eq!(Vec::from_iter(commands.symmetric_difference(&covered)), [] as [&&str; 0]);
}
