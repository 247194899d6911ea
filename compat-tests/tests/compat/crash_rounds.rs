//! Runs thirty rounds of `rmq-crash`, half with each flush mode: the broker is killed under load, and every
//! acknowledged message must exist afterwards. Further rounds hit a replica group in network namespaces.

use std::process::Command;

use compat_tests::harness::binaries::supports_injection;
use compat_tests::harness::java_servers;

fn rounds(flush: &str) {
    run(&format!("--rounds 15 --longest 150 --producers 3 --flush {flush}"));
}

fn run(arguments: &str) {
    let output =
        Command::new(env!("CARGO_BIN_EXE_rmq-crash")).args(arguments.split(' ')).output().expect("rmq-crash runs");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    println!("{text}");
    let lacks_namespaces = arguments.starts_with("failover") && text.starts_with("skipped ");
    let is_complete = text.contains(" lost=0 duplicates=0 ") || lacks_namespaces;
    assert!(output.status.success() && is_complete, "rmq-crash {arguments} found faults");
}

#[test]
fn asynchronous_flush() {
    rounds("ASYNC_FLUSH");
}

#[test]
fn synchronous_flush() {
    rounds("SYNC_FLUSH");
}

#[test]
fn a_secured_group_replaces_an_isolated_master_and_one_whose_disk_hangs() {
    // Only a test build can make its disk hang, and `cargo xtask packages` runs this test with the packaged program.
    let faults =
        if supports_injection() { "CutFromMachines,HungDisk --rounds 2" } else { "CutFromMachines --rounds 1" };
    run(&format!("failover --production --fault {faults} --hit master --rate 100 --longest 100 --seed 1"));
}

#[test]
#[ignore = "slow"]
fn two_secured_groups_survive_the_other_faults_of_a_half_alive_host() {
    let faults = "--fault FreezeBroker,CutOff,Mute,CutLink,HungDisk,WrongClock --rounds 6 --longest 100 --seed 1";
    run(&format!("failover --production --second-group --rate 100 {faults}"));
}

#[test]
#[ignore = "slow"]
fn java_clients_leave_a_half_alive_host_of_two_secured_groups() {
    // The test checks recovery times, so no Java server of another test may take its CPU time.
    let _permits = java_servers(usize::MAX);
    // The network namespaces of the test reach no Maven repository.
    compat_tests::harness::maven::grpc_client();
    let faults = "--fault CutFromMachines,SlowDisk,Deaf --hit master --rounds 3 --longest 100 --seed 1";
    run(&format!("failover --production --second-group --java mqproxy --rate 100 {faults}"));
}
