//! A team whose user has one prefix can do all of its own work, and none of another team's.

use std::collections::BTreeSet;

use remoting::{RequestCode, ResponseCode};
use test_cluster::requests::{create_topic, request, send_back};
use test_cluster::{Cluster, Half, Mqadmin};
use test_support::eventually;

use crate::{assert_has, topic_config};

const SHOP: (&str, &str) = ("shop", "shop-secret");
const DATA: (&str, &str) = ("data", "data-secret");
const HR: (&str, &str) = ("hr", "hr-secret");
const TEAMS: [(&str, &str); 3] = [SHOP, DATA, HR];

/// These commands act on the topics and groups of the team `@`, in this order. Each has its exit code.
const OWN_WORK: &[(i32, &str)] = &[
    (0, "updateTopic -c C1 -t @-new -r 2 -w 2 -a +message.type=NORMAL"),
    (0, "alterTopic -c C1 -t @-new -r 4 -w 4 -a +retention.hours=48"),
    (0, "updateTopicList -c C1 -f @-topics.json"),
    (0, "updateTopicPerm -c C1 -t @-new -p 4"),
    (0, "topicStatus -t @-orders"),
    (0, "updateStaticTopic -c C1 -t @-static -qn 2"),
    (0, "remappingStaticTopic -b bk1 -t @-static"),
    (0, "updateSubGroup -c C1 -g @-second"),
    (0, "alterSubGroup -c C1 -g @-billing -r 5"),
    (0, "updateSubGroupList -c C1 -f @-groups.json"),
    (0, "setConsumeMode -c C1 -t @-orders -g @-second -m POP"),
    (0, "getConsumerConfig -g @-billing"),
    (3, "diff -c C1 -f @.yaml"),
    (0, "apply -c C1 -f @.yaml"),
    (0, "diff -c C1 -f @.yaml"),
    (0, "sendMessage -t @-orders -p body -k key"),
    (0, "checkMsgSendRT -t @-orders -a 2"),
    (0, "tail -t @-orders"),
    (0, "locate -t @-orders key"),
    (0, "pending -t @-orders"),
    (0, "cancelScheduled -t @-orders later"),
    (1, "recheckTransaction -t @-orders unknown"),
    (0, "queryMsgById -t @-orders -i 0A0B"),
    (0, "queryMsgByUniqueKey -t @-orders -i 0A0B"),
    (0, "queryMsgByOffset -t @-orders -b bk1 -i 0 -o 0"),
    (0, "queryMsgByKey -t @-orders -k key"),
    (1, "queryMsgTraceById -t @-orders -i unknown"),
    (0, "printMsg -t @-orders"),
    (0, "printMsgByQueue -t @-orders -a bk1 -i 0"),
    (0, "consumeMessage -t @-orders"),
    (0, "queryCq -t @-orders -q 0 -i 0 -b BROKER"),
    (0, "consumerProgress -g @-billing"),
    (0, "consumerConnection -g @-billing"),
    (0, "skip -g @-billing -t @-orders -b bk1 -q 0 -o 0"),
    (0, "redrive -g @-billing --mode pull"),
    (0, "resetOffsetByTime -g @-billing -t @-orders -s 0"),
    (0, "cloneGroupOffset -s @-billing -d @-second -t @-orders"),
    (0, "skipAccumulatedMessage -g @-billing -t @-orders"),
    (0, "updateColdDataFlowCtrGroupConfig -c C1 -g @-billing -v 1000"),
    (0, "removeColdDataFlowCtrGroupConfig -c C1 -g @-billing"),
    (0, "getParentTopicInfo -p @-chat"),
    (0, "getLiteTopicInfo -p @-chat -l room"),
    (0, "getLiteGroupInfo -p @-chat -g @-talk"),
    (0, "getLiteClientInfo -p @-chat -g @-talk -c client"),
    (0, "triggerLiteDispatch -p @-chat -g @-talk"),
    (0, "purge -t @-orders --force"),
    (0, "deleteSubGroup -c C1 -g @-second -r true"),
    (0, "deleteTopic -c C1 -t @-new"),
];

