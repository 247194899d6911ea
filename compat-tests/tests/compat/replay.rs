//! Replays the recorded wire sessions of the Java broker against the real binaries and compares them frame by
//! frame.
//!
//! `replay-ledger.txt` lists the allowed differences, each with a reason. `REPLAY_REPORT=FILE` writes every
//! difference to a file, `REPLAY_AREAS=A,B` replays only those areas.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use compat_tests::harness::{BrokerOptions, ServerKind, Servers};
use compat_tests::replay::compare::Difference;
use compat_tests::replay::order::put_in_order;
use compat_tests::replay::{
    Addresses, Arranger, Contents, Ledger, Memory, Pops, Preparation, Replay, Session, Surroundings, Target, Verdict,
    catch_up, levels, load_area,
};
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::json;

/// Addresses of the recording.
const NAMESRV: &str = "127.0.0.1:9976";
const BROKER: &str = "127.0.0.1:10711";

/// The settings of the recorded broker that clients can notice.
const RECORDED: &[(&str, &str)] = &[
    ("enablePropertyFilter", "true"),
    ("recallMessageEnable", "true"),
    ("transactionCheckInterval", "5000"),
    ("transactionTimeOut", "3000"),
    ("traceTopicEnable", "true"),
    ("mappedFileSizeCommitLog", "4194304"),
    ("mappedFileSizeConsumeQueue", "6000"),
    ("maxHashSlotNum", "1000"),
    ("maxIndexNum", "4000"),
];

#[derive(Default)]
struct Count {
    equal: u64,
    allowed: u64,
    different: Vec<String>,
    /// Frames by area: equal, allowed, different.
    areas: BTreeMap<String, [u64; 3]>,
}

fn golden(area: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/wire").join(area)
}

#[test]
fn recorded_sessions_are_answered_as_java_answers() {
    let ledger = Ledger::parse(include_str!("../../replay-ledger.txt"));
    let areas = [
        ("clients-5.5.0", "JSON"),
        ("clients-5.3.3", "JSON"),
        ("clients-4.9.8", "JSON"),
        ("clients-5.5.0-rocketmq-serialize", "JSON"),
        ("clients-5.5.0-json-to-rocketmq-server", "ROCKETMQ"),
        ("clients-5.5.0-rocketmq-both-sides", "ROCKETMQ"),
        ("mqadmin", "JSON"),
        ("admin-api-5.5.0", "JSON"),
        ("pop", "JSON"),
    ];
    let only = std::env::var("REPLAY_AREAS").unwrap_or_default();
    // All groups are read, because one group may show contents of a queue that another lacks.
    let contents: Vec<Contents> =
        areas.iter().flat_map(|(area, _)| load_area(&golden(area))).map(|g| Contents::of(&g)).collect();
    let wanted = |area: &str| only.is_empty() || only.split(',').any(|only| only == area);
    let groups: Vec<(&str, &str, Vec<Session>)> = areas
        .iter()
        .filter(|(area, _)| wanted(area))
        .flat_map(|(area, layout)| load_area(&golden(area)).into_iter().map(move |group| (*area, *layout, group)))
        // This client ran for seven minutes beside the recording of mqadmin, and its frames depend on that.
        .filter(|(.., group)| group.iter().all(|session| session.name != "alive"))
        .collect();
    // The replay mostly waits as long as the recorded servers did, so the groups run in parallel.
    let mut verdicts: Vec<(String, Verdict)> = std::thread::scope(|scope| {
        let play = |(area, layout, group)| {
            let (contents, ledger) = (&contents, &ledger);
            scope.spawn(move || play_clients(area, layout, group, contents, ledger))
        };
        let pops = wanted("pop-messages").then(|| scope.spawn(|| play_pops(&ledger)));
        let threads: Vec<_> = groups.into_iter().map(play).chain(pops).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a replay")).collect()
    });
    if wanted("registration") {
        verdicts.extend(play_registration(&ledger));
    }
    if wanted("auth") {
        verdicts.extend(play_users(&ledger));
    }
    exchange_replies(&mut verdicts);
    let mut count = Count::default();
    for (place, verdict) in &verdicts {
        let area = place.split('/').next().unwrap_or_default();
        let [equal, allowed, different] = count.areas.entry(area.to_owned()).or_default();
        if verdict.differences.is_empty() {
            count.equal += 1;
            *equal += 1;
            continue;
        }
        let unknown: Vec<_> =
            verdict.differences.iter().filter(|found| !ledger.allows(place, &verdict.request, &found.kind)).collect();
        if unknown.is_empty() {
            count.allowed += 1;
            *allowed += 1;
        } else {
            *different += 1;
        }
        for found in unknown {
            count.different.push(format!("{place} {} {}  {}", verdict.request, found.kind, found.what));
        }
    }
    if let Ok(path) = std::env::var("REPLAY_REPORT") {
        std::fs::write(path, count.different.join("\n")).expect("the report");
    }
    for (area, [equal, allowed, different]) in &count.areas {
        println!("{area}: {equal} equal, {allowed} allowed, {different} different");
    }
    println!("frames: {} equal, {} allowed, {} different", count.equal, count.allowed, count.different.len());
    let whole = only.is_empty();
    assert!(!whole || count.equal > 2000, "the recording has thousands of frames");
    let shown: Vec<_> = count.different.iter().take(60).cloned().collect();
    assert!(count.different.is_empty(), "{} differences, the first:\n{}", count.different.len(), shown.join("\n"));
    let complete = whole && ServerKind::chosen() == ServerKind::FerroMq;
    assert!(
        !complete || ledger.unused().is_empty(),
        "lines of the ledger that allow nothing:\n{}",
        ledger.unused().join("\n")
    );
}

