//! Runs the `sh` blocks of the tutorial and the guides, and compares their output.
//! `docs/internals/releases.md#tested-commands` has the rules.

mod blocks;
mod bug_report;
mod develop;
mod disaster;
mod machine;
mod output;
mod owners;
mod package;
mod runbooks;

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use test_support::{LIMIT, Minio, S3Server};

use self::blocks::{Block, Place};
use self::machine::Network;
use crate::page;

/// In the order of the index; they build on one cluster.
const CLUSTER_GUIDES: [&str; 7] = [
    "deploy-cluster.md",
    "secure-cluster.md",
    "monitor-cluster.md",
    "changes.md",
    "backup.md",
    "upgrade.md",
    "production-checklist.md",
];
/// Each begins with two replica groups, and creates a topic.
const TOPIC_GUIDES: [(&str, &str); 2] = [("purge.md", "clicks"), ("move-topic.md", "shipments")];
/// Each begins with no server.
const SINGLE_SERVER_GUIDES: [&str; 2] = ["install.md", "lite-topics.md"];
const TUTORIAL: &str = "tutorial.md";
/// It begins with a single broker and a bucket.
const TIER_GUIDE: &str = "tiered-storage.md";
/// It begins with a single broker.
const SHADOW_GUIDE: &str = "shadow.md";
/// It begins with the deployed cluster.
const STANDBY_GUIDE: &str = "disaster-recovery.md";
/// It begins with the deployed cluster.
const TEAMS_GUIDE: &str = "teams.md";
/// It begins with the cluster that [`CLUSTER_GUIDES`] leave.
const RUNBOOKS: &str = "runbooks.md";

const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

fn follow(network: &mut Network, page: &str) {
    follow_text(network, page, &page::read(page));
}

fn follow_text(network: &mut Network, page: &str, text: &str) {
    for block in blocks::read(text) {
        follow_block(network, page, &block);
    }
}

fn follow_block(network: &mut Network, page: &str, block: &Block) {
    let start = Instant::now();
    match &block.place {
        _ if !block.is_run => return,
        Place::Terminal(machine) => network.start_in_terminal(*machine, &block.script),
        Place::Machines(machines) => {
            for machine in network.in_order(machines.clone()) {
                run(network, machine, page, block);
            }
        }
    }
    println!("{page}:{}: {:.1?}", block.line, start.elapsed());
}

fn run(network: &mut Network, machine: usize, page: &str, block: &Block) {
    if let Some(script) = &block.preparation {
        let (code, printed) = network.run(machine, script);
        assert_eq!(code, Some(0), "{page}:{}: {script}\n{printed}", block.line);
    }
    let start = Instant::now();
    loop {
        let (code, printed) = if block.keeps_running {
            network.run_until(machine, &block.script, |printed| output::missing_line(&block.output, printed).is_none())
        } else {
            let (code, printed) = network.run(machine, &block.script);
            network.finish_running().map_or((code, printed.clone()), |(last, rest)| (code.max(last), printed + &rest))
        };
        let missing = output::missing_line(&block.output, &printed);
        if code == Some(block.exit_code) && missing.is_none() {
            return;
        }
        assert!(
            block.is_repeated && start.elapsed() < LIMIT,
            "{page}:{} on machine {machine}:\n{}\nexit code {code:?}, missing line {missing:?} in:\n{printed}",
            block.line,
            block.script
        );
        std::thread::sleep(REPEAT_INTERVAL);
    }
}

