//! `doctor`, `top` and `startMonitoring`, with every cause of consumer lag.

mod bug_report;
mod cluster;
mod fixture;

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use admin::snapshot::Scope;
use admin::{Admin, Settings};
use compat_tests::harness::Mqadmin;
use serde_json::Value;
use test_support::Level;

pub(crate) use self::fixture::{CASES, Fixture, HEALTHY};

#[test]
#[ignore = "slow"]
fn every_cause_is_diagnosed() {
    let fixture = Fixture::start();
    check_doctor(&Mqadmin::new(&fixture.namesrv()));
    check_live_views(&Mqadmin::new(&fixture.namesrv()));
    check_owners(&fixture.namesrv());
    if Level::current() == Level::Full {
        crate::console::browser::check_diagnoses(&fixture.namesrv(), CASES);
    }
}

fn check_doctor(mqadmin: &Mqadmin) {
    let finished = mqadmin.run("doctor --json");
    assert_eq!(finished.code, Some(3), "{finished:?}");
    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    let findings = report["findings"].as_array().unwrap();
    let first = |group: &str| findings.iter().find(|finding| finding["subject"]["name"] == group);
    for (group, cause) in CASES {
        assert_eq!(first(group).map(|finding| &finding["cause"]), Some(&cause.name().into()), "{group}: {report:#}");
    }
    for group in HEALTHY {
        assert_eq!(first(group), None);
        assert!(mqadmin.text(&format!("doctor -g {group}")).ends_with("checked 1 broker and 1 group.\n"));
    }
    let evidence = |group| first(group).unwrap()["evidence"].to_string();
    assert!(evidence("billing").contains("payments queue 2 on broker-a"), "{}", evidence("billing"));
    assert!(
        evidence("shipping").contains("shipments (express)") && evidence("shipping").contains("shipments (standard)")
    );
    assert!(evidence("data-export").contains("quotaTopicRequests"));

    let topic = mqadmin.run("doctor -t invoices");
    assert_eq!((topic.code, topic.stdout.matches(": lag ").count()), (Some(3), 1), "{topic:?}");
    assert!(topic.stdout.contains("WARNING   group invoicing: No members\n"), "{topic:?}");
    mqadmin.text("doctor -g invoicing --fail-on critical");
    mqadmin.text("doctor -g invoicing --max-lag 1h");
    let advised = first("billing").unwrap()["commands"][0].as_str().unwrap();
    assert_eq!(advised, "mqadmin queryMsgByOffset -t payments -b broker-a -i 2 -o 1");
    assert!(mqadmin.text(advised.trim_start_matches("mqadmin ")).contains("payments"));
}

fn check_live_views(mqadmin: &Mqadmin) {
    let top = mqadmin.text("top --interval 200ms");
    let row = |group: &str| top.lines().find(|line| line.starts_with(group)).unwrap_or_else(|| panic!("{top}"));
    assert!(row("invoicing").contains(" no-members ") && row("fraud-check").contains(" pop "), "{top}");
    assert!(row("cache-refresh").contains(" broadcast ") && !top.contains('\x1b'), "{top}");

    let mut command = mqadmin.command();
    let mut monitor = command.args(["startMonitoring", "--interval", "200ms"]).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(monitor.stdout.take().unwrap()).lines().map(Result::unwrap);
    let round = lines.take_while(|line| !line.ends_with("endRound")).collect::<Vec<_>>().join("\n");
    assert!(monitor.wait().unwrap().success(), "it ends when stdout is closed");
    assert!(round.contains("UndoneMsgs [consumerGroup=invoicing, topic=invoices, undoneMsgsTotal="), "{round}");
    assert!(round.contains("[NOTIFY] warning no-members: group invoicing: "), "{round}");
}

#[tokio::main(flavor = "current_thread")]
async fn check_owners(namesrv: &str) {
    let admin = Admin::new(Settings::new(namesrv));
    let snapshot = admin.snapshot(&Scope::Cluster, None).await;
    for (group, owned) in [("search-index", 4), ("billing", 4), ("fraud-check", 4)] {
        let details = admin.group_details(&snapshot, snapshot.group(group).unwrap()).await;
        let queues = details.queues.iter().filter(|queue| !queue.topic.starts_with('%') && queue.owners.len() == 1);
        // A member has three seconds to respond, which a busy machine can exceed.
        assert!(queues.count() == owned || !details.unknown_members.is_empty(), "{details:#?}");
    }
}