fn play_clients(
    area: &str,
    layout: &str,
    mut group: Vec<Session>,
    all: &[Contents],
    ledger: &Ledger,
) -> Vec<(String, Verdict)> {
    let mut contents = Contents::of(&group);
    for other in all {
        if contents.agrees(other) {
            contents.merge(other);
        }
    }
    group.iter_mut().for_each(put_in_order);
    let options = BrokerOptions::new("broker-a").serialize(layout).settings(RECORDED);
    let servers = Servers::start(&options);
    let broker = Arranger::new(&servers.broker());
    Preparation::of(&group).apply(&broker);
    let mut replay = Replay { target: target(&servers), ledger, memory: Memory::default(), surroundings: None };
    let mut verdicts = Vec::new();
    for session in &mut group {
        catch_up(&levels(session, &contents), &contents, &broker, &mut replay.memory);
        // A client's pop begins at a random queue. The sessions of `play_pops` have results that can be compared.
        session.remove_exchanges(|frame| frame.request == "POP_MESSAGE");
        remove_pulls_before_their_heartbeat(session);
        let place = format!("{area}/{}", session.name);
        verdicts.extend(replay.play(&place, session).into_iter().map(|verdict| (place.clone(), verdict)));
    }
    drop(broker);
    servers.stop();
    verdicts
}

/// Java has rejected these pulls. FerroMQ intentionally serves them, which `broker/tests/failover/early_pulls.rs` tests.
fn remove_pulls_before_their_heartbeat(session: &mut Session) {
    let rejections = [ResponseCode::SUBSCRIPTION_NOT_EXIST.0, ResponseCode::SUBSCRIPTION_NOT_LATEST.0];
    let mut exchanges = session.exchanges();
    exchanges.retain(|(request, response)| {
        request.field("subVersion").parse::<i64>().is_ok_and(|version| version > 0)
            && rejections.contains(&response.code)
    });
    let opaques = Vec::from_iter(exchanges.iter().map(|(request, _)| request.opaque));
    session.remove_exchanges(|frame| frame.request == "PULL_MESSAGE" && opaques.contains(&frame.opaque));
}

fn target(servers: &Servers) -> Target {
    let pairs = vec![(NAMESRV.to_owned(), servers.namesrv()), (BROKER.to_owned(), servers.broker())];
    Target { namesrv: servers.namesrv(), broker: servers.broker(), addresses: Addresses { pairs } }
}

fn play_registration(ledger: &Ledger) -> Vec<(String, Verdict)> {
    let mut verdicts = Vec::new();
    for session in load_area(&golden("registration")).into_iter().flatten() {
        let layout = if session.name == "rocketmq_serialize" { "ROCKETMQ" } else { "JSON" };
        let servers = Servers::start_namesrv(layout, &[]);
        let addresses = Addresses { pairs: vec![(NAMESRV.to_owned(), servers.namesrv())] };
        let target = Target { namesrv: servers.namesrv(), broker: String::new(), addresses };
        let surroundings = Some(Surroundings::of(&session, &servers.namesrv()));
        let mut replay = Replay { target, ledger, memory: Memory::default(), surroundings };
        let place = format!("registration/{}", session.name);
        verdicts.extend(replay.play(&place, &session).into_iter().map(|verdict| (place.clone(), verdict)));
        drop(replay);
        servers.stop();
    }
    verdicts
}

