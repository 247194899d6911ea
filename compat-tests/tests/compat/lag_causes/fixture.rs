//! One broker on which Java's client causes every kind of consumer lag at once (`LagScenarios.java`).

use std::fs::{self, File};
use std::time::{Duration, Instant, SystemTime};

use admin::diagnosis::{Cause, Thresholds, diagnose_group};
use admin::history::History;
use admin::snapshot::{Scope, Snapshot};
use admin::{Admin, Settings};
use compat_tests::harness::{BrokerOptions, Mqadmin, Running, Scenarios, Scratch, ServerKind, Servers, until};

/// Each faulty group with its main cause.
pub(crate) const CASES: &[(&str, Cause)] = &[
    ("invoicing", Cause::NoMembers),
    ("newsletter", Cause::ConsumptionDisabled),
    ("shipping", Cause::SubscriptionMismatch),
    ("search-index", Cause::DuplicateClientId),
    ("billing", Cause::StuckQueue),
    ("tenant-sync", Cause::Skew),
    ("thumbnails", Cause::MoreMembersThanQueues),
    ("webhooks", Cause::RetryStorm),
    ("data-export", Cause::Throttled),
    ("analytics", Cause::InputAboveOutput),
    ("archiver", Cause::OffsetPastRetention),
];

/// Groups that keep up with `orders`: by pulls, with a filter that matches nothing, by broadcast, and by pops.
pub(crate) const HEALTHY: &[&str] = &["checkout", "vip-alerts", "cache-refresh", "fraud-check"];

const BROKER: &str = "broker-a";
const TOPICS: &[(u32, &[&str])] = &[
    (4, &["orders", "invoices", "signups", "shipments", "products", "payments", "events", "tenants"]),
    // Pulls of several queues overlap, so that they exceed the quota on a busy machine too.
    (8, &["exports"]),
    (2, &["uploads", "clicks"]),
    // A new group finds its retry topic only at its next rebalance.
    (1, &["audit-log", "%RETRY%webhooks"]),
];

/// The servers and the clients. The causes last until it is dropped.
pub(crate) struct Fixture {
    clients: Option<Running>,
    servers: Servers,
    scratch: Scratch,
}

impl Fixture {
    /// Returns when all [`CASES`] show with the default thresholds, after about a minute.
    pub(crate) fn start() -> Fixture {
        let delays = ["1s"; 18].join(" ");
        let options = BrokerOptions::new(BROKER).kind(ServerKind::FerroMq).settings(&[
            ("mappedFileSizeCommitLog", "1048576"),
            ("cleanResourceInterval", "500"),
            ("messageDelayLevel", &delays),
        ]);
        let (servers, scratch) = (Servers::start(&options), Scratch::new());
        let mqadmin = Mqadmin::new(&servers.namesrv());
        let run = |line: &str| drop(mqadmin.text(&format!("{line} -b {}", servers.broker())));
        for (queues, topics) in TOPICS {
            topics.iter().for_each(|topic| run(&format!("updateTopic -t {topic} -r {queues} -w {queues}")));
        }
        until("the last route", || mqadmin.run("topicRoute -t %RETRY%webhooks").code == Some(0));
        run("setConsumeMode -g fraud-check -t orders -m POP");
        let scenarios = Scenarios::new(&servers.namesrv()).option("broker", BROKER);
        scenarios.run("lag-history");

        let oldest = servers.broker.as_ref().unwrap().store().join(format!("commitlog/{:020}", 0));
        File::open(&oldest).unwrap().set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1)).unwrap();
        run("deleteExpiredCommitLog");
        until("the first file expires", || !oldest.exists());
        run("updateSubGroup -g newsletter -s false");
        run("updateBrokerConfig -k quotaTopicRequests -v 25");

        let clients = Some(scenarios.option("stop", scratch.join("stop").display()).start("lag-causes"));
        let fixture = Fixture { clients, servers, scratch };
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(fixture.await_causes());
        fixture
    }

    /// The address of the name server.
    pub(crate) fn namesrv(&self) -> String {
        self.servers.namesrv()
    }

    async fn await_causes(&self) {
        let (admin, mut history) = (Admin::new(Settings::new(&self.namesrv())), History::new(0));
        let deadline = Instant::now() + Duration::from_secs(300);
        loop {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let snapshot = history.record(admin.snapshot(&Scope::Cluster, None).await);
            let pending: Vec<_> = CASES.iter().filter(|(group, cause)| !is_steady(&snapshot, group, *cause)).collect();
            if pending.is_empty() {
                return;
            }
            let log = self.clients.as_ref().map(Running::log).unwrap_or_default();
            let groups: Vec<_> = pending.iter().map(|(group, _)| snapshot.group(group)).collect();
            assert!(Instant::now() < deadline && !log.contains("VERDICT"), "no {pending:?} in {groups:#?}\n{log}");
        }
    }
}

/// Whether a group has its cause, and would also have it with a slightly higher threshold.
fn is_steady(snapshot: &Snapshot, group: &str, cause: Cause) -> bool {
    let defaults = Thresholds::default();
    [defaults, Thresholds { max_lag: defaults.max_lag + Duration::from_secs(3), ..defaults }].iter().all(|thresholds| {
        let findings = snapshot.group(group).map(|group| diagnose_group(group, thresholds)).unwrap_or_default();
        findings.first().is_some_and(|finding| finding.cause == cause)
    })
}

impl Drop for Fixture {
    /// The JVM is shared with other tests, so the clients are stopped after a failure too.
    fn drop(&mut self) {
        let stopped = fs::write(self.scratch.join("stop"), "");
        let clients = self.clients.take().filter(|_| stopped.is_ok());
        let finished = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| clients.map(Running::finish)));
        assert!(matches!(finished, Ok(Some(_))) || std::thread::panicking(), "the clients have failed");
    }
}
