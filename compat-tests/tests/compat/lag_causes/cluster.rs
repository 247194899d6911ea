//! Snapshots and GET_DIAGNOSTICS with failing brokers, restricted users and pops, without a JVM.

use std::time::Duration;

use admin::diagnosis::{Cause, Thresholds, diagnose, diagnose_group};
use admin::history::History;
use admin::snapshot::{Count, Mode, Scope};
use admin::{Admin, Credentials, Settings};
use compat_tests::harness::servers::ADMIN;
use compat_tests::harness::{Broker, BrokerOptions, Mqadmin, Namesrv, ServerKind, Servers, until};
use grpc::proto;
use remoting::RequestCode;
use serde_json::{Value, json};
use test_cluster::requests::request;
use test_cluster::sdk::{receive_request, resource};

fn options(name: &str) -> BrokerOptions {
    BrokerOptions::new(name).kind(ServerKind::FerroMq)
}

fn doctor(mqadmin: &Mqadmin, options: &str) -> (i32, Value) {
    // The disk of the test's machine may be nearly full.
    let finished = mqadmin.run(&format!("doctor --json --quick --max-disk 100 {options}"));
    (finished.code.unwrap(), serde_json::from_str(&finished.stdout).unwrap_or_else(|_| panic!("{finished:?}")))
}

fn lags(report: &Value) -> Value {
    report["groups"].as_array().unwrap().iter().map(|group| json!([group["name"], group["lag"]])).collect()
}

#[tokio::test]
async fn what_a_user_may_not_see_or_a_broker_does_not_report_is_unknown() {
    let namesrv = Namesrv::start();
    let protected =
        |name| options(name).protected().settings(&[("noSuchKey", "1"), ("sendMessageThreadPoolNums", "99")]);
    let [a, mut b] = ["a", "b"].map(|name| Broker::start(&protected(name), &[&namesrv]));
    let mqadmin = Mqadmin::new(&namesrv.address()).user(ADMIN.0, ADMIN.1);
    let admin = Admin::new(Settings::new(&namesrv.address())).with_credentials(Credentials::new(ADMIN.0, ADMIN.1));
    for line in [
        "updateTopic -t orders -r 1 -w 1",
        "updateTopic -t salaries -r 1 -w 1",
        "updateSubGroup -g billing",
        "updateSubGroup -g payroll",
        "createUser -u app -p app-password -t Normal",
        "createAcl -s User:app -r Topic:orders,Group:billing -a Get -d Allow",
    ] {
        mqadmin.text(&format!("{line} -c DefaultCluster"));
    }
    until("both routes", || mqadmin.run("topicRoute -t orders").stdout.matches("readQueueNums").count() == 2);
    mqadmin.text("sendMessage -t orders -p one -b b -i 0");
    for broker in [&a, &b] {
        let fields = [("consumerGroup", "billing"), ("topic", "orders"), ("queueId", "0"), ("commitOffset", "0")];
        admin.call(&broker.address(), request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields)).await.unwrap();
    }
    let check = |mqadmin, options: &str| {
        let (code, report) = doctor(mqadmin, &format!("--max-lag 1h {options}"));
        (code, report["groups"].is_array().then(|| lags(&report)))
    };
    assert_eq!(check(&mqadmin, ""), (0, Some(json!([["billing", 1], ["payroll", 0]]))));
    assert_eq!(check(&mqadmin, "-g nobody"), (1, None));

    let app = mqadmin.user("app", "app-password");
    let own = Some(json!([["billing", 1]]));
    assert_eq!([check(&app, "-g billing"), check(&app, "-t orders")], [(0, own.clone()), (0, own.clone())]);
    assert_eq!(check(&app, ""), (1, own), "the disks are unknown");
    let (unauthenticated, nothing) = (mqadmin.user("app", "wrong"), (1, Some(json!([]))));
    assert_eq!([check(&app, "-g payroll"), check(&unauthenticated, "")], [nothing.clone(), nothing]);
    let restricted = admin.with_credentials(Credentials::new("app", "app-password"));
    let snapshot = restricted.snapshot(&Scope::Cluster, None).await;
    assert_eq!(snapshot.topics.iter().map(|topic| &topic.name).collect::<Vec<_>>(), ["%RETRY%billing", "orders"]);
    assert!(snapshot.restricted && snapshot.brokers.iter().all(|broker| broker.runtime.is_none()));
    assert!(restricted.rejections(&a.address()).await.unwrap_err().is_denied());
    assert!(restricted.config_report(&a.address()).await.unwrap_err().is_denied());
    let denials = admin.rejections(&a.address()).await.unwrap().unwrap().denials;
    assert_eq!((&*denials[0].user, &*denials[0].request), ("app", "GET_DIAGNOSTICS"));

    mqadmin.text(&format!("updateBrokerConfig -b {} -k cleanResourceInterval -v 7000", a.address()));
    let keys = admin.config_report(&a.address()).await.unwrap().unwrap();
    let key = |name| keys.iter().find(|key| key.name == name).map(|it| (&*it.value, it.running.as_deref(), it.ignored));
    assert_eq!(key("cleanResourceInterval"), Some(("7000", Some("10000"), false)));
    assert_eq!(key("initAuthenticationUser"), Some(("******", None, false)));
    assert_eq!(
        [key("noSuchKey"), key("sendMessageThreadPoolNums")],
        [Some(("1", None, true)), Some(("99", None, true))]
    );
    assert_eq!(key("brokerPermission"), None);

    let before = admin.snapshot(&Scope::Cluster, None).await;
    b.pause();
    let (code, report) = doctor(&mqadmin, "--request-timeout 2s");
    assert_eq!((code, &report["findings"][0]["cause"]), (3, &json!("broker-unreachable")), "{report:#}");
    assert!(report["groups"].as_array().unwrap().iter().all(|group| group["lag"].is_null()), "{report:#}");
    b.kill();
    until("the name server forgets the broker", || !namesrv.knows(&b.address()));
    let after = admin.snapshot(&Scope::Cluster, Some(&before)).await;
    assert_eq!(after.group("billing").map(|group| (group.lag, group.lag_time)), Some((Count::Unknown, None)));
    assert_eq!(diagnose(&after, &Thresholds::default())[0].cause, Cause::BrokerUnreachable);
    assert_eq!(doctor(&mqadmin, "--min-brokers 2").1["findings"][0]["cause"], "missing-brokers");

    std::thread::scope(|scope| {
        scope.spawn(|| b.start_again(&[&namesrv]));
        assert_eq!(check(&mqadmin, "--min-brokers 2 --wait 5m").0, 0);
    });
}

