//! Tests members of groups that join, leave and die, and the first offset of new groups.

use compat_tests::harness::{BrokerOptions, ClientVersion, Connection, Frame, Scenarios, Servers, until};

const DELETE_EXPIRED_COMMITLOG: i32 = 329;

/// The verdicts contain the measured times (`--nocapture`); the scenarios check them against their limit.
fn rebalance(configured: impl Fn(Scenarios) -> Scenarios) {
    let servers = Servers::start(&BrokerOptions::new("broker-a"));
    // Members rebalance by themselves only once a minute, so a soon one shows that the broker has notified them.
    let scenarios = Scenarios::new(&servers.namesrv()).jvm("-Drocketmq.client.rebalance.waitInterval=60000");
    configured(scenarios).run("rebalance-join-leave,rebalance-crash");
    servers.stop();
}

#[test]
fn queues_move_at_once_with_the_5_5_0_client() {
    rebalance(|scenarios| scenarios);
}

#[test]
#[ignore = "slow"]
fn queues_move_at_once_with_the_4_9_8_client() {
    rebalance(|scenarios| scenarios.version(ClientVersion::V4_9_8));
}

#[test]
#[ignore = "slow"]
fn locks_of_a_killed_consumer_expire_after_a_minute() {
    let servers = Servers::start(&BrokerOptions::new("broker-a"));
    Scenarios::new(&servers.namesrv()).run("rebalance-crash-orderly");
    servers.stop();
}

#[test]
fn where_new_groups_begin_when_the_first_messages_are_gone() {
    let options = BrokerOptions::new("broker-a").set("mappedFileSizeCommitLog", "1048576").set("fileReservedTime", "0");
    for version in ClientVersion::newest_and(&[ClientVersion::V4_9_8]) {
        // In an empty log the last file has room for all later messages of the scenario. A full one would be deleted.
        let servers = Servers::start(&options);
        let running = Scenarios::new(&servers.namesrv()).version(version).start("from-where-deleted");
        until("the filled file", || running.log().contains("FILLED"));
        let answer = Connection::open(&servers.broker()).call(&Frame::request(DELETE_EXPIRED_COMMITLOG));
        assert_eq!(answer.code, 0, "{:?}", answer.remark);
        let verdicts = running.finish();
        assert_eq!(verdicts.len(), 1);
        servers.stop();
    }
}
