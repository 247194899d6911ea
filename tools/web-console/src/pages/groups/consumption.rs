//! Shows and edits the settings of a group.

use admin::Broker;
use admin::access::Operation;
use admin::metadata::{Kind, Record};
use maud::{Html, html};
use remoting::attributes::{
    BROADCAST, CONSUME_INFLIGHT, CONSUME_MODE, CONSUME_RATE, SHARED, consume_rate, has_shared_queues, is_broadcast,
    max_in_flight,
};
use remoting::body::subscription_group::SubscriptionGroupConfig;
use serde_json::json;

use crate::action::{Done, Preview};
use crate::pages::cluster::expected_masters;
use crate::pages::plan::FormPlan;
use crate::pages::plan::fields::{self, Control, Field, Setting};
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Column, Table, Tone, Url, form};

const MODES: [(&str, &str); 3] = [
    ("", "One member for each queue"),
    (SHARED, "Shared by all members"),
    (BROADCAST, "Broadcast to each gRPC client"),
];
const MAX_NUMBER: i64 = i32::MAX as i64;

pub(super) const ORDER: Field = Field {
    name: "order",
    label: "In order",
    hint: "For gRPC consumers of FIFO topics",
    control: Control::Switch(Setting("consumeMessageOrderly", "-o")),
};
pub(super) const RETRIES: Field = Field {
    name: "retries",
    label: "Retries",
    hint: "Before a message becomes a dead letter; a remoting consumer's maxReconsumeTimes overrides it",
    control: Control::Number(Setting("retryMaxTimes", "-r"), 0..=MAX_NUMBER),
};
pub(super) const RETRY_DELAYS: Field = Field {
    name: "delays",
    label: "Retry delays",
    hint: "For gRPC push consumers: 1s 10s 1m, or 5s x2 2h to double them up to two hours",
    control: Control::RetryDelays(Setting("groupRetryPolicy", "-p")),
};
pub(super) const BROADCASTING: Field = Field {
    name: "broadcasting",
    label: "Allow broadcasting",
    hint: "For remoting consumers",
    control: Control::Switch(Setting("consumeBroadcastEnable", "-d")),
};
const FIELDS: &[Field] = &[
    Field {
        name: "enabled",
        label: "May consume",
        hint: "No pauses the group",
        control: Control::Switch(Setting("consumeEnable", "-s")),
    },
    Field {
        name: "mode",
        label: "Queues",
        hint: "Shared queues give up the order",
        control: Control::Attribute(CONSUME_MODE, &MODES),
    },
    Field {
        name: "inflight",
        label: "Messages in flight",
        hint: "For each member and shared queue",
        control: Control::Attribute(CONSUME_INFLIGHT, &[]),
    },
    Field {
        name: "rate",
        label: "Messages per second",
        hint: "On each broker; empty for no limit",
        control: Control::Attribute(CONSUME_RATE, &[]),
    },
    ORDER,
    RETRIES,
    RETRY_DELAYS,
    BROADCASTING,
    Field {
        name: "timeout",
        label: "Timeout in minutes",
        hint: "A stuck member then loses the messages of a shared queue",
        control: Control::Number(Setting("consumeTimeoutMinute", "--consumeTimeoutMinute"), 1..=MAX_NUMBER),
    },
    Field {
        name: "retry-queues",
        label: "Retry queues",
        hint: "With 0, the brokers discard messages that have failed",
        control: Control::Number(Setting("retryQueueNums", "-q"), 0..=u16::MAX as i64),
    },
    Field {
        name: "notify",
        label: "Announce new members",
        hint: "The members then rebalance at once",
        control: Control::Switch(Setting("notifyConsumerIdsChangedEnable", "-a")),
    },
    Field {
        name: "replica",
        label: "Replica to pull from",
        hint: "A broker id; 0 is the master",
        control: Control::Number(Setting("brokerId", "-i"), 0..=MAX_NUMBER),
    },
    Field {
        name: "lagging-replica",
        label: "Replica for lagging members",
        hint: "Needs slaveReadEnable=true",
        control: Control::Number(Setting("whichBrokerWhenConsumeSlowly", "-w"), 0..=MAX_NUMBER),
    },
    Field {
        name: "from-first",
        label: "Consume from the first message",
        hint: "Brokers only store this value",
        control: Control::Switch(Setting("consumeFromMinEnable", "-m")),
    },
    Field {
        name: "attributes",
        label: "Other attributes",
        hint: "One name=value per line, such as priority.factor=50",
        control: Control::AttributesExcept(&[CONSUME_MODE, CONSUME_INFLIGHT, CONSUME_RATE]),
    },
];

