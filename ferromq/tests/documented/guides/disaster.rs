//! The whole cycle of a disaster, with the old servers started in every order.

use super::machine::Network;
use super::{STANDBY_GUIDE, blocks, follow, follow_block, follow_text, section};
use crate::page;

const STANDBY_MACHINE: usize = 4;
const START_ALL: &str = "systemctl start ferromq-namesrv ferromq-controller ferromq-broker";

#[derive(Clone, Copy, PartialEq)]
enum Variant {
    Plain,
    /// The old servers start by themselves while the standby is the master.
    PowerReturns,
    /// The operator forgets `truncate` on two machines.
    Careless,
}

fn send(network: &mut Network, machine: usize, topic: &str, body: &str) {
    network.run_ok(machine, &format!("until echo {body} | mqadmin produce -t {topic}; do sleep 0.2; done"));
}

fn run_cycle(order: [usize; 3], variant: Variant) {
    let (mut network, text) = (Network::new(), page::read(STANDBY_GUIDE));
    let follow_section = |network: &mut Network, heading| follow_text(network, STANDBY_GUIDE, &section(&text, heading));
    follow(&mut network, "deploy-cluster.md");
    follow_section(&mut network, "Start the standby");
    follow_section(&mut network, "Monitor");
    network.run_ok(STANDBY_MACHINE, "systemctl stop ferromq-broker");
    send(&mut network, 1, "orders", "diverged");
    network.lose(1..=3);
    network.run_ok(
        STANDBY_MACHINE,
        "systemctl start ferromq-broker\nuntil mqadmin brokerStatus -b 10.0.0.4:10911; do sleep 0.2; done",
    );
    follow_section(&mut network, "Promote");
    network.run_ok(STANDBY_MACHINE, "mqadmin updateTopic -b 10.0.0.4:10911 -t late");
    send(&mut network, STANDBY_MACHINE, "orders", "in-the-disaster");
    send(&mut network, STANDBY_MACHINE, "late", "new-topic");

    network.order = order;
    if variant == Variant::PowerReturns {
        order.into_iter().for_each(|machine| _ = network.run_ok(machine, START_ALL));
        for machine in [1, STANDBY_MACHINE] {
            network.run_ok(
                machine,
                "until (mqadmin doctor --quick --json || true) | grep duplicate-broker; do sleep 1; done",
            );
        }
    }
    let truncation = section(&text, "Set aside");
    if variant == Variant::Careless {
        (2..=3).for_each(|machine| _ = network.run_ok(machine, "systemctl start ferromq-namesrv ferromq-controller"));
        follow_text(&mut network, STANDBY_GUIDE, &truncation.replace("On each machine", "On machine 1"));
    } else {
        follow_text(&mut network, STANDBY_GUIDE, &truncation);
    }
    // A repetition of the first block must keep the copy of the replica's file.
    follow_block(&mut network, STANDBY_GUIDE, &blocks::read(&section(&text, "Switch back"))[0]);
    follow_section(&mut network, "Switch back");
    send(&mut network, 1, "orders", "after-the-switch");
    if variant == Variant::Careless {
        network
            .run_ok(1, "systemctl stop ferromq-broker\ncp /etc/ferromq/broker.conf.replica /etc/ferromq/broker.conf");
        (2..=3).for_each(|machine| _ = network.run_ok(machine, START_ALL));
        network
            .run_ok(1, "mqadmin doctor --min-brokers 2 --fail-on critical --wait 2m\nsystemctl start ferromq-broker");
        network.run_ok(1, "until grep 'replication has stopped' ~/broker.log; do sleep 0.2; done");
        (1..=3).for_each(|machine| _ = network.run_ok(machine, "systemctl stop ferromq-broker"));
        let offset = "sed -n 's/.*\"end\":\\([0-9]*\\).*/\\1/p' 10.0.0.4:/var/lib/ferromq/store/config/promotion.json";
        let command = truncation.lines().find(|line| line.contains("store-ctl")).unwrap();
        (2..=3).for_each(|machine| _ = network.run_ok(machine, &format!("OFFSET=$({offset})\n{command}")));
    }
    follow_section(&mut network, "Restore");

    send(&mut network, 1, "orders", "at-the-end");
    let bodies = network.run_ok(1, "mqadmin tail -t orders --raw; mqadmin tail -t late --raw");
    assert_eq!(bodies, "first\nsecond\nin-the-disaster\nafter-the-switch\nat-the-end\nnew-topic\n");
    assert!(network.run_ok(1, "cat ~/diverged.txt 10.0.0.2:diverged.txt").contains("diverged"));
}

#[test]
#[ignore = "slow"]
fn the_returned_master_may_start_first() {
    run_cycle([1, 2, 3], Variant::Plain);
    run_cycle([1, 3, 2], Variant::PowerReturns);
}

#[test]
#[ignore = "slow"]
fn the_returned_master_may_start_second() {
    run_cycle([2, 1, 3], Variant::Plain);
    run_cycle([3, 1, 2], Variant::Plain);
}

#[test]
#[ignore = "slow"]
fn the_returned_master_may_start_last() {
    run_cycle([2, 3, 1], Variant::Plain);
    run_cycle([3, 2, 1], Variant::PowerReturns);
}

#[test]
#[ignore = "slow"]
fn an_outdated_master_makes_the_returned_one_discard_nothing() {
    run_cycle([2, 3, 1], Variant::Careless);
}
