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
        ("password: 0123", "password: ${PASSWORD_0123}", 3, "looks like a variable"),
        ("password: 0123", "password: \"{env: PW_0123}\"", 3, "or a reference"),
        ("password: 0123", "password: env:PW_0123", 3, "or a reference"),
        ("password: 0123", "password: file:///run/secrets/0123", 3, "or a reference"),
        ("password: 0123", "password: !env PW_0123", 3, "unknown YAML tag"),
        ("password: 0123", "password: !secret pw_0123", 3, "unknown YAML tag"),
        ("password: 0123", "password: !0123", 3, "unknown YAML tag"),
        ("password: 0123", "password: !vault {file: x0123}", 3, "unknown YAML tag"),
        ("retryMaxTimes: 3", "retryMaxTimes: !ref 3", 12, "unknown YAML tag"),
        ("a: {}", "a: !include a.yaml", 19, "YAML"),
        ("decision: allow", "decision: allow, sourceIps: null", 6, "sourceIps"),
        ("allow", "allow, otherRules: [{actions: [Pub], decision: allow, sourceIps: null}]", 6, "otherRules"),
        ("User:alice", "alice", 6, "User:NAME"),
        ("topic:orders", "Queue:orders", 6, "a resource"),
        ("sub, Pub", "Read", 6, "actions"),
        ("decision: allow", "decision: allow, sourceIps: [10.0.0]", 6, "sourceIps"),
        ("groups:", "group:", 7, "did you mean groups"),
        ("Orderly: true", "Orderly: ture", 9, "true or false"),
        ("audit:", "billing:", 10, "billing"),
        ("retryMaxTimes: 3", "groupRetryPolicy: {typ: EXPONENTIAL}", 12, "retry policy"),
        ("retryMaxTimes: 3", "groupRetryPolicy: {type: LINEAR}", 12, "retry policy"),
        ("retryMaxTimes: 3", "groupRetryPolicy: {exponentialRetryPolicy: {multiplier: 1.5}}", 12, "retry policy"),
        ("retryMaxTimes: 3", "groupRetryPolicy: {exponentialRetryPolicy: {}, customizedRetryPolicy: {}}", 12, "type"),
        ("retryMaxTimes: 3", "subscriptionDataSet: [{topic: a, tags: b}]", 12, "subscriptions"),
        ("  orders:", "  my orders:", 14, "letters"),
        ("  orders:", "  TBW102:", 14, "belongs to the brokers"),
        ("readQueueNums: 8", "readQueueNum: 8", 15, "did you mean readQueueNums"),
        ("readQueueNums: 8", "readQueueNums: -1", 15, "from 0"),
        ("readQueueNums: 8", "readQueueNums:", 15, "from 0"),
        ("    attributes:", "\tattributes:", 16, "invalid YAML"),
        ("readQueueNums: 8", "readQueueNums:\u{a0}8", 15, "non-breaking space"),
        ("hours: 12", "hours: 12h", 17, "retention.hours"),
        ("retention.hours: 12", "+message.type: FIFO", 17, "remove the sign"),
        ("retention.hours: 12", "-message.type: FIFO", 17, "remove the sign"),
        ("retention.hours: 12", "message-type: FIFO", 17, "did you mean message.type"),
        ("hours: 12", "hours: True", 17, "retention.hours"),
        ("a: {}", "a: 1", 19, "{}"),
        (FILE, "# nothing\n", 1, "empty"),
    ] {
        let error = parse(&FILE.replace(old, new)).unwrap_err();
        assert!(error.line == line && error.cause.contains(part) && !error.cause.contains("0123"), "{new}: {error}");
    }
}

#[test]
fn ordinary_forms_mean_the_same_as_the_explicit_ones() {
    let group = |setting: &str| format!("groups: {{g: {{{setting}}}}}");
    let delays = "exponentialRetryPolicy: {initial: 5000, multiplier: 2, max: 60000}";
    let policy = |kind: &str| group(&format!("groupRetryPolicy: {{{kind}{delays}}}"));
    for (ordinary, explicit) in [
        (policy(""), policy("type: EXPONENTIAL, ")),
        (policy("type: exponential, "), policy("type: EXPONENTIAL, ")),
        (group("groupRetryPolicy: "), group("groupRetryPolicy: {type: CUSTOMIZED}")),
        (
            group("subscriptionDataSet: [{topic: 007, expressionType: tag, expression: 1.50}]"),
            group("subscriptionDataSet: [{topic: '007', expressionType: TAG, expression: '1.50', version: 0}]"),
        ),
        (
            "topics: {t: {attributes: {trace.enabled: True}}}".into(),
            "topics: {t: {attributes: {trace.enabled: true}}}".into(),
        ),
        ("groups:\n#  g: {}\ntopics: {}".into(), "groups: {}\ntopics: {}".into()),
        (
            "topics:\n t:\n u:\n  attributes:\n  brokers:\n   a:".into(),
            "topics:\n t: {}\n u: {attributes: {}, brokers: {a: {}}}".into(),
        ),
    ] {
        assert_eq!(parse(&ordinary).unwrap(), parse(&explicit).unwrap(), "{ordinary}");
    }
}