/// These commands read or change the whole cluster.
const OPERATORS_WORK: &[&str] = &[
    "compare --save saved.json",
    "producerConnection -g P -t shop-orders",
    "producer -b BROKER",
    "brokerStatus -c C1",
    "brokerConsumeStats -b BROKER",
    "getBrokerConfig -c C1",
    "updateBrokerConfig -c C1 -k maxMessageSize -v 999999",
    "drain -b bk1",
    "cleanExpiredCQ -c C1",
    "cleanUnusedTopic -c C1",
    "deleteExpiredCommitLog -c C1",
    "setCommitLogReadAheadMode -c C1 -m 0",
    "switchTimerEngine -c C1 -e F",
    "getColdDataFlowCtrInfo -c C1",
    "haStatus -c C1",
    "getBrokerEpoch -c C1",
    "resetMasterFlushOffset -b BROKER -o 0",
    "listUser -c C1",
    "getUser -c C1 -u hr",
    "createUser -c C1 -u new -p secret",
    "updateUser -c C1 -u hr -p stolen --keep-old 1h",
    "deleteUser -c C1 -u hr",
    "copyUser -f BROKER -t BROKER",
    "listAcl -c C1",
    "getAcl -c C1 -s User:hr",
    "createAcl -c C1 -s User:shop -r Topic:* -a All -d Allow",
    "updateAcl -c C1 -s User:shop -r Topic:* -a All -d Allow",
    "deleteAcl -c C1 -s User:hr",
    "copyAcl -f BROKER -t BROKER",
    "getAclConfig -c C1",
    "updateAclConfig -c C1 -a account -s password",
    "deleteAclConfig -c C1 -a account",
    "updateGlobalWhiteAddr -c C1 -g 192.0.2.1",
    "clusterAclConfigVersion -c C1",
    "getAccessConfigSubCommand -c C1",
    "deleteAccessConfig -c C1 -a account",
    "getBrokerLiteInfo -c C1",
    "export -c C1 -f all.yaml",
    "apply -c C1 -f shop.yaml --prune",
    "exportMetadata -c C1 -f .",
    "exportConfigs -c C1 -f .",
    "exportMetrics -c C1 -f .",
    "exportPopRecord -c C1",
    "bench --duration 200ms --rate 10",
    "sendMsgStatus -b bk1 -c 1",
];

/// These commands show a team what it may read, and succeed.
const OVERVIEWS: &[&str] = &[
    "doctor --quick -g shop-billing --fail-on critical",
    "top --count 1",
    "redrive --list",
    "topicList",
    "topicClusterList -t shop-orders",
    "topicRoute -t shop-orders",
    "allocateMQ -t shop-orders -i 192.0.2.1",
    "produce -t shop-orders",
];

/// No user decides about these commands: they ask name servers, controllers or containers, read local files, run until they
/// are stopped, need a real client, or print one row for each broker or topic, whatever it responds.
const OTHERS: &str = "\
addBroker addWritePerm checkRocksdbCqWriteProgress cleanBrokerMetadata clusterList clusterRT completion consumerStatus \
deleteKvConfig dumpCompactionLog electMaster exportMetadataInRocksDB getControllerConfig getControllerMetaData \
getNamesrvConfig getSyncStateSet promote removeBroker rocksDBConfigToJson startMonitoring statsAll updateControllerConfig \
updateKvConfig updateNamesrvConfig updateOrderConf wipeWritePerm";

fn team_file(team: &str, password: &str) -> String {
    format!(
        "users:
  {team}: {{password: {password}}}
acls:
  User:{team}:
    Topic:{team}-*: {{actions: [All], decision: Allow}}
    Group:{team}-*: {{actions: [All], decision: Allow}}
    Topic:%DLQ%{team}-*: {{actions: [All], decision: Allow}}
    Group:TOOLS_CONSUMER: {{actions: [Sub], decision: Allow}}
topics:
  {team}-orders: {{readQueueNums: 1, writeQueueNums: 1}}
  {team}-chat: {{attributes: {{message.type: LITE}}}}
groups:
  {team}-billing: {{}}
  {team}-talk: {{attributes: {{lite.bind.topic: {team}-chat}}}}
"
    )
}

