//! Remoting consumers that pop, concurrently or in order.

use std::io;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use remoting::{Command, ResponseCode};
use tokio::time::sleep;

use super::connection::{Connection, rejection};
use crate::requests::{self, set};
use crate::responses::popped;
use crate::workload::checker::Delivery;
use crate::workload::{Consumer, GroupId, SendId, Workload};

/// What the invisible time has in addition to the polling time.
pub(super) const PROCESSING_TIME: Duration = Duration::from_secs(8);

/// Pops one topic for one group.
pub struct Popper<'a> {
    pub(super) workload: &'a Workload,
    pub(super) connection: &'a Connection,
    pub(super) group: GroupId,
    pub(super) group_name: String,
    pub(super) topic: String,
    pub(super) polling_time: Duration,
    pub(super) processing_time: Duration,
}

/// A message in flight.
pub struct PoppedMessage {
    /// The id in its body.
    pub id: SendId,
    ack: Command,
    invisible_until: Instant,
}

pub(super) async fn run(workload: &Workload, group: GroupId) -> io::Result<()> {
    let connection = &workload.connect().await?;
    let flow = &workload.flows[group.flow];
    let polling_time = Duration::from_secs(if flow.topics == 1 { 3 } else { 40 });
    let consume = async |index| -> io::Result<()> {
        let popper = Popper::new(workload, connection, group, PROCESSING_TIME);
        let popper = Popper { topic: flow.topic(index), polling_time, ..popper };
        loop {
            let messages = popper.pop().await?;
            let is_busy = flow.topics == 1 && workload.is_producing();
            if !is_busy || workload.random(0..workload.settings.pop_timeout_period) > 0 {
                popper.consume(messages).await?;
            }
            sleep(workload.settings.poll_interval).await;
        }
    };
    try_join_all((0..flow.topics).map(consume)).await.map(drop)
}

impl<'a> Popper<'a> {
    /// Creates a consumer of the flow's first topic, without long polling. `processing_time` is the invisible time.
    pub fn new(workload: &'a Workload, connection: &'a Connection, group: GroupId, processing_time: Duration) -> Self {
        let group_name = workload.flows[group.flow].group_name(group.index);
        let topic = workload.flows[group.flow].topic(0);
        Popper { workload, connection, group, group_name, topic, polling_time: Duration::ZERO, processing_time }
    }

    /// Pops once, and tells the checker what was delivered.
    pub async fn pop(&self) -> io::Result<Vec<PoppedMessage>> {
        let requested_at = Instant::now();
        let invisible_time = self.polling_time + self.processing_time;
        let request = requests::pop(&self.group_name, &self.topic, -1).field("order", self.is_ordered());
        let request = set(request, "invisibleTime", invisible_time.as_millis());
        let request = set(request, "pollTime", self.polling_time.as_millis());
        let request = set(request, "bornTime", store::clock::now_millis());
        let response = self.connection.call(request).await?;
        match ResponseCode(response.code) {
            ResponseCode::SUCCESS => {}
            ResponseCode::POLLING_TIMEOUT | ResponseCode::PULL_NOT_FOUND => return Ok(Vec::new()),
            _ => return Err(rejection(&response)),
        }
        let delivery = Delivery { requested_at, received_at: Instant::now(), position: None, invisible_time };
        let popped =
            popped(&response, self.workload.settings.broker_name).into_iter().filter_map(|(message, handle)| {
                let id = self.workload.checker().delivered(self.group, message.body.as_bytes(), delivery)?;
                let ack = requests::ack(&self.group_name, &self.topic, &handle);
                Some(PoppedMessage { id, ack, invisible_until: requested_at + invisible_time })
            });
        Ok(popped.collect())
    }

    /// Acknowledges the messages: ordered ones one by one, others all at once.
    pub async fn consume(&self, messages: Vec<PoppedMessage>) -> io::Result<()> {
        let acks = Vec::from_iter(messages.into_iter().map(|message| self.ack(message)));
        if !self.is_ordered() {
            return try_join_all(acks).await.map(drop);
        }
        for ack in acks {
            ack.await?;
        }
        Ok(())
    }

    async fn ack(&self, PoppedMessage { id, ack, invisible_until }: PoppedMessage) -> io::Result<()> {
        self.workload.checker().consumed(self.group, id);
        self.connection.require(ack).await?;
        self.workload.confirm_before(invisible_until, self.group, id);
        Ok(())
    }

    fn is_ordered(&self) -> bool {
        self.workload.flows[self.group.flow].groups[self.group.index].consumer == Consumer::OrderedPop
    }
}