#[test]
fn an_unquoted_password_keeps_its_spelling() {
    for password in [
        "0123",
        "1.50",
        "1e3",
        "12e4567",
        "0x1F",
        "+7",
        "-0",
        "true",
        "True",
        "1_000",
        ".inf",
        "98765432109876543210987",
    ] {
        for users in ["{a: {password: P}}", "{b: {password: &alias P}, a: {password: *alias}}"] {
            let text = format!("# é\nusers: {}", users.replace('P', password));
            let file = parse(&text).unwrap();
            assert_eq!(
                file.entries[&Record::new(Kind::User, "a")].settings.get(PASSWORD),
                Some(&json!(password)),
                "{text}"
            );
        }
    }
}

/// Returns the warnings about a file, if the masters `a` and `b` both have the topic `orders`.
fn warnings(text: &str) -> Vec<String> {
    let metadata = Metadata::from([(Record::new(Kind::Topic, "orders"), Kind::Topic.defaults())]);
    let masters = ["a", "b"].map(|name| (Broker { name: name.to_owned(), ..Broker::default() }, metadata.clone()));
    parse(text)
        .unwrap()
        .hazards(&masters, named::Visibility::All, &Plan::default())
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn a_value_that_cannot_have_its_effect_gets_a_warning() {
    let of_group = |setting: &str| warnings(&format!("groups:\n  g: {{{setting}}}"));
    let policy = |fields: &str| format!("groupRetryPolicy: {{{fields}}}");
    let filter = |fields: &str| format!("subscriptionDataSet: [{{topic: orders, {fields}}}]");
    for (setting, part) in [
        (policy("type: CUSTOMIZED, exponentialRetryPolicy: {}"), "exponentialRetryPolicy has no effect"),
        (policy("type: EXPONENTIAL, customizedRetryPolicy: {next: [1]}"), "customizedRetryPolicy has no effect"),
        (policy("customizedRetryPolicy: {next: []}"), "at least one delay"),
        (policy("exponentialRetryPolicy: {max: 60}"), "max must be at least initial"),
        (filter("expression: total > 5"), "set expressionType: SQL92"),
        (filter("expression: region IS NULL"), "set expressionType: SQL92"),
        (filter("expressionType: TAG, expression: 'paid,sent'"), "Separate tags by ||"),
        (filter("expression: paid|sent"), "Separate tags by ||"),
        (filter("expressionType: SQL92, expression: paid || sent"), "is invalid"),
        (filter("expressionType: SQL, expression: total > 5"), "SQL is unknown"),
        ("subscriptionDataSet: [{expression: paid}]".into(), "without a topic"),
        ("subscriptionDataSet: [{topic: Orders}]".into(), "ordinary topic Orders"),
        (format!("brokers: {{a: {{{}}}}}", filter("expression: total > 5")), "literal tags"),
        ("brokers: {}".into(), "applies to no broker"),
    ] {
        let found = of_group(&setting);
        assert!(matches!(&found[..], [one] if one.starts_with("file:2: group g: ") && one.contains(part)), "{found:?}");
    }
    for setting in [
        policy("exponentialRetryPolicy: {}"),
        policy("customizedRetryPolicy: {next: [0, 1000]}"),
        filter("expression: paid || order sent"),
        filter("expression: '*'"),
        filter("expressionType: SQL92, expression: total > 5"),
    ] {
        assert_eq!(of_group(&setting), [""; 0], "{setting}");
    }
}

#[test]
fn a_record_that_the_file_excludes_gets_a_warning() {
    assert_eq!(
        warnings("topics: {orders: {brokers: {b: {}}}}"),
        ["the cluster keeps what the file omits: topic orders on a"]
    );
    assert_eq!(warnings("topics:\n# orders: {}"), ["the cluster keeps what the file omits: topic orders"]);
    assert_eq!(warnings("topics: {orders: {brokers: {a: {}, b: {}}}}"), [""; 0]);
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
