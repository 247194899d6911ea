//! An action on a topic or a group changes what its preview lists, once, and names the brokers that it misses.

use admin::groups::SubscriptionGroupConfig;
use admin::topics::TopicConfig;
use admin::{Admin, Settings};
use compat_tests::harness::{java_servers, until};
use serde_json::json;
use test_cluster::Implementation::Java;
use test_cluster::requests::create_topic;
use test_cluster::{Builder, Cluster};
use tokio::io::AsyncWriteExt;

use super::http::{Client, Response, encode};
use super::{Console, block_on};

const TOPIC_TAB: &str = "/topic?name=orders&tab=settings";
const GROUP_TAB: &str = "/group?name=billing&tab=consumption";
const NEW_PREVIEW: &str = "has changed since the last preview";

/// Two masters and a console. The topic `orders` has 4 queues on `bk1`, and 16 on `bk2` with one message in each.
pub(super) struct UnequalBrokers {
    pub(super) console: Console,
    pub(super) cluster: Cluster,
    pub(super) admin: Admin,
}

impl UnequalBrokers {
    pub(super) fn start(builder: Builder) -> UnequalBrokers {
        let cluster = block_on(async {
            let cluster = builder.masters(2).start().await;
            cluster.create_topic(create_topic("orders", 4), [0]).await;
            cluster.create_topic(create_topic("orders", 16), [1]).await;
            let client = cluster.client(1);
            for queue in 0..16 {
                client.send("orders", queue, "", "body").await;
            }
            cluster
        });
        let name_server = cluster.name_server_addr().to_string();
        let admin = Admin::new(Settings { timeout: std::time::Duration::from_secs(60), ..Settings::new(&name_server) });
        let brokers = UnequalBrokers { console: Console::start(&name_server, ""), cluster, admin };
        until("the messages", || brokers.messages() == 16);
        brokers
    }

    pub(super) fn topic(&self, broker: usize, name: &str) -> Option<TopicConfig> {
        block_on(self.admin.topic_configs(&self.cluster.addr(broker).to_string())).unwrap().remove(name)
    }

    pub(super) fn group(&self, broker: usize, name: &str) -> Option<SubscriptionGroupConfig> {
        block_on(self.admin.group_configs(&self.cluster.addr(broker).to_string())).unwrap().remove(name)
    }

    /// Describes the queues and the attributes of `orders` on each broker.
    pub(super) fn orders(&self) -> [String; 2] {
        [0, 1].map(|broker| {
            let TopicConfig { read_queue_nums, write_queue_nums, attributes, .. } =
                self.topic(broker, "orders").unwrap();
            let attributes = String::from_iter(attributes.iter().map(|(name, value)| format!(" {name}={value}")));
            format!("{read_queue_nums}/{write_queue_nums}{attributes}")
        })
    }

    pub(super) fn messages(&self) -> i64 {
        block_on(self.admin.topic_stats("orders")).unwrap().value.queues.iter().map(|it| it.offsets.max_offset).sum()
    }

    pub(super) fn mqadmin(&self, line: &str) {
        block_on(self.cluster.mqadmin().ok(&line.replace("BK2", &self.cluster.addr(1).to_string())));
    }

    /// Submits a form as a browser does: with the values that it shows, except for `edits`.
    #[track_caller]
    fn submit(&self, page: &str, action: &str, edits: &[(&str, &str)]) -> Response {
        let mut client = Client::new(&self.console.url);
        let page = client.get(page);
        let hidden = page.hidden_fields(action);
        let shown = hidden.iter().filter_map(|(name, value)| Some((name.strip_prefix("shown-")?, value.as_str())));
        client.submit(&page, action, &Vec::from_iter(edits.iter().copied().chain(shown)))
    }

    #[track_caller]
    fn confirm(&self, preview: &Response, action: &str) -> Response {
        Client::new(&self.console.url).submit(preview.assert(200, "Nothing has changed yet"), action, &[])
    }

    fn wait_for_brokers(&self, count: usize) {
        until("the name server", || block_on(self.admin.cluster()).unwrap().broker_addr_table.len() == count);
    }
}

