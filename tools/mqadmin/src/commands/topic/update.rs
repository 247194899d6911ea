//! Creates and changes topics.

use std::collections::BTreeMap;

use admin::metadata::{Kind, Patch, Record, Replacement};
use admin::topics::{ORDER_NAMESPACE, TopicConfig};
use admin::{Admin, Broker, Error, PerBroker, Replicas, Target};
use remoting::body::topic::{FLAG_UNIT, FLAG_UNIT_SUB, PERM_INHERIT, PERM_READ, PERM_WRITE};
use serde::Serialize;

use super::TOPIC;
use crate::commands::changes::{DRY_RUN, FORCE, Guard, KeptByBroker, alter, warn_of_replacement};
use crate::commands::settings::{ATTRIBUTES, BROKER, CLUSTER, attributes, read_records};
use crate::{Command, Context, Failure, Opt, java};

pub(super) const UPDATE_TOPIC: Command =
    Command::new("updateTopic", "Creates a topic or changes its settings", |context| Box::pin(update(context)))
        .options(&[
            BROKER,
            CLUSTER,
            Opt::value("a", "attributes", ATTRIBUTES).list(','),
            TOPIC,
            Opt::value("r", "readQueueNums", "the number of queues for consumers on each broker; default: 8"),
            Opt::value("w", "writeQueueNums", "the number of queues for producers on each broker; default: 8"),
            Opt::value("p", "perm", "the permission: 2 (write), 4 (read) or 6 (both); default: 6"),
            ORDER,
            UNIT,
            HAS_UNIT_SUB,
        ])
        .one_of(&["b", "c"])
        .details(
            "The defaults apply to a new topic. An existing one keeps the settings that are not given, \
             but -r or -w alone also moves the other number if there would be more write queues than read queues.",
        );

pub(super) const ALTER_TOPIC: Command =
    Command::new("alterTopic", "Changes only the given settings of a topic", |context| Box::pin(alter_topic(context)))
        .options(&[
            BROKER,
            Opt::value("c", "clusterName", "a cluster, for its masters that have the topic"),
            Opt::value("a", "attributes", ATTRIBUTES).list(','),
            TOPIC,
            Opt::value("r", "readQueueNums", "the number of queues for consumers on each broker"),
            Opt::value("w", "writeQueueNums", "the number of queues for producers on each broker"),
            Opt::value("p", "perm", "the permission: 2 (write), 4 (read) or 6 (both)"),
            ORDER,
            UNIT,
            HAS_UNIT_SUB,
            DRY_RUN,
            FORCE,
        ])
        .one_of(&["b", "c"])
        .details("To shrink a topic, lower -w, let the groups finish, then lower -r.");

const ORDER: Opt = Opt::value("o", "order", "true fixes the list of queues in the name servers, for ordered messages");
const UNIT: Opt = Opt::value("u", "unit", "true marks the topic as belonging to a unit");
const HAS_UNIT_SUB: Opt = Opt::value("s", "hasUnitSub", "true marks the topic as consumed by a unit");

/// The settings in the options.
fn given(context: &Context) -> Result<Patch, Failure> {
    Ok(Patch::default()
        .set("readQueueNums", context.parse::<i32>("r")?)
        .set("writeQueueNums", context.parse::<i32>("w")?)
        .set("perm", context.parse::<i32>("p")?)
        .set("order", context.boolean("o")?)
        .set_bits("topicSysFlag", FLAG_UNIT, context.boolean("u")?.map(|is_set| FLAG_UNIT * i32::from(is_set)))
        .set_bits("topicSysFlag", FLAG_UNIT_SUB, context.boolean("s")?.map(|is_set| FLAG_UNIT_SUB * i32::from(is_set)))
        .change_attributes(&attributes(context, "a")?))
}

async fn alter_topic(context: &Context) -> Result<(), Failure> {
    for (key, max) in [("r", i32::MAX), ("w", i32::MAX), ("p", 7)] {
        context.read(key, &format!("a number from 0 to {max}"), |it| {
            it.parse().ok().filter(|it| (0..=max).contains(it))
        })?;
    }
    alter(context, Record::new(Kind::Topic, context.required("t")?), given(context)?, Guard::of(context)).await
}

fn replacement(config: &TopicConfig, given: Patch) -> Replacement {
    Replacement {
        record: Record::new(Kind::Topic, &config.topic_name),
        sent: Patch::of_request(Kind::Topic, config),
        given,
    }
}

fn attribute_changes(config: &TopicConfig) -> (Record, &BTreeMap<String, String>) {
    (Record::new(Kind::Topic, &config.topic_name), &config.attributes)
}

