//! Sends each request of the 4.9 client to RocketMQ 4.9.7 and to FerroMQ, for each kind of ACL 1.0 account.

use std::collections::BTreeSet;

use compat_tests::harness::java_servers;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::json;
use test_cluster::Implementation::{FerroMq, Java};
use test_cluster::requests::{self, create_topic, message, set, with_json};
use test_cluster::{ADMIN, Cluster};
use test_support::block_on;

use super::{MASTER, run_beside};

const PASSWORD: &str = "app-secret";
const ACCOUNTS: &str = "\
- {accessKey: without-rules, secretKey: app-secret, defaultTopicPerm: DENY, defaultGroupPerm: DENY, topicPerms: [other=PUB]}
- {accessKey: producer-only, secretKey: app-secret, defaultTopicPerm: DENY, defaultGroupPerm: DENY, topicPerms: [orders=PUB]}
- accessKey: application
  secretKey: app-secret
  topicPerms: [orders=PUB|SUB]
  groupPerms: [billing=SUB]
- accessKey: retry-topic-allowed
  secretKey: app-secret
  topicPerms: [orders=SUB, '%RETRY%billing=PUB|SUB']
  groupPerms: [billing=DENY]
- accessKey: retry-topic-denied
  secretKey: app-secret
  defaultTopicPerm: SUB
  defaultGroupPerm: SUB
  topicPerms: ['%RETRY%billing=DENY']
  groupPerms: [billing=SUB]
- {accessKey: monitoring, secretKey: app-secret, defaultTopicPerm: SUB, defaultGroupPerm: SUB}
- {accessKey: all-topics-and-groups, secretKey: app-secret, defaultTopicPerm: PUB|SUB, defaultGroupPerm: PUB|SUB}
";
/// These requests need no body, and find what they need among [`FIELDS`].
const PLAIN_CODES: [i32; 40] = [
    12, 14, 15, 21, 26, 28, 29, 30, 31, 32, 33, 35, 38, 43, 45, 52, 54, 201, 202, 203, 204, 208, 222, 223, 300, 303,
    305, 306, 307, 308, 309, 314, 315, 316, 317, 321, 323, 328, 329, 25,
];
const FIELDS: &str = "topic=orders consumerGroup=billing group=billing srcGroup=billing destGroup=billing \
    compareGroup=billing producerGroup=PG queueId=0 key=k maxNum=1 beginTimestamp=0 endTimestamp=1 timestamp=0 \
    commitOffset=0 clientID=c clientId=c isForce=false jstackEnable=false offline=true isOrder=false index=0 count=1 \
    statsName=TOPIC_PUT_NUMS statsKey=orders brokerName=bk1";

/// A message of the topic `orders` begins at `log_offset`.
fn all_requests(log_offset: i64) -> Vec<Command> {
    let with_code = |code: i32, request: Command| Command { code, ..request };
    let plain = |code| {
        let fields = FIELDS.split_whitespace().filter_map(|field| field.split_once('='));
        let request = requests::request(RequestCode(code), &Vec::from_iter(fields));
        request.field("offset", log_offset).field("msgId", format!("7F00000100002A9F{log_offset:016X}"))
    };
    let batch = |topic| requests::batch(topic, 0, "", &[("", "m")]);
    let queue = json!({"topic": "orders", "brokerName": "bk1", "queueId": 0});
    let lock = json!({"consumerGroup": "billing", "clientId": "c", "mqSet": [queue]});
    let subscription = json!({"topic": "orders", "subString": "*", "expressionType": "TAG"});
    let mut all = Vec::from(PLAIN_CODES.map(plain));
    all.extend([
        message("orders", 0, "", "m"),
        with_code(310, set(batch("orders"), "m", false)),
        batch("orders"),
        with_code(324, message("C1_REPLY_TOPIC", 0, "", "m")),
        with_code(325, set(batch("C1_REPLY_TOPIC"), "m", false)),
        requests::pull("billing", "orders", 0, 0, "*"),
        requests::heartbeat("c", "billing", &["orders"]),
        requests::send_back("billing", log_offset).field("originTopic", "orders"),
        requests::end_transaction(0, log_offset, store::record::sys_flag::TRANSACTION_ROLLBACK),
        with_json(RequestCode::LOCK_BATCH_MQ, &lock),
        with_json(RequestCode::UNLOCK_BATCH_MQ, &lock),
        with_json(RequestCode(46), &json!({"clientId": "c", "group": "billing", "subscriptionData": subscription})),
        create_topic("temporary", 1),
        requests::delete_topic("temporary"),
        requests::create_group("temporary", ""),
        requests::delete_group("temporary"),
        // Java reads its files again after a change, and rejects every account meanwhile. So these change nothing.
        requests::request(RequestCode(50), &[]),
        requests::request(RequestCode(51), &[("accessKey", "no-such-account")]),
        requests::request(RequestCode(53), &[]),
    ]);
    all
}

