//! Clients and tools that sign their requests, and a store whose users move between Java's broker and ours.

use auth::{Directory, Password, User, UserType};
use compat_tests::harness::servers::ADMIN;
use compat_tests::harness::{
    Admin, Broker, BrokerOptions, ClientVersion, GoScenarios, Mqadmin, Namesrv, Output, Scenarios, Scratch, ServerKind,
    Servers, java_servers,
};
use test_support::Level;

fn protected() -> BrokerOptions {
    BrokerOptions::new("broker-a").protected()
}

/// Runs commands for the broker as the administrator.
fn manage(namesrv: &str, broker: &str, commands: &[&str]) -> Vec<Output> {
    let words = |command: &&str| {
        let mut words: Vec<String> = command.split(' ').map(str::to_owned).collect();
        words.splice(1..1, ["-b".to_owned(), broker.to_owned()]);
        words
    };
    let commands: Vec<Vec<String>> = commands.iter().map(words).collect();
    let commands: Vec<Vec<&str>> = commands.iter().map(|words| words.iter().map(String::as_str).collect()).collect();
    let commands: Vec<&[&str]> = commands.iter().map(Vec::as_slice).collect();
    let outputs = Admin::new(namesrv).user(ADMIN.0, ADMIN.1).run(&commands);
    for output in &outputs {
        assert!(output.stderr.is_empty() && !output.stdout.is_empty(), "{output:?}");
    }
    outputs
}

const CREATE_APP: [&str; 2] = [
    "createUser -u app -p app-secret -t Normal",
    "createAcl -s User:app -r Topic:*,Group:* -a Pub,Sub,Create,Get -d Allow",
];

#[test]
fn signing_clients_work_and_others_do_not() {
    let servers = Servers::start(&protected());
    let (namesrv, broker) = (servers.namesrv(), servers.broker());
    manage(&namesrv, &broker, &CREATE_APP);
    let some =
        "send-sync,send-batch,send-oneway,push-cluster,order-consume,lite-assign,offset-restart,query-key,query-id";
    for version in ClientVersion::newest_and(&[ClientVersion::V4_9_8]) {
        let signed = Scenarios::new(&namesrv).version(version).option("user", "app");
        signed.option("password", "app-secret").run(some);
    }
    if Level::current() == Level::Full {
        let of_go = GoScenarios::new(&servers).option("user", "app").option("password", "app-secret");
        of_go.run("push-cluster");
    }
    let unsigned = Admin::new(&namesrv).run(&[&["listUser", "-b", &broker]]);
    assert!(unsigned[0].stderr.contains("CODE: 16"), "{unsigned:?}");
    servers.stop();
}

