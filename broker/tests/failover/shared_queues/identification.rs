//! The broker learns from request 307 which members share. That must not block a client with only one callback thread.

use remoting::{Command, Language, RequestCode, ResponseCode};
use serde_json::{Value, json};
use test_cluster::requests::{self, without};
use test_cluster::responses::number;
use test_cluster::{Cluster, TestClient};
use test_support::eventually;

use super::member::{FIRST, GROUP, Member, RETRY_TOPIC, TOPIC, concurrent};
use super::{ORDINARY, SHARED, alter, bodies, send, start};

/// Returns a member whose heartbeat has these fields.
async fn join(cluster: &Cluster, id: &str, fields: &[(&str, &str)]) -> TestClient {
    let mut body: Value = serde_json::from_slice(&requests::heartbeat(id, GROUP, &[TOPIC]).body).unwrap();
    for (name, value) in fields {
        body["consumerDataSet"][0][name] = (*value).into();
    }
    let client = TestClient::new(cluster.addr(0));
    client.ok(requests::with_json(RequestCode::HEART_BEAT, &body)).await;
    client
}

async fn question(client: &TestClient) -> Command {
    client.next_request_of(RequestCode::GET_CONSUMER_RUNNING_INFO).await
}

async fn report(client: &TestClient, question: &Command) {
    let body = json!({"properties": concurrent()}).to_string();
    client.respond(question, Command { code: 0, ..question.clone() }.body(body)).await;
}

/// Checks the requests that have arrived by now.
async fn assert_not_asked(client: &TestClient) {
    client.max_offset(TOPIC, 0).await;
    while let Some(request) = client.next(std::time::Duration::ZERO).await {
        assert_ne!(RequestCode(request.code), RequestCode::GET_CONSUMER_RUNNING_INFO);
    }
}