fn account_names() -> impl Iterator<Item = &'static str> {
    ACCOUNTS.split("accessKey: ").skip(1).filter_map(|rest| rest.split([',', '\n']).next()).chain([ADMIN.0])
}

/// Returns the account and the code of each request that the broker rejects for its permissions.
async fn rejections(cluster: &Cluster, log_offset: i64) -> BTreeSet<(&'static str, i32)> {
    let mut rejected = BTreeSet::new();
    for name in account_names() {
        let client = cluster.client(MASTER).as_user(name, if name == ADMIN.0 { ADMIN.1 } else { PASSWORD });
        for request in all_requests(log_offset) {
            let (code, response) = (request.code, client.call(request).await);
            let remark = response.remark.unwrap_or_default();
            assert!(!remark.contains("ignature"), "{name} {code}: {remark}");
            if response.code == ResponseCode::NO_PERMISSION.0 || remark.contains("PlainPermissionManager") {
                rejected.insert((name, code));
            }
        }
    }
    rejected
}

#[test]
#[ignore = "slow"]
fn each_request_that_only_ferromq_rejects_is_named_before_the_switch() {
    let _permits = java_servers(1);
    block_on(async {
        let mut cluster = Cluster::builder().implementation(Java("4.9.7")).plain_acl(ACCOUNTS).start().await;
        cluster.create_topic(create_topic("orders", 1), [0]).await;
        let sent = cluster.client(MASTER).send("orders", 0, "", "first").await;
        let log_offset = i64::from_str_radix(&sent.get("msgId").unwrap()[16..], 16).unwrap();
        let doctor = cluster.mqadmin().run("doctor --migration").await.stdout;
        let check = run_beside(cluster.broker(MASTER), "mqbroker --check -c broker.conf");
        let by_java = rejections(&cluster, log_offset).await;
        cluster.broker(MASTER).restart_as(FerroMq).await;
        let by_ferromq = rejections(&cluster, log_offset).await;

        assert_eq!(&by_java - &by_ferromq, BTreeSet::new(), "only Java rejects these");
        let differences = &by_ferromq - &by_java;
        let lines = account_names().map(|name| {
            let codes = differences.iter().filter(|(account, _)| *account == name).map(|(_, code)| format!(" {code}"));
            format!("{name}:{}\n", codes.collect::<String>())
        });
        let heading = "# The request codes that RocketMQ 4.9.7 accepts from each account, and that FerroMQ rejects.\n";
        assert_eq!(heading.to_owned() + &lines.collect::<String>(), include_str!("plain_acl_differences.txt"));
        for ((name, code), report) in differences.iter().flat_map(|it| [(it, &doctor), (it, &check)]) {
            let is_named = report.lines().any(|line| line.contains(name) && line.contains(&format!("({code})")));
            assert!(is_named, "{name} {code} in {report}");
        }
    });
}