/// Java's broker needs Get for offsets, and takes a pop retry topic for another group.
#[test]
fn clients_need_only_pub_and_sub() {
    const SCENARIOS: &str = "pop-retry,retry-later,offset-last,push-broadcast,order-consume,lite-assign,\
                             transaction-commit,send-batch,query-key,query-time,push-own-tags";
    // Version 4 has no prefixes, so the scenarios' unique names need the defaults.
    const ACCOUNTS: &str = "accounts:\n- accessKey: old\n  secretKey: secret\n  defaultTopicPerm: PUB|SUB\n  \
                            defaultGroupPerm: SUB\n  groupPerms: [old=SUB, old_old=DENY]\n";
    let scratch = Scratch::new();
    let home = scratch.join("home");
    std::fs::create_dir_all(home.join("conf")).expect("a directory");
    std::fs::write(home.join("conf/plain_acl.yml"), ACCOUNTS).expect("a file");
    let options = protected()
        .kind(ServerKind::FerroMq)
        .settings(&[("migrateAuthFromV1Enabled", "true"), ("rocketmqHome", &home.display().to_string())]);
    let mut namesrv = Namesrv::start();
    let mut broker = Broker::start(&options, &[&namesrv]);
    let commands = [
        "createUser -u app -p secret -t Normal",
        "createAcl -s User:app -r Topic:app,Group:app,Topic:T-*,Group:G-* -a Pub,Sub -d Allow",
        "updateTopic -t app -r 1 -w 1",
        "updateTopic -t old -r 1 -w 1",
        "updateSubGroup -g app",
        "updateSubGroup -g old",
        "setConsumeMode -t app -g app -m POP -q 0",
        "setConsumeMode -t old -g old -m POP -q 0",
    ];
    manage(&namesrv.address(), &broker.address(), &commands);
    let start = |user| {
        let signed = Scenarios::new(&namesrv.address()).option("user", user).option("password", "secret");
        signed.option("topic", user).option("group", user).start(SCENARIOS)
    };
    for running in ["app", "old"].map(start) {
        running.finish();
    }
    broker.stop();
    // Clients hide many errors, such as a rejected acknowledgement. The audit log has them all.
    let log = broker.log();
    // The harness probes the starting broker without a signature.
    let lines = log.lines().filter(|line| !line.contains("GET_BROKER_RUNTIME_INFO"));
    let rejected: Vec<_> = lines.filter(|line| line.contains("a request was refused")).collect();
    assert!(log.contains(r#""result":"success""#) && rejected.is_empty(), "{rejected:#?}");
    namesrv.stop();
}

#[test]
#[ignore = "slow"]
fn users_move_from_java_to_ferromq_and_back() {
    let _permits = java_servers(1);
    let mut namesrv = Namesrv::start();
    let mut broker = Broker::start(&protected().kind(ServerKind::Java), &[&namesrv]);
    let list = |broker: &Broker| {
        let outputs = manage(&namesrv.address(), &broker.address(), &["listUser", "listAcl"]);
        outputs.into_iter().map(|output| output.stdout).collect::<Vec<_>>()
    };
    manage(&namesrv.address(), &broker.address(), &CREATE_APP);
    let of_java = list(&broker);
    assert!(of_java[0].contains("app") && of_java[1].contains("Topic:*"), "{of_java:?}");
    broker.stop();

    broker.start_again_as(ServerKind::FerroMq, &[&namesrv]);
    assert_eq!(list(&broker), of_java);
    manage(
        &namesrv.address(),
        &broker.address(),
        &[
            "createUser -u bob -p b0b -t Normal",
            "createAcl -s User:bob -r Topic:T* -a Sub -d Deny -i 10.0.0.0/8",
            "updateUser -u app -s disable",
        ],
    );
    let rotation = format!("updateUser -b {} -u bob -p n3w --keep-old 24h", broker.address());
    Mqadmin::new(&namesrv.address()).user(ADMIN.0, ADMIN.1).text(&rotation);
    let of_ferromq = list(&broker);
    assert_ne!(of_ferromq, of_java);
    broker.stop();
    rewrite_files(&broker);

    for kind in [ServerKind::Java, ServerKind::FerroMq] {
        broker.start_again_as(kind, &[&namesrv]);
        assert_eq!(list(&broker), of_ferromq, "{kind:?}");
        broker.stop();
    }
    namesrv.stop();
}

/// Changes users until old records are removed from the files.
fn rewrite_files(broker: &Broker) {
    let files = broker.store().join("config");
    let count = || {
        std::fs::read_dir(files.join("users"))
            .expect("the users")
            .filter(|file| {
                let name = file.as_ref().expect("a file").file_name();
                name.to_string_lossy().ends_with(".sst")
            })
            .count()
    };
    assert!(count() > 0, "Java has left tables");
    let directory = Directory::open(&files).expect("users");
    for round in 0..15 {
        let user = User::new("long", Password::new(format!("{round}").repeat(100_000)), UserType::Normal);
        assert!(directory.add(user, Vec::new()).expect("a change"));
        assert_eq!(directory.delete_user(None, "long").code, 0);
    }
    assert_eq!(count(), 0, "tables with old records");
}
