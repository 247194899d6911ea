//! The pages of topics.

use admin::producer::NewMessage;
use admin::topics::TopicConfig;
use compat_tests::harness::until;

use super::{Cluster, Window};
use crate::console::block_on;

pub(super) fn create_and_edit(window: &Window, cluster: &Cluster) {
    let configs = |topic| {
        cluster.brokers.each_ref().map(|broker| block_on(cluster.admin.topic_config(&broker.address(), topic)).unwrap())
    };
    window.visit("/topics/create");
    window.submit("/topics/create", &[("name", "orders"), ("queues", "3"), ("retention", "48")]);
    window.assert_text("h1", "orders");
    let created = configs("orders");
    assert_eq!((created[1].read_queue_nums, &*created[1].attributes["retention.hours"]), (3, "48"));
    cluster.shell(&window.command().replace("-t orders", "-t refunds"));
    assert_eq!(configs("refunds")[1], TopicConfig { topic_name: "refunds".into(), ..created[1].clone() });

    window.visit("/topics/create");
    window.follow_failing(&window.fill_form("/topics/create", &[("name", "orders"), ("queues", "1")]), 400);
    window.visit("/topic?name=orders&tab=settings");
    window.submit("/topic/edit", &[("read", "2"), ("write", "2"), ("attributes", "")]);
    window.assert_text("tbody", "retention.hours\t48\tnot set");
    assert_eq!(configs("orders"), created, "neither a second creation nor a preview changes a topic");
    cluster.shell(&window.command().replace("-t orders", "-t refunds"));
    window.confirm();
    for topic in ["orders", "refunds"] {
        assert_eq!(configs(topic), [TopicConfig::new(topic, 2, 6), TopicConfig::new(topic, 2, 6)]);
        until("the route", || block_on(cluster.admin.read_queues(topic)).is_ok_and(|queues| queues.len() == 4));
    }
}

/// The topic `refunds` has messages, and gets a quota.
fn size_and_quota(window: &Window, cluster: &Cluster) {
    window.visit("/topic?name=refunds&tab=settings");
    window.submit("/topic/edit", &[("attributes", "quota.bytes=1000000000")]);
    window.confirm();
    let config = block_on(cluster.admin.topic_config(&cluster.brokers[0].address(), "refunds")).unwrap();
    assert_eq!(config.attributes["quota.bytes"], "1000000000");
    window.visit("/topic?name=refunds&tab=queues");
    window.assert_text(".stats", "0% of its quota");
    window.visit("/topics");
    window.assert_text("tbody", " KiB");
}

pub(super) fn delete_and_recreate(window: &Window, cluster: &Cluster) {
    size_and_quota(window, cluster);
    let exists = || block_on(cluster.admin.route("refunds")).is_ok();
    window.visit("/topic?name=refunds");
    window.follow("a.stored");
    let permalink = window.path();
    window.visit("/topic?name=refunds&tab=queues");
    window.submit("/topic/delete", &[]);
    let command = window.command();
    assert!(exists());
    window.confirm();
    assert!(!exists());

    cluster.shell(&format!("mqadmin updateTopic -n {} -c DefaultCluster -t refunds", cluster.namesrv.address()));
    until("the route", || block_on(cluster.admin.read_queues("refunds")).is_ok_and(|queues| queues.len() == 16));
    cluster.send("refunds", (0..5).map(|_| NewMessage::new("another message at the same position")));
    let page = window.script("return fetch(arguments[0]).then(response => response.text())", &[permalink.into()]);
    assert!(!page.as_str().unwrap().contains("another message"), "{page}");
    window.take_log();
    cluster.shell(&command);
    window.visit_failing("/topic?name=refunds", 404);
}

pub(super) fn with_a_broker_down(window: &Window, cluster: &mut Cluster) {
    cluster.brokers[1].kill();
    until("the name server", || !cluster.namesrv.knows(&cluster.brokers[1].address()));
    window.visit("/topics");
    window.wait_for_text("Not every broker has reported");
    window.assert_text("tbody", "≥ ");
    window.visit("/topic?name=orders");
    window.assert_text(".stats", "≥ ");
    cluster.brokers[1].start_again(&[&cluster.namesrv]);
}
