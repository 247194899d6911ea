//! The image under Testcontainers for Java, with the recipe that is common for Apache's image.

use compat_tests::harness::java::{ClassPath, Java};
use compat_tests::harness::process::Process;
use compat_tests::harness::{Mqadmin, Scratch, maven, until};
use test_support::maven::artifacts;

use crate::container::Image;
use crate::engine::{docker, with_engine_after};
use crate::traffic::round_trip;

fn program() -> ClassPath {
    let library = artifacts("java-testcontainers", "org.testcontainers", &["testcontainers"], "1.21.3");
    maven::program("containers/MappedPorts", "java-container-programs", &library, &library)
}

#[test]
#[ignore = "cargo xtask packages"]
fn clients_use_the_mapped_ports() {
    with_engine_after(program, || {
        let (image, scratch) = (Image::built(), Scratch::new());
        // The user's own settings could name another engine. The reaper, the checks and the search for the host's
        // address would each pull an image.
        let java = Java::long(&program(), "MappedPorts", &[format!("-Duser.home={}", scratch.path().display())])
            .env("TESTCONTAINERS_RYUK_DISABLED", "true")
            .env("TESTCONTAINERS_CHECKS_DISABLE", "true")
            .env("TESTCONTAINERS_HOST_OVERRIDE", "localhost")
            .arguments([&image.name]);
        let (mut process, _input) = Process::start_java_with_input("Testcontainers", java, &scratch.join("output"));
        process.wait_for_output(" are ready");
        let log = process.log();
        let words: Vec<_> = log.lines().find_map(|line| line.strip_suffix(" are ready")).unwrap().split(' ').collect();
        let [id, namesrv, broker] = words[..] else { panic!("{log}") };

        let listed = || Mqadmin::new(namesrv).run("clusterList").stdout;
        until("the mapped address", || listed().contains(broker));
        round_trip(namesrv, broker);
        assert!(!listed().contains(":10911"));
        // Testcontainers waits for a port with any of these commands.
        let port_checks = "cat /proc/net/tcp* | awk '{print $2}' | grep -i ':0*2a9f'
            nc -z -w 1 localhost 9876
            /bin/bash -c '</dev/tcp/localhost/10911'";
        docker(&["exec", id, "sh", "-ec", port_checks]);
        docker(&["stop", "--time=300", id]);
        assert_eq!(docker(&["wait", id]), "0");
    });
}
