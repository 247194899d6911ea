//! Prints what the check of a request costs: `cargo test --release -p auth --test cost -- --ignored --nocapture`.

use std::hint::black_box;
use std::time::Instant;

use auth::{ACCESS_KEY, Action, Directory, Key, Need, Password, ResourceKind, Signed};

/// The best of many rounds, in microseconds: other programs on the machine make some of them slow.
fn cost(what: &str, mut once: impl FnMut()) {
    let rounds = (0..200).map(|_| {
        let start = Instant::now();
        (0..2000).for_each(|_| once());
        start.elapsed().as_secs_f64() * 1e6 / 2000.0
    });
    println!("{what}: {:.3} us", rounds.fold(f64::MAX, f64::min));
}

#[test]
#[ignore = "a measurement"]
fn cost_of_a_request() {
    let path = tempfile::tempdir().unwrap();
    let directory = Directory::open(path.path()).unwrap();
    for user in 0..100 {
        directory.create_user(None, &format!("user{user}"), br#"{"password":"secret"}"#);
    }
    let entry = |resource: &str| {
        format!(r#"{{"resource":"{resource}","actions":["Pub","Sub"],"decision":"Allow","sourceIps":["10.0.0.0/8"]}}"#)
    };
    let topics = ["Orders", "Payments", "Refunds", "Invoices", "Shipments", "Stock", "Users", "Audit*", "Log*"];
    let mut entries: Vec<_> = topics.iter().map(|topic| entry(&format!("Topic:{topic}"))).collect();
    entries.push(entry("Group:*"));
    let policies = format!(r#"{{"policies":[{{"entries":[{}]}}]}}"#, entries.join(","));
    assert_eq!(directory.set_policies("User:user50", policies.as_bytes()).code, 0);

    let fields = [
        (ACCESS_KEY, "user50"),
        ("a", "PG_sync"),
        ("b", "Refunds"),
        ("c", "TBW102"),
        ("d", "4"),
        ("e", "0"),
        ("f", "0"),
        ("g", "1795972223291"),
        ("h", "0"),
        ("i", "KEYS\u{1}SK0 SK\u{2}UNIQ_KEY\u{1}7F00000139FC4E0E2F2A93E1693B0001\u{2}WAIT\u{1}true\u{2}"),
        ("j", "0"),
        ("k", "false"),
        ("m", "false"),
        ("n", "broker-a"),
    ];
    let signed = Signed { version: 513, body: &[b'x'; 256] };
    let signature = Key::new(&Password::new("secret")).sign(fields.into_iter(), signed);
    cost("signature of a send with 256 bytes", || {
        let current = directory.current();
        let account = current.authenticate("user50", black_box(&signature), || fields.into_iter(), signed);
        assert!(account.is_ok());
    });

    let current = directory.current();
    let account = current.authenticate("user50", &signature, || fields.into_iter(), signed).unwrap();
    let address = "10.1.2.3".parse().unwrap();
    for (what, name) in [("topic by name", "Refunds"), ("topic by prefix", "Log4"), ("retry topic", "%RETRY%G")] {
        cost(&format!("decision, ten entries, {what}"), || {
            let need = Need { kind: ResourceKind::Topic, name: Some(black_box(name)), actions: &[Action::Pub] };
            assert!(account.authorize(black_box(address), [need]).is_ok());
        });
    }
}
