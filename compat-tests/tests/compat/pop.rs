//! Pop consumption across kills, and by Java's push consumer.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use compat_tests::harness::{
    Admin, Broker, BrokerOptions, Connection, Frame, Namesrv, Scenarios, ServerKind, Servers, java_servers, until,
};
use store::record::RecordView;

const QUERY_CONSUMER_OFFSET: i32 = 14;
const POP_MESSAGE: i32 = 200_050;
const ACK_MESSAGE: i32 = 200_051;
const CHANGE_INVISIBLE_TIME: i32 = 200_053;
const GROUP: &str = "G-pop";
pub(crate) const TOPIC: &str = "Popped";

/// A message with what an acknowledgement names.
pub(crate) struct Taken {
    pub(crate) body: String,
    topic: String,
    queue: String,
    offset: String,
    handle: String,
    /// From then on the message may come again, in spite of an acknowledgement.
    visible: Instant,
}

impl Taken {
    fn request(&self, code: i32) -> Frame {
        Frame::request(code)
            .field("consumerGroup", GROUP)
            .field("topic", &self.topic)
            .field("queueId", &self.queue)
            .field("offset", &self.offset)
            .field("extraInfo", &self.handle)
    }
}

/// A pop consumer over one connection.
pub(crate) struct Consumer(Connection);

impl Consumer {
    pub(crate) fn new(broker: &Broker) -> Consumer {
        Consumer(Connection::open(&broker.address()))
    }

    pub(crate) fn send(&mut self, queue: usize, body: &str) {
        assert_eq!(self.0.call(&Frame::message(TOPIC, queue, body)).code, 0);
    }

    /// The offset of the group.
    fn offset(&mut self, queue: usize) -> i64 {
        let request = Frame::request(QUERY_CONSUMER_OFFSET)
            .field("consumerGroup", GROUP)
            .field("topic", TOPIC)
            .field("queueId", queue);
        self.0.call(&request).fields.get("offset").map_or(0, |offset| offset.parse().expect("a number"))
    }

    pub(crate) fn pop(&mut self, invisible_time: u32, wait: i64) -> Vec<Taken> {
        let visible = Instant::now() + Duration::from_millis(invisible_time.into());
        let request = Frame::request(POP_MESSAGE)
            .field("consumerGroup", GROUP)
            .field("topic", TOPIC)
            .field("queueId", -1)
            .field("maxMsgNums", 8)
            .field("invisibleTime", invisible_time)
            .field("pollTime", wait)
            .field("bornTime", 0)
            .field("initMode", 0);
        let answer = self.0.call(&request);
        assert!([0, 210].contains(&answer.code), "{:?}", answer.remark);
        let field = |name: &str| answer.fields.get(name).cloned().unwrap_or_default();
        let [pop_time, invisible, revive] = ["popTime", "invisibleTime", "reviveQid"].map(field);
        let (starts, offsets) = (field("startOffsetInfo"), field("msgOffsetInfo"));
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let places = starts.split(';').zip(offsets.split(';')).filter(|(start, _)| !start.is_empty());
        let places = places.map(|(start, offsets)| (words(start), words(offsets))).flat_map(|(start, offsets)| {
            let all: Vec<_> = offsets[2].split(',').map(|offset| (start.clone(), offset.to_owned())).collect();
            all
        });
        let mut rest = answer.body.as_slice();
        let mut messages = Vec::new();
        while !rest.is_empty() {
            let view = RecordView::parse(rest).expect("a message");
            messages.push(String::from_utf8_lossy(view.body()).into_owned());
            rest = &rest[view.size()..];
        }
        let places: Vec<_> = places.collect();
        assert_eq!(places.len(), messages.len(), "{starts} {offsets}");
        let taken = places.into_iter().zip(messages).map(|((start, offset), body)| Taken {
            topic: if start[0] == "0" { TOPIC.to_owned() } else { format!("%RETRY%{GROUP}_{TOPIC}") },
            queue: start[1].clone(),
            handle: format!("{} {pop_time} {invisible} {revive} {} broker-a {} {offset}", start[2], start[0], start[1]),
            offset,
            body,
            visible,
        });
        taken.collect()
    }

    fn about(&mut self, code: i32, taken: &Taken, more: &[(&str, &str)]) -> Frame {
        let request = more.iter().fold(taken.request(code), |request, (name, value)| request.field(name, value));
        let answer = self.0.call(&request);
        assert_eq!(answer.code, 0, "{:?}", answer.remark);
        answer
    }

    /// Changes the invisible time, which gives the message a new receipt handle.
    pub(crate) fn change_invisible_time(&mut self, taken: &mut Taken, millis: &str) {
        let changed = self.about(CHANGE_INVISIBLE_TIME, taken, &[("invisibleTime", millis)]);
        let mut words: Vec<&str> = taken.handle.split(' ').collect();
        (words[0], words[1]) = (&taken.offset, &changed.fields["popTime"]);
        (words[2], words[3]) = (&changed.fields["invisibleTime"], &changed.fields["reviveQid"]);
        taken.handle = words.join(" ");
    }

