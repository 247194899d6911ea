//! Pops and acks.

use std::time::{Duration, Instant};

use remoting::{Command, RequestCode, ResponseCode};
use store::record::RecordView;

use super::link::{Link, number_in, send};
use super::{Client, DRAIN_TIMEOUT, LossWindows, STEP_INTERVAL, StateCounts};
use crate::failover::machine::BROKER_NAME;

pub const TOPIC: &str = "Popped";
const GROUP: &str = "failover_pops";
/// The shortest time for which the broker buffers a pop.
const INVISIBLE_TIME: Duration = Duration::from_secs(6);
/// The first delivery of one message in so many is not acknowledged.
const TIMEOUT_PERIOD: usize = 5;

struct Message {
    sent_at: Instant,
    is_stored: bool,
    /// When the pop of the last delivery began.
    popped_at: Option<Instant>,
    /// An ack was sent. Without a response it may still have had its effect.
    may_be_acked: bool,
    /// When the first ack succeeded.
    acked_at: Option<Instant>,
    /// When it was first delivered while it was acknowledged or invisible.
    duplicate_at: Option<Instant>,
}

/// Sends messages to itself.
#[derive(Default)]
pub struct Consumer {
    messages: Vec<Message>,
}

impl Consumer {
    fn consume(&mut self, link: &mut Link) {
        let start = Instant::now();
        let pop = Command::request(RequestCode::POP_MESSAGE)
            .field("consumerGroup", GROUP)
            .field("topic", TOPIC)
            .field("queueId", -1)
            .field("maxMsgNums", 8)
            .field("invisibleTime", INVISIBLE_TIME.as_millis())
            .field("pollTime", 0)
            .field("bornTime", 0)
            .field("initMode", 0);
        let Some(response) = link.call_allowing(pop, ResponseCode::POLLING_TIMEOUT) else { return };
        let received_at = Instant::now();
        for (number, ack) in deliveries(&response) {
            let message = &mut self.messages[number];
            let previous = message.popped_at.replace(start);
            if message.acked_at.is_some() || previous.is_some_and(|popped_at| received_at < popped_at + INVISIBLE_TIME)
            {
                message.duplicate_at.get_or_insert(received_at);
            }
            let times_out = previous.is_none() && number % TIMEOUT_PERIOD == 0;
            if times_out || start.elapsed() > INVISIBLE_TIME / 2 {
                continue;
            }
            message.may_be_acked = true;
            if link.call(ack).is_some() {
                message.acked_at.get_or_insert_with(Instant::now);
            }
        }
    }

    /// The messages that must be delivered, or delivered again.
    fn outstanding(&self) -> impl Iterator<Item = usize> {
        let is_outstanding = |message: &Message| message.is_stored && !message.may_be_acked;
        (0..self.messages.len()).filter(move |number| is_outstanding(&self.messages[*number]))
    }
}

impl Client for Consumer {
    fn step(&mut self, link: &mut Link) {
        let sent_at = Instant::now();
        let is_stored = link.call(send(TOPIC, self.messages.len(), 0, &[])).is_some();
        let (popped_at, may_be_acked, acked_at, duplicate_at) = Default::default();
        self.messages.push(Message { sent_at, is_stored, popped_at, may_be_acked, acked_at, duplicate_at });
        self.consume(link);
    }

    fn drain(&mut self, link: &mut Link) {
        let start = Instant::now();
        while self.outstanding().next().is_some() && start.elapsed() < DRAIN_TIMEOUT {
            self.consume(link);
            std::thread::sleep(STEP_INTERVAL);
        }
    }

    fn verify(&self, _: &mut Link, windows: &LossWindows, counts: &mut StateCounts) {
        self.outstanding().for_each(|number| counts.violation("pops", format!("pop message {number} is lost")));
        for (number, message) in self.messages.iter().enumerate() {
            let Some(duplicate_at) = message.duplicate_at else { continue };
            let last_change = message.acked_at.map_or(duplicate_at, |acked_at| acked_at.min(duplicate_at));
            if windows.overlap(&(message.sent_at..last_change)) {
                counts.lost_in_window += 1;
            } else {
                let [sent, again] = [message.sent_at, duplicate_at].map(|time| time.elapsed());
                counts.violation(
                    "pops",
                    format!("pop message {number} of {sent:?} ago was delivered again {again:?} ago"),
                );
            }
        }
        counts.acked.push(("popAcks", self.messages.iter().filter(|message| message.acked_at.is_some()).count()));
    }
}

/// Returns the number of each message of a pop response, with the request that acknowledges it.
fn deliveries(response: &Command) -> Vec<(usize, Command)> {
    let field = |name| response.get(name).unwrap_or_default();
    let rows = |name| field(name).split_terminator(';').map(|row| row.split(' ').collect::<Vec<_>>());
    let [pop_time, invisible_time, revive_queue] = ["popTime", "invisibleTime", "reviveQid"].map(field);
    let (mut deliveries, mut body) = (Vec::new(), &response.body[..]);
    for (start, offsets) in rows("startOffsetInfo").zip(rows("msgOffsetInfo")) {
        let [retry, queue_id, start] = start[..] else { panic!("bad startOffsetInfo in {response:?}") };
        let topic = if retry == "0" { TOPIC.to_owned() } else { format!("%RETRY%{GROUP}_{TOPIC}") };
        for offset in offsets[2].split(',') {
            let record = RecordView::parse(body).expect("a message for each offset");
            body = &body[record.size()..];
            let handle =
                format!("{start} {pop_time} {invisible_time} {revive_queue} {retry} {BROKER_NAME} {queue_id} {offset}");
            let ack = Command::request(RequestCode::ACK_MESSAGE)
                .field("consumerGroup", GROUP)
                .field("topic", &topic)
                .field("queueId", queue_id)
                .field("offset", offset)
                .field("extraInfo", handle);
            deliveries.push((number_in(record.body()), ack));
        }
    }
    deliveries
}
