//! The cluster's name, the servers' versions, the controllers, and problems that occur many times.

use serde_json::json;
use test_cluster::Cluster;
use test_cluster::requests::create_topic;

use super::Window;
use crate::console::{Console, block_on};

/// A fold shows ten links, so this many problems also need the link to all of them.
const DISABLED_GROUPS: usize = 12;

#[test]
#[ignore = "slow"]
fn an_operator_sees_all_servers_and_each_kind_of_problem_once() {
    let mut cluster = block_on(Cluster::builder().replicas(2).controllers(3).start());
    let console = Console::start(&cluster.name_server_addr().to_string(), "");
    let window = Window::open(&console.url);
    window.resize(390, 1000);
    let release = concat!("FerroMQ ", env!("CARGO_PKG_VERSION"));
    let wait_for_state = |address: String, state: &str| {
        let script = "const [address, state] = arguments;
            return [...document.querySelectorAll('tr')].some(row => row.innerText.startsWith(address + '\\t')
                && row.innerText.trim().endsWith(state))";
        window.wait_until(state, script, &[json!(address), json!(state)]);
    };

    window.visit("/brokers");
    window.assert_text(".side-bar .clusters", test_cluster::CLUSTER_NAME);
    assert_eq!(window.text("tbody").matches(release).count(), 2);
    let leader = block_on(cluster.controller_leader());
    let follower = (leader + 1) % 3;
    wait_for_state(cluster.controller(leader).addr().to_string(), "Leader");
    wait_for_state(cluster.controller(follower).addr().to_string(), "Follower");
    cluster.controller(follower).kill();
    let dead = cluster.controller(follower).addr().to_string();
    wait_for_state(dead.clone(), "Unreachable");
    window.visit("/brokers");
    window.assert_text(".finding[data-cause='controller-unreachable']", &dead);
    window.wide(|| window.visit("/brokers"));
    window.resize(390, 1000);
    window.follow("tbody a");
    window.assert_text(".subtitle", release);

    block_on(async {
        cluster.create_topic(create_topic("orders", 1), [0]).await;
        let master = cluster.master_client().await;
        master.send("orders", 0, "", "unread").await;
        for group in (0..DISABLED_GROUPS).map(|number| format!("group-{number}")) {
            master.create_group(&group).await;
            master.commit_offset(&group, "orders", 0, 0).await;
            master.ok(test_cluster::requests::create_group(&group, r#","consumeEnable":false"#)).await;
        }
    });
    let fold = "details[data-cause='consumption-disabled']";
    window.visit("/");
    window.wait_for_text(&format!("Consumption disabled · {DISABLED_GROUPS} times"));
    window.check(None);
    assert_eq!(window.text("main").matches("Consumption disabled").count(), 1);
    window.click(&format!("{fold} summary"));
    window.check(None);
    window.wide(|| window.check(None));
    window.follow(&format!("{fold} a[href^='/problems']"));
    assert_eq!(window.script("return document.querySelectorAll('tbody tr').length", &[]), DISABLED_GROUPS);
    window.visit("/");
    window.click(&format!("{fold} summary"));
    window.follow(&format!("{fold} a"));
    window.assert_text("h1", "group-");
}
