//! Creates topics, groups and the clients' user.

use std::io;

use remoting::{Command, RequestCode};
use serde_json::{Value, json};

use super::{nuisance, pull};
use crate::requests::{create_acl, create_user, with_json};
use crate::workload::{Connection, Consumer, Flow, FlowKind, Producer, Workload};

impl Workload {
    /// Creates the topics and groups of all flows.
    pub async fn create_topics_and_groups(&self, admin: &Connection) -> io::Result<()> {
        for flow in self.flows.iter().filter(|flow| flow.producer != Producer::Churn) {
            let mut topics: Vec<String> = (0..flow.topics).map(|index| flow.topic(index)).collect();
            topics.extend((flow.producer == Producer::JavaRelay).then(|| flow.destination(0)));
            admin.require(create_topics(&topics, flow)).await?;
            for index in 0..flow.groups.len() {
                admin
                    .require(with_json(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &group_config(flow, index)))
                    .await?;
            }
        }
        Ok(())
    }

    /// Creates the clients' user. It may only publish to the flows' topics, and subscribe with their groups.
    pub async fn create_user(&self, admin: &Connection) -> io::Result<()> {
        let user = self.settings.user.expect("a user in the settings");
        let groups = [nuisance::GROUP, nuisance::GRPC_GROUP, pull::DEAD_LETTER_GROUP, "G-relay-*"];
        let mut permissions = groups.map(|group| (format!("Group:{group}"), "Sub")).to_vec();
        for (prefix, actions) in [("Topic:", "Pub,Sub"), ("Topic:%DLQ%", "Sub"), ("Group:", "Sub")] {
            permissions.extend(self.flows.iter().map(|flow| (format!("{prefix}{}*", flow.name), actions)));
        }
        let permissions = Vec::from_iter(permissions.iter().map(|(resource, actions)| (resource.as_str(), *actions)));
        admin.require(create_user(user)).await?;
        admin.require(create_acl(user.0, &permissions)).await.map(drop)
    }
}

pub(super) fn create_topics(names: &[String], flow: &Flow) -> Command {
    let attributes = match flow.kind {
        FlowKind::Normal | FlowKind::Batch | FlowKind::Oneway => json!({"+message.type": "NORMAL"}),
        FlowKind::Fifo => json!({"+message.type": "FIFO"}),
        FlowKind::Delayed | FlowKind::Scheduled => json!({"+message.type": "DELAY"}),
        FlowKind::Transaction => json!({"+message.type": "TRANSACTION"}),
        // Expiry ignores consumption, so it is later than the checker's timeout.
        FlowKind::Lite => json!({"+message.type": "LITE", "+lite.topic.expiration": "8"}),
    };
    let config = |name| {
        json!({"topicName": name, "readQueueNums": flow.queues, "writeQueueNums": flow.queues, "perm": 6,
            "topicFilterType": "SINGLE_TAG", "attributes": attributes})
    };
    let body = json!({"topicConfigList": names.iter().map(config).collect::<Vec<_>>()});
    Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST).body(body.to_string())
}

fn group_config(flow: &Flow, index: usize) -> Value {
    let consumer = flow.groups[index].consumer;
    let ordered = matches!(consumer, Consumer::OrderedPop | Consumer::Fifo | Consumer::LitePush);
    let attributes =
        if consumer == Consumer::LitePush { json!({"+lite.bind.topic": flow.topic(0)}) } else { json!({}) };
    json!({"groupName": flow.group_name(index), "consumeMessageOrderly": ordered, "attributes": attributes})
}
