//! Follows the sections of `docs/runbooks.md` on the secured cluster, and runs each block twice.

use super::blocks::{self, Place};
use super::machine::Network;
use super::{RUNBOOKS, follow, follow_block, section};
use crate::page;

/// A section of the page. It must leave a healthy cluster for the next one.
struct Runbook {
    heading: &'static str,
    /// Brings about the situation in which an operator needs the section.
    prepare: fn(&mut Network),
    /// Asserts what the section's own last step does not show.
    verify: fn(&mut Network),
}

/// They run in this order. The last one removes machine 3.
const SECTIONS: [Runbook; 7] = [
    Runbook { heading: "Skip a poison message", prepare: stop_at_message, verify: assert_one_dead_letter },
    Runbook { heading: "The disk fills", prepare: flood_topic, verify: assert_quota_can_be_removed },
    Runbook { heading: "Change a password", prepare: choose_password, verify: assert_only_new_password_works },
    Runbook { heading: "Reset a forgotten password", prepare: forget_password, verify: assert_old_password_fails },
    Runbook { heading: "Renew a certificate", prepare: keep_old_certificate, verify: assert_new_certificate },
    Runbook { heading: "Restore a backup beside production", prepare: delete_topic, verify: recover_topic },
    Runbook { heading: "Replace a lost machine", prepare: lose_machine, verify: assert_replaced },
];

/// The blocks of this section cannot be repeated, so they run once, before the other sections.
pub(super) const CORRUPT_DISK: &str = "Recover from a corrupt disk";

const DOCTOR: &str = "mqadmin doctor --quick --min-brokers 3 --wait 1m";
const READ_ORDERS: &str = "mqadmin tail -t orders --raw";

/// Follows each section `rounds` times in a row. The cluster must be secured, and machine 3 must have its backup.
pub(super) fn follow_all(network: &mut Network, rounds: usize) {
    let text = page::read(RUNBOOKS);
    for runbook in SECTIONS {
        (1..=3).for_each(|machine| network.open_new_shell(machine));
        (runbook.prepare)(network);
        for _ in 0..rounds {
            network.close_terminals();
            for block in blocks::read(&section(&text, runbook.heading)) {
                follow_block(network, runbook.heading, &block);
                if !matches!(block.place, Place::Terminal(_)) {
                    follow_block(network, runbook.heading, &block);
                }
            }
        }
        (runbook.verify)(network);
        network.close_terminals();
    }
}

fn stop_at_message(network: &mut Network) {
    let script = "mqadmin updateTopic -c DefaultCluster -t invoices -r 1 -w 1
mqadmin updateSubGroup -c DefaultCluster -g mailer
until mqadmin topicRoute -t invoices; do sleep 0.2; done
seq 0 7 | while read number; do echo invoice-$number | mqadmin produce -t invoices; done
mqadmin resetOffsetByTime -g mailer -t invoices -b broker-a -q 0 -o 5";
    network.run_ok(1, script);
}

fn assert_one_dead_letter(network: &mut Network) {
    network.run_ok(1, "until [ \"$(mqadmin tail -t %DLQ%mailer --raw)\" = invoice-5 ]; do sleep 0.2; done");
    network.run_ok(1, "mqadmin deleteSubGroup -c DefaultCluster -g mailer -r true");
    network.run_ok(1, "mqadmin deleteTopic -c DefaultCluster -t invoices");
}

fn flood_topic(network: &mut Network) {
    let script = "mqadmin updateTopic -c DefaultCluster -t clicks
for _ in $(seq 20); do head -c 75000 /dev/urandom | base64 -w 0; echo; done > clicks.txt
until mqadmin produce -t clicks < clicks.txt; do sleep 0.2; done";
    network.run_ok(1, script);
}

fn assert_quota_can_be_removed(network: &mut Network) {
    network.run_ok(1, "mqadmin alterTopic -c DefaultCluster -t clicks -a=-quota.bytes");
    network.run_ok(1, "echo test | mqadmin produce -t clicks; mqadmin deleteTopic -c DefaultCluster -t clicks");
}

fn choose_password(network: &mut Network) {
    network.run_ok(1, "export NEW_PASSWORD=second");
}

fn assert_only_new_password_works(network: &mut Network) {
    for (password, code) in [("first", 1), ("second", 0)] {
        let read = "mqadmin resetOffsetByTime -g billing -t orders -s 0 --dry-run";
        let script = format!("ROCKETMQ_ACCESS_KEY=shop ROCKETMQ_SECRET_KEY={password} {read}");
        assert_eq!(network.run(1, &script).0, Some(code), "{password}");
    }
}

