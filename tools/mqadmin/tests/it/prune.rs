//! Metadata files with secrets, in a directory, and as the whole truth.

use std::fs;

use serde_json::Value;
use test_cluster::{ADMIN, Cluster, INNER, Mqadmin};
use test_support::eventually;

use crate::assert_has;

const TEAMS: &str = "\
acls:
  User:a:
    Topic:a: {actions: [Pub], decision: Allow, sourceIps: [127.0.0.0/8]}
    Topic:b: {actions: [Pub], decision: Allow}
  User:b:
    Topic:b: {actions: [Pub], decision: Allow}
  User:c:
    Topic:c: {actions: [Pub], decision: Allow}
defaultAcls:
  User:a:
    Topic:b: {actions: [Get], decision: Allow}
groups:
  a: {}
  b: {}
topics:
  a: {}
  b: {}
users:
  a: {password: a-secret}
  b: {password: b-secret, userType: Super}
  c: {password: c-secret}
";

fn write(mqadmin: &Mqadmin, name: &str, text: impl AsRef<[u8]>) {
    fs::create_dir_all(mqadmin.file(name).parent().unwrap()).unwrap();
    fs::write(mqadmin.file(name), text).unwrap();
}

async fn exported(mqadmin: &Mqadmin) -> Value {
    mqadmin.ok("export -c C1 -f export.json --with-passwords").await;
    serde_json::from_slice(&fs::read(mqadmin.file("export.json")).unwrap()).unwrap()
}

fn names(section: &Value) -> Vec<&str> {
    section.as_object().into_iter().flat_map(|entries| entries.keys()).map(String::as_str).collect()
}

