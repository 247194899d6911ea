//! Creates, changes and deletes consumer groups.

use admin::diagnosis::units::counted;
use admin::groups::{GroupOffsets, SubscriptionGroupConfig};
use admin::metadata::{Kind, Patch, Record, Replacement};
use admin::topics::{dead_letter_topic, retry_topic};
use admin::{Admin, Broker, Replicas};
use remoting::attributes::Attributes;
use remoting::body::fastjson;
use remoting::body::request_mode::{MessageRequestMode, RequestMode};
use remoting::body::subscription_group::GroupRetryPolicy;

use super::GROUP;
use super::config::describe;
use crate::commands::changes::{DRY_RUN, Guard, KeptByBroker, alter, warn_of_replacement};
use crate::commands::settings::{ATTRIBUTES, BROKER, CLUSTER, attributes, read_records};
use crate::{Command, Context, Failure, Opt};

pub(super) const UPDATE_SUB_GROUP: Command =
    Command::new("updateSubGroup", "Creates a consumer group or changes its settings", |context| {
        Box::pin(update(context))
    })
    .options(&[
        BROKER,
        CLUSTER,
        GROUP,
        Opt::value("s", "consumeEnable", "whether the group may consume; default: true"),
        Opt::value("m", "consumeFromMinEnable", "a setting that brokers only store; default: false"),
        Opt::value("d", "consumeBroadcastEnable", "whether the group may consume by broadcast; default: false"),
        Opt::value("o", "consumeMessageOrderly", "whether gRPC consumers get messages in order; default: false"),
        Opt::value("q", "retryQueueNums", "the number of queues of the retry topic; default: 1"),
        Opt::value("r", "retryMaxTimes", "the number of retries before a message is dead-lettered; default: 16"),
        Opt::value("p", "groupRetryPolicy", "the delays between retries, as JSON"),
        Opt::value("i", "brokerId", "the id of the replica that serves the group; default: 0"),
        Opt::value(
            "w",
            "whichBrokerWhenConsumeSlowly",
            "the id of the replica that serves it when it lags; default: 1",
        ),
        Opt::value(
            "a",
            "notifyConsumerIdsChanged",
            "whether members are told when others join or leave; default: true",
        ),
        Opt::long_only("attributes", ATTRIBUTES).list(','),
    ])
    .details(
        r#"The defaults apply to a new group. An existing one keeps the settings that are not given.
Examples of retry policies, in milliseconds:
  {"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,5000,30000]}}
  {"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":1000,"max":600000,"multiplier":2}}"#,
    );

pub(super) const ALTER_SUB_GROUP: Command =
    Command::new("alterSubGroup", "Changes only the given settings of a consumer group", |context| {
        Box::pin(alter_group(context))
    })
    .options(&[
        BROKER,
        Opt::value("c", "clusterName", "a cluster, for its masters that have the group"),
        GROUP,
        Opt::value("s", "consumeEnable", "whether the group may consume"),
        Opt::value("m", "consumeFromMinEnable", "a setting that brokers only store"),
        Opt::value("d", "consumeBroadcastEnable", "whether the group may consume by broadcast"),
        Opt::value("o", "consumeMessageOrderly", "whether gRPC consumers get messages in order"),
        Opt::value("q", "retryQueueNums", "the number of queues of the retry topic"),
        Opt::value("r", "retryMaxTimes", "the number of retries before a message is dead-lettered"),
        Opt::value("p", "groupRetryPolicy", "the delays between retries, as JSON; see updateSubGroup"),
        Opt::value("i", "brokerId", "the id of the replica that serves the group"),
        Opt::value("w", "whichBrokerWhenConsumeSlowly", "the id of the replica that serves it when it lags"),
        Opt::value("a", "notifyConsumerIdsChanged", "whether members are told when others join or leave"),
        Opt::long_only("attributes", ATTRIBUTES).list(','),
        Opt::added("consumeTimeoutMinute", "the minutes after which a push consumer's unfinished message has failed"),
        DRY_RUN,
    ])
    .one_of(&["b", "c"]);

/// The settings in the options.
fn given(context: &Context) -> Result<Patch, Failure> {
    Ok(Patch::default()
        .set("brokerId", context.parse::<i64>("i")?)
        .set("consumeBroadcastEnable", context.boolean("d")?)
        .set("consumeEnable", context.boolean("s")?)
        .set("consumeFromMinEnable", context.boolean("m")?)
        .set("consumeMessageOrderly", context.boolean("o")?)
        .set("groupRetryPolicy", retry_policy(context)?)
        .set("notifyConsumerIdsChangedEnable", context.boolean("a")?)
        .set("retryMaxTimes", context.parse::<i32>("r")?)
        .set("retryQueueNums", context.parse::<i32>("q")?)
        .set("whichBrokerWhenConsumeSlowly", context.parse::<i64>("w")?)
        .change_attributes(&attributes(context, "attributes")?))
}