/// The topics of the recorded pops: name, queues, permissions.
const POPPED: [(&str, i32, i32); 10] = [
    ("PopBasic", 4, 6),
    ("PopFilter", 1, 6),
    ("PopInit", 1, 6),
    ("PopAck", 1, 6),
    ("PopBatch", 2, 6),
    ("PopChange", 1, 6),
    ("PopOrder", 2, 6),
    ("PopFull", 4, 6),
    ("PopNotify", 4, 6),
    ("PopWriteOnly", 1, 2),
];

fn play_pops(ledger: &Ledger) -> Vec<(String, Verdict)> {
    let servers = Servers::start(&BrokerOptions::new("broker-a").settings(RECORDED));
    let broker = Arranger::new(&servers.broker());
    for (topic, queues, perm) in POPPED {
        broker.create_topic(topic, &json!({"readQueueNums": queues, "writeQueueNums": queues, "perm": perm}));
    }
    let disabled = r#"{"groupName":"CG_disabled","consumeEnable":false}"#;
    broker.call(Command::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(disabled));
    drop(broker);
    let memory = Memory { pops: Some(Pops::default()), ..Memory::default() };
    let mut replay = Replay { target: target(&servers), ledger, memory, surroundings: None };
    let mut verdicts = Vec::new();
    for mut session in load_area(&golden("pop-messages")).into_iter().flatten() {
        // FerroMQ does not compare a client's clock with its own, so it would serve these pops.
        session.remove_exchanges(|frame| frame.remark.as_ref().is_some_and(|it| it.contains("is timeout too much")));
        let place = format!("pop-messages/{}", session.name);
        verdicts.extend(replay.play(&place, &session).into_iter().map(|verdict| (place.clone(), verdict)));
    }
    servers.stop();
    verdicts
}

/// Replays signed requests, and unsigned ones, to a broker that checks them.
fn play_users(ledger: &Ledger) -> Vec<(String, Verdict)> {
    let servers = Servers::start(&BrokerOptions::new("broker-a").protected().settings(RECORDED));
    let mut replay = Replay { target: target(&servers), ledger, memory: Memory::default(), surroundings: None };
    let mut verdicts = Vec::new();
    for area in ["auth", "auth-unsigned"] {
        for session in load_area(&golden(area)).into_iter().flatten() {
            let place = format!("{area}/{}", session.name);
            verdicts.extend(replay.play(&place, &session).into_iter().map(|verdict| (place.clone(), verdict)));
        }
    }
    servers.stop();
    verdicts
}

/// Accepts swapped offsets of replies. A reply is stored after the client has received it, so concurrent
/// replies may get each other's offsets.
fn exchange_replies(verdicts: &mut [(String, Verdict)]) {
    let is_offset = |verdict: &Verdict| {
        verdict.request == "SEND_REPLY_MESSAGE_V2" && verdict.differences.iter().all(|d| d.kind == "field:queueOffset")
    };
    let mut offsets = BTreeMap::<String, [Vec<String>; 2]>::new();
    for (place, verdict) in verdicts.iter().filter(|(_, verdict)| is_offset(verdict)) {
        for difference in &verdict.differences {
            let [recorded, got] = offsets.entry(place.clone()).or_default();
            let (before, now) = difference.what.split_once(", got ").unwrap_or((&difference.what, ""));
            recorded.push(before.trim_start_matches("recorded ").to_owned());
            got.push(now.to_owned());
        }
    }
    for [recorded, got] in offsets.values_mut() {
        recorded.sort();
        got.sort();
    }
    let exchanged = |place: &String| offsets.get(place).is_some_and(|[recorded, got]| recorded == got);
    for (_, verdict) in verdicts.iter_mut().filter(|(place, verdict)| is_offset(verdict) && exchanged(place)) {
        verdict.differences.clear();
    }
}

#[test]
fn only_offsets_that_were_exchanged_are_equal() {
    let verdict = |request: &str, what: &str| {
        let difference = Difference { kind: "field:queueOffset".into(), what: what.into() };
        ("a/b".to_owned(), Verdict { request: request.into(), differences: vec![difference] })
    };
    let count = |verdicts: &mut [(String, Verdict)]| {
        exchange_replies(verdicts);
        verdicts.iter().filter(|(_, verdict)| !verdict.differences.is_empty()).count()
    };
    let (one, other) = (r#"recorded "2", got "3""#, r#"recorded "3", got "2""#);
    let reply = "SEND_REPLY_MESSAGE_V2";
    assert_eq!(count(&mut [verdict(reply, one), verdict(reply, other)]), 0);
    assert_eq!(count(&mut [verdict(reply, one), verdict(reply, one)]), 2);
    assert_eq!(count(&mut [verdict(reply, one)]), 1);
    assert_eq!(count(&mut [verdict("SEND_MESSAGE_V2", one), verdict("SEND_MESSAGE_V2", other)]), 2);
}