async fn start(builder: test_cluster::Builder) -> (Cluster, Mqadmin) {
    let cluster = builder.masters(2).authentication().start().await;
    let mqadmin = cluster.mqadmin();
    write(&mqadmin, "teams.yaml", TEAMS);
    mqadmin.ok("apply -c C1 -f teams.yaml").await;
    (cluster, mqadmin)
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_come_from_variables_and_files_of_a_directory() {
    let cluster = Cluster::builder().masters(2).authentication().start().await;
    let mqadmin = cluster.mqadmin().with_env("A_PASSWORD", "from variable").with_env("BLANK", " ");
    write(&mqadmin, "teams/a.yaml", "users: {a: {password: {env: A_PASSWORD}}}");
    write(&mqadmin, "teams/b/users.YML", "users:\n  b:\n    password:\n      file: secret\n");
    write(&mqadmin, "teams/b/secret", "\u{feff}from file\r\n");
    write(&mqadmin, "teams/.git/ignored.yaml", "users: {a: {}}");
    std::os::unix::fs::symlink("editor@host.1234", mqadmin.file("teams/.#a.yaml")).unwrap();
    write(&mqadmin, "masked", "******\n");
    write(&mqadmin, "encrypted", "ENC[AES256_GCM,data:p673w==,type:str]\n");
    write(&mqadmin, "c.json", r#"{"users": {"c": {"password": {"file": "teams/b/secret"}}}}"#);
    write(&mqadmin, "empty", "\n");
    write(&mqadmin, "two", "first secret\nsecond secret\n");
    for (reference, cause) in [
        ("{env: MISSING}", "the variable MISSING is not set"),
        ("{env: BLANK}", "the variable BLANK is empty"),
        ("{file: missing}", "the file missing cannot be read"),
        ("{file: empty}", "the file empty is empty"),
        ("{file: two}", "more than one line"),
        ("{file: /dev/zero}", "more than 4096 bytes"),
        ("{env: A_PASSWORD, file: two}", "either"),
        ("{env: }", "either"),
        ("{file: masked}", "or a reference"),
        ("{file: encrypted}", "or a reference"),
        ("!env A_PASSWORD", "unknown YAML tag"),
        ("{A_PASSWORD}", "expected a text"),
    ] {
        write(&mqadmin, "wrong.yaml", format!("users:\n  d:\n    password: {reference}\n"));
        let error = mqadmin.exits(1, "apply -c C1 -f teams -f wrong.yaml").await.stderr;
        assert!(error.contains("wrong.yaml:3") && error.contains(cause) && !error.contains("secret"), "{error}");
    }
    write(&mqadmin, "twice.yaml", "\nusers: {b: {password: other}}");
    let error = mqadmin.exits(1, "apply -c C1 -f teams -f twice.yaml").await.stderr;
    assert_has(&error, &["twice.yaml:2: user b is already in teams/b/users.YML:2"]);
    fs::create_dir(mqadmin.file("nothing")).unwrap();
    assert_has(&mqadmin.exits(1, "apply -c C1 -f nothing").await.stderr, &["has no file"]);
    std::os::unix::fs::symlink("missing.yaml", mqadmin.file("nothing/visible.yaml")).unwrap();
    assert_has(&mqadmin.exits(1, "apply -c C1 -f nothing").await.stderr, &["visible.yaml"]);
    assert_eq!(names(&exported(&mqadmin).await["users"]), [INNER.0, ADMIN.0]);

    let output = mqadmin.ok("apply -c C1 -f teams -f c.json -f teams/a.yaml").await;
    assert!(!output.stdout.contains("from "), "{}", output.stdout);
    let users = exported(&mqadmin).await["users"].take();
    assert_eq!(["a", "b", "c"].map(|user| &users[user]["password"]), ["from variable", "from file", "from file"]);
    mqadmin.ok("diff -c C1 -f teams -f c.json").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_makes_the_file_the_whole_truth_for_users_and_acls() {
    let (cluster, mqadmin) = start(Cluster::builder()).await;
    mqadmin.ok("diff -c C1 -f teams.yaml --prune").await;
    let reduced = TEAMS
        .replace("  User:c:\n    Topic:c: {actions: [Pub], decision: Allow}\n", "")
        .replace("  c: {password: c-secret}\n", "")
        .replace("  User:a:\n    Topic:b: {actions: [Get], decision: Allow}\n", "")
        .replace(", sourceIps: [127.0.0.0/8]", "")
        .replace("{password: b-secret, userType: Super}", "{}")
        .replace("  b: {}\ntopics:\n  a: {}\n  b: {}\n", "topics:\n  a: {}\n");
    write(&mqadmin, "reduced.yaml", &reduced);
    mqadmin.ok("diff -c C1 -f reduced.yaml").await;
    let difference = mqadmin.exits(3, "diff -c C1 -f reduced.yaml --prune").await.stdout;
    assert_has(
        &difference,
        &["bk2: user c: present -> removed", "default ACL of User:a on Topic:b", "Super -> Normal"],
    );
    let before = exported(&mqadmin).await;
    mqadmin.ok("apply -c C1 -f reduced.yaml --prune --dry-run").await;
    assert_eq!(exported(&mqadmin).await, before);

    mqadmin.ok("apply -c C1 -f reduced.yaml --prune").await;
    let after = exported(&mqadmin).await;
    assert_eq!(names(&after["users"]), ["a", "b", INNER.0, ADMIN.0]);
    assert_eq!([&after["users"]["b"]["userType"], &after["users"]["b"]["password"]], ["Normal", "b-secret"]);
    assert_eq!((names(&after["acls"]["User:a"]), names(&after["defaultAcls"])), (vec!["Topic:a", "Topic:b"], vec![]));
    assert_eq!(after["acls"]["User:a"]["Topic:a"]["sourceIps"], serde_json::json!([]));
    assert_eq!((&after["topics"], &after["groups"]), (&before["topics"], &before["groups"]));
    mqadmin.ok("diff -c C1 -f reduced.yaml --prune").await;
    for broker in cluster.all() {
        let records = ["\"request\":\"AUTH_DELETE_USER\"", "\"request\":\"AUTH_DELETE_ACL\""];
        eventually(async || records.iter().all(|record| cluster.log(broker).contains(record))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_or_outdated_file_locks_nobody_out_and_lets_nobody_in() {
    let (_cluster, mqadmin) = start(Cluster::builder()).await;
    let prune = "apply -c C1 -f teams.yaml --prune";
    mqadmin.ok("updateUser -c C1 -u c -s disable").await;
    assert_has(&mqadmin.ok(prune).await.stdout, &["Nothing to change"]);

    write(&mqadmin, "cut.yaml", TEAMS.replace("  User:c:\n    Topic:c: {actions: [Pub], decision: Allow}\n", ""));
    assert_has(&mqadmin.exits(1, &prune.replace("teams", "cut")).await.stderr, &["all ACLs of user c", "--force"]);

    mqadmin.ok("createUser -c C1 -u proxy -p secret -t Super").await;
    assert_has(&mqadmin.exits(1, prune).await.stderr, &["super user proxy", "--force"]);
    assert_has(&mqadmin.ok(&format!("{prune} --force")).await.stdout, &["user proxy: present -> removed"]);

    mqadmin.ok("updateUser -c C1 -u a -p rotated --keep-old 1h").await;
    assert_has(&mqadmin.exits(1, "apply -c C1 -f teams.yaml").await.stderr, &["user a has two passwords", "--force"]);
    assert_eq!(exported(&mqadmin).await["users"]["a"]["password"], "rotated");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_truncation_of_a_file_empties_the_cluster() {
    let (_cluster, mqadmin) = start(Cluster::builder()).await;
    let ends = TEAMS.match_indices('\n').map(|(end, _)| end).chain([0]);
    for text in ends.map(|end| &TEAMS[..end]).chain(["{}", "users:", "users: {}\nacls: {}\ntopics: {}\ngroups: {}"]) {
        write(&mqadmin, "cut.yaml", text);
        let output = mqadmin.run("apply -c C1 -f cut.yaml --prune --force --dry-run").await;
        let removed = |kind: &str| {
            let prefix = format!("bk1: {kind} ");
            output.stdout.lines().filter(|line| line.starts_with(&prefix) && line.ends_with("removed")).count()
        };
        assert!(matches!(output.code, 0 | 1), "{output:?}");
        assert!(removed("user") <= 1 && removed("ACL") <= 2 && removed("topic") <= 1, "{text}\n{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_and_groups_are_pruned_only_when_all_their_messages_are_read() {
    let (cluster, mqadmin) = start(Cluster::builder()).await;
    write(&mqadmin, "reduced.yaml", "groups: {a: {}, b: {}}\ntopics: {a: {}}");
    let prune = "apply -c C1 -f reduced.yaml --prune --force";
    let client = cluster.client(1);
    client.send("b", 0, "", "unread").await;
    assert_has(&mqadmin.exits(1, prune).await.stderr, &["topic b is not pruned", "no group has read", "bk2"]);
    client.commit_offset("b", "b", 0, 0).await;
    assert_has(&mqadmin.exits(1, prune).await.stderr, &["topic b is not pruned", "unread"]);
    write(&mqadmin, "without-group.yaml", "groups: {a: {}}");
    assert_has(&mqadmin.exits(1, &prune.replace("reduced", "without-group")).await.stderr, &["group b is not pruned"]);
    client.commit_offset("b", "b", 0, 1).await;
    client.send("b", 0, "KEYS=later;UNIQ_KEY=0A0B;TIMER_DELAY_SEC=3600", "scheduled").await;
    assert_has(&mqadmin.exits(1, prune).await.stderr, &["scheduled"]);
    eventually(async || mqadmin.run("cancelScheduled -t b later").await.code == 0).await;
    eventually(async || mqadmin.run(prune).await.code == 0).await;
    assert!(cluster.name_server_client().route("b").await.is_none());

    client.heartbeat("member", "b", &["a"]).await;
    let prune = prune.replace("reduced", "without-group");
    assert_has(&mqadmin.ok(&prune).await.stderr, &["group b stays, because it has members"]);
    client.close();
    eventually(async || mqadmin.ok(&prune).await.stdout.contains("group b: present -> removed")).await;
    let after = exported(&mqadmin).await;
    assert_eq!((names(&after["topics"]), names(&after["groups"])), (vec!["a"], vec!["a"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_pruned_while_a_replica_group_is_down() {
    let (mut cluster, mqadmin) = start(Cluster::builder().controllers(1)).await;
    mqadmin.ok("createUser -c C1 -u extra -p secret").await;
    cluster.broker(1).kill();
    eventually(async || !mqadmin.run("clusterList").await.stdout.contains("bk2")).await;
    assert_has(&mqadmin.exits(1, "apply -c C1 -f teams.yaml --prune").await.stderr, &["bk2 has no master"]);
    mqadmin.ok(&format!("getUser -b {} -u extra", cluster.addr(0))).await;
}