#[tokio::test]
async fn an_unacknowledged_grpc_message_blocks_only_an_ordered_queue() {
    let servers = Servers::start(&options("a"));
    let (mqadmin, admin) = (Mqadmin::new(&servers.namesrv()), Admin::new(Settings::new(&servers.namesrv())));
    mqadmin.text("updateTopic -c DefaultCluster -t orders -r 1 -w 1");
    until("the route", || mqadmin.run("topicRoute -t orders").code == Some(0));
    for body in ["one", "two"] {
        mqadmin.text(&format!("sendMessage -t orders -p {body}"));
    }
    let client = grpc_client::Client::connect(servers.broker().parse().unwrap()).await.unwrap().with_id("c1");
    for (group, is_ordered, batch_size) in [("concurrent", false, 2), ("ordered", true, 1)] {
        mqadmin.text(&format!("updateSubGroup -c DefaultCluster -g {group} -o {is_ordered}"));
        let fields = [("consumerGroup", group), ("topic", "orders"), ("queueId", "0"), ("commitOffset", "0")];
        admin.call(&servers.broker(), request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields)).await.unwrap();
        let heartbeat =
            proto::HeartbeatRequest { group: resource(group), client_type: proto::ClientType::SimpleConsumer.into() };
        client.unary::<proto::HeartbeatResponse>("Heartbeat", &heartbeat).await.unwrap();
        let receive = proto::ReceiveMessageRequest { batch_size, ..receive_request("a", group, "orders") };
        let received = client.collect::<proto::ReceiveMessageResponse>("ReceiveMessage", &receive).await.unwrap();
        assert!(received.len() > batch_size as usize, "{received:?}");
    }
    let (mut history, mut snapshot) = (History::new(0), admin.snapshot(&Scope::Cluster, None).await);
    history.record(snapshot.clone());
    snapshot.timestamp += 10_000;
    let snapshot = history.record(snapshot);
    assert!(snapshot.groups.iter().all(|group| group.mode == Mode::Pop && group.members.as_ref().unwrap()[0].grpc));
    let thresholds = Thresholds { max_lag: Duration::from_millis(1), ..Thresholds::default() };
    let states = snapshot.groups.iter().map(|group| {
        let causes: Vec<_> = diagnose_group(group, &thresholds).iter().map(|finding| finding.cause).collect();
        (group.name.as_str(), group.lag, causes)
    });
    let expected = [("concurrent", Count::Exact(2), vec![]), ("ordered", Count::Exact(2), vec![Cause::StuckQueue])];
    assert_eq!(states.collect::<Vec<_>>(), expected);

    let skip = |group: &str| format!("skip -g {group} -t orders -b a -q 0 -o 0");
    assert!(mqadmin.run(&skip("concurrent")).stderr.contains("it pops without order"));
    mqadmin.text(&skip("ordered"));
    let receive = receive_request("a", "ordered", "orders");
    let received = client.collect::<proto::ReceiveMessageResponse>("ReceiveMessage", &receive).await.unwrap();
    let bodies = received.into_iter().filter_map(|response| match response.content {
        Some(proto::receive_message_response::Content::Message(message)) => Some(message.body),
        _ => None,
    });
    assert_eq!(Vec::from_iter(bodies), [&b"two"[..]]);
}

#[test]
fn a_replica_group_is_healthy_until_its_master_dies() {
    let namesrv = Namesrv::start();
    let mut master = Broker::start(&options("a"), &[&namesrv]);
    let _slave = Broker::start(&options("a").settings(&[("brokerId", "1"), ("brokerRole", "SLAVE")]), &[&namesrv]);
    let mqadmin = Mqadmin::new(&namesrv.address());
    let (code, report) = doctor(&mqadmin, "--min-brokers 2 --wait 5m");
    assert_eq!((code, &report["brokers"][0]["replication"]["inSyncSlaveNums"]), (0, &json!(1)), "{report:#}");
    master.kill();
    until("the name server forgets the master", || !namesrv.knows(&master.address()));
    let (code, report) = doctor(&mqadmin, "");
    assert_eq!((code, &report["findings"][0]["cause"]), (3, &json!("no-master")), "{report:#}");
}