async fn update(context: &Context) -> Result<(), Failure> {
    let flag = |key, bit| context.boolean(key).map(|value| if value == Some(true) { bit } else { 0 });
    let config = TopicConfig {
        attributes: attributes(context, "a")?,
        order: context.boolean("o")?.unwrap_or(false),
        perm: context.parse("p")?.unwrap_or(PERM_READ | PERM_WRITE),
        read_queue_nums: context.parse("r")?.unwrap_or(8),
        write_queue_nums: context.parse("w")?.unwrap_or(8),
        topic_name: context.required("t")?.to_owned(),
        topic_sys_flag: flag("u", FLAG_UNIT)? | flag("s", FLAG_UNIT_SUB)?,
        ..TopicConfig::default()
    };
    let (admin, config) = (context.admin()?, &config);
    let brokers = context.brokers(Replicas::Masters).await?;
    admin.check_attributes(&brokers, &[attribute_changes(config)]).await?;
    let kept = &KeptByBroker::find(context, &brokers, vec![replacement(config, given(context)?)]).await?;
    let update = |broker: Broker| async move {
        let config = kept.on(&broker)?[0].applied_to(config)?;
        admin.update_topic(&broker.address, &config).await.map(|()| config)
    };
    let outcomes = admin.each(brokers, update).await;
    let config = outcomes.successes().min_by_key(|(broker, _)| &broker.name).map_or(config, |(_, config)| config);
    if context.boolean("o")? == Some(false)
        && matches!(admin.kv_config(ORDER_NAMESPACE, &config.topic_name).await, Ok(Some(_)))
    {
        context.warn(
            "the topic stays ordered while the name servers list its queues; alterTopic -o false removes that list",
        );
    }
    let changes_order = config.order && ["o", "r", "w"].into_iter().any(|key| context.has(key));
    let order = match (changes_order && outcomes.is_complete(), context.get("b")) {
        (false, _) => None,
        (true, Some(address)) => Some(add_to_order(admin, config, address).await?),
        (true, None) => Some(set_order(admin, &config.topic_name, &outcomes).await?),
    };
    context.emit_outcomes(&outcomes, |out| {
        if let Some(order) = order.as_ref().filter(|_| context.has("b")) {
            outln!(out, "set broker orderConf. isOrder=true, orderConf=[{order}]");
        }
        for (broker, _) in outcomes.successes() {
            outln!(out, "create topic to {} success.", broker.address);
        }
        if let Some(order) = order.as_ref().filter(|_| !context.has("b")) {
            outln!(out, "set cluster orderConf. isOrder=true, orderConf=[{order}]");
        }
        if outcomes.is_complete() {
            outln!(out, "{}", describe(config));
        }
    })
}

/// Sets the topic's list of queues in the name servers, and returns it.
async fn set_order(admin: &Admin, topic: &str, configs: &PerBroker<TopicConfig>) -> Result<String, Error> {
    let queues: BTreeMap<_, _> =
        configs.successes().map(|(broker, config)| (&broker.name, config.write_queue_nums)).collect();
    let entries = java::map_order(queues).into_iter().map(|(name, count)| format!("{name}:{count}"));
    let order = entries.collect::<Vec<_>>().join(";");
    admin.put_kv_config(ORDER_NAMESPACE, topic, &order).await?.into_values()?;
    Ok(order)
}

/// Sets one broker's entry in the topic's list of queues in the name servers, and returns the entry.
async fn add_to_order(admin: &Admin, config: &TopicConfig, address: &str) -> Result<String, Error> {
    let brokers = admin.brokers(&Target::All, Replicas::All).await?;
    let broker = brokers.iter().find(|broker| broker.address == address);
    let broker = broker.ok_or_else(|| Error::NotFound(format!("a registered broker at {address}")))?;
    let entry = format!("{}:{}", broker.name, config.write_queue_nums);
    let old = admin.kv_config(ORDER_NAMESPACE, &config.topic_name).await?.unwrap_or_default();
    let entries = old.split_terminator(';').chain([entry.as_str()]);
    let by_broker: BTreeMap<_, _> = entries.map(|entry| (entry.split(':').next().unwrap_or(entry), entry)).collect();
    let order: Vec<_> = java::map_order(by_broker).into_iter().map(|(_, entry)| entry).collect();
    admin.put_kv_config(ORDER_NAMESPACE, &config.topic_name, &order.join(";")).await?.into_values()?;
    Ok(entry)
}