fn retry_policy(context: &Context) -> Result<Option<GroupRetryPolicy>, Failure> {
    context.read("p", "a retry policy in JSON", |text| fastjson::from_file(text.as_bytes()).ok())
}

async fn alter_group(context: &Context) -> Result<(), Failure> {
    for option in ["q", "r", "consumeTimeoutMinute"] {
        context.read(option, "a number that is not negative", |text| text.parse::<u32>().ok())?;
    }
    let patch = given(context)?.set("consumeTimeoutMinute", context.parse::<i32>("consumeTimeoutMinute")?);
    alter(context, Record::new(Kind::Group, context.required("g")?), patch, Guard::Enforced).await
}

fn replacement(config: &SubscriptionGroupConfig, given: Patch) -> Replacement {
    Replacement { record: Record::new(Kind::Group, config.name()), sent: Patch::of_request(Kind::Group, config), given }
}

fn attribute_changes(config: &SubscriptionGroupConfig) -> Option<(Record, &Attributes)> {
    Some((Record::new(Kind::Group, config.name()), config.attributes.as_ref()?))
}

async fn update(context: &Context) -> Result<(), Failure> {
    let (default, policy) = (SubscriptionGroupConfig::named(context.required("g")?), retry_policy(context)?);
    let config = &SubscriptionGroupConfig {
        attributes: Some(attributes(context, "attributes")?),
        broker_id: context.parse("i")?.unwrap_or(default.broker_id),
        consume_broadcast_enable: context.boolean("d")?.unwrap_or(false),
        consume_enable: context.boolean("s")?.unwrap_or(true),
        consume_from_min_enable: context.boolean("m")?.unwrap_or(false),
        consume_message_orderly: context.boolean("o")?.unwrap_or(false),
        group_retry_policy: Some(policy.unwrap_or_default()),
        notify_consumer_ids_changed_enable: context.boolean("a")?.unwrap_or(true),
        retry_max_times: context.parse("r")?.unwrap_or(default.retry_max_times),
        retry_queue_nums: context.parse("q")?.unwrap_or(default.retry_queue_nums),
        which_broker_when_consume_slowly: context.parse("w")?.unwrap_or(default.which_broker_when_consume_slowly),
        ..default
    };
    let (admin, brokers) = (context.admin()?, context.brokers(Replicas::Masters).await?);
    admin.check_attributes(&brokers, attribute_changes(config).as_slice()).await?;
    let kept = &KeptByBroker::find(context, &brokers, vec![replacement(config, given(context)?)]).await?;
    let update = |broker: Broker| async move {
        let config = kept.on(&broker)?[0].applied_to(config)?;
        admin.update_group(&broker.address, &config).await.map(|()| config)
    };
    let outcomes = admin.each(brokers, update).await;
    let config = outcomes.successes().next().map_or(config, |(_, config)| config);
    context.emit_outcomes(&outcomes, |out| {
        for (broker, _) in outcomes.successes() {
            outln!(out, "create subscription group to {} success.", broker.address);
        }
        if outcomes.is_complete() {
            out.push(&describe(config));
        }
    })
}

