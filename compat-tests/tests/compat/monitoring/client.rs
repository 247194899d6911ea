//! The client that makes a known load.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use compat_tests::harness::{Connection, Frame, until};
use remoting::RequestCode;
use serde_json::json;
use store::record::MessageId;
use test_cluster::{requests, sdk};

pub(super) const BODY_BYTES: usize = 1000;

/// A producer, and a consumer of the group `Billing`, on one connection. They use queue 0.
pub(super) struct Client {
    address: String,
    connection: Connection,
    /// The longest time that a request has taken.
    pub(super) slowest: Duration,
}

impl Client {
    pub(super) fn connect(broker: SocketAddr) -> Client {
        Client {
            address: broker.to_string(),
            connection: Connection::open(&broker.to_string()),
            slowest: Duration::ZERO,
        }
    }

    #[track_caller]
    fn call(&mut self, request: &Frame) -> Frame {
        let started = Instant::now();
        let response = self.connection.call(request);
        self.slowest = self.slowest.max(started.elapsed());
        assert_eq!(response.code, 0, "{request:?}: {:?}", response.remark);
        response
    }

    pub(super) fn heartbeat(&mut self) {
        let subscription = json!({"topic": "Orders", "subString": "*", "subVersion": 1, "expressionType": "TAG"});
        let consumer = json!({"groupName": "Billing", "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": [subscription]});
        let body = json!({"clientID": "c", "producerDataSet": [{"groupName": "PG"}], "consumerDataSet": [consumer]});
        self.call(&request(RequestCode::HEART_BEAT).body(body.to_string()));
    }

    /// Returns the commit log offset of the message.
    pub(super) fn send(&mut self, topic: &str) -> u64 {
        let response = self.call(&Frame::message(topic, 0, [b'x'; BODY_BYTES]));
        MessageId::parse(&response.fields["msgId"]).unwrap().phys_offset
    }

    /// Pulls the messages at these offsets of `Orders`.
    pub(super) fn pull(&mut self, offsets: std::ops::Range<u64>) {
        let queue = |code| request(code).field("topic", "Orders").field("queueId", 0);
        until("the messages in the consume queue", || {
            self.call(&queue(RequestCode::GET_MAX_OFFSET)).fields["offset"].parse::<u64>().unwrap() >= offsets.end
        });
        for offset in offsets {
            let pull = Frame::from(requests::pull("Billing", "Orders", 0, offset as i64, "*"));
            self.call(&pull.field("maxMsgNums", 1).field("sysFlag", 0));
        }
    }

    pub(super) fn commit(&mut self, offset: u64) {
        self.call(&requests::commit_offset("Billing", "Orders", 0, offset as i64).into());
    }

    /// Moves the message at a commit log offset to the dead-letter queue.
    pub(super) fn dead_letter(&mut self, offset: u64) {
        let send_back = request(RequestCode::CONSUMER_SEND_MSG_BACK).field("group", "Billing");
        self.call(&send_back.field("originTopic", "Orders").field("offset", offset).field("delayLevel", -1));
    }

    /// Makes one gRPC call.
    pub(super) fn query_route(&mut self) {
        let started = Instant::now();
        test_support::block_on(async {
            let client = grpc_client::Client::connect(self.address.parse().unwrap()).await.unwrap();
            sdk::query_route(&client, "Orders").await;
        });
        self.slowest = self.slowest.max(started.elapsed());
    }

    /// Makes the broker close a connection.
    pub(super) fn send_bad_frame(&self) {
        let mut connection = Connection::open(&self.address);
        connection.call(&request(RequestCode::GET_BROKER_CONFIG));
        connection.write(&[0x7f; 8]);
        assert!(connection.closes_within(Duration::from_secs(60)));
    }
}

fn request(code: RequestCode) -> Frame {
    Frame::request(code.0)
}
