//! Pages offer only the actions that the user may take, and errors in users and rules name their field.

use std::collections::BTreeSet;

use compat_tests::harness::until;
use regex::Regex;
use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests::{half_message, send_back, set};
use test_cluster::{ADMIN, Cluster, INNER};

use super::block_on;
use super::http::Client;
use super::resets::{open_console, send, start};

const READER: (&str, &str) = ("reader", "reader-secret");
const NARROW: (&str, &str) = ("narrow", "narrow-secret");
const OWNER: (&str, &str) = ("owner", "owner-secret");

/// Returns the paths of the forms and links that lead to an action, on all pages that have any.
fn offered_actions(client: &Client) -> BTreeSet<String> {
    let pages = [
        "/",
        "/topics",
        "/topic?name=orders",
        "/topic?name=orders&tab=settings",
        "/topic/produce?name=orders",
        "/topics/create",
        "/message?topic=orders&broker=bk1&queue=0&offset=0",
        "/messages/pending?topic=orders",
        "/groups",
        "/groups/create",
        "/group?name=billing",
        "/group?name=billing&tab=consumption",
        "/group?name=billing&tab=reset",
        "/group?name=billing&tab=reset&topic=orders&broker=bk1&queue=0",
        "/dead-letters?group=billing",
        "/access",
        "/access?tab=policies",
    ];
    let action =
        r#"method="post" action="([^"]*)"|href="(/topic/produce|/topics/create|/groups/create|/group/skip)|(Reset…)"#;
    let action = Regex::new(action).unwrap();
    let mut actions = BTreeSet::new();
    for page in pages {
        let body = client.get(page).body;
        actions.extend(action.captures_iter(&body).map(|found| found.extract::<1>().1[0].to_owned()));
    }
    actions.remove("/logout");
    actions
}

#[test]
#[ignore = "slow"]
fn pages_offer_only_the_actions_that_the_user_may_take() {
    let reader =
        [("Topic:*", "Get,Sub"), ("Group:*", "Get"), ("Group:TOOLS_CONSUMER", "Get,Sub"), ("Cluster:*", "Get")];
    let owner = [
        ("Topic:orders", "Get,Sub,Pub"),
        ("Topic:team*", "Create"),
        ("Group:billing", "Get,Delete"),
        ("Group:TOOLS_CONSUMER", "Get,Sub"),
    ];
    let users = Cluster::builder().user(READER, &reader).user(OWNER, &owner).user(NARROW, &[("Topic:orders", "Get")]);
    let cluster = start(users, &["orders"]);
    send(&cluster, 0, "orders", 1);
    let master = block_on(async { cluster.client(0) });
    block_on(async {
        let position = master.messages("orders", 0).await[0].phys_offset;
        master.ok(set(send_back("billing", position), "delayLevel", -1)).await;
        master.send("orders", 0, "UNIQ_KEY=AB;TIMER_DELAY_SEC=3600", "later").await;
        master.ok(half_message("orders", "open")).await;
    });
    let (_console, visitor) = open_console(&cluster, "");
    let log_in = |(user, password)| {
        let mut client = visitor.clone();
        client.log_in(user, password).assert(200, "Log out");
        client
    };
    let root = log_in(ADMIN);
    until("the dead letter and the scheduled message", || {
        let actions = offered_actions(&root);
        actions.contains("/dead-letters/replay") && actions.contains("/message/cancel")
    });
    let all = offered_actions(&root);
    for action in ["/access/set-rule", "/group/reset", "/group/reset-queue", "/groups/create", "/topic/edit", "Reset…"]
    {
        assert!(all.contains(action), "{action} is not in {all:?}");
    }
    let reader = log_in(READER);
    reader.get("/message?topic=orders&broker=bk1&queue=0&offset=0").assert(200, "body-0");
    reader.get("/dead-letters?group=billing").assert(200, "body-0");
    reader.get("/messages/pending?topic=orders").assert(200, "AB");
    reader.get("/access?tab=policies").assert(200, "User:owner");
    assert_eq!(offered_actions(&reader), BTreeSet::new());
    let narrow = log_in(NARROW);
    narrow.get("/topic?name=orders&tab=groups").assert(200, "No consumer groups that you may see");
    narrow.get("/dead-letters").assert(200, "No dead letters that you may see");
    let owned = offered_actions(&log_in(OWNER));
    assert_eq!(Vec::from_iter(owned), ["/group/delete", "/message/resend", "/topic/produce", "/topics/create"]);
    assert!(!root.get("/access?tab=denials").text().contains("CHECK_PERMISSIONS"));

    let ask = |body: String| block_on(master.call(Command::request(RequestCode::CHECK_PERMISSIONS).body(body))).code;
    for body in ["{".to_owned(), format!("[{}]", " ".repeat(1 << 20))] {
        assert_eq!(ask(body), ResponseCode::INVALID_PARAMETER.0);
    }
}

