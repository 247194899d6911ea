//! A broker that should exist but does not run appears on every page that it concerns.

use compat_tests::harness::{until, until_some};
use test_cluster::requests::create_topic;
use test_cluster::{Cluster, Fault};

use super::http::{Client, Response};
use super::{Console, block_on};

pub(super) fn start_console(cluster: &Cluster) -> (Console, Client) {
    let console = Console::start(&cluster.name_server_addr().to_string(), "");
    let client = Client::new(&console.url);
    (console, client)
}

/// Loads a page until it has a text.
#[track_caller]
pub(super) fn page_with(client: &Client, path: &str, text: &str) -> Response {
    until_some(text, || Some(client.get(path)).filter(|page| page.text().contains(text)))
}

#[test]
#[ignore = "slow"]
fn a_console_that_starts_after_a_crash_shows_what_the_controllers_know() {
    let mut cluster = block_on(Cluster::replica_group().masters(2).start());
    block_on(cluster.create_topic(create_topic("orders", 1), [1]));
    let failover = block_on(cluster.fail_over_group(0, Fault::Kill));
    let (dead, master) = (cluster.addr(failover.old), cluster.addr(failover.new));
    let (_console, client) = start_console(&cluster);
    let brokers = page_with(&client, "/brokers", "2 of 3");
    brokers.assert(200, &format!("bk1 {dead} · C1 Not registered"));
    assert!(!brokers.text().contains("No controller confirms"));
    let overview = client.get("/");
    overview.assert(200, "5 of 6 responding").assert(200, &format!("Dead replica · broker bk1 ({dead})"));
    assert!(!overview.text().contains(&format!("Dead replica · broker bk1 ({master})")));
    client.get(&format!("/broker?address={dead}")).assert(200, "cleanBrokerMetadata");

    cluster.members(1).for_each(|broker| cluster.broker(broker).kill());
    until("the name server", || block_on(cluster.name_server_client().route("orders")).is_none());
    let (_console, client) = start_console(&cluster);
    page_with(&client, "/brokers", "bk2 address unknown · C1 Not registered");
    client.get("/topics").assert(200, "The contents of bk2 are unknown");
    client.get("/topic?name=orders").assert(502, "The contents of bk2 are unknown");
    let doctor = block_on(cluster.mqadmin().exits(3, "doctor --quick")).stdout;
    assert!(doctor.contains("CRITICAL  broker bk2: Broker unreachable"), "{doctor}");
}

#[test]
#[ignore = "slow"]
fn without_controllers_a_console_remembers_a_broker_until_it_is_told_to_forget() {
    let mut cluster = block_on(Cluster::builder().masters(2).start());
    block_on(async {
        cluster.create_topic(create_topic("lone", 3), [1]).await;
        cluster.create_topic(create_topic("shared", 2).field("attributes", "+quota.bytes=1000000"), [0, 1]).await;
        cluster.create_topic(create_topic("filled", 1), [0]).await;
        cluster.client(0).send("filled", 0, "", &"x".repeat(2000)).await;
        cluster.client(0).ok(create_topic("filled", 1).field("attributes", "+quota.bytes=1024")).await;
    });
    let (_console, mut client) = start_console(&cluster);
    assert_eq!(page_with(&client, "/topics", "filled Full").text().matches("Full").count(), 1);
    page_with(&client, "/topic?name=shared", "/s, 0% of its quota");
    client.get("/brokers").assert(200, "No controller confirms this list");

    let address = cluster.addr(1);
    block_on(cluster.broker(1).stop());
    page_with(&client, "/topics?q=lone", "The contents of bk2 are unknown")
        .assert(200, &format!("lone{}", " unknown".repeat(6)));
    client.get("/topics?q=shared").assert(200, "≥ 2 ≥ 1");
    page_with(&client, "/topic?name=lone", "No running broker has the topic lone").assert(502, "bk2");
    client.get("/topic?name=shared").assert(200, "at least 0% of its quota");
    client.get("/").assert(200, "1 of 2 responding");
    client.get("/brokers/differences").assert(200, "The contents of bk2").assert(200, "Differences are unknown");
    for topic in ["lone", "shared"] {
        client.get(&format!("/message?topic={topic}&broker=bk2&queue=0&offset=0")).assert(502, "bk2 has no master");
        client.get(&format!("/message?topic={topic}&id=AB")).assert(502, "bk2 has no master");
    }
    client.get("/access").assert(200, "Users and policies are not set up");

    let page = page_with(&client, &format!("/broker?address={address}"), "Not registered");
    client.submit(&page, "/broker/forget", &[]).assert(200, "has forgotten the absent brokers of bk2");
    client.get("/").assert(200, "1 of 1 responding , of those seen");
    client.get("/topic?name=lone").assert(404, "not found");
}
