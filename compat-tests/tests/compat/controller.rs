//! Java's brokers under our controllers: one controller in the name server, two alone.

use std::time::Duration;

use compat_tests::harness::{
    Admin, Broker, BrokerOptions, Connection, Controller, Frame, Namesrv, Scratch, ServerKind, java_servers, ports,
    until, until_some,
};

const GROUP: &str = "broker-a";
const TOPIC: &str = "Elected";

/// Java's periods, shorter than the defaults.
const PERIODS: &[(&str, &str)] = &[
    ("syncBrokerMetadataPeriod", "1000"),
    ("checkSyncStateSetPeriod", "1000"),
    ("syncControllerMetadataPeriod", "1000"),
    ("controllerHeartBeatTimeoutMills", "30000"),
];

fn options(controllers: &str) -> BrokerOptions {
    BrokerOptions::new(GROUP).kind(ServerKind::Java).settings(PERIODS).settings(&[
        ("enableControllerMode", "true"),
        ("controllerAddr", controllers),
        // A message is acknowledged when all replicas in sync have it.
        ("allAckInSyncStateSet", "true"),
        ("timerWheelEnable", "false"),
    ])
}

/// Waits until a broker is the master and `count` replicas are in sync.
#[track_caller]
fn wait_for(controllers: &[Controller], master: &Broker, count: usize) {
    until("the master and the replicas in sync", || {
        let group = controllers.iter().find_map(|controller| controller.replicas(GROUP)).unwrap_or_default();
        group.master.is_some_and(|(_, address)| address == master.address()) && group.in_sync.len() == count
    });
}

/// Sends to a broker until it takes a message, as a producer does that tries again.
#[track_caller]
fn send(broker: &Broker, text: &str) {
    until("an acknowledged message", || {
        Connection::ask(&broker.address(), &Frame::message(TOPIC, 0, text), Duration::from_secs(5))
            .is_some_and(|answer| answer.code == 0)
    });
}

/// Waits until the name server shows a broker as the master.
#[track_caller]
fn wait_for_route(namesrv: &Namesrv, master: &Broker) {
    until("the route to the new master", || namesrv.knows_master(&master.address()));
}

#[test]
#[ignore = "slow"]
fn javas_brokers_change_their_roles_as_our_controllers_say() {
    let _permits = java_servers(2);
    let port = ports::broker_port();
    let (peers, mut controllers) = Controller::start_beside(ServerKind::FerroMq, &[port], 2, &[]);
    let all: Vec<String> = controllers.iter().map(Controller::address).collect();
    let home = Scratch::new();
    let mut namesrv = Namesrv::start_with(
        ServerKind::FerroMq,
        "JSON",
        &[
            ("enableControllerInNamesrv", "true"),
            ("controllerDLegerGroup", "controllers"),
            ("controllerDLegerPeers", &peers),
            ("controllerDLegerSelfId", "n0"),
            ("controllerStorePath", &home.path().to_string_lossy()),
        ],
    );
    let options = options(&format!("127.0.0.1:{port};{}", all.join(";")));

    // The first start, and a second broker.
    let mut a = Broker::start(&options, &[&namesrv]);
    wait_for(&controllers, &a, 1);
    send(&a, "0");
    let mut b = Broker::start(&options, &[&namesrv]);
    wait_for(&controllers, &a, 2);
    send(&a, "1");

    // An administrator changes the master.
    let elect: &[&str] = &["electMaster", "-a", &all[0], "-b", "2", "-bn", GROUP, "-c", "DefaultCluster"];
    let sets: &[&str] = &["getSyncStateSet", "-a", &all[0], "-c", "DefaultCluster"];
    let epochs: &[&str] = &["getBrokerEpoch", "-b", GROUP];
    let output = Admin::new(&namesrv.address()).run(&[elect, sets, epochs]);
    assert!(output[0].stdout.contains(&format!("#BrokerMasterAddr\t{}", b.address())), "{output:?}");
    assert!(output[1].stdout.contains("#MasterBrokerId\t2"), "{output:?}");
    assert!(output[2].stdout.contains("EpochEntry{epoch=1, startOffset=0"), "{output:?}");
    wait_for(&controllers, &b, 2);
    wait_for_route(&namesrv, &b);
    send(&b, "2");

    // The leading controller dies, and then the master.
    let leader = until_some("a leader of the controllers", || controllers.iter().find_map(Controller::leader));
    if let Some(leading) = controllers.iter().position(|controller| controller.address() == leader) {
        controllers.remove(leading).kill();
    }
    b.kill();
    wait_for(&controllers, &a, 1);
    wait_for_route(&namesrv, &a);
    send(&a, "3");

    // The old master comes back as a slave.
    b.start_again(&[&namesrv]);
    wait_for(&controllers, &a, 2);
    send(&a, "4");
    until("all five messages in the queue", || a.ends(TOPIC)[0] >= 5);
    // A clean stop of Java's broker can take more than a minute.
    a.kill();
    b.kill();
    controllers.iter_mut().for_each(Controller::stop);
    namesrv.stop();
}