    /// Returns whether the acknowledgement was in time, so that the message must stay away.
    pub(crate) fn ack(&mut self, taken: &Taken) -> bool {
        self.about(ACK_MESSAGE, taken, &[]);
        Instant::now() < taken.visible
    }

    /// Pops and acknowledges until all of `wanted` have come. None of `acked` may come.
    pub(crate) fn drain(&mut self, wanted: &mut BTreeSet<String>, acked: &mut BTreeSet<String>) {
        let limit = Instant::now() + Duration::from_secs(180);
        while !wanted.is_empty() {
            assert!(Instant::now() < limit, "these do not come: {wanted:?}");
            // With a short invisible time each acknowledgement is in the log when it is answered.
            for taken in self.pop(5000, 1000) {
                assert!(!acked.contains(&taken.body), "{} was acknowledged and comes again", taken.body);
                wanted.remove(&taken.body);
                if self.ack(&taken) {
                    acked.insert(taken.body);
                }
            }
        }
    }
}

/// Each round kills the broker right after pops and acknowledgements. Acknowledged messages stay away, the others come
/// again.
#[test]
fn killed_while_messages_are_popped() {
    let namesrv = Namesrv::start();
    let options = BrokerOptions::new("broker-a").kind(ServerKind::FerroMq).set("reviveInterval", "100");
    let mut broker = Broker::start(&options, &[&namesrv]);
    broker.create_topic(TOPIC, 3, "");
    let mut acked = BTreeSet::new();
    for round in 0..20 {
        let mut consumer = Consumer::new(&broker);
        let mut open = BTreeSet::new();
        for number in 0..24 {
            let body = format!("{round}-{number}");
            consumer.send(number % 3, &body);
            open.insert(body);
        }
        // The broker keeps pops with a longer invisible time in memory until the next settlement.
        let kept = round % 5 == 4;
        for (at, taken) in
            (0..2).flat_map(|_| consumer.pop(if kept { 7000 } else { 1000 }, 0)).collect::<Vec<_>>().iter().enumerate()
        {
            assert!(!acked.contains(&taken.body), "{} was acknowledged and comes again", taken.body);
            if at as i64 % 3 != round % 3 {
                open.remove(&taken.body);
                if consumer.ack(taken) {
                    acked.insert(taken.body.clone());
                }
            }
        }
        if kept {
            until("the settlement of the acknowledgements", || {
                (0..3).map(|queue| consumer.offset(queue)).sum::<i64>() >= round * 24 + 16
            });
        }
        broker.kill();
        broker.start_again(&[&namesrv]);
        Consumer::new(&broker).drain(&mut open, &mut acked);
    }
    assert!(!acked.is_empty(), "no acknowledgement was in time");
}

#[test]
#[ignore = "slow"]
fn java_reads_acknowledgements_that_share_a_record() {
    let (_permit, namesrv) = (java_servers(1), Namesrv::start());
    let options = BrokerOptions::new("broker-a").kind(ServerKind::FerroMq).set("flushDiskType", "SYNC_FLUSH");
    let mut broker = Broker::start(&options, &[&namesrv]);
    broker.create_topic(TOPIC, 1, "");
    let mut consumer = Consumer::new(&broker);
    for number in 0..8 {
        consumer.send(0, &number.to_string());
    }
    let mut taken = consumer.pop(30_000, 0);
    let unacknowledged = taken.remove(3).body;
    consumer.0.write(&Vec::from_iter(taken.iter().flat_map(|taken| taken.request(ACK_MESSAGE).encode())));
    for _ in &taken {
        assert_eq!(consumer.0.receive(Duration::from_secs(20)).unwrap().code, 0);
    }
    broker.stop();
    broker.start_again_as(ServerKind::Java, &[&namesrv]);
    let (mut consumer, mut acked) = (Consumer::new(&broker), taken.into_iter().map(|taken| taken.body).collect());
    consumer.drain(&mut [unacknowledged].into(), &mut acked);
    assert!(consumer.pop(30_000, 3000).is_empty());
}

/// Java's push consumer in pop mode: members join, leave and die, and a message fails once.
#[test]
fn push_consumers_in_pop_mode() {
    let servers = Servers::start(&BrokerOptions::new("broker-a"));
    let cluster = ["-c", "DefaultCluster"];
    let scenarios = [("pop-push", "Popped"), ("pop-push-orderly", "PoppedInOrder")];
    let commands = scenarios.iter().flat_map(|(_, name)| {
        let topic: &[&str] = &["-t", name, "-r", "4", "-w", "4"];
        let mode: &[&str] = &["-t", name, "-g", name, "-m", "POP", "-q", "0"];
        [("updateTopic", topic), ("updateSubGroup", &["-g", name]), ("setConsumeMode", mode)]
            .map(|(command, options)| [&[command], &cluster[..], options].concat())
    });
    let commands: Vec<Vec<&str>> = commands.collect();
    for output in Admin::new(&servers.namesrv()).run(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>()) {
        assert!(output.stdout.contains("success"), "{}{}", output.stdout, output.stderr);
    }
    let running = scenarios.map(|(scenario, name)| {
        Scenarios::new(&servers.namesrv()).option("topic", name).option("group", name).start(scenario)
    });
    for scenario in running {
        scenario.finish();
    }
    servers.stop();
}