#[test]
fn a_team_with_one_prefix_takes_every_action_on_its_own_topics_and_groups() {
    let team = [
        ("Topic:orders*", "All"),
        ("Topic:%DLQ%billing*", "All"),
        ("Group:billing*", "All"),
        ("Group:TOOLS_CONSUMER", "Sub"),
    ];
    let cluster = start(Cluster::builder().masters(2).user(OWNER, &team), &["orders"]);
    send(&cluster, 0, "orders", 2);
    block_on(async { cluster.client(0).send("orders", 0, "UNIQ_KEY=AB;TIMER_DELAY_SEC=3600", "later").await });
    let (_console, mut client) = open_console(&cluster, "");
    client.log_in(OWNER.0, OWNER.1);
    let reset_tab = "/group?name=billing&tab=reset";
    type Fields<'a> = &'a [(&'a str, &'a str)];
    let actions: [(&str, &str, Fields); 14] = [
        ("/topics/create", "/topics/create", &[("name", "orders-new"), ("queues", "1")]),
        ("/topic?name=orders-new&tab=settings", "/topic/edit", &[("perm", "4")]),
        ("/topic/produce?name=orders", "/topic/produce", &[("body", "text")]),
        ("/message?topic=orders&broker=bk1&queue=0&offset=0", "/message/resend", &[]),
        ("/messages/pending?topic=orders", "/message/cancel", &[]),
        ("/groups/create", "/groups/create", &[("name", "billing-new")]),
        ("/group?name=billing&tab=consumption", "/group/consumption", &[("retries", "4")]),
        ("/group/skip?name=billing&topic=orders&broker=bk1&queue=0&offset=0", "/group/skip", &[]),
        ("/dead-letters?group=billing", "/dead-letters/replay", &[("scope", "all"), ("mode", "pull")]),
        (reset_tab, "/group/reset", &[("topic", "orders"), ("position", "latest")]),
        (
            &format!("{reset_tab}&topic=orders&broker=bk1&queue=0"),
            "/group/reset-queue",
            &[("position", "time"), ("time", "now-10m")],
        ),
        ("/group?name=billing-new", "/group/delete", &[]),
        ("/topic?name=orders-new", "/topic/purge", &[]),
        ("/topic?name=orders-new", "/topic/delete", &[]),
    ];
    for (page, action, fields) in actions {
        let form = format!(r#"action="{action}""#);
        until(&format!("{action} on {page}"), || client.get(page).body.contains(&form));
        let mut response = client.submit(&client.get(page), action, fields);
        if response.body.contains("Nothing has changed yet.") {
            response = client.submit(&response, action, &[]);
        }
        let text = response.text();
        assert!(response.status == 200 && !text.contains("no permission"), "{action}: {} {text}", response.status);
    }
    let changes = cluster.log(0);
    for request in ["SKIP_MESSAGE", "RESET_OFFSET", "DELETE_SUBSCRIPTIONGROUP", "DELETE_TOPIC_IN_BROKER"] {
        assert!(changes.lines().any(|line| line.contains(request) && line.contains(r#""user":"owner""#)), "{request}");
    }
}

#[test]
fn errors_in_users_and_rules_name_the_field_and_the_remedy() {
    let cluster = start(Cluster::builder().user(READER, &[("Topic:orders", "Get")]), &[]);
    let (_console, mut client) = open_console(&cluster, "");
    client.log_in(ADMIN.0, ADMIN.1);
    let (mqadmin, form) = (cluster.mqadmin(), client.get("/access?tab=policies"));
    let mut rule = |subject, resource, sources| {
        let fields = [("subject", subject), ("resource", resource), ("sources", sources)];
        client.submit(&form, "/access/set-rule", &[&fields[..], &[("decision", "Allow"), ("actions", "Sub")]].concat())
    };
    for (subject, resource, source, error) in [
        ("reader", "Topic:orders", "10.0.0.1", r#"invalid subject "reader": write it as User:NAME"#),
        ("User:reader", "orders", "10.0.0.1", r#"invalid resource "orders": begin it with its type"#),
        ("User:reader", "Topic:orders", "10.0.0", r#"invalid source IP "10.0.0": write an address"#),
        ("User:nobody", "Topic:orders", "10.0.0.1", "or create the user first"),
    ] {
        rule(subject, resource, source).assert(400, "Invalid input").assert(400, error);
        let output =
            block_on(mqadmin.run(&format!("createAcl -c C1 -s {subject} -r {resource} -i {source} -a Sub -d Allow")));
        assert!(output.code != 0 && output.stderr.contains(error), "{}", output.stderr);
    }

    // The rule that the preview has shown changes before the confirmation.
    let preview = rule("User:reader", "Topic:orders", "");
    let without_effect = rule("User:reader", "Cluster:C1", "");
    block_on(mqadmin.ok("updateAcl -c C1 -s User:reader -r Topic:orders -a Pub -d Allow"));
    let renewed = client.submit(&preview, "/access/set-rule", &[]);
    renewed.assert(200, "has changed since the last preview").assert(200, "Allow Pub");
    client.submit(&renewed, "/access/set-rule", &[]).assert(200, "Set the rule");
    client.submit(&without_effect, "/access/set-rule", &[]).assert(400, "would have no effect");

    let users = client.get("/access");
    let duplicate = [("name", READER.0), ("password", "another"), ("type", "Normal")];
    client.submit(&users, "/access/create-user", &duplicate).assert(400, "belongs to an existing user");
    let output = block_on(mqadmin.exits(1, "createUser -c C1 -u reader -p another"));
    assert!(output.stderr.contains("choose another name"), "{}", output.stderr);

    let mut delete = |name| client.submit(&users, "/access/delete-user", &[("name", name)]);
    delete(INNER.0).assert(200, "These brokers log in as this user: bk1");
    delete(ADMIN.0).assert(200, "Check that no broker or proxy logs in as this super user");
    assert!(!delete(READER.0).assert(200, "Delete a user").text().contains("innerClientAuthenticationCredentials"));
}