pub(super) const UPDATE_TOPIC_LIST: Command =
    Command::new("updateTopicList", "Creates or changes the topics in a file", |context| {
        Box::pin(update_list(context))
    })
    .options(&[BROKER, CLUSTER, Opt::value("f", "filename", "a JSON file with an array of topics").required()])
    .one_of(&["b", "c"])
    .details(r#"Example of a file: [{"topicName": "orders", "readQueueNums": 8, "writeQueueNums": 8}]"#);

async fn update_list(context: &Context) -> Result<(), Failure> {
    let (configs, given) = read_records::<TopicConfig>(context.required("f")?, Kind::Topic)?;
    let (admin, configs) = (context.admin()?, &configs);
    let brokers = if configs.is_empty() { Vec::new() } else { context.brokers(Replicas::Masters).await? };
    admin.check_attributes(&brokers, &Vec::from_iter(configs.iter().map(attribute_changes))).await?;
    let replacements = configs.iter().zip(given).map(|(config, given)| replacement(config, given)).collect();
    let kept = &KeptByBroker::find(context, &brokers, replacements).await?;
    let update = |broker: Broker| async move {
        let mut entries = Vec::from_iter(configs.iter().zip(kept.on(&broker)?));
        // A Java broker ignores a list that has an unchanged topic.
        if entries.iter().any(|(_, kept)| !kept.is_unchanged) {
            entries.retain(|(_, kept)| !kept.is_unchanged);
        }
        let configs: Result<Vec<_>, _> = entries.into_iter().map(|(config, kept)| kept.applied_to(config)).collect();
        admin.update_topics(&broker.address, &configs?).await
    };
    let outcomes = admin.each(brokers, update).await;
    context.emit_each(&outcomes, |out, broker, ()| {
        outln!(out, "submit batch of topic config to {} success, please check the result later.", broker.address);
    })
}

pub(super) const UPDATE_TOPIC_PERM: Command =
    Command::new("updateTopicPerm", "Changes only the permission of a topic", |context| Box::pin(update_perm(context)))
        .options(&[
            BROKER,
            Opt::value("c", "clusterName", "a cluster, for its masters that have the topic"),
            TOPIC,
            Opt::value("p", "perm", "the permission: 2 (write), 4 (read) or 6 (both)").required(),
        ]);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PermChange {
    old_perm: i32,
    config: TopicConfig,
}

async fn update_perm(context: &Context) -> Result<(), Failure> {
    let (admin, topic, perm) = (context.admin()?, context.required("t")?, context.parse_required::<i32>("p")?);
    let target = context.target()?;
    let mut brokers = admin.masters_for_topic_change(topic).await?;
    brokers.retain(|broker| match &target {
        Target::Cluster(cluster) => broker.cluster == *cluster,
        _ => context.get("b") == Some(&broker.address),
    });
    if brokers.is_empty() {
        let place = context.get("b").or(context.get("c")).unwrap_or_default();
        return Err(Failure::new(format!("no master with topic {topic} matches {place}")));
    }
    let (record, sent) = (Record::new(Kind::Topic, topic), Patch::default().set("perm", Some(perm)));
    warn_of_replacement(context, &brokers, vec![Replacement { record, given: sent.clone(), sent }]).await;
    let change = |broker: Broker| async move {
        // Attributes in a request are changes, so none keeps them all.
        let old = admin.topic_config(&broker.address, topic).await?;
        let config = TopicConfig { perm, attributes: BTreeMap::new(), ..old };
        if old.perm != perm {
            admin.update_topic(&broker.address, &config).await?;
        }
        Ok(PermChange { old_perm: old.perm, config })
    };
    let outcomes = admin.each(java::address_set_order(brokers), change).await;
    context.emit_each(&outcomes, |out, broker, PermChange { old_perm, config }| {
        if context.has("b") && *old_perm == perm {
            return outln!(out, "new perm equals to the old one!");
        }
        outln!(out, "update topic perm from {old_perm} to {perm} in {} success.", broker.address);
        if context.has("b") {
            outln!(out, "{}.", describe(config));
        }
    })
}

fn describe(config: &TopicConfig) -> String {
    let letters = [(PERM_READ, 'R'), (PERM_WRITE, 'W'), (PERM_INHERIT, 'X')];
    let perm: String = letters.iter().map(|(bit, letter)| if config.perm & bit == 0 { '-' } else { *letter }).collect();
    format!(
        "TopicConfig [topicName={}, readQueueNums={}, writeQueueNums={}, perm={perm}, topicFilterType={}, \
         topicSysFlag={}, order={}, attributes={}]",
        config.topic_name,
        config.read_queue_nums,
        config.write_queue_nums,
        config.topic_filter_type.name(),
        config.topic_sys_flag,
        config.order,
        java::map(java::map_order(&config.attributes)),
    )
}
