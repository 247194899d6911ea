//! Deletes a topic from a cluster, or from one broker.

use admin::drain::DrainScope;
use admin::{Replicas, Target};
use serde_json::json;

use super::TOPIC;
use crate::commands::settings::CLUSTER;
use crate::{Command, Context, Failure, Opt};

pub(super) const DELETE_TOPIC: Command =
    Command::new("deleteTopic", "Deletes a topic with its messages and offsets", |context| Box::pin(delete(context)))
        .options(&[
            TOPIC,
            CLUSTER,
            Opt::value(
                "b",
                "brokerName",
                "the name or the address of one broker, which the topic has left with drain -t",
            ),
            Opt::added_flag("force", "with -b, deletes it although it is not drained there"),
        ])
        .one_of(&["c", "b"]);

async fn delete(context: &Context) -> Result<(), Failure> {
    let topic = context.required("t")?;
    if let Some(broker) = context.get("b") {
        return delete_from(context, broker, topic).await;
    }
    let cluster = context.required("c")?;
    let outcomes = context.admin()?.delete_topic(cluster, topic).await?;
    context.emit_outcomes(&outcomes, |out| {
        if outcomes.is_complete() {
            outln!(out, "delete topic [{topic}] from cluster [{cluster}] success.");
            outln!(out, "delete topic [{topic}] from NameServer success.");
        } else {
            outcomes
                .successes()
                .for_each(|(broker, ())| outln!(out, "{} has deleted its part of the topic [{topic}].", broker.name));
        }
    })
}

async fn delete_from(context: &Context, broker: &str, topic: &str) -> Result<(), Failure> {
    let admin = context.admin()?;
    let masters = admin.brokers(&Target::Topic(topic.to_owned()), Replicas::Masters).await?;
    let master = masters.iter().find(|master| master.name == broker || master.address == broker);
    let master = master.ok_or_else(|| Failure::new(format!("no master with the topic {topic} matches {broker}")))?;
    let name = &master.name;
    if !context.has("force") {
        let status = admin.drain_status(DrainScope { broker: name, topic: Some(topic) }, &[]).await?;
        if status.draining_since.is_none() {
            return Err(Failure::new(format!(
                "{topic} has not moved away from {name}. Move it with `drain -b {name} -t {topic} --to BROKER`, or pass --force."
            )));
        }
        if !status.is_drained() {
            let held = status.lines().map(|line| format!("; {line}")).collect::<String>();
            return Err(Failure::new(format!(
                "{topic} is not drained on {name}{held}. Wait for `drain -b {name} -t {topic} --status`, or pass --force."
            )));
        }
    }
    admin.delete_topic_from(master, topic).await?;
    context.emit(&json!({"topic": topic, "broker": master}), |out| {
        outln!(out, "delete topic [{topic}] from broker [{name}] success.");
    })
}