/// Returns the settings on each master, and the form that edits them.
pub(super) async fn tab(request: &Request, group: &str) -> Result<Html, Failure> {
    let admin = request.admin();
    let read = |broker: Broker| async move { admin.group_config(&broker.address, group).await };
    let configs = admin.each(expected_masters(request).await?, read).await;
    let may_change = request.may(Operation::ChangeGroup(group)).await;
    type Row<'a> = (&'a Broker, &'a SubscriptionGroupConfig);
    let rows: Vec<Row<'_>> = configs.successes().filter_map(|(broker, it)| Some((broker, it.as_ref()?))).collect();
    let values = Vec::from_iter(rows.iter().map(|(broker, config)| (*broker, json!(config))));
    let table = Table::new(rows)
        .column(Column::text("Broker", |(broker, _): &Row<'_>| ui::link(Url::broker(&broker.address), &broker.name)))
        .column(Column::text("Queues", |(_, config): &Row<'_>| match has_shared_queues(config) {
            true => format!("Shared, with up to {} messages for each member", max_in_flight(config)),
            false if is_broadcast(config) => MODES[2].1.to_owned(),
            false => MODES[0].1.to_owned(),
        }))
        .column(Column::text("Rate", |(_, config): &Row<'_>| {
            consume_rate(config).map_or("Unlimited".to_owned(), |rate| format!("{rate} messages per second"))
        }))
        .column(Column::number("Retries", |(_, config): &Row<'_>| config.retry_max_times).optional());
    Ok(html! {
        @for (broker, error) in configs.failures() { (ui::unavailable(html! { "Settings on " (broker.name) }, error)) }
        @if !values.is_empty() {
            (table.render(request))
            @if may_change {
                @let inputs = html! { (form::hidden("name", group)) (fields::editor(FIELDS, &values)) };
                (ui::card("Edit", form::post(request, "/group/consumption", inputs)))
            } @else {
                (ui::card("Settings", fields::facts(FIELDS, &values)))
            }
        }
    })
}

pub(super) async fn preview(request: &Request) -> Result<Preview, Failure> {
    let group = request.required("name")?;
    let plan = plan(request, group).await?;
    let changes_mode =
        plan.changes().iter().any(|it| it.attribute_changes().keys().any(|key| key.ends_with(CONSUME_MODE)));
    let starts_broadcast = changes_mode && request.get("mode") == Some(BROADCAST);
    let ends_mode = changes_mode && !starts_broadcast;
    let discards_retries = request.get("retry-queues") == Some("0");
    let warnings = html! {
        @if starts_broadcast { (ui::notice(Tone::Warning, "gRPC clients will not get the messages that the group has not consumed yet.")) }
        @if ends_mode { (ui::notice(Tone::Warning, "If the group broadcasts now, reset its offsets first. Its gRPC clients will continue there.")) }
        @if changes_mode { (ui::notice(Tone::Warning, "Messages that the members hold now may be delivered twice.")) }
        @if discards_retries {
            (ui::notice(Tone::Critical, "Without a retry queue, the brokers discard messages that have failed."))
        }
    };
    Ok(plan.preview(format!("Edit group {group}"), warnings, tab_url(group)))
}

pub(super) async fn apply(request: &Request) -> Result<Done, Failure> {
    let group = request.required("name")?;
    plan(request, group).await?.execute(html! { "Saved the settings." }, tab_url(group)).await
}

async fn plan<'a>(request: &'a Request, group: &str) -> Result<FormPlan<'a>, Failure> {
    FormPlan::of_edit(request, Record::new(Kind::Group, group), FIELDS, expected_masters(request).await?).await
}

pub(super) fn tab_url(group: &str) -> Url {
    Url::group(group).with("tab", "consumption")
}