#[test]
fn an_edit_of_a_topic_changes_only_its_fields() {
    let brokers = UnequalBrokers::start(Cluster::builder());
    let edit = |fields: &[(&str, &str)]| brokers.submit(TOPIC_TAB, "/topic/edit", fields);
    let confirm = |preview: &Response| brokers.confirm(preview, "/topic/edit");
    brokers.mqadmin("alterTopic -b BK2 -t orders -a +retention.hours=24");
    Client::new(&brokers.console.url).get(TOPIC_TAB).assert(200, "Read queues bk1: 4, bk2: 16");

    let preview = edit(&[("attributes", "retention.hours=(differs)\r\nquota.bytes=900000")]);
    assert!(
        !preview.text().contains("reject all sends") && !preview.text().contains("QueueNums"),
        "{}",
        preview.text()
    );
    confirm(&preview).assert(200, "Saved the settings");
    assert_eq!(brokers.orders(), ["4/4 quota.bytes=900000", "16/16 quota.bytes=900000 retention.hours=24"]);

    // Another user's change of other settings stays.
    let preview =
        edit(&[("broker", "bk1"), ("attributes", "retention.hours=(differs)\nquota.bytes=900000\nproduce.rate=100")]);
    brokers.mqadmin("alterTopic -c C1 -t orders -r 16 -w 16 -a +quota.bytes=800000");
    confirm(&preview).assert(200, "Saved the settings");
    assert_eq!(
        brokers.orders(),
        ["16/16 produce.rate=100 quota.bytes=800000", "16/16 quota.bytes=800000 retention.hours=24"]
    );

    // Another user's change of the same setting needs a new confirmation.
    let preview = edit(&[("write", "12")]);
    brokers.mqadmin("alterTopic -b BK2 -t orders -w 10");
    let renewed = confirm(&preview);
    renewed.assert(200, NEW_PREVIEW).assert(200, "bk2 writeQueueNums 10 12");
    assert_eq!(brokers.topic(0, "orders").unwrap().write_queue_nums, 16);
    confirm(&renewed).assert(200, "Saved the settings");
    assert!(brokers.orders().iter().all(|settings| settings.starts_with("16/12 ")));

    let before = brokers.orders();
    edit(&[("read", "4")]).assert(200, "hides 12 unread messages of topic orders, which has no consumer group yet");
    let refusal = block_on(brokers.cluster.mqadmin().exits(1, "alterTopic -c C1 -t orders -r 4 -w 4")).stderr;
    assert!(refusal.contains("hides 12 unread") && refusal.contains("--force"), "{refusal}");
    until("the size", || {
        edit(&[("attributes", "quota.bytes=100")]).text().contains("2 will reject all sends to topic")
    });
    edit(&[]).assert(400, "you have edited no field");
    edit(&[("read", "016")]).assert(400, "the brokers have these values already");
    edit(&[("read", "99999999999")]).assert(400, "“Read queues” must be a whole number from 1 to 65535");
    let range = "retention.hours: 999999 is not a whole number from 1 to 878400";
    edit(&[("attributes", "retention.hours=999999")]).assert(400, range);
    let creation = [("name", "new"), ("queues", "1"), ("retention", "999999")];
    brokers.submit("/topics/create", "/topics/create", &creation).assert(400, range);
    assert_eq!(brokers.orders(), before);

    // A message that arrives in a queue that the preview has found empty needs a new confirmation, too.
    let preview = edit(&[("broker", "bk1"), ("perm", "2")]);
    block_on(brokers.cluster.client(0).send("orders", 0, "", "body"));
    until("the message", || brokers.messages() == 17);
    confirm(&preview).assert(200, NEW_PREVIEW).assert(200, "hides 1 unread message ");
}