/// Installs a language's SDK into a directory below `target/`, which tests in several processes may share.
fn install_sdk(language: &str, directory: &str) -> PathBuf {
    let sdk = test_support::target().join(directory);
    let lock = File::create(sdk.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    let installer = page::root().join(format!("testing/{language}-clients/install.sh"));
    assert!(Command::new("sh").arg(installer).arg(&sdk).status().unwrap().success());
    sdk
}

/// Follows the guides about topics too, while the cluster has its second replica group.
fn follow_changes(network: &mut Network, page: &str) {
    let text = page::read(page);
    let (with_new_broker, retirement) = text.split_at(text.find("## Retire a broker").unwrap());
    follow_text(network, page, with_new_broker);
    for (guide, topic) in TOPIC_GUIDES {
        follow(network, guide);
        network.run_ok(1, &format!("mqadmin deleteTopic -c DefaultCluster -t {topic}"));
    }
    follow_text(network, page, retirement);
}

#[test]
fn the_guides_lead_to_a_production_cluster() {
    let mut network = Network::new();
    for page in CLUSTER_GUIDES {
        if page == "changes.md" {
            follow_changes(&mut network, page);
            continue;
        }
        follow(&mut network, page);
        if page == "secure-cluster.md" {
            bug_report::assert_has_no_secret(&mut network);
        }
    }
    follow_text(&mut network, RUNBOOKS, &section(&page::read(RUNBOOKS), runbooks::CORRUPT_DISK));
    runbooks::follow_all(&mut network, 1);
}

#[test]
fn teams_are_onboarded_from_a_directory() {
    let mut network = Network::new();
    for page in [CLUSTER_GUIDES[0], TEAMS_GUIDE] {
        follow(&mut network, page);
    }
    let audit = network.run_ok(1, "mqadmin tail -t rmq_sys_AUDIT_LOG --from 0 --raw");
    for change in ["AUTH_CREATE_USER", "AUTH_DELETE_ACL", "oldPasswordExpiresAt", "DELETE_TOPIC_ROUTE", "RESET_OFFSET"]
    {
        assert!(audit.contains(change), "{change} is not in:\n{audit}");
    }
    for password in network.run_ok(1, "printenv SHOP_PASSWORD DATA_PASSWORD HR_PASSWORD").lines() {
        assert!(!audit.contains(password), "{audit}");
    }
    assert_eq!(network.run(1, "mqadmin topicRoute -t hr-trial").0, Some(1));
}

#[test]
fn the_guides_for_one_server_work() {
    for page in SINGLE_SERVER_GUIDES {
        follow(&mut Network::new(), page);
    }
}

#[test]
#[ignore = "slow"]
fn the_tutorial_works() {
    let sdk = install_sdk("python", "tutorial-sdk");
    let mut network = Network::new();
    let link = format!("ln -s '{0}' .venv; export PYTHONPATH='{0}/site'", sdk.display());
    assert_eq!(network.run(1, &link).0, Some(0));
    let pinned = std::fs::read_to_string(page::root().join("examples/python/requirements.txt")).unwrap();
    assert!(page::read(TUTORIAL).contains(pinned.trim()), "the tutorial does not install {pinned}");
    follow(&mut network, TUTORIAL);
}

#[test]
#[ignore = "slow"]
fn the_guide_to_tiered_storage_works_on_minio() {
    let (minio, mut network) = (Minio::start(), Network::new());
    let text = page::read(TIER_GUIDE).replace("https://s3.eu-west-1.amazonaws.com", &minio.endpoint());
    let text = text.replace("my-messages", S3Server::BUCKET);
    let text = text.replace("ACCESS_KEY", S3Server::ACCESS_KEY).replace("SECRET_KEY", S3Server::SECRET_KEY);
    for block in blocks::read(&text) {
        assert!(!block.script.replace(&minio.endpoint(), "").contains("://"), "an endpoint is left: {}", block.script);
    }
    let setup = format!(
        "cat '{}' > ~/minio.crt; export SSL_CERT_FILE=~/minio.crt NAMESRV_ADDR=10.0.0.1:9876
printf '%s\\n' brokerName=broker-a brokerIP1=127.0.0.1 namesrvAddr=10.0.0.1:9876 tieredStoreGroupCommitTimeout=100 \
    storePathRootDir=/var/lib/ferromq/store > /etc/ferromq/broker.conf
systemctl start ferromq-namesrv ferromq-broker
mqadmin doctor --min-brokers 1 --wait 1m
mqadmin updateTopic -c DefaultCluster -t Audit
until mqadmin sendMessage -t Audit -p first; do sleep 0.2; done
mkdir /var/backups/ferromq; chown ferromq /var/backups/ferromq
runuser -u ferromq -- store-ctl backup /var/lib/ferromq/store /var/backups/ferromq/broker-a --conf /etc/ferromq/broker.conf
mqadmin sendMessage -t Audit -p second",
        minio.authority().display()
    );
    let (code, printed) = network.run(1, &setup);
    assert_eq!(code, Some(0), "{printed}");
    follow_text(&mut network, TIER_GUIDE, &text);
}

fn network_with_a_source() -> Network {
    let mut network = Network::new();
    let setup = "export NAMESRV_ADDR=10.0.0.1:9876
printf '%s\\n' brokerName=broker-a brokerIP1=127.0.0.1 brokerIP2=127.0.0.1 namesrvAddr=10.0.0.1:9876 \
    storePathRootDir=/var/lib/ferromq/store > /etc/ferromq/broker.conf
systemctl start ferromq-namesrv ferromq-broker
mqadmin doctor --min-brokers 1 --wait 1m
until mqadmin sendMessage -t orders -p first; do sleep 0.2; done";
    let (code, printed) = network.run(1, setup);
    assert_eq!(code, Some(0), "{printed}");
    network
}

/// Returns the part of a page from a heading to the next one.
fn section(text: &str, heading: &str) -> String {
    text.split("\n## ").find(|section| section.starts_with(heading)).expect(heading).to_owned()
}

#[test]
fn the_guide_to_a_shadow_works() {
    let (mut network, text) = (network_with_a_source(), page::read(SHADOW_GUIDE));
    follow_text(&mut network, SHADOW_GUIDE, &section(&text, "Try").replace("127.0.0.1:29876", "10.0.0.2:9876"));
    network.close_terminals();
    let keep_copy = "scp -r 10.0.0.1:shadows/shadow-broker-a /var/lib/ferromq/store";
    network.run_ok(2, keep_copy);
    follow_text(&mut network, SHADOW_GUIDE, &section(&text, "Switch a master"));
    assert!(network.run_ok(1, "cat /etc/ferromq/broker.conf").contains("brokerRole=SLAVE"));
    assert!(!network.run_ok(1, "cat /etc/ferromq/broker.conf.before-promotion").contains("SLAVE"));
    network.run_ok(2, "systemctl restart ferromq-broker");
    let read = "until mqadmin sendMessage -t orders -p second; do sleep 0.2; done; mqadmin tail -t orders --raw";
    assert!(network.run_ok(1, read).ends_with("first\nsecond\n"));

    let [demotion, restart] = &blocks::read(&section(&text, "Switch back"))[..] else { panic!("two blocks") };
    // The page asks without a block that the old master follows the new one, and has its whole log.
    let wait = "end() { mqadmin brokerStatus -b $1 | grep ^commitLogMaxOffset; }
until old=$(end 10.0.0.1:10911) && [ \"$old\" = \"$(end 10.0.0.2:10911)\" ]; do sleep 0.2; done";
    network.run_ok(1, wait);
    follow_block(&mut network, SHADOW_GUIDE, demotion);
    network.run_ok(1, wait);
    follow_block(&mut network, SHADOW_GUIDE, restart);
    assert!(network.run_ok(1, &read.replace("second", "third")).ends_with("first\nsecond\nthird\n"));
}

#[test]
fn every_other_block_says_why_it_is_not_run() {
    let pages = [page::listed_under("Start"), page::listed_under("Guides")].concat();
    let others = [
        &CLUSTER_GUIDES[..],
        &SINGLE_SERVER_GUIDES,
        &TOPIC_GUIDES.map(|(guide, _)| guide),
        &[TUTORIAL, TIER_GUIDE, SHADOW_GUIDE, STANDBY_GUIDE, TEAMS_GUIDE, RUNBOOKS],
    ]
    .concat();
    assert!(others.iter().all(|page| pages.iter().any(|listed| listed == page)), "the index has only {pages:?}");
    for page in pages.iter().filter(|page| !others.contains(&page.as_str())) {
        for block in blocks::read(&page::read(page)) {
            assert!(!block.is_run, "{page}:{}: no test runs this block", block.line);
        }
    }
}
