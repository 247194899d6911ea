//! Creates topics, groups and the clients' user.

use std::io;

use remoting::{Command, RequestCode};
use serde_json::{Value, json};
use tokio::task::LocalSet;

use super::connection::Connection;
use super::{APPLICATION, Context, Users, nuisance, pull};
use crate::flows::{Consumer, Flow, Kind, Producer, QUEUES_PER_TOPIC};

pub async fn create_all(context: &Context, users: Users) -> io::Result<()> {
    let create = async {
        let connection = Connection::open_as_admin(context.addresses.broker).await?;
        for request in create_user(context.flows).into_iter().filter(|_| users == Users::Checked) {
            connection.require(request).await?;
        }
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

/// It may only publish to the flows' topics, and subscribe with their groups.
fn create_user(flows: &[Flow]) -> [Command; 2] {
    let (name, password) = APPLICATION;
    let allow =
        |resource: String, actions: &[&str]| json!({"resource": resource, "actions": actions, "decision": "Allow"});
    let of_flows = flows.iter().flat_map(|Flow { name, .. }| {
        [
            allow(format!("Topic:{name}*"), &["Pub", "Sub"]),
            allow(format!("Topic:%DLQ%{name}*"), &["Sub"]),
            allow(format!("Group:{name}*"), &["Sub"]),
        ]
    });
    let groups = [nuisance::GROUP, nuisance::GRPC_GROUP, pull::DEAD_LETTER_GROUP, "G-relay-*"]
        .map(|group| allow(format!("Group:{group}"), &["Sub"]));
    let acl = json!({"policies": [{"policyType": "Custom", "entries": of_flows.chain(groups).collect::<Vec<_>>()}]});
    let user = json!({"username": name, "password": password});
    [
        Command::request(RequestCode::AUTH_CREATE_USER).field("username", name).body(user.to_string()),
        Command::request(RequestCode::AUTH_CREATE_ACL).field("subject", format!("User:{name}")).body(acl.to_string()),
    ]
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