fn pull() -> Command {
    requests::pull(GROUP, TOPIC, 0, 0, "*")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_asked_once_at_its_first_heartbeat_and_may_respond_late() {
    let cluster = start(Cluster::builder()).await;
    let _other = join(&cluster, "other", &[]).await;
    let member = join(&cluster, "slow", &[]).await;
    let question = question(&member).await;
    let pulls = [member.write(pull()).await, member.write(pull()).await];
    for opaque in pulls {
        assert_eq!(member.response(opaque).await.code, ResponseCode::PULL_RETRY_IMMEDIATELY.0);
    }
    member.heartbeat("slow", GROUP, &[TOPIC]).await;
    assert_eq!(member.members(GROUP).await.unwrap(), ["other", "slow"]);
    report(&member, &question).await;
    assert_eq!(member.members(GROUP).await.unwrap(), ["slow"]);
    assert_not_asked(&member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_error_does_not_make_a_member_an_ordinary_one() {
    let cluster = start(Cluster::builder()).await;
    send(&cluster.client(0), 0..1).await;
    let member = join(&cluster, "slow", &[]).await;
    let first = question(&member).await;
    assert_eq!(member.call(pull()).await.code, ResponseCode::PULL_RETRY_IMMEDIATELY.0);
    // A proxy responds in this way when its own timeout has passed.
    member.respond(&first, Command { code: ResponseCode::SYSTEM_ERROR.0, ..first.clone() }).await;
    for _ in 0..2 {
        assert_eq!(member.call(pull()).await.code, ResponseCode::PULL_RETRY_IMMEDIATELY.0);
    }
    report(&member, &question(&member).await).await;
    eventually(async || member.call(pull()).await.code == ResponseCode::SUCCESS.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_heartbeat_excludes_sharing_is_not_asked() {
    let cluster = start(Cluster::builder()).await;
    send(&cluster.client(0), 0..1).await;
    for field in [("consumeType", "CONSUME_ACTIVELY"), ("messageModel", "BROADCASTING")] {
        let member = join(&cluster, field.1, &[field]).await;
        member.ok(pull()).await;
        assert_not_asked(&member).await;
    }
}

/// Returns the offset that the broker names, or `None` if the client chooses.
async fn start_of(client: &TestClient, language: Language, topic: &str, queue_id: i32) -> Option<i64> {
    let query = without(requests::query_offset(GROUP, topic, queue_id), "setZeroIfNotFound");
    let response = client.call(Command { language, ..query }).await;
    (response.code != ResponseCode::QUERY_NOT_FOUND.0).then(|| number(&response, "offset"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_gets_the_offsets_that_it_would_choose() {
    let cluster = start(Cluster::builder().key("accessMessageInMemoryMaxRatio", 0)).await;
    send(&cluster.client(0), 0..3).await;
    let cases = [
        ("CONSUME_FROM_FIRST_OFFSET", Some(0)),
        ("CONSUME_FROM_LAST_OFFSET", Some(3)),
        ("CONSUME_FROM_TIMESTAMP", None),
    ];
    for (from_where, expected) in cases {
        let member = join(&cluster, from_where, &[("consumeFromWhere", from_where)]).await;
        assert_eq!(start_of(&member, Language::JAVA, TOPIC, 0).await, expected, "{from_where}");
        assert_eq!(start_of(&member, Language::JAVA, TOPIC, 1).await, Some(0), "{from_where} in an empty queue");
        assert_eq!(start_of(&member, Language::JAVA, RETRY_TOPIC, 0).await, Some(0), "{from_where}");
    }
    let member = join(&cluster, "member", &[]).await;
    assert_eq!(start_of(&member, Language::GO, TOPIC, 1).await, None);
    alter(&cluster.client(0), ORDINARY).await;
    assert_eq!(start_of(&member, Language::JAVA, TOPIC, 1).await, None);
}

/// Checks that a member gets an empty response, from which Java's client takes its offset, and no request.
async fn assert_postponed(member: &TestClient) {
    let response = member.call(pull()).await;
    assert_eq!(ResponseCode(response.code), ResponseCode::PULL_RETRY_IMMEDIATELY);
    assert_eq!(number(&response, "nextBeginOffset"), 0);
    assert_not_asked(member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_just_chosen_a_start_is_not_asked_when_the_attribute_is_set() {
    let cluster = start(Cluster::builder()).await;
    alter(&cluster.client(0), ORDINARY).await;
    let member = join(&cluster, "new", &[]).await;
    assert_eq!(start_of(&member, Language::JAVA, TOPIC, 1).await, None);
    alter(&cluster.client(0), SHARED).await;
    assert_postponed(&member).await;
    // It continues with its ordinary queues meanwhile.
    send(&cluster.client(0), 0..1).await;
    eventually(async || member.call(pull()).await.code == ResponseCode::SUCCESS.0).await;
    assert_not_asked(&member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_an_offset_is_not_asked_after_a_restart() {
    let cluster = start(Cluster::builder()).await;
    let member = TestClient::new(cluster.addr(0));
    let response = member.call(requests::set(pull(), "commitOffset", -1)).await;
    assert_eq!(ResponseCode(response.code), ResponseCode::PULL_RETRY_IMMEDIATELY);
    member.heartbeat("small", GROUP, &[TOPIC]).await;
    assert_eq!(member.call(requests::commit_offset(GROUP, TOPIC, 0, 1)).await.code, ResponseCode::SYSTEM_BUSY.0);
    assert_postponed(&member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_a_question_has_blocked_is_not_asked_on_its_next_connection() {
    let cluster = start(Cluster::builder()).await;
    let member = join(&cluster, "blocked", &[]).await;
    question(&member).await;
    // The broker waits for the report before it responds.
    assert_eq!(member.call(pull()).await.code, ResponseCode::PULL_RETRY_IMMEDIATELY.0);
    assert_eq!(member.call(pull()).await.code, ResponseCode::PULL_RETRY_IMMEDIATELY.0);
    member.close();
    assert_postponed(&join(&cluster, "blocked", &[]).await).await;
    assert_postponed(&TestClient::new(cluster.addr(0))).await;
    question(&join(&cluster, "new", &[]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_without_a_body_is_no_verdict() {
    let cluster = start(Cluster::builder()).await;
    let _other = join(&cluster, "other", &[]).await;
    let member = join(&cluster, "young", &[]).await;
    let first = question(&member).await;
    member.respond(&first, Command { code: 0, ..first.clone() }).await;
    let _responder = tokio::spawn(
        member.respond_to_all(RequestCode::GET_CONSUMER_RUNNING_INFO, json!({"properties": concurrent()}).to_string()),
    );
    eventually(async || member.members(GROUP).await.is_ok_and(|ids| ids == ["young"])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subclass_of_version_4_shares_before_its_first_heartbeat() {
    let cluster = start(Cluster::builder()).await;
    send(&cluster.client(0), 0..8).await;
    let mut other = super::join(&cluster, "other").await;
    assert_eq!(other.pull(FIRST).await, bodies(0..4));
    let report = json!({"PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "PROP_CONSUMEORDERLY": "false"});
    let mut subclass = Member::new("subclass", TestClient::new(cluster.addr(0)), report);
    eventually(async || !subclass.pull(FIRST).await.is_empty()).await;
    assert_eq!(subclass.cached(FIRST), bodies(4..8));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_keeps_the_messages_of_an_ordinary_pull_before_the_first_heartbeat() {
    let cluster = start(Cluster::builder()).await;
    let master = cluster.client(0);
    alter(&master, ORDINARY).await;
    send(&master, 0..4).await;
    let mut hanging = Member::new("hanging", TestClient::new(cluster.addr(0)), concurrent());
    eventually(async || {
        hanging.caches.entry(FIRST).or_default().commit = -1;
        hanging.pull(FIRST).await == bodies(0..4)
    })
    .await;
    alter(&master, SHARED).await;
    // The member's rebalance makes the broker ask for its kind, although the group has no registered member.
    assert!(hanging.client.members(GROUP).await.is_err());
    send(&master, 4..8).await;
    eventually(async || hanging.pull(FIRST).await == bodies(0..8)).await;
    drop(hanging);
    let mut successor = super::join(&cluster, "successor").await;
    assert_eq!(super::consume_rest(&master, &mut successor, FIRST).await, bodies(0..8));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_keeps_the_messages_that_it_has_pulled_before_a_restart() {
    let mut cluster = start(Cluster::builder()).await;
    alter(&cluster.client(0), ORDINARY).await;
    send(&cluster.client(0), 0..6).await;
    // The member has chosen its start by a timestamp.
    let mut hanging = Member::new("hanging", TestClient::new(cluster.addr(0)), concurrent());
    let cache = hanging.caches.entry(FIRST).or_default();
    cache.next = 2;
    cache.commit = -1;
    eventually(async || hanging.pull(FIRST).await == bodies(2..6)).await;
    hanging.heartbeat().await.unwrap();
    let progress = cluster.mqadmin().ok("consumerProgress -g G -t T").await.stdout;
    assert!(progress.contains("Consume Diff Total: 4"), "{progress}");
    alter(&cluster.client(0), SHARED).await;
    cluster.broker(0).restart().await;
    let master = cluster.client(0);
    hanging.reconnect(TestClient::new(cluster.addr(0)));
    send(&master, 6..8).await;
    eventually(async || hanging.pull(FIRST).await == bodies(2..8)).await;
    drop(hanging);
    let mut successor = super::join(&cluster, "successor").await;
    assert_eq!(super::consume_rest(&master, &mut successor, FIRST).await, bodies(2..8));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_vip_connection_belongs_to_the_member_that_pulls() {
    let cluster = start(Cluster::builder()).await;
    send(&cluster.client(0), 0..4).await;
    let mut vip_address = cluster.addr(0);
    vip_address.set_port(vip_address.port() - 2);
    let mut clients = Vec::new();
    for (id, started_at) in [("a", "1"), ("b", "2")] {
        let mut report = concurrent();
        report["PROP_CONSUMER_START_TIMESTAMP"] = started_at.into();
        let main = Member::new(id, TestClient::new(cluster.addr(0)), report.clone()).start().await;
        clients.push((id, main, Member::new(id, TestClient::new(vip_address), report)));
    }
    for (id, _, side) in &mut clients {
        assert_eq!(side.members().await, [*id]);
    }
    let (_, main, side) = &mut clients[0];
    assert_eq!(main.pull(FIRST).await, bodies(0..4));
    side.call(requests::commit_offset(GROUP, TOPIC, 0, 4)).await.unwrap();
    assert_eq!(cluster.client(0).offset(GROUP, TOPIC, 0).await, Some(4));
}
