//! `redrive`, run by a user who may only consume, for groups that are offline.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use compat_tests::harness::mqadmin::words;
use compat_tests::harness::servers::ADMIN;
use compat_tests::harness::{BrokerOptions, Connection, Frame, Mqadmin, Servers, until};
use remoting::RequestCode;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use store::record::RecordView;

use super::messages::{json_lines, numbers, produce};

struct Cluster {
    servers: Servers,
    root: Mqadmin,
    user: Mqadmin,
}

impl Cluster {
    fn call(&self, request: Frame) -> Frame {
        Connection::open(&self.servers.broker()).call(&request.signed(ADMIN.0, ADMIN.1))
    }

    fn messages(&self, topic: &str) -> Vec<Value> {
        let printed = self.root.run(&format!("tail -t {topic} --from 0 --json"));
        if printed.code == Some(0) { json_lines(&printed.stdout) } else { Vec::new() }
    }

    /// Gives up a message as consumers and proxies do.
    fn dead_letter(&self, group: &str, message: &Value) {
        let request = Frame::request(RequestCode::CONSUMER_SEND_MSG_BACK.0).field("group", group);
        assert_eq!(self.call(request.field("offset", &message["commitLogOffset"]).field("delayLevel", -1)).code, 0);
    }

    fn commit_zero(&self, group: &str, topic: &str) {
        let request = Frame::request(RequestCode::UPDATE_CONSUMER_OFFSET.0).field("consumerGroup", group);
        assert_eq!(self.call(request.field("topic", topic).field("queueId", 0).field("commitOffset", 0)).code, 0);
    }

    /// The body and the reconsume times of each message.
    fn pop(&self, group: &str, invisible_millis: u32) -> Vec<(String, i32)> {
        let request = Frame::request(RequestCode::POP_MESSAGE.0)
            .field("consumerGroup", group)
            .field("topic", "orders")
            .field("queueId", -1)
            .field("maxMsgNums", 32)
            .field("invisibleTime", invisible_millis)
            .field("bornTime", admin::time::now());
        let response = self.call(request);
        let (mut rest, mut popped) = (&response.body[..], Vec::new());
        while let Ok(record) = RecordView::parse(rest) {
            popped.push((String::from_utf8_lossy(record.body()).into_owned(), record.reconsume_times()));
            rest = &rest[record.size()..];
        }
        popped
    }

    /// The numbers of redriven, skipped and failed dead letters.
    #[track_caller]
    fn redrive(&self, options: &str) -> [u64; 3] {
        let printed = self.user.run(&format!("redrive --json --rate 1000 {options}"));
        let totals = json_lines(&printed.stdout).pop().unwrap();
        let totals = ["redriven", "skipped", "failed"].map(|name| totals[name].as_u64().expect(&printed.stderr));
        assert_eq!(printed.code, Some(i32::from(totals[2] > 0)), "{printed:?}");
        totals
    }

    /// Sends a signal to a slow run after its first message.
    fn interrupt(&self, group: &str, signal: Signal) {
        let line = format!("redrive -g {group} --rate 1 --json");
        let mut run =
            self.user.command().args(words(&line)).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut stdout = BufReader::new(run.stdout.take().unwrap());
        stdout.read_line(&mut String::new()).unwrap();
        kill_process(Pid::from_child(&run), signal).unwrap();
        assert!(!run.wait().unwrap().success());
    }

    fn pending(&self, group: &str) -> u64 {
        self.user.json(&format!("redrive --list -g {group}"))["pending"].as_u64().unwrap()
    }
}

#[test]
fn each_dead_letter_returns_once_to_its_group() {
    let servers = Servers::start(&BrokerOptions::new("broker-a").protected());
    let mqadmin = Mqadmin::new(&servers.namesrv());
    let (root, user) = (mqadmin.user(ADMIN.0, ADMIN.1), mqadmin.user("operator", "secret-key"));
    root.text("createUser -c DefaultCluster -u operator -p secret-key");
    let resources = "Topic:orders,Topic:%DLQ%app*,Group:app*,Group:TOOLS_CONSUMER";
    root.text(&format!("createAcl -c DefaultCluster -s User:operator -r {resources} -a Sub,Get -d Allow"));
    produce(&root, "-t orders", &numbers(1..=20));
    let mut cluster = Cluster { servers, root, user };
    let orders = cluster.messages("orders");

    for_pops(&cluster);
    beyond_permissions(&cluster, &orders[0]);
    for_pulls(&mut cluster, &orders);
    assert_eq!(cluster.messages("orders").len(), 20);
}

