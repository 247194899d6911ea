use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::Broker;

const FILE: &str = "\
users:
  alice:
    password: 0123
acls:
  User:alice:
    topic:orders: {actions: [sub, Pub], decision: allow}
groups:
  billing: &fifo
    consumeMessageOrderly: true
  audit:
    <<: *fifo
    retryMaxTimes: 3
topics:
  orders:
    readQueueNums: 8
    attributes:
      retention.hours: 12
    brokers:
      a: {}
      b: {readQueueNums: 4}
";

fn parse(text: &str) -> Result<MetadataFile, config::text::LineError> {
    MetadataFile::parse("file", text.as_bytes())
}

#[test]
fn values_are_read_as_brokers_report_them() {
    let file = parse(FILE).unwrap();
    let on = |broker, record: Record| file.entries[&record].on(broker).map(|settings| Value::from(&settings));
    assert_eq!(on("a", Record::new(Kind::User, "alice")), Some(json!({"password": "0123"})));
    let acl = Record::with_target(Kind::Acl, "User:alice", "Topic:orders");
    assert_eq!(on("a", acl), Some(json!({"actions": ["Pub", "Sub"], "decision": "Allow"})));
    assert_eq!(
        on("a", Record::new(Kind::Group, "audit")),
        Some(json!({"consumeMessageOrderly": true, "retryMaxTimes": 3}))
    );
    let orders = ["a", "b", "c"].map(|broker| on(broker, Record::new(Kind::Topic, "orders")));
    let with = |queues| Some(json!({"attributes": {"retention.hours": "12"}, "readQueueNums": queues}));
    assert_eq!(orders, [with(8), with(4), None]);
    assert!(!format!("{file:?}").contains("0123"));
}

#[test]
fn a_mistake_has_its_line_and_no_password() {
    for (old, new, line, part) in [
        ("password: 0123", "password:0123", 2, "indented"),
        ("password: 0123", "password:", 3, "expected a text"),
        ("password: 0123", "password: [0123]", 3, "expected a text"),
        ("password: 0123", "0123: x", 3, "unknown setting"),
        ("User:alice", "alice", 6, "User:NAME"),
        ("topic:orders", "Queue:orders", 6, "a resource"),
        ("sub, Pub", "Read", 6, "actions"),
        ("decision: allow", "decision: allow, sourceIps: [10.0.0]", 6, "sourceIps"),
        ("groups:", "group:", 7, "did you mean groups"),
        ("Orderly: true", "Orderly: ture", 9, "true or false"),
        ("audit:", "billing:", 10, "billing"),
        ("retryMaxTimes: 3", "groupRetryPolicy: {typ: EXPONENTIAL}", 12, "retry policy"),
        ("  orders:", "  my orders:", 14, "letters"),
        ("  orders:", "  TBW102:", 14, "belongs to the brokers"),
        ("readQueueNums: 8", "readQueueNum: 8", 15, "did you mean readQueueNums"),
        ("readQueueNums: 8", "readQueueNums: -1", 15, "from 0"),
        ("readQueueNums: 8", "readQueueNums:", 15, "from 0"),
        ("    attributes:", "\tattributes:", 16, "invalid YAML"),
        ("readQueueNums: 8", "readQueueNums:\u{a0}8", 15, "non-breaking space"),
        ("hours: 12", "hours: 12h", 17, "retention.hours"),
        ("a: {}", "a:", 19, "{}"),
        (FILE, "# nothing\n", 1, "empty"),
    ] {
        let error = parse(&FILE.replace(old, new)).unwrap_err();
        assert!(error.line == line && error.cause.contains(part) && !error.cause.contains("0123"), "{new}: {error}");
    }
}

proptest! {
    #[test]
    fn an_export_reads_back_as_it_was(
        users in prop::collection::btree_map("[!-~][ -~é消]{0,8}|null|true|~|1e3|<<", ".{0,100}[!-~]|null|~|0x10|no", 1..4),
        queues in prop::collection::vec(prop::option::of(1..3), 2),
        is_json: bool,
    ) {
        let masters = queues.iter().enumerate().map(|(index, queues)| {
            let user = |(name, password): (&String, _)| (Record::new(Kind::User, name), Kind::User.settings(&json!({"password": password})));
            let topic = |queues| (Record::new(Kind::Topic, "007"), Kind::Topic.settings(&crate::topics::TopicConfig::new("", queues, 6)));
            let group = (Record::new(Kind::Group, "no"), Kind::Group.defaults());
            let records = users.iter().map(user).chain(queues.map(topic)).chain([group]);
            (Broker { name: index.to_string(), ..Broker::default() }, records.collect::<Metadata>())
        });
        let masters: Vec<_> = masters.collect();
        let text = MetadataFile::of_masters(&masters).to_text(if is_json { Format::Json } else { Format::Yaml }).unwrap();
        let file = parse(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        for (broker, metadata) in &masters {
            let read = file.entries.iter().filter_map(|(record, entry)| Some((record.clone(), entry.on(&broker.name)?)));
            prop_assert_eq!(&read.collect::<Metadata>(), metadata, "{}", text);
        }
    }
}