/// These steps use only settings that Java has.
fn create_and_edit_a_group(brokers: &UnequalBrokers) {
    let fields = [("name", "billing"), ("order", "true"), ("retries", "3"), ("delays", "1s 1m")];
    let created = brokers.submit("/groups/create", "/groups/create", &fields);
    created.assert(200, "Created the group billing").assert(200, "-c C1 -g billing -o true -r 3");
    brokers.submit("/groups/create", "/groups/create", &fields).assert(400, "The group billing exists already");
    let mut expected = json!(brokers.group(1, "billing"));
    assert_eq!((&expected["consumeMessageOrderly"], &expected["retryMaxTimes"]), (&json!(true), &json!(3)));
    assert_eq!(expected["groupRetryPolicy"]["customizedRetryPolicy"]["next"], json!([1000, 60_000]));
    assert!(created.hidden_fields("/group/consumption").contains(&("shown-delays".into(), "1s 1m".into())));

    brokers.mqadmin("alterSubGroup -b BK2 -g billing -r 9 --consumeTimeoutMinute 7");
    let preview = brokers.submit(GROUP_TAB, "/group/consumption", &[("order", "false"), ("delays", "5s x3 2h")]);
    brokers.confirm(&preview, "/group/consumption").assert(200, "Saved the settings").assert(200, "bk1: 3, bk2: 9");
    let delays = json!({"initial": 5000, "multiplier": 3, "max": 7_200_000});
    expected["groupRetryPolicy"] = json!({"type": "EXPONENTIAL", "exponentialRetryPolicy": delays});
    expected["consumeMessageOrderly"] = false.into();
    assert_eq!(json!(brokers.group(0, "billing")), expected);
    expected["retryMaxTimes"] = 9.into();
    expected["consumeTimeoutMinute"] = 7.into();
    assert_eq!(json!(brokers.group(1, "billing")), expected);
}

#[test]
fn a_group_is_created_and_an_edit_changes_only_its_fields() {
    let brokers = UnequalBrokers::start(Cluster::builder());
    create_and_edit_a_group(&brokers);
    let edit = |fields: &[(&str, &str)]| brokers.submit(GROUP_TAB, "/group/consumption", fields);
    brokers.mqadmin("alterSubGroup -c C1 -g billing --attributes +consume.rate=5");
    let preview = edit(&[("inflight", "8")]);
    brokers.mqadmin("alterSubGroup -c C1 -g billing --attributes +consume.rate=50");
    brokers.confirm(&preview, "/group/consumption").assert(200, "Saved the settings");
    for broker in [0, 1] {
        let attributes = brokers.group(broker, "billing").unwrap().attributes;
        assert_eq!(json!(attributes), json!({"consume.inflight": "8", "consume.rate": "50"}));
    }
    edit(&[]).assert(400, "you have edited no field");
    edit(&[("retries", "-1")]).assert(400, "“Retries” must be a whole number from 0 to");
    edit(&[("delays", "soon")]).assert(400, "“Retry delays” must be a list such as");
    edit(&[("rate", "99999999999")]).assert(400, "consume.rate: 99999999999 is not a whole number from 1 to 1000000");
}

#[test]
fn the_first_message_outdates_the_preview_for_deleting_an_empty_topic() {
    let brokers = UnequalBrokers::start(Cluster::builder());
    block_on(brokers.cluster.create_topic(create_topic("unused", 1), [1]));
    let preview = brokers.submit("/topic?name=unused", "/topic/delete", &[]);
    let send = || block_on(brokers.cluster.client(1).send("unused", 0, "", "body"));
    send();
    let renewed = brokers.confirm(preview.assert(200, "Messages 0"), "/topic/delete");
    send();
    brokers.confirm(renewed.assert(200, NEW_PREVIEW), "/topic/delete").assert(200, "Deleted the topic");
}

#[test]
fn the_first_unread_message_outdates_the_preview_of_a_purge() {
    let brokers = UnequalBrokers::start(Cluster::builder());
    let preview = brokers.submit("/topic?name=orders", "/topic/purge", &[]);
    let client = brokers.cluster.client(0);
    block_on(client.create_group("billing"));
    block_on(client.commit_offset("billing", "orders", 0, 0));
    block_on(client.send("orders", 0, "", "unread"));
    let renewed = brokers.confirm(preview.assert(200, "Messages 16"), "/topic/purge");
    assert_eq!(brokers.messages(), 17);
    renewed.assert(200, NEW_PREVIEW).assert(200, "1 unread: group billing");
    brokers.confirm(&renewed, "/topic/purge").assert(200, "Purged 17 messages");
    assert_eq!(block_on(client.min_offset("orders", 0)), 1);
}

