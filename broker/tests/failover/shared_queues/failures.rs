//! Messages in which a listener hangs or dies. The shortest timeout is one minute, so most of these tests are slow.

use std::time::{Duration, Instant};

use remoting::ResponseCode;
use test_cluster::requests::{create_group, send_back};
use test_cluster::{Cluster, TestClient};
use test_support::{eventually, eventually_within};

use super::member::{FIRST, GROUP, Member, RETRIES, RETRY_TOPIC, TOPIC, concurrent};
use super::{alter, bodies, consume_rest, consume_until, join, send, start, two_members_with_messages};

const DEAD_LETTERS: &str = "%DLQ%G";
/// The group's timeout has certainly passed after this time.
const PAST_TIMEOUT: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

async fn start_with_retries(retries: u32) -> (Cluster, TestClient) {
    let cluster = start(Cluster::builder()).await;
    let master = cluster.client(0);
    master.ok(create_group(GROUP, &format!(r#","consumeTimeoutMinute":1,"retryMaxTimes":{retries}"#))).await;
    (cluster, master)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_kills_its_members_becomes_the_only_dead_letter() {
    let (cluster, master) = start_with_retries(0).await;
    send(&master, 0..4).await;
    let (mut consumed, mut deaths) = (Vec::new(), 0);
    let mut member = join(&cluster, "first").await;
    eventually_within(Duration::from_secs(120), async || {
        if member.pull(FIRST).await.iter().any(|body| body == "m001") {
            deaths += 1;
            member = join(&cluster, &format!("successor-{deaths}")).await;
        }
        member.consume_all(FIRST);
        consumed.append(&mut member.consumed);
        master.offset(GROUP, TOPIC, 0).await == Some(4)
    })
    .await;
    assert_eq!(master.bodies(DEAD_LETTERS, 0).await, ["m001"]);
    assert_eq!((consumed, deaths), (["m000", "m002", "m003"].map(String::from).to_vec(), 6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_message_cannot_kill_a_member_while_that_would_count_against_its_suspect() {
    let (cluster, master) = start_with_retries(0).await;
    send(&master, 0..1).await;
    for crash in 0..3 {
        let mut dying = join(&cluster, &format!("dying-{crash}")).await;
        eventually(async || !dying.pull(FIRST).await.is_empty()).await;
    }
    let (mut a, second) = (join(&cluster, "a").await, (TOPIC, 1));
    master.send(TOPIC, 1, "", "new").await;
    let pull = a.next_pull(second).await.unwrap();
    eventually(async || !a.pull(FIRST).await.is_empty()).await;
    assert_eq!(a.call(pull).await.unwrap().code, ResponseCode::PULL_NOT_FOUND.0);
    a.consume_all(FIRST);
    a.commit(FIRST).await.unwrap();
    assert_eq!(a.pull(second).await, ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspect_behind_a_blocked_commit_does_not_fail_with_the_next_suspect() {
    let (cluster, master) = start_with_retries(0).await;
    let second = (TOPIC, 1);
    send(&master, 0..2).await;
    master.send(TOPIC, 1, "", "fatal").await;
    // The sixth crash would make `m001` a dead letter.
    for crash in 1..=6 {
        let mut dying = join(&cluster, &format!("dying-{crash}")).await;
        // A message that is sent back is no suspect, but it blocks the commit.
        eventually(async || !dying.pull(FIRST).await.is_empty()).await;
        dying.call(send_back(GROUP, dying.caches[&FIRST].messages[&0].phys_offset)).await.unwrap();
        eventually(async || dying.pull(FIRST).await == ["m000", "m001"]).await;
        if matches!(crash, 1 | 2 | 6) {
            eventually(async || dying.pull(second).await == ["fatal"]).await;
        }
    }
    let mut survivor = join(&cluster, "survivor").await;
    eventually(async || {
        survivor.pull(FIRST).await;
        survivor.consume_all(FIRST);
        master.offset(GROUP, TOPIC, 0).await == Some(2)
    })
    .await;
    assert_eq!(survivor.consumed, ["m000", "m001"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspect_that_is_sent_back_does_not_delay_the_next_one() {
    let (cluster, master) = start_with_retries(16).await;
    let second = (TOPIC, 1);
    send(&master, 0..1).await;
    master.send(TOPIC, 1, "", "other").await;
    // Two crashes make a suspect. After the third one, a member keeps that suspect alone for a minute.
    for (crash, queues) in [&[FIRST, second][..], &[FIRST, second], &[FIRST]].into_iter().enumerate() {
        let mut dying = join(&cluster, &format!("dying-{crash}")).await;
        for &queue in queues {
            eventually(async || !dying.pull(queue).await.is_empty()).await;
        }
    }
    let mut a = join(&cluster, "a").await;
    eventually(async || !a.pull(FIRST).await.is_empty()).await;
    assert_eq!(a.pull(second).await, [""; 0]);
    a.call(send_back(GROUP, a.caches[&FIRST].messages[&0].phys_offset)).await.unwrap();
    assert_eq!(a.pull(second).await, ["other"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_message_that_always_hangs_becomes_a_dead_letter_and_its_neighbours_do_not() {
    let (cluster, master) = start_with_retries(1).await;
    send(&master, 0..4).await;
    let mut a = join(&cluster, "a").await;
    eventually_within(Duration::from_secs(240), async || {
        // Other messages show that the listener has begun the hanging one.
        master.send(TOPIC, 1, "", "other").await;
        for queue in [FIRST, (TOPIC, 1), RETRIES] {
            while let Some(index) = a.pull(queue).await.iter().position(|body| body != "m000") {
                a.consume(queue, index);
            }
        }
        a.heartbeat().await.unwrap();
        tokio::time::sleep(POLL_INTERVAL).await;
        master.max_offset(DEAD_LETTERS, 0).await > 0
    })
    .await;
    let dead_letters = master.messages(DEAD_LETTERS, 0).await;
    assert_eq!(Vec::from_iter(dead_letters.iter().map(|it| (&*it.body, it.reconsume_times))), [("m000", 2)]);
    assert_eq!(master.bodies(RETRY_TOPIC, 0).await, ["m000"]);
}

/// Keeps a member alive until the group's timeout has passed. It must then still have its first queue's messages.
async fn assert_no_timeout(master: &TestClient, member: &mut Member, mut work: impl FnMut(&mut Member)) {
    let (started_at, held) = (Instant::now(), member.pull(FIRST).await);
    while started_at.elapsed() < PAST_TIMEOUT {
        member.heartbeat().await.unwrap();
        assert_eq!(member.pull(FIRST).await, held);
        work(member);
        member.commit((TOPIC, 1)).await.unwrap();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    member.consume_all(FIRST);
    member.commit(FIRST).await.unwrap();
    assert_eq!(master.offset(GROUP, TOPIC, 0).await, Some(4));
    assert_eq!((master.max_offset(RETRY_TOPIC, 0).await, master.max_offset(DEAD_LETTERS, 0).await), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_message_that_waits_behind_earlier_ones_does_not_time_out() {
    let (cluster, master) = start_with_retries(0).await;
    send(&master, 0..4).await;
    for _ in 0..4 {
        master.send(TOPIC, 1, "", "earlier").await;
    }
    let mut member = join(&cluster, "one-thread").await;
    member.pull((TOPIC, 1)).await;
    let mut job_started_at = Instant::now();
    assert_no_timeout(&master, &mut member, |member| {
        if job_started_at.elapsed() > PAST_TIMEOUT / 4 {
            member.consume((TOPIC, 1), 0);
            job_started_at = Instant::now();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_longer_timeout_of_a_client_applies() {
    let (cluster, master) = start_with_retries(0).await;
    send(&master, 0..4).await;
    let mut report = concurrent();
    report["consumeTimeout"] = "60".into();
    let mut member = Member::new("patient", TestClient::new(cluster.addr(0)), report).start().await;
    assert_no_timeout(&master, &mut member, |_| {}).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_messages_of_a_silent_member_return_without_an_attempt() {
    let (cluster, _silent, mut b) = two_members_with_messages().await;
    b.consume_all(FIRST);
    eventually_within(Duration::from_secs(110), async || {
        b.heartbeat().await.unwrap();
        tokio::time::sleep(POLL_INTERVAL).await;
        !b.pull(FIRST).await.is_empty()
    })
    .await;
    assert!(b.caches[&FIRST].messages.values().all(|message| message.reconsume_times == 0));
    assert_eq!(consume_until(&mut b, &[FIRST], &bodies(0..4)).await, bodies(0..4));
    assert_eq!(cluster.client(0).max_offset(RETRY_TOPIC, 0).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_hangs_in_an_idle_queue_gets_the_messages_of_a_dead_one() {
    let (_cluster, dead, mut hanging) = two_members_with_messages().await;
    drop(dead);
    eventually(async || hanging.pull(FIRST).await == bodies(0..4)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_member_gets_messages_behind_a_hanging_one_after_it_has_finished_others() {
    let cluster = start(Cluster::builder()).await;
    let master = cluster.client(0);
    alter(&master, r#""+consume.inflight":"4""#).await;
    send(&master, 0..12).await;
    let mut a = join(&cluster, "a").await;
    assert_eq!(a.pull(FIRST).await, bodies(0..4));
    for _ in 0..2 {
        a.consume(FIRST, 1);
    }
    a.update_report();
    eventually(async || a.pull(FIRST).await.len() > 2).await;
    // Two messages replace the finished ones, and four more come because those were finished recently.
    let expected = [bodies(0..1), bodies(3..10)].concat();
    assert_eq!(a.pull(FIRST).await, expected);
    a.update_report();
    assert_eq!(a.pull(FIRST).await, expected);
    a.consume_all(FIRST);
    assert_eq!(consume_rest(&master, &mut a, FIRST).await, bodies(10..12));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn doctor_names_a_hanging_member_right_after_its_timeout() {
    let (cluster, master) = start_with_retries(16).await;
    send(&master, 0..4).await;
    let mut a = join(&cluster, "a").await;
    eventually_within(2 * PAST_TIMEOUT, async || {
        a.heartbeat().await.unwrap();
        tokio::time::sleep(POLL_INTERVAL).await;
        a.try_pull(FIRST).await.unwrap() == ResponseCode::PULL_OFFSET_MOVED
    })
    .await;
    eventually(async || !a.pull(FIRST).await.is_empty()).await;
    let report = cluster.mqadmin().run("doctor --quick --max-lag 50s").await.stdout;
    assert!(report.contains("the member a holds"), "{report}");
}
