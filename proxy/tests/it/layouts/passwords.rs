//! A password changes without an outage, whichever way a client takes.

use std::time::Duration;

use grpc::proto::Code;
use remoting::ResponseCode;
use serde_json::{Value, json};
use test_cluster::{Cluster, Fault, TestClient};

use super::site::{Layout, Site, two_masters};
use crate::requests::{send_request, topic};
use crate::sdk::*;

const ROTATE: &str = "updateUser -c C1 -u app -p new --keep-old 24h";

/// The topic is only on the second replica group, and clients connect to the first broker or to the proxy.
async fn start(layout: Layout, builder: test_cluster::Builder) -> Site {
    let site = Site::start(layout, builder.authentication(), json!({"userCacheRefreshSeconds": 3600})).await;
    site.create_topic(topic("T", "NORMAL"), [1]).await;
    site.mqadmin().ok("createUser -c C1 -u app -p old").await;
    site.mqadmin().ok("createAcl -c C1 -s User:app -r Topic:T,Group:G -a Pub,Sub -d Allow").await;
    site.wait_for_route(&site.connect(0, "c1").await.with_credentials("app", "old"), "T", 1).await;
    site
}

async fn remoting_client(site: &Site, password: &str) -> TestClient {
    let client = match &site.proxy {
        Some(proxy) => proxy.client(),
        None => site.client(site.master_of(1).await),
    };
    client.as_user("app", password)
}

/// Whether a send with a password succeeds. Both protocols must agree.
async fn is_accepted(site: &Site, password: &str) -> bool {
    let client = site.connect(0, "c1").await.with_credentials("app", password);
    let status = code(&try_send(&client, message("T", "m")).await.status);
    let response = remoting_client(site, password).await.call(send_request("T", "m").field("n", "bk2")).await;
    match (status, ResponseCode(response.code)) {
        (Code::Ok, ResponseCode::SUCCESS) => true,
        (Code::Unauthorized, ResponseCode::NO_PERMISSION) => false,
        codes => panic!("{password}: {codes:?} {:?}", response.remark),
    }
}

async fn accepted(site: &Site) -> Vec<&'static str> {
    let mut passwords = Vec::new();
    for password in ["old", "new", "third"] {
        passwords.extend(is_accepted(site, password).await.then_some(password));
    }
    passwords
}

in_every_layout!(both_passwords_work_until_a_plain_change_ends_them);
async fn both_passwords_work_until_a_plain_change_ends_them(layout: Layout) {
    let site = start(layout, two_masters()).await;
    let mqadmin = site.mqadmin();
    assert!(is_accepted(&site, "old").await);
    mqadmin.ok(ROTATE).await;
    assert!(is_accepted(&site, "new").await, "the proxy has cached only the old password");
    let report = mqadmin.ok("getUser -c C1 -u app").await.stdout;
    assert!(report.contains("valid until") && report.matches("not used since").count() == 2, "{report}");
    assert_eq!(accepted(&site).await, ["old", "new"]);
    let report = mqadmin.ok("getUser -c C1 -u app").await.stdout;
    assert!(report.lines().any(|line| line.starts_with("bk2") && line.ends_with("from 127.0.0.1")), "{report}");

    // None of these changes ends the old password.
    std::fs::write(mqadmin.file("app.yaml"), "users: {app: {password: new, userType: Super}}").unwrap();
    for line in [ROTATE, "apply -c C1 -f app.yaml", "updateUser -c C1 -u app -t Normal"] {
        mqadmin.ok(line).await;
    }
    let third = mqadmin.exits(1, &ROTATE.replace("new", "third")).await.stderr;
    assert!(third.contains("still has an old password"), "{third}");
    assert_eq!(accepted(&site).await, ["old", "new"]);

    mqadmin.ok("updateUser -c C1 -u app -p third").await;
    assert_eq!(accepted(&site).await, ["third"]);
    let log = site.log(1);
    assert!(log.contains("oldPasswordExpiresAt") && !log.contains("\"old\":\"") && !log.contains("forwardedSignature"));
}

in_every_layout!(an_old_password_expires);
async fn an_old_password_expires(layout: Layout) {
    let site = start(layout, two_masters()).await;
    site.mqadmin().ok(ROTATE).await;
    assert!(is_accepted(&site, "new").await);
    site.mqadmin().ok(&ROTATE.replace("24h", "100ms")).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(accepted(&site).await, ["new"]);
    assert!(!site.mqadmin().ok("getUser -c C1 -u app").await.stdout.contains("old password"));
}

#[tokio::test(flavor = "multi_thread")]
async fn both_passwords_survive_a_kill_and_a_failover() {
    let mut site = start(Layout::Proxy, two_masters().replicas(3).controllers(1)).await;
    site.mqadmin().ok(ROTATE).await;
    let failover = site.fail_over_group(1, Fault::Kill).await;
    site.broker(failover.old).start().await;
    site.wait_until_group_in_sync(1).await;
    for broker in site.members(1) {
        for password in ["old", "new"] {
            let client = site.client(broker).as_user("app", password);
            client.max_offset("T", 0).await;
        }
    }
    site.send_eventually(&site.connect(0, "c1").await.with_credentials("app", "old"), message("T", "m")).await;
    assert_eq!(accepted(&site).await, ["old", "new"]);
    let users: Value = serde_json::from_str(&site.mqadmin().ok("getUser -c C1 -u app --json").await.stdout).unwrap();
    assert_eq!(users.to_string().matches("lastUse\":{").count(), 3, "{users}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_an_old_password_removes_only_the_members_that_use_it() {
    let mut cluster = Cluster::builder().user(("app", "old"), &[("Topic:T", "Sub"), ("Group:G", "Sub")]).start().await;
    cluster.mqadmin().ok(ROTATE).await;
    cluster.broker(0).restart().await;
    let members = ["old", "new"].map(|password| (password, cluster.client(0).as_user("app", password)));
    for (password, member) in &members {
        assert_eq!(member.heartbeat(password, "G", &["T"]).await.code, 0);
    }
    cluster.mqadmin().ok("updateAcl -c C1 -s User:app -r Topic:U -a Sub -d Allow").await;
    assert_eq!(cluster.client(0).members("G").await.unwrap().len(), 2);
    cluster.mqadmin().ok("updateUser -c C1 -u app -p new").await;
    assert_eq!(cluster.client(0).members("G").await.unwrap(), ["new"]);
}
