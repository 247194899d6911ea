//! What unmodified Java clients see of a rolling restart, an election and a crash.

mod deployment;
mod tier;

use std::time::Duration;

use compat_tests::harness::load::{GROUPS, GRPC_GROUP, GRPC_TOPIC, Load, Observed, Settings, TOPIC};
use compat_tests::harness::{ClientVersion, ServerKind};

use deployment::Deployment;

/// The clients' default timeout of three seconds is too short for a busy machine.
const LONG_SEND_TIMEOUT: Settings = Settings {
    send_interval: Duration::from_millis(100),
    route_interval: None,
    connect_timeout: None,
    send_timeout: Some(Duration::from_secs(30)),
    user: None,
    version: None,
};

/// Causes a fault under load, and returns what each client has seen. Java's brokers have no gRPC clients.
fn observe(
    deployment: &mut Deployment,
    settings: Settings,
    fault: impl Fn(&mut Deployment),
) -> Vec<(&'static str, Observed)> {
    deployment.create_topic(TOPIC, &GROUPS);
    deployment.create_topic(GRPC_TOPIC, &[GRPC_GROUP]);
    let endpoint =
        (deployment.kind != ServerKind::Java && settings.version.is_none()).then(|| deployment.endpoint.clone());
    let load = Load::start(&deployment.namesrv(), endpoint.as_deref(), settings);
    fault(deployment);
    load.await_sends();
    load.finish()
}

#[test]
fn a_rolling_restart_fails_no_send_and_loses_and_repeats_no_message() {
    let observed =
        observe(&mut Deployment::start(ServerKind::FerroMq, 1), LONG_SEND_TIMEOUT, Deployment::restart_in_turn);
    println!("{observed:#?}");
    for (client, seen) in &observed {
        assert_eq!((seen.failed, seen.lost, seen.duplicates), (0, 0, 0), "{client}");
    }
}

#[test]
fn with_two_replica_groups_a_crash_fails_no_send_and_loses_no_message() {
    let observed = observe(&mut Deployment::start(ServerKind::FerroMq, 2), LONG_SEND_TIMEOUT, Deployment::kill_machine);
    println!("{observed:#?}");
    for (client, seen) in &observed {
        assert_eq!((seen.failed, seen.lost), (0, 0), "{client}");
    }
}

#[test]
#[ignore = "slow"]
fn behind_haproxy_a_crash_fails_no_send_and_loses_no_message() {
    let observed = observe(&mut Deployment::behind_haproxy(), LONG_SEND_TIMEOUT, |deployment| {
        deployment.elect_another();
        deployment.kill_machine();
    });
    println!("{observed:#?}");
    for (client, seen) in &observed {
        assert_eq!((seen.failed, seen.lost), (0, 0), "{client}");
    }
}

#[test]
#[ignore = "slow"]
fn an_upgrade_from_the_last_release_fails_no_send_and_loses_no_message() {
    let observed = observe(&mut Deployment::start(ServerKind::Release, 1), LONG_SEND_TIMEOUT, Deployment::upgrade);
    println!("{observed:#?}");
    for (client, seen) in &observed {
        assert_eq!((seen.failed, seen.lost), (0, 0), "{client}");
    }
}

/// Prints the rows of the table in docs/performance.md. `COMPAT_SERVER=java` measures Java's servers.
mod pauses {
    use super::*;

    fn measure(name: &str, groups: usize, route_interval: Option<Duration>, fault: fn(&mut Deployment)) {
        measure_in(
            name,
            Deployment::start(ServerKind::chosen(), groups),
            Settings { route_interval, ..Settings::default() },
            fault,
        );
    }

    fn measure_in(name: &str, mut deployment: Deployment, settings: Settings, fault: fn(&mut Deployment)) {
        let settings = Settings { send_interval: Duration::from_millis(20), ..settings };
        let observed = observe(&mut deployment, settings, |deployment| {
            // The delay of a message counts only if it was sent after the warm-up.
            std::thread::sleep(Duration::from_secs(2));
            fault(deployment);
            // The clients refresh their routes once more.
            std::thread::sleep(Duration::from_secs(35));
        });
        let cells = observed.iter().map(|(client, seen)| {
            let counts = [(seen.failed, "failed"), (seen.lost, "lost"), (seen.duplicates, "twice")];
            let counts = counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!(", {count} {what}"));
            format!("{client} {:.1} s{}", seen.pause.as_secs_f64(), counts.collect::<String>())
        });
        println!("| {name} | {:?} | {} |", ServerKind::chosen(), cells.collect::<Vec<_>>().join(" | "));
    }

    #[test]
    #[ignore = "a measurement"]
    fn rolling_restart() {
        measure("rolling restart", 1, None, Deployment::restart_in_turn);
    }

    #[test]
    #[ignore = "a measurement"]
    fn election() {
        measure("electMaster", 1, None, |deployment| deployment.elect_another());
    }

    #[test]
    #[ignore = "a measurement"]
    fn crash() {
        measure("kill -9", 1, None, Deployment::kill_machine);
    }

    #[test]
    #[ignore = "a measurement"]
    fn haproxy_crash() {
        measure_in(
            "kill -9 behind HAProxy",
            Deployment::behind_haproxy(),
            Settings::default(),
            Deployment::kill_machine,
        );
    }

    #[test]
    #[ignore = "a measurement"]
    fn haproxy_crash_with_old_clients() {
        let settings = Settings { version: Some(ClientVersion::V4_9_8), ..Settings::default() };
        measure_in("kill -9 behind HAProxy, 4.9.8", Deployment::behind_haproxy(), settings, Deployment::kill_machine);
    }

    #[test]
    #[ignore = "a measurement"]
    fn haproxy_hang() {
        measure_in(
            "SIGSTOP behind HAProxy",
            Deployment::behind_haproxy(),
            Settings::default(),
            Deployment::freeze_master,
        );
    }

    #[test]
    #[ignore = "a measurement"]
    fn crash_with_two_groups() {
        measure("kill -9, two replica groups", 2, None, Deployment::kill_machine);
    }

    #[test]
    #[ignore = "a measurement"]
    fn crash_with_frequent_route_refresh() {
        measure("kill -9, pollNameServerInterval=1000", 1, Some(Duration::from_secs(1)), Deployment::kill_machine);
    }
}
