//! A new container keeps the state of the old one, or the old one has warned of the loss.

use super::{STARTED, STORE, await_sh, container, start_namesrv, with_image, write};

#[test]
#[ignore = "cargo xtask packages"]
fn a_store_keeps_its_broker_name_unless_another_is_configured() {
    with_image(|image, _| {
        for (volume, command) in [("separate", "sh mqbroker"), ("combined", "--published")] {
            let start = |command, hostname, name| {
                let spec = container(image, command).network("bridge").option(format!("--hostname={hostname}"));
                let mut broker = spec.option(format!("--volume={volume}:{STORE}")).start_until("] boot success");
                assert!(broker.output().contains(&format!("The broker[{name}, ")), "{}", broker.output());
                broker.kill();
            };
            start(command, "first", "first");
            start(command, "second", "first");
            start("sh mqbroker -c ../conf/broker.conf", "third", "broker-a");
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn startup_and_doctor_name_a_store_that_is_on_no_volume() {
    with_image(|image, _| {
        let output = container(image, "--published").start_until(STARTED).output();
        assert!(output.contains(&format!("mount a volume or a disk at {STORE} ")), "{output}");
        let _namesrv = start_namesrv(image);
        for (target, is_reported) in [("/opt/store", true), (STORE, false)] {
            let mut broker = container(image, "sh mqbroker").option(format!("--volume={target}")).start_until(STARTED);
            await_sh(&broker, "mqadmin clusterList", ":10911");
            let report = broker.exec(&["mqadmin", "doctor", "--production"]).stdout;
            assert_eq!(report.contains("overlay"), is_reported, "{report}");
            assert_eq!(broker.stop(), 0);
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_unsaved_setting_and_a_small_volume_get_warnings() {
    with_image(|image, scratch| {
        let broker = container(image, "sh mqbroker -c /etc/broker.conf")
            .mount(&write(scratch, "broker.conf", "brokerIP1=127.0.0.1\n"), "/etc/broker.conf")
            .option(format!("--tmpfs={STORE}:size=200m"))
            .start_until(STARTED);
        broker.sh("grep 'WARN.*mappedFileSizeCommitLog' ~/logs/rocketmqlogs/broker.log");
        let printed = broker.sh("mqadmin updateBrokerConfig -b localhost:10911 -k fileReservedTime -v 720 2>&1");
        assert!(printed.contains("not saved"), "{printed}");
    });
}