#[test]
fn a_repeated_submission_acts_once() {
    let brokers = UnequalBrokers::start(Cluster::builder());
    let client = Client::new(&brokers.console.url);
    let click_often = |page: &str, action: &str, fields: &[(&str, &str)], result: &str| {
        let hidden = client.get(page).hidden_fields(action);
        let hidden = hidden.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let fields = Vec::from_iter(fields.iter().copied().chain(hidden));
        // A browser closes the connection of the first click.
        let (host, body) = (client.server, encode(&fields));
        let head = format!("Host: {host}\r\nOrigin: http://{host}\r\nContent-Length: {}", body.len());
        let request = format!("POST {action} HTTP/1.1\r\n{head}\r\n\r\n{body}");
        block_on(async { client.connect().await?.write_all(request.as_bytes()).await }).unwrap();
        let click = || client.post(action, &fields).header("location").expect("a result").to_owned();
        let concurrent = std::thread::scope(|scope| [(); 3].map(|()| scope.spawn(click)).map(|it| it.join().unwrap()));
        let late = click();
        assert!(concurrent.iter().all(|location| *location == late), "{concurrent:?} {late}");
        client.get(&late).assert(200, result);
    };
    click_often("/topics/create", "/topics/create", &[("name", "new"), ("queues", "1")], "Created the topic new");
    // The same input in a new form is a new message.
    for expected in [17, 18] {
        click_often("/topic/produce?name=orders", "/topic/produce", &[("body", "once")], "Sent the message");
        until("the message", || brokers.messages() >= expected);
        assert_eq!(brokers.messages(), expected);
    }
}

#[test]
#[ignore = "slow"]
fn an_action_names_a_broker_that_is_down_and_a_repeat_completes_it() {
    let mut brokers = UnequalBrokers::start(Cluster::builder());
    for line in ["updateSubGroup -c C1 -g billing", "updateSubGroup -c C1 -g old", "updateTopic -c C1 -t old"] {
        brokers.mqadmin(line);
    }
    let earlier = brokers.submit(TOPIC_TAB, "/topic/edit", &[("perm", "4")]);
    brokers.cluster.broker(1).stop_blocking();
    brokers.wait_for_brokers(1);
    brokers.confirm(&earlier, "/topic/edit").assert(200, NEW_PREVIEW).assert(200, "bk2 is not available");

    type Action<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);
    let creations: [Action<'_>; 2] = [
        ("/topics/create", "/topics/create", &[("name", "new"), ("queues", "2")]),
        ("/groups/create", "/groups/create", &[("name", "new"), ("retries", "4")]),
    ];
    let others: [Action<'_>; 4] = [
        (TOPIC_TAB, "/topic/edit", &[("perm", "4")]),
        (GROUP_TAB, "/group/consumption", &[("retries", "5")]),
        ("/topic?name=old", "/topic/delete", &[]),
        ("/group?name=old", "/group/delete", &[]),
    ];
    let assert_partial = |result: Response| {
        result.assert(200, "reached only some brokers").assert(200, "broker bk2 has no master");
    };
    for (page, action, fields) in creations {
        let preview = brokers.submit(page, action, fields);
        assert_partial(brokers.confirm(preview.assert(200, "an absent one may have it"), action));
        brokers.submit(page, action, fields).assert(502, "Repeat the action when bk2 is back");
    }
    for (page, action, fields) in others {
        let preview = brokers.submit(page, action, fields);
        assert_partial(brokers.confirm(preview.assert(200, "bk2 is not available"), action));
    }
    block_on(brokers.cluster.client(0).commit_offset("billing", "new", 0, 0));

    block_on(brokers.cluster.broker(1).start());
    brokers.wait_for_brokers(2);
    let client = Client::new(&brokers.console.url);
    for (page, action, fields) in creations.into_iter().chain(others) {
        until("the page", || client.get(page).status == 200 && !client.get(page).text().contains("has no master"));
        let result = brokers.confirm(&brokers.submit(page, action, fields), action);
        assert!(result.status == 200 && !result.text().contains("only some brokers"), "{}", result.text());
    }
    for broker in [0, 1] {
        assert_eq!(brokers.topic(broker, "new"), Some(TopicConfig::new("new", 2, 6)));
        assert_eq!(brokers.group(broker, "new").unwrap().retry_max_times, 4);
        assert_eq!(brokers.topic(broker, "orders").unwrap().perm, 4);
        assert_eq!(brokers.group(broker, "billing").unwrap().retry_max_times, 5);
        assert_eq!((brokers.topic(broker, "old"), brokers.group(broker, "old")), (None, None));
    }
    let first_offset = super::consumer_offset(&brokers.admin, &brokers.cluster.addr(1).to_string(), "new", "billing");
    assert_eq!(first_offset, Some(0), "a group that consumes the topic skips nothing in the new queues");
}

