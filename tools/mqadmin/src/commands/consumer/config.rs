//! Shows the settings of a consumer group.

use admin::groups::SubscriptionGroupConfig;
use admin::{Replicas, Target};
use remoting::body::subscription_group::{GroupRetryPolicy, SimpleSubscription};

use super::GROUP;
use crate::{Command, Context, Failure, java};

pub(super) const GET_CONSUMER_CONFIG: Command =
    Command::query("getConsumerConfig", "Shows the settings of a consumer group on each broker", |context| {
        Box::pin(show(context))
    })
    .options(&[GROUP]);

async fn show(context: &Context) -> Result<(), Failure> {
    let (admin, group) = (context.admin()?, context.required("g")?);
    let brokers = admin.brokers(&Target::All, Replicas::Preferred).await?;
    let brokers = java::hash_order(brokers, |broker| java::hash(&broker.name));
    let configs = admin.each(brokers, |broker| async move { admin.group_config(&broker.address, group).await }).await;
    if configs.iter().all(|(_, config)| matches!(config, Ok(None))) {
        return Err(admin::Error::NotFound(format!("consumer group {group}")).into());
    }
    context.emit_each(&configs, |out, broker, config| {
        let Some(config) = config else { return };
        outln!(out, "{0}{1}:{2}{0}", "=".repeat(29), broker.cluster, broker.name);
        for (name, value) in fields(config) {
            outln!(out, "{name:<40}=  {}", value.unwrap_or_default());
        }
    })
}

/// Formats a group's settings on one line.
pub(super) fn describe(config: &SubscriptionGroupConfig) -> String {
    format!("SubscriptionGroupConfig{}", java::map(fields(config).map(|(name, value)| (name, java::nullable(value)))))
}

fn fields(config: &SubscriptionGroupConfig) -> [(&'static str, Option<String>); 15] {
    let text = |value: &dyn ToString| Some(value.to_string());
    [
        ("groupName", config.group_name.clone()),
        ("consumeEnable", text(&config.consume_enable)),
        ("consumeFromMinEnable", text(&config.consume_from_min_enable)),
        ("consumeBroadcastEnable", text(&config.consume_broadcast_enable)),
        ("consumeMessageOrderly", text(&config.consume_message_orderly)),
        ("retryQueueNums", text(&config.retry_queue_nums)),
        ("retryMaxTimes", text(&config.retry_max_times)),
        ("groupRetryPolicy", config.group_retry_policy.as_ref().map(retry_policy)),
        ("brokerId", text(&config.broker_id)),
        ("whichBrokerWhenConsumeSlowly", text(&config.which_broker_when_consume_slowly)),
        ("notifyConsumerIdsChangedEnable", text(&config.notify_consumer_ids_changed_enable)),
        ("groupSysFlag", text(&config.group_sys_flag)),
        ("consumeTimeoutMinute", text(&config.consume_timeout_minute)),
        (
            "subscriptionDataSet",
            config.subscription_data_set.as_ref().map(|all| java::list(all.iter().map(subscription))),
        ),
        ("attributes", config.attributes.as_ref().map(|attributes| java::map(java::map_order(attributes)))),
    ]
}

fn retry_policy(policy: &GroupRetryPolicy) -> String {
    let exponential = policy.exponential_retry_policy.as_ref().map(|it| {
        format!("ExponentialRetryPolicy{{initial={}, max={}, multiplier={}}}", it.initial, it.max, it.multiplier)
    });
    let customized = policy
        .customized_retry_policy
        .as_ref()
        .map(|it| format!("CustomizedRetryPolicy{{next={}}}", java::list(&it.next)));
    format!(
        "GroupRetryPolicy{{type={:?}, exponentialRetryPolicy={}, customizedRetryPolicy={}}}",
        policy.kind,
        java::nullable(exponential),
        java::nullable(customized)
    )
}

fn subscription(subscription: &SimpleSubscription) -> String {
    format!(
        "SimpleSubscriptionData{{topic={}, expressionType={}, expression={}, version={}}}",
        java::nullable(subscription.topic.as_ref()),
        java::nullable(subscription.expression_type.as_ref()),
        java::nullable(subscription.expression.as_ref()),
        subscription.version
    )
}