fn forget_password(network: &mut Network) {
    network.run_ok(1, "cp ~/ferromq.env ~/forgotten; sed -i s/SECRET_KEY=/SECRET_KEY=wrong/ ~/ferromq.env");
    network.open_new_shell(1);
    assert_eq!(network.run(1, "mqadmin listUser -c DefaultCluster").0, Some(1));
}

fn assert_old_password_fails(network: &mut Network) {
    let script = "(source ~/forgotten; mqadmin listUser -c DefaultCluster)";
    assert_eq!(network.run(1, script).0, Some(1));
    network.run_ok(1, "mqadmin listUser -c DefaultCluster");
}

fn keep_old_certificate(network: &mut Network) {
    network.run_ok(1, "cp /etc/ferromq/tls/tls.crt ~/old.crt");
}

fn assert_new_certificate(network: &mut Network) {
    assert_eq!(network.run(1, "cmp ~/old.crt ~/cluster/ca/tls.crt").0, Some(1));
    for machine in 1..=3 {
        let script = "for server in localhost:9876 localhost:9878 localhost:10911; do
  until (openssl s_client -connect $server < /dev/null || true) | openssl x509 | cmp - 10.0.0.1:cluster/ca/tls.crt; do
    sleep 0.2
  done
done";
        network.run_ok(machine, script);
    }
}

fn delete_topic(network: &mut Network) {
    network.reinstall(5);
    network.run_ok(1, "mqadmin deleteTopic -c DefaultCluster -t orders");
}

fn recover_topic(network: &mut Network) {
    assert!(network.run_ok(5, "cat restored.conf").contains("mappedFileSizeCommitLog="));
    // The restored broker runs, and production must not have noticed it.
    assert!(network.run_ok(1, DOCTOR).contains("checked 3 brokers"));
    let script = "mqadmin updateTopic -c DefaultCluster -t orders -r 1 -w 1
until mqadmin produce -t orders --input json < 10.0.0.5:orders.json; do sleep 0.2; done";
    network.run_ok(1, script);
    network.run_ok(1, &format!("until [ \"$({READ_ORDERS} | xargs)\" = 'first second third' ]; do sleep 0.2; done"));
}

/// Loses machine 3 while it has the master, and gives the operator the id that `doctor` names.
fn lose_machine(network: &mut Network) {
    let elect = r"id=$(sed 's/.*#//' /var/lib/ferromq/store/brokerIdentity)
until mqadmin clusterList | grep ' 0 .*10.0.0.3:10911'; do
  mqadmin electMaster -a 10.0.0.1:9878 -c DefaultCluster -bn broker-a -b $id || sleep 0.2
done";
    network.run_ok(3, elect);
    network.run_ok(1, DOCTOR);
    network.lose(3..=3);
    network.reinstall(4);
    let find_id = r"until [ $ID ]; do
  export ID=$( (mqadmin doctor --quick || true) | sed -n 's/.*Replica \([0-9]*\) at 10.0.0.3:10911 .*/\1/p')
  sleep 0.2
done";
    network.run_ok(1, find_id);
}

/// The cluster survives the loss of another machine only if all three servers of the new one take part.
fn assert_replaced(network: &mut Network) {
    network.lose(2..=2);
    network.open_new_shell(4);
    network.run_ok(4, "until echo fourth | mqadmin produce -n 10.0.0.4:9876 -t orders; do sleep 0.2; done");
    let read = format!("until {READ_ORDERS} -n 10.0.0.4:9876 | grep fourth; do sleep 0.2; done; {READ_ORDERS}");
    assert!(network.run_ok(4, &read).contains("first\nsecond\nthird\nfourth\n"));
}

#[test]
fn every_runbook_is_tested() {
    let text = page::read(RUNBOOKS);
    for heading in text.lines().filter_map(|line| line.strip_prefix("## ")).filter(|it| *it != CORRUPT_DISK) {
        assert!(SECTIONS.iter().any(|runbook| runbook.heading == heading), "SECTIONS lacks {heading}");
    }
}

#[test]
#[ignore = "slow"]
fn a_whole_runbook_can_be_repeated() {
    let mut network = Network::new();
    for page in ["deploy-cluster.md", "secure-cluster.md", "backup.md"] {
        follow(&mut network, page);
    }
    follow_all(&mut network, 2);
}

#[test]
#[ignore = "slow"]
fn a_machine_at_the_old_address_needs_only_two_steps() {
    let (mut network, heading) = (Network::new(), "Replace a lost machine");
    for page in ["deploy-cluster.md", "secure-cluster.md"] {
        follow(&mut network, page);
    }
    network.lose(3..=3);
    network.reinstall(3);
    let steps = blocks::read(&section(&page::read(RUNBOOKS), heading).replace("On machine 4", "On machine 3"));
    for step in [2, 5] {
        follow_block(&mut network, heading, &steps[step - 1]);
    }
}
