//! Commands of RocketMQ's quick start and of compose files, unchanged.

use super::{LOGS, NAMESRV, PROXY_STARTED, STARTED, await_sh, container, start_namesrv, with_image, write};
use crate::container::{ROCKETMQ, volume};
use crate::engine::{ADDRESS, docker};
use crate::traffic::Traffic;

#[test]
#[ignore = "cargo xtask packages"]
fn the_quick_start_carries_messages() {
    with_image(|image, scratch| {
        let mut namesrv = start_namesrv(image);
        let file = "/home/rocketmq/rocketmq-5.3.2/conf/broker.conf";
        let mut broker = container(image, &format!("sh mqbroker --enable-proxy -c {file}"))
            .mount(&write(scratch, "broker.conf", "brokerIP1=127.0.0.1\n"), file)
            .start_until(PROXY_STARTED);
        let log = broker.exec(&["bash", "-c", "tail -n 10 /home/rocketmq/logs/rocketmqlogs/proxy.log"]).stdout;
        assert!(log.contains("127.0.0.1:10911] boot success") && log.contains(PROXY_STARTED), "{log}");
        let mut traffic = Traffic::new(NAMESRV, "localhost:8081", "DefaultCluster");
        traffic.send();
        traffic.receive();
        assert_eq!((broker.stop(), namesrv.stop()), (0, 0));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_separate_proxy_carries_messages_though_it_starts_first() {
    with_image(|image, scratch| {
        let file = "/opt/rocketmq-5.3.2/conf/rmq-proxy.json";
        let json = write(scratch, "proxy.json", r#"{"grpcServerPort": 8091, "remotingListenPort": 8090}"#);
        let proxies =
            [container(image, "sh mqproxy"), container(image, &format!("sh mqproxy -pc {file}")).mount(&json, file)];
        let proxies = proxies.map(|proxy| proxy.start_until(PROXY_STARTED));
        let _broker = container(image, "sh mqbroker").start_until(STARTED);
        let _namesrv = start_namesrv(image);
        let mut traffic = Traffic::new(NAMESRV, "localhost:8091", "DefaultCluster");
        traffic.send();
        traffic.receive();
        for mut proxy in proxies {
            assert!(proxy.sh("cat ~/logs/rocketmqlogs/proxy.log").contains(PROXY_STARTED));
            assert_eq!(proxy.stop(), 0);
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_tools_are_where_recipes_call_them() {
    with_image(|image, _| {
        let mut namesrv = start_namesrv(image);
        let mut broker = container(image, "sh mqbroker -c ../conf/broker.conf").start_until("The broker[broker-a, ");
        assert_eq!(
            broker.sh("id -u; id -g; id -un; pwd"),
            format!("3000\n3000\nrocketmq\n{}", broker.sh("echo $ROCKETMQ_HOME/bin"))
        );
        for mqadmin in ["sh mqadmin", "./mqadmin", "cd / && mqadmin", "/home/rocketmq/rocketmq-4.9.7/bin/mqadmin"] {
            await_sh(&broker, &format!("{mqadmin} clusterList"), &format!("{ADDRESS}:10911"));
        }
        let tools = broker.exec(&["sh", "tools.sh", "org.apache.rocketmq.example.quickstart.Producer"]);
        assert!(tools.code == Some(1) && tools.stderr.contains("no Java"), "{tools:?}");
        let advice = tools.stderr.lines().filter(|line| line.starts_with("  mqadmin"));
        let printed: Vec<_> = advice.map(|line| broker.sh(&line.replace("NAMESRV", NAMESRV))).collect();
        assert!(printed.last().unwrap().contains("hello"), "{printed:?}");

        assert_eq!(broker.exec(&["sh", "mqshutdown", "namesrv"]).stdout, "No mqnamesrv running.\n");
        for (server, name) in [(&mut broker, "broker"), (&mut namesrv, "namesrv")] {
            // The end of the container may kill the script.
            server.exec(&["sh", "mqshutdown", name]);
            assert_eq!(server.wait(), 0);
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_entry_point_starts_a_role_or_any_command() {
    with_image(|image, scratch| {
        let peers = "controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-127.0.0.1:9878\ncontrollerDLegerSelfId=n0\n";
        let file = write(scratch, "controller.conf", peers);
        for (role, flags, log, line) in [
            ("nameserver", "", "namesrv", "The Name Server boot success"),
            ("broker", "-c ../conf/broker.conf", "broker", "The broker[broker-a, "),
            ("controller", "-c /etc/controller.conf", "controller", "The Controller Server boot success"),
        ] {
            for spec in [
                container(image, &format!("{role} {flags}")),
                container(image, flags).env("NODE_ROLE", role),
                container(image, &format!("dummy {flags}")).env("NODE_ROLE", role).entrypoint("./docker-entrypoint.sh"),
            ] {
                let mut server = spec.mount(&file, "/etc/controller.conf").start_until(STARTED);
                // Wait strategies count the lines.
                for text in [server.output(), server.sh(&format!("cat ~/logs/rocketmqlogs/{log}.log"))] {
                    assert_eq!(text.matches(line).count(), 1, "{text}");
                }
                assert_eq!(server.stop(), 0);
            }
        }
        assert_eq!(image.container(&["printf", "%s|", "a b", "*"]).run(), (0, "a b|*|\n".to_owned()));
        assert_eq!(container(image, "no-such-command").run().0, 127);

        for (flags, address) in [("", ADDRESS), ("--advertise 127.0.0.1", "127.0.0.1")] {
            let mut all_in_one = container(image, flags).start_until(&format!("{address}:10911"));
            all_in_one.sh("mqadmin updateTopic -b localhost:10911 -t orders && ls ~/store/abort");
            assert_eq!(all_in_one.stop(), 0);
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn an_empty_volume_gets_the_log_files() {
    with_image(|image, scratch| {
        let with_home = "-Xms256m -Xmx256m -Duser.home=/opt -XX:+UseG1GC";
        for (name, target, uid, options) in
            [("usual", LOGS, ROCKETMQ, ""), ("root", "/root/logs", 0, ""), ("moved", "/opt/logs", 0, with_home)]
        {
            let logs = volume(scratch.join(name), uid);
            for (server, log) in [("sh mqnamesrv", "namesrv.log"), ("sh mqbroker", "broker.log")] {
                let spec = container(image, server).user(uid, uid).mount(&logs, target).env("JAVA_OPT_EXT", options);
                assert_eq!(spec.start_until(STARTED).stop(), 0);
                assert!(std::fs::read_to_string(logs.join("rocketmqlogs").join(log)).unwrap().contains(STARTED));
            }
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_mounted_file_and_jvm_options_configure_the_broker() {
    with_image(|image, scratch| {
        let file = write(scratch, "conf/broker.conf", "brokerName=mounted\n");
        let start = container(image, "sh mqbroker -c ../conf/broker.conf autoCreateTopicEnable=true")
            .env("HEAP_OPTS", "-Xms8g -Xmx8g")
            .env("JAVA_OPT_EXT", "-server -Xmn128m -Drocketmq.namesrv.addr=127.0.0.2:9876")
            .env("TZ", "Asia/Shanghai");
        for spec in [
            start.clone().mount_read_only(&file, "/home/rocketmq/rocketmq-4.9.4/conf/broker.conf"),
            start.clone().mount_read_only(&file, "/home/rocketmq/rocketmq-5.5.1/conf/broker.conf"),
            start.mount(&scratch.join("conf"), "/home/rocketmq/rocketmq-5.3.2/conf"),
        ] {
            let mut broker = spec.start_until("The broker[mounted, ");
            assert!(broker.output().contains("name server is 127.0.0.2:9876"));
            assert_eq!(broker.sh("date +%z; grep -c TZ= ~/logs/rocketmqlogs/broker.log || true"), "+0800\n0\n");
            assert_eq!(broker.stop(), 0);
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn a_broker_that_starts_before_the_name_server_registers() {
    with_image(|image, _| {
        docker(&["network", "create", "mq"]);
        let broker = container(image, "sh mqbroker -n namesrv:9876").network("mq").start_until(STARTED);
        await_sh(&broker, "grep WARN ~/logs/rocketmqlogs/broker.log", "namesrv:9876");
        // The engine's DNS knows a container only while it runs.
        let namesrv = container(image, "sh mqnamesrv").network("mq").option("--network-alias=namesrv").start();
        await_sh(&namesrv, "sh mqadmin topicRoute -t TBW102", &format!("{}:10911", broker.sh("hostname -i").trim()));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn scripts_find_the_tools_of_a_base_system() {
    with_image(|image, _| {
        let script = "nohup sh mqnamesrv >/tmp/log 2>&1 &\nsh mqbroker";
        let mut both = image.container(&["sh", "-c", script]).env("NAMESRV_ADDR", NAMESRV).start_until(STARTED);
        await_sh(&both, "sh mqadmin clusterList", &format!("{ADDRESS}:10911"));
        both.sh("pgrep mqnamesrv && ps -ef && stdbuf -oL timeout 9 flock /tmp/lock date -d tomorrow && su --version");
        assert_eq!(both.sh("find /usr -perm /6000 -type f"), "");
        both.stop();
        let as_rocketmq = image.container(&["su", "-s", "/bin/bash", "rocketmq", "-c", "id -u"]);
        assert_eq!(as_rocketmq.user(0, 0).run(), (0, "3000\n".to_owned()));
    });
}