#[test]
#[ignore = "slow"]
fn mqadmin_names_a_broker_that_is_down_and_a_repeat_completes_the_change() {
    let mut brokers = UnequalBrokers::start(Cluster::builder().controllers(1));
    for line in ["updateSubGroup -c C1 -g billing", "updateSubGroup -c C1 -g old", "updateTopic -c C1 -t old"] {
        brokers.mqadmin(line);
    }
    let mqadmin = brokers.cluster.mqadmin();
    std::fs::write(mqadmin.file("new.yaml"), "topics: {new: {}}").unwrap();
    let lines = [
        "alterTopic -c C1 -t orders -p 4",
        "alterSubGroup -c C1 -g billing -r 5",
        "apply -c C1 -f new.yaml",
        "deleteTopic -c C1 -t old",
        "deleteSubGroup -c C1 -g old",
    ];
    brokers.cluster.broker(1).kill();
    brokers.wait_for_brokers(1);
    for line in lines {
        let error = block_on(mqadmin.exits(1, line)).stderr;
        assert!(error.contains("bk2 has no master"), "{line}: {error}");
    }
    block_on(brokers.cluster.broker(1).start());
    until("the master", || block_on(mqadmin.run(&format!("{} --dry-run", lines[0]))).code == 0);
    for line in lines {
        block_on(mqadmin.ok(line));
    }
    for broker in [0, 1] {
        assert!(brokers.topic(broker, "new").is_some());
        assert_eq!(brokers.topic(broker, "orders").unwrap().perm, 4);
        assert_eq!(brokers.group(broker, "billing").unwrap().retry_max_times, 5);
        assert_eq!((brokers.topic(broker, "old"), brokers.group(broker, "old")), (None, None));
    }
}

#[test]
#[ignore = "slow"]
fn the_forms_change_java_brokers() {
    let _permits = java_servers(1);
    let brokers =
        UnequalBrokers::start(Cluster::builder().implementation_of(test_cluster::Program::Broker, 1, Java("5.5.0")));
    create_and_edit_a_group(&brokers);
    let edit = |fields: &[(&str, &str)]| brokers.submit(TOPIC_TAB, "/topic/edit", fields);
    edit(&[("read", "4")]).assert(200, "hides 12 unread messages");
    edit(&[("attributes", "quota.bytes=1")]).assert(400, "does not support the attribute quota.bytes");
    brokers.confirm(&edit(&[("attributes", "message.type=NORMAL")]), "/topic/edit").assert(200, "Saved the settings");
    assert_eq!(brokers.orders(), ["4/4 message.type=NORMAL", "16/16 message.type=NORMAL"]);
    let creation = [("name", "new"), ("queues", "2"), ("type", "FIFO")];
    brokers.submit("/topics/create", "/topics/create", &creation).assert(200, "Created the topic new");
    assert_eq!(brokers.topic(1, "new").unwrap().attributes["message.type"], "FIFO");
}