/// Each team has a topic with messages, and a group with a dead letter.
async fn start() -> (Cluster, Mqadmin) {
    let builder =
        Cluster::builder().masters(2).authentication().key("enableLmq", true).key("enableMultiDispatch", true);
    let cluster = builder.start().await;
    let mqadmin = cluster.mqadmin();
    std::fs::create_dir(mqadmin.file("teams")).unwrap();
    for (team, password) in TEAMS {
        let write = |name: String, text: &str| std::fs::write(mqadmin.file(&name), text.replace('@', team)).unwrap();
        write(format!("teams/{team}.yaml"), &team_file(team, password));
        write(
            format!("{team}.yaml"),
            "topics: {@-filed: {}}\ngroups: {@-filed: {}}\nmodes: {@-filed: {@-filed: {mode: POP}}}",
        );
        write(
            format!("{team}-topics.json"),
            r#"[{"topicName":"@-listed","readQueueNums":1,"writeQueueNums":1,"perm":6}]"#,
        );
        write(format!("{team}-groups.json"), r#"[{"groupName":"@-listed"}]"#);
    }
    mqadmin.ok("apply -c C1 -f teams").await;
    for (team, _) in TEAMS {
        let (topic, group) = (format!("{team}-orders"), format!("{team}-billing"));
        let client = cluster.client(0);
        client.commit_offset(&group, &topic, 0, 0).await;
        client.send(&topic, 0, "KEYS=key;UNIQ_KEY=0A0B", "first").await;
        client.send(&topic, 0, "KEYS=later;UNIQ_KEY=0C0D;TIMER_DELAY_SEC=3600", "scheduled").await;
        let poison = Half::of_response(&client.send(&topic, 0, "UNIQ_KEY=0E0F", "poison").await);
        client.ok(test_cluster::requests::set(send_back(&group, poison.log_offset), "delayLevel", -1)).await;
        eventually(async || cluster.name_server_client().route(&format!("%DLQ%{group}")).await.is_some()).await;
    }
    (cluster, mqadmin)
}

fn is_denied(output: &test_cluster::Output) -> bool {
    [&output.stdout, &output.stderr].iter().any(|text| text.contains("no permission"))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_team_does_all_of_its_own_work_and_none_of_anothers() {
    let (cluster, mqadmin) = start().await;
    let mut failures = Vec::new();
    for (index, owner) in TEAMS.into_iter().enumerate() {
        let stranger = TEAMS[(index + 1) % TEAMS.len()];
        let member = cluster.client(0).as_user(owner.0, owner.1);
        member.heartbeat("client", &format!("{}-billing", owner.0), &[&format!("{}-orders", owner.0)]).await;
        for (code, line) in OWN_WORK {
            let line = line.replace('@', owner.0).replace("BROKER", &cluster.addr(0).to_string());
            let output = mqadmin.as_user(stranger).run(&line).await;
            if output.code == 0 || !is_denied(&output) {
                failures.push(format!("{}: {line}: {output:?}", stranger.0));
            }
            let output = mqadmin.as_user(owner).run(&line).await;
            if output.code != *code || is_denied(&output) {
                failures.push(format!("{}: {line}: {output:?}", owner.0));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_sees_only_its_own_groups_and_cannot_operate_the_cluster() {
    let (cluster, mqadmin) = start().await;
    let shop = mqadmin.as_user(SHOP);
    let mut failures = Vec::new();
    for line in OPERATORS_WORK {
        let output = shop.run(&line.replace("BROKER", &cluster.addr(0).to_string())).await;
        if output.code == 0 || !is_denied(&output) {
            failures.push(format!("{line}: {output:?}"));
        }
    }
    for line in OVERVIEWS {
        let output = shop.run(line).await;
        if output.code != 0 {
            failures.push(format!("{line}: {output:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let listed = shop.ok("redrive --list").await.stdout;
    assert!(listed.contains("shop-billing") && listed.lines().count() == 2, "{listed}");
    shop.exits(1, "redrive --list -g hr-billing").await;

    let lines = OWN_WORK.iter().map(|(_, line)| line).chain(OPERATORS_WORK).chain(OVERVIEWS);
    let tested = BTreeSet::from_iter(lines.filter_map(|line| line.split(' ').next()).chain(OTHERS.split(' ')));
    let reference = include_str!("../../../../docs/mqadmin-reference.md");
    assert_eq!(tested, reference.lines().filter_map(|line| line.strip_prefix("### ")).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_replays_its_group_in_a_topic_that_it_may_only_read() {
    let (cluster, mqadmin) = start().await;
    let data = mqadmin.as_user(DATA);
    let reset = "resetOffsetByTime -g data-billing -t shop-orders -s 0";
    cluster.client(0).commit_offset("data-billing", "shop-orders", 0, 2).await;
    data.exits(1, reset).await;
    mqadmin.ok("createAcl -c C1 -s User:data -r Topic:shop-orders -a Sub -d Allow").await;
    data.ok(reset).await;
    assert_eq!(cluster.client(0).offset("data-billing", "shop-orders", 0).await, Some(0));
    data.ok("skip -g data-billing -t shop-orders -b bk1 -q 0 -o 0").await;
    data.ok("skipAccumulatedMessage -g data-billing -t shop-orders").await;
    data.exits(1, "resetOffsetByTime -g shop-billing -t shop-orders -s 0").await;
    data.exits(1, "cancelScheduled -t shop-orders later").await;

    // Java's permission is still enough, also for an operator who must not read the messages.
    mqadmin.ok("createAcl -c C1 -s User:hr -r Topic:shop-* -a Update -d Allow").await;
    mqadmin.ok("createAcl -c C1 -s User:hr -r Topic:shop-orders -a Sub -d Deny").await;
    mqadmin.as_user(HR).ok("resetOffsetByTime -g hr-billing -t shop-orders -s 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_operator_changes_or_removes_a_limit() {
    let (cluster, mqadmin) = start().await;
    let shop = mqadmin.as_user(SHOP);
    mqadmin.ok("alterTopic -c C1 -t shop-orders -a +quota.bytes=1000000").await;
    shop.ok("alterTopic -c C1 -t shop-orders -r 2 -a +produce.rate=100").await;
    shop.ok("updateTopic -c C1 -t shop-orders -r 2 -w 2 -a +quota.bytes=1000000").await;
    std::fs::write(mqadmin.file("unlimited.yaml"), "topics: {shop-orders: {attributes: {}}}").unwrap();
    let list = r#"[{"topicName":"shop-orders","readQueueNums":2,"writeQueueNums":2,"perm":6,"attributes":{"-quota.bytes":""}}]"#;
    std::fs::write(mqadmin.file("unlimited.json"), list).unwrap();
    for line in [
        "alterTopic -c C1 -t shop-orders -a=-quota.bytes",
        "alterTopic -c C1 -t shop-orders -a +produce.rate=101",
        "updateTopic -c C1 -t shop-orders -a +quota.bytes=2000000",
        "updateTopicList -c C1 -f unlimited.json",
        "apply -c C1 -f unlimited.yaml",
    ] {
        assert_has(&shop.exits(1, line).await.stderr, &["needs Update on the cluster"]);
    }
    for broker in cluster.all() {
        let attributes = topic_config(&cluster, broker, "shop-orders").await["attributes"].take();
        assert_eq!(attributes, serde_json::json!({"produce.rate": "100", "quota.bytes": "1000000"}));
    }
    mqadmin.ok("apply -c C1 -f unlimited.yaml").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_a_team_spreads_starts_its_groups_at_the_beginning() {
    let (cluster, mqadmin) = start().await;
    let shop = mqadmin.as_user(SHOP);
    cluster.create_topic(create_topic("shop-small", 1), [0]).await;
    for group in ["shop-billing", "data-billing"] {
        cluster.client(0).commit_offset(group, "shop-small", 0, 0).await;
    }
    std::fs::write(mqadmin.file("wide.yaml"), "topics: {shop-small: {readQueueNums: 1, writeQueueNums: 1}}").unwrap();
    // The other team's group would miss the first messages of the new queue.
    assert_has(&shop.exits(1, "apply -c C1 -f wide.yaml").await.stderr, &["Group:data-billing"]);
    mqadmin.ok("deleteSubGroup -c C1 -g data-billing -r true --force").await;
    shop.ok("apply -c C1 -f wide.yaml").await;
    assert_eq!(cluster.client(1).offset("shop-billing", "shop-small", 0).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_shows_and_deletes_only_what_the_user_may() {
    let (cluster, _) = start().await;
    let shop = cluster.client(0).as_user(SHOP.0, SHOP.1);
    let names = |body: &'static str| request(RequestCode::GET_NAMED_METADATA, &[]).body(body);
    let own = shop.ok(names(r#"{"topics":["shop-orders"],"groups":["shop-billing","shop-unknown"]}"#)).await;
    let own = String::from_utf8_lossy(&own.body);
    assert!(
        own.contains("shop-billing") && !["hr-", "data-", "shop-unknown"].iter().any(|it| own.contains(it)),
        "{own}"
    );
    let delete_route = |topic| request(RequestCode::DELETE_TOPIC_ROUTE, &[("topic", topic)]);
    for denied in [names(r#"{"groups":["hr-billing"]}"#), names("{"), delete_route("hr-orders")] {
        assert_eq!(shop.call(denied).await.code, ResponseCode::NO_PERMISSION.0);
    }
    assert_has(&shop.call(delete_route("shop-orders")).await.remark.unwrap(), &["still has the topic"]);
    assert!(cluster.name_server_client().route("shop-orders").await.is_some());
}