fn for_pulls(cluster: &mut Cluster, orders: &[Value]) {
    orders.iter().for_each(|message| cluster.dead_letter("app-pull", message));
    assert_eq!(cluster.redrive("-g app-pull --dry-run"), [20, 0, 0], "the broker moves the copies if the group pops");
    cluster.commit_zero("app-pull", "%RETRY%app-pull");
    assert_eq!(cluster.redrive("-g app-pull --dry-run"), [20, 0, 0]);
    assert_eq!(cluster.pending("app-pull"), 20);

    let selected = format!("-g app-pull -i {}", cluster.messages("%DLQ%app-pull")[19]["offsetId"].as_str().unwrap());
    let retries = |cluster: &Cluster, count| {
        until("the copies are delivered", || cluster.messages("%RETRY%app-pull").len() >= count);
        cluster.messages("%RETRY%app-pull")
    };
    assert_eq!(cluster.redrive(&selected), [1, 0, 0]);
    retries(cluster, 1);
    assert_eq!(cluster.redrive(&selected), [0, 1, 0]);

    cluster.interrupt("app-pull", Signal::INT);
    assert!(cluster.pending("app-pull") < 20);
    cluster.interrupt("app-pull", Signal::KILL);
    let locked = cluster.user.run("redrive -g app-pull");
    assert!(locked.code == Some(1) && locked.stderr.contains("another redrive"), "{locked:?}");
    // The restart frees the lock. Delayed messages are delivered in order, so the marker follows the last copy.
    cluster.servers.restart();
    produce(&cluster.root, "-t marker --input json", r#"{"body":"x","properties":{"DELAY":"1"}}"#);
    until("the delayed copies are delivered", || !cluster.messages("marker").is_empty());
    cluster.redrive("-g app-pull");
    assert_eq!((cluster.pending("app-pull"), cluster.redrive("-g app-pull")), (0, [0, 0, 0]));

    let retries = retries(cluster, 20);
    let mut bodies: Vec<u32> = retries.iter().map(|copy| copy["body"].as_str().unwrap().parse().unwrap()).collect();
    bodies.sort_unstable();
    assert_eq!(bodies, Vec::from_iter(1..=20));
    assert!(retries.iter().all(|copy| copy["properties"]["RETRY_TOPIC"] == "orders"));
    // A copy that fails is a new dead letter.
    cluster.dead_letter("app-pull", &retries[0]);
    assert_eq!(cluster.redrive("-g app-pull --dry-run"), [1, 0, 0]);
    let by_unique_key = format!("-g app-pull --dry-run -i {}", retries[0]["id"].as_str().unwrap());
    assert_eq!(cluster.redrive(&by_unique_key), [1, 0, 0]);

    cluster.root.text(&format!("deleteSubGroup -b {} -g app-pull", cluster.servers.broker()));
    let deleted = cluster.root.run("redrive -g app-pull --dry-run");
    assert_eq!(deleted.stderr, "mqadmin: group app-pull on broker broker-a not found\n");
}

fn for_pops(cluster: &Cluster) {
    assert_eq!(cluster.pop("app-pop", 1).len(), 20);
    let mut retried = 0;
    until("the messages are retried", || {
        retried += cluster.pop("app-pop", 3_600_000).len();
        retried == 20
    });
    let retries = cluster.messages("%RETRY%app-pop_orders");
    retries[..2].iter().for_each(|message| cluster.dead_letter("app-pop", message));
    assert_eq!(cluster.redrive("-g app-pop"), [2, 0, 0]);
    let expected: Vec<_> =
        retries[..2].iter().map(|message| (message["body"].as_str().unwrap().to_owned(), 0)).collect();
    assert_eq!(cluster.pop("app-pop", 3_600_000), expected);

    cluster.commit_zero("TOOLS_CONSUMER", "%DLQ%app-pop");
    assert_eq!(cluster.redrive("-g app-pop"), [0, 2, 0], "the index covers a lost offset");
    assert_eq!(cluster.redrive("-g app-pop --again"), [2, 0, 0]);
}

fn beyond_permissions(cluster: &Cluster, order: &Value) {
    cluster.dead_letter("other", order);
    assert_eq!(cluster.user.text("tail -t orders --last 1 --raw"), "20\n");
    let denied = ["redrive -g other --mode pull", "tail -t %DLQ%other", "tail -t %DLQ%other -f", "bench"];
    for finished in
        denied.map(|line| cluster.user.run(line)).into_iter().chain([produce(&cluster.user, "-t orders", "x")])
    {
        assert!(finished.code == Some(1) && finished.stderr.contains("NO_PERMISSION"), "{finished:?}");
    }
    let listed = cluster.user.text("redrive --list");
    assert!(listed.contains("app-pop") && !listed.contains("other"), "{listed}");
    let named = cluster.user.run("redrive --list -g other");
    assert!(named.code == Some(1) && named.stdout.contains("unknown"), "{named:?}");
}