pub(super) const UPDATE_SUB_GROUP_LIST: Command =
    Command::new("updateSubGroupList", "Creates or changes the consumer groups in a file", |context| {
        Box::pin(update_list(context))
    })
    .options(&[BROKER, CLUSTER, Opt::value("f", "filename", "a JSON file with an array of groups").required()])
    .one_of(&["b", "c"])
    .details(r#"Example of a file: [{"groupName": "billing", "retryMaxTimes": 5}]"#);

async fn update_list(context: &Context) -> Result<(), Failure> {
    let (configs, given) = read_records::<SubscriptionGroupConfig>(context.required("f")?, Kind::Group)?;
    let (admin, configs) = (context.admin()?, &configs);
    let brokers = if configs.is_empty() { Vec::new() } else { context.brokers(Replicas::Masters).await? };
    admin.check_attributes(&brokers, &Vec::from_iter(configs.iter().filter_map(attribute_changes))).await?;
    let replacements = configs.iter().zip(given).map(|(config, given)| replacement(config, given)).collect();
    let kept = &KeptByBroker::find(context, &brokers, replacements).await?;
    let update = |broker: Broker| async move {
        let configs: Result<Vec<_>, _> =
            configs.iter().zip(kept.on(&broker)?).map(|(config, kept)| kept.applied_to(config)).collect();
        admin.update_groups(&broker.address, &configs?).await
    };
    let outcomes = admin.each(brokers, update).await;
    let kind = if context.has("b") { "group" } else { "subscription group" };
    context.emit_each(&outcomes, |out, broker, ()| {
        outln!(out, "submit batch of {kind} config to {} success, please check the result later.", broker.address);
    })
}

pub(super) const SET_CONSUME_MODE: Command =
    Command::new("setConsumeMode", "Sets whether a group's push consumers pull or pop a topic", |context| {
        Box::pin(set_mode(context))
    })
    .options(&[
        BROKER,
        CLUSTER,
        Opt::value("t", "topicName", "the topic").required(),
        GROUP,
        Opt::value("m", "mode", "PULL or POP").required(),
        Opt::value("q", "popShareQueueNum", "with POP, how many other consumers share one's queues; default: 0 (all)"),
    ]);

async fn set_mode(context: &Context) -> Result<(), Failure> {
    let (topic, group, name) = (context.required("t")?, context.required("g")?, context.required("m")?);
    let mode = &MessageRequestMode {
        topic: Some(topic.to_owned()),
        consumer_group: Some(group.to_owned()),
        mode: context.read("m", "PULL or POP", |name| match name {
            "PULL" => Some(RequestMode::Pull),
            "POP" => Some(RequestMode::Pop),
            _ => None,
        })?,
        pop_share_queue_num: context.parse("q")?.unwrap_or(0),
    };
    let (admin, brokers) = (context.admin()?, context.brokers(Replicas::Masters).await?);
    let given = Patch::default().set("mode", mode.mode).set("popShareQueueNum", context.parse::<i32>("q")?);
    let (record, sent) = (Record::with_target(Kind::Mode, group, topic), Patch::of_request(Kind::Mode, mode));
    warn_of_replacement(context, &brokers, vec![Replacement { record, sent, given }]).await;
    let set = |broker: Broker| async move { admin.set_request_mode(&broker.address, mode).await.map(|()| mode) };
    let outcomes = admin.each(brokers, set).await;
    context.emit_outcomes(&outcomes, |out| {
        for (broker, _) in outcomes.successes() {
            outln!(out, "set consume mode to {} success.", broker.address);
        }
        if outcomes.is_complete() {
            let shared = mode.pop_share_queue_num;
            out!(out, "topic[{topic}] group[{group}] consume mode[{name}] popShareQueueNum[{shared}]");
        }
    })
}

pub(super) const DELETE_SUB_GROUP: Command =
    Command::new("deleteSubGroup", "Deletes a consumer group", |context| Box::pin(delete(context)))
        .options(&[
            BROKER,
            CLUSTER,
            GROUP,
            Opt::value("r", "removeOffset", "true also deletes its offsets"),
            Opt::added_flag("force", "with -c, also deletes dead letters that were not redriven"),
        ])
        .details(
            "With -c, the group's retry and dead-letter topics are deleted too, with their messages. \
             The dead-letter topic stays if it has messages that were not redriven.",
        );

async fn delete(context: &Context) -> Result<(), Failure> {
    let (admin, group) = (context.admin()?, context.required("g")?);
    let offsets = if context.boolean("r")? == Some(true) { GroupOffsets::Delete } else { GroupOffsets::Keep };
    let delete = |broker: Broker| async move { admin.delete_group(&broker.address, group, offsets).await };
    let outcomes = admin.each(context.brokers(Replicas::Masters).await?, delete).await;
    let cluster = context.get("c").filter(|_| !context.has("b"));
    let place = cluster.map(|cluster| format!(" in cluster [{cluster}]")).unwrap_or_default();
    let printed = context.emit_each(&outcomes, |out, broker, ()| {
        outln!(out, "delete subscription group [{group}] from broker [{}]{place} success.", broker.address);
    });
    if let Some(cluster) = cluster.filter(|_| outcomes.is_complete()) {
        let mut topics = vec![retry_topic(group)];
        let dead_letters = dead_letter_topic(group);
        match if context.has("force") { None } else { reason_to_keep_dead_letters(admin, group).await } {
            Some(reason) => context.warn(format_args!("{dead_letters} is kept, unless you pass --force: {reason}")),
            None => topics.push(dead_letters),
        }
        for topic in topics {
            let deleted = admin.delete_topic(cluster, &topic).await.and_then(|outcomes| outcomes.into_values());
            match deleted {
                Ok(_) => {}
                // A topic that does not exist needs no permission.
                Err(error)
                    if error.is_denied() && matches!(admin.route(&topic).await, Err(admin::Error::NotFound(_))) => {}
                Err(error) => return Err(Failure::new(format!("the group is deleted, but not {topic}: {error}"))),
            }
        }
    }
    printed
}

async fn reason_to_keep_dead_letters(admin: &Admin, group: &str) -> Option<String> {
    match admin.dead_letters(group).await.and_then(|mut it| it.failures.pop().map_or(Ok(it.pending()), Err)) {
        Ok(0) => None,
        Ok(pending) => Some(format!(
            "it has {}. For a redrive, create the group again with updateSubGroup",
            counted(pending, "pending dead letter")
        )),
        Err(error) => Some(format!("its messages cannot be counted: {error}")),
    }
}
