//! Creates topics and groups.

use std::io;

use remoting::{Command, RequestCode};
use serde_json::{Value, json};
use tokio::task::LocalSet;

use super::Context;
use super::connection::Connection;
use crate::flows::{Consumer, Flow, Kind, Producer, QUEUES_PER_TOPIC};

pub async fn create_all(context: &Context) -> io::Result<()> {
    let create = async {
        let connection = Connection::open(context.addresses.broker).await?;
        for flow in context.flows.iter().filter(|flow| flow.producer != Producer::Churn) {
            let mut topics: Vec<String> = (0..flow.topics).map(|index| flow.topic(index)).collect();
            topics.extend((flow.producer == Producer::JavaRelay).then(|| flow.destination(0)));
            connection.require(create_topics(&topics, flow.kind)).await?;
            for index in 0..flow.groups.len() {
                connection.require(create_group(&group_config(flow, index))).await?;
            }
        }
        Ok(())
    };
    LocalSet::new().run_until(create).await
}

pub fn create_topics(names: &[String], kind: Kind) -> Command {
    let attributes = match kind {
        Kind::Normal | Kind::Batch | Kind::Oneway => json!({"+message.type": "NORMAL"}),
        Kind::Fifo => json!({"+message.type": "FIFO"}),
        Kind::Delayed | Kind::Scheduled => json!({"+message.type": "DELAY"}),
        Kind::Transaction => json!({"+message.type": "TRANSACTION"}),
        // Expiry ignores consumption, so it is later than the checker's timeout.
        Kind::Lite => json!({"+message.type": "LITE", "+lite.topic.expiration": "8"}),
    };
    let config = |name| {
        json!({"topicName": name, "readQueueNums": QUEUES_PER_TOPIC, "writeQueueNums": QUEUES_PER_TOPIC, "perm": 6,
            "topicFilterType": "SINGLE_TAG", "attributes": attributes})
    };
    let body = json!({"topicConfigList": names.iter().map(config).collect::<Vec<_>>()});
    Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST).body(body.to_string())
}

pub fn create_group(config: &Value) -> Command {
    Command::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(config.to_string())
}

fn group_config(flow: &Flow, index: usize) -> Value {
    let consumer = flow.groups[index].consumer;
    let ordered = matches!(consumer, Consumer::OrderedPop | Consumer::Fifo | Consumer::LitePush);
    let attributes =
        if consumer == Consumer::LitePush { json!({"+lite.bind.topic": flow.topic(0)}) } else { json!({}) };
    json!({"groupName": flow.group_name(index), "consumeMessageOrderly": ordered, "attributes": attributes})
}
