//! Several brokers on one tier.

use test_support::{by_level, wait_for};
use tier::Mastership;
use tier::failpoint::Fault;

use crate::rig::{FILE_BYTES, Rig, own_clock};

fn elect(rig: &Rig, epoch: i32) {
    rig.store.set_copied(false).unwrap();
    *rig.role.lock() = Some(Mastership::elected(epoch, u64::MAX));
}

#[test]
fn a_new_replica_serves_the_history_without_downloading_it() {
    let _clock = own_clock();
    let master = Rig::new(0).serve();
    let bodies: Vec<_> = (0..50).map(|number| format!("{number:5000}")).collect();
    bodies.iter().for_each(|body| _ = master.send("T", 0, "INNER_MULTI_DISPATCH=%LMQ%$T$lite;", body));
    master.evict();
    let replica = master.replica().serve();
    replica.bucket.set_fault(Fault::Hang);
    replica.copy_from(&master);
    assert!(replica.store.check_restored("T", 0).is_err() && replica.store.check_restored("Filler", 0).is_ok());
    replica.bucket.set_fault(Fault::None);
    assert_eq!(replica.queue("T", 0).unwrap().max_offset(), bodies.len() as i64);
    assert!(replica.tier.status().downloaded_bytes < 25_000, "{:?}", replica.tier.status());
    assert_eq!((replica.bodies("T"), replica.bodies("%LMQ%$T$lite")), (bodies.clone(), bodies));
    assert_eq!(replica.tier.status().requests[0], ("put", 0));

    master.tier.close();
    elect(&replica, 2);
    replica.send("T", 0, "", "next");
    replica.evict();
    assert_eq!(replica.read("T", 0, &store::All).pop(), Some((50, "next".to_owned())));
}

#[test]
fn only_confirmed_messages_are_uploaded_and_deleted() {
    let _clock = own_clock();
    let master = Rig::new(0);
    (0..3).for_each(|_| _ = master.roll());
    *master.role.lock() = Some(Mastership::elected(1, FILE_BYTES + 100));
    let master = master.serve();
    wait_for("the first file", || master.store.retention_hold() == Some(("tiered storage", FILE_BYTES)));
    master.age_files();
    wait_for("its deletion", || master.store.log_range().start > 0);
    assert_eq!(master.store.log_range().start, FILE_BYTES);
}

#[test]
fn a_paused_master_commits_nothing_after_its_successor() {
    let _clock = own_clock();
    // After many commits, the number of the old master's next one is free again.
    for commits in [1, 40] {
        let old = Rig::new(0);
        elect(&old, 1);
        let old = old.serve();
        old.send("T", 0, "", "both");
        old.await_upload();
        let new = old.replica().serve();
        new.copy_from(&old);
        old.bucket.set_fault(Fault::Hang);
        old.send("T", 0, "", "only the old master");
        old.roll();
        elect(&new, 2);
        for _ in 0..commits {
            new.send("T", 0, "", "new");
            new.await_upload();
        }
        old.bucket.set_fault(Fault::None);
        wait_for("the old master's stop", || old.tier.status().problem.is_some());
        assert!(old.store.retention_hold().unwrap().1 < FILE_BYTES);
        new.evict();
        assert_eq!(new.bodies("T"), [vec!["both"], vec!["new"; commits]].concat());
    }
}

#[test]
fn of_two_masters_with_one_name_only_one_deletes_files() {
    let _clock = own_clock();
    for seed in 0..by_level(3, 20) {
        let first = Rig::new(seed);
        let second = first.replica();
        second.store.set_copied(false).unwrap();
        *second.role.lock() = Some(Mastership::fixed());
        let rigs = [first, second];
        for (number, rig) in rigs.iter().enumerate() {
            rig.bucket.set_fault(Fault::Flaky(0.1));
            rig.send("T", 0, "", &number.to_string());
        }
        let rigs = rigs.map(Rig::serve);
        rigs.iter().for_each(|rig| _ = rig.roll());
        wait_for("a winner", || rigs.iter().any(|rig| rig.tier.status().lag_bytes == 0));
        let winner = rigs.iter().position(|rig| rig.tier.status().lag_bytes == 0).unwrap();
        rigs.iter().for_each(|rig| rig.bucket.set_fault(Fault::None));
        rigs[1 - winner].await_problem("its own brokerClusterName");
        rigs[winner].evict();
        assert_eq!(rigs[winner].bodies("T"), [winner.to_string()]);
        assert_eq!(rigs[1 - winner].store.retention_hold(), Some(("tiered storage", 0)));
    }
}
