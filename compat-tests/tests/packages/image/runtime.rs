//! The image under an engine's conditions: PID 1, volumes, users, a read-only root and a memory limit.

use rustix::process::Signal;

use super::{LOGS, NAMESRV, PROXY_STARTED, STARTED, STORE, await_sh, container, start_namesrv, with_image};
use crate::container::{ROCKETMQ, volume};
use crate::traffic::Traffic;

/// A uid without an account, as OpenShift assigns them.
const ARBITRARY_UID: u32 = 1_000_650_000;

#[test]
#[ignore = "cargo xtask packages"]
fn a_volume_keeps_messages_across_a_restart_and_a_kill() {
    with_image(|image, scratch| {
        let _namesrv = start_namesrv(image);
        let store = volume(scratch.join("store"), ROCKETMQ);
        let spec = container(image, "sh mqbroker --enable-proxy -c ../conf/broker.conf").mount(&store, STORE);
        let mut broker = spec.start_until(PROXY_STARTED);
        let mut traffic = Traffic::new(NAMESRV, "localhost:8081", "DefaultCluster");
        traffic.send();
        assert_eq!(broker.stop(), 0);
        assert!(!store.join("abort").exists());

        let mut broker = spec.start_until(PROXY_STARTED);
        traffic.send();
        broker.kill();
        assert!(store.join("abort").exists());

        let mut broker = spec.start_until(PROXY_STARTED);
        traffic.receive();
        assert_eq!(broker.stop(), 0);
        let (code, report) = container(image, &format!("store-ctl check {STORE}")).mount(&store, STORE).run();
        assert_eq!(code, 0, "{report}");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_stop_is_graceful_however_the_broker_was_started() {
    with_image(|image, scratch| {
        let store = volume(scratch.join("store"), ROCKETMQ);
        let shell = |script| image.container(&["sh", "-c", script]);
        for (spec, signal, code) in [
            (container(image, "sh mqbroker"), Signal::INT, 0),
            (shell("./mqbroker").entrypoint("/usr/bin/env"), Signal::TERM, 0),
            (container(image, "../ferromq/mqbroker").entrypoint("/usr/bin/env"), Signal::TERM, 0),
            // The code is that of the shell, which the signal ends.
            (shell("./mqnamesrv >/dev/null & ./mqbroker; echo ended"), Signal::TERM, 143),
            (shell("sh mqbroker & tail -f /dev/null"), Signal::TERM, 143),
            (shell("setsid ./mqbroker & wait"), Signal::TERM, 143),
        ] {
            let mut broker = spec.mount(&store, STORE).start_until(STARTED);
            broker.signal(signal);
            assert_eq!(broker.wait(), code);
            assert!(!store.join("abort").exists(), "{}", broker.output());
        }
        let script = "./mqbroker >/tmp/out & until grep -qs boot /tmp/out; do sleep 0.1; done; exit 7";
        assert_eq!(shell(script).mount(&store, STORE).run().0, 7);
        assert!(!store.join("abort").exists());
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn pid_1_reaps_orphans_and_has_the_exit_code_of_the_server() {
    with_image(|image, _| {
        // Kubernetes' `command` replaces the entry point.
        for entrypoint in ["./docker-entrypoint.sh", "/usr/bin/env"] {
            let spec = |command| container(image, command).entrypoint(entrypoint);
            let mut namesrv = spec("sh mqnamesrv").start_until(STARTED);
            let orphan = namesrv.sh("setsid sh -c 'sleep 0.2 & echo $!'");
            await_sh(&namesrv, &format!("[ -e /proc/{} ] || echo reaped", orphan.trim()), "reaped");
            namesrv.signal(Signal::QUIT);
            await_sh(&namesrv, "cat ~/logs/rocketmqlogs/namesrv.log", "SIGQUIT");
            // As by the OOM killer.
            namesrv.exec(&["sh", "-c", "kill -9 $(pidof mqnamesrv)"]);
            assert_eq!(namesrv.wait(), 137);

            let (code, output) = spec("sh mqbroker -c missing.conf").run();
            assert!(code == 255 && output.contains("missing.conf"), "{code}: {output}");
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_arbitrary_uid_carries_messages_on_a_read_only_root_within_a_memory_limit() {
    with_image(|image, scratch| {
        let restricted =
            |command| container(image, command).user(ARBITRARY_UID, ARBITRARY_UID).read_only().option("--memory=256m");
        let store = volume(scratch.join("store"), ARBITRARY_UID);
        let servers = [
            restricted("sh mqnamesrv").start_until(STARTED),
            restricted("sh mqbroker").mount(&store, STORE).start_until(STARTED),
            restricted("sh mqproxy").start_until(PROXY_STARTED),
        ];
        let mut traffic = Traffic::new(NAMESRV, "localhost:8081", "DefaultCluster");
        traffic.send();
        traffic.receive();
        assert!(store.join("commitlog").is_dir());
        for mut server in servers.into_iter().rev() {
            assert!(server.output().contains("logging to standard error"));
            server.sh("grep MALLOC_ARENA_MAX=2 /proc/$(pidof mqnamesrv mqbroker mqproxy)/environ");
            assert_eq!(server.stop(), 0);
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_arbitrary_uid_needs_no_volume() {
    with_image(|image, _| {
        let _namesrv = container(image, "sh mqnamesrv").user(ARBITRARY_UID, 0).start_until(STARTED);
        let broker = container(image, "sh mqbroker").user(ARBITRARY_UID, ARBITRARY_UID).start_until(STARTED);
        broker.sh(&format!("grep boot {LOGS}/rocketmqlogs/broker.log && ls {STORE}/abort"));
        broker.sh("mqadmin updateKvConfig -s space -k key -v value");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn root_stores_on_the_volume_at_either_path() {
    with_image(|image, scratch| {
        for (name, target) in [("usual", STORE), ("of-root", "/root/store")] {
            let store = volume(scratch.join(name), 0);
            let _broker = container(image, "sh mqbroker").user(0, 0).mount(&store, target).start_until(STARTED);
            assert!(store.join("abort").exists(), "{target}");
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_volume_that_cannot_be_written_is_named() {
    with_image(|image, scratch| {
        let (of_root, broker) = (volume(scratch.join("of-root"), 0), container(image, "sh mqbroker"));
        for (spec, reason) in [
            (broker.clone().mount(&of_root, STORE), "it belongs to uid 0, and the server runs as uid 3000"),
            (broker.clone().read_only(), "Read-only file system"),
        ] {
            let (code, output) = spec.run();
            assert!(code == 255 && output.contains(STORE) && output.contains(reason), "{code}: {output}");
        }
        let output = broker.mount(&of_root, LOGS).mount(&of_root, "/root/store").start_until(STARTED).output();
        assert!(output.contains("The volume at /root/store is unused"), "{output}");
        assert!(output.contains("uid 3000 cannot write /home/rocketmq/logs/rocketmqlogs/broker.log"), "{output}");
    });
}
