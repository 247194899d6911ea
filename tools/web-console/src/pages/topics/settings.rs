//! Shows and edits the settings of a topic.

use admin::Broker;
use admin::access::Operation;
use admin::metadata::{Kind, Record};
use admin::topics::TopicConfig;
use maud::{Html, html};
use serde_json::json;

use super::permission;
use crate::action::{Done, Preview};
use crate::pages::plan::FormPlan;
use crate::pages::plan::fields::{self, Control, Field, Setting};
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Column, Table, Tone, Url, form};

const MAX_QUEUES: i64 = u16::MAX as i64;
const PERMISSIONS: &[(&str, &str)] =
    &[("6", "Read and write"), ("4", "Read only"), ("2", "Write only"), ("0", "No access")];

pub(super) const FIELDS: &[Field] = &[
    Field {
        name: "read",
        label: "Read queues",
        hint: "",
        control: Control::Number(Setting("readQueueNums", "-r"), 1..=MAX_QUEUES),
    },
    Field {
        name: "write",
        label: "Write queues",
        hint: "",
        control: Control::Number(Setting("writeQueueNums", "-w"), 1..=MAX_QUEUES),
    },
    Field {
        name: "perm",
        label: "Permission",
        hint: "",
        control: Control::Permission(Setting("perm", "-p"), PERMISSIONS),
    },
    Field {
        name: "attributes",
        label: "Attributes",
        hint: "One name=value per line, such as message.type=FIFO, quota.bytes=1000000000 or produce.rate=500",
        control: Control::AttributesExcept(&[]),
    },
];

/// The settings on each broker, and the form that edits them.
pub(super) async fn tab(request: &Request, topic: &str) -> Result<Html, Failure> {
    let admin = request.admin();
    let masters = admin.masters_for_topic_change(topic).await?;
    let configs = admin.each(masters, |broker| async move { admin.topic_config(&broker.address, topic).await }).await;
    let may_change = request.may(Operation::ChangeTopic(topic)).await;
    type Row<'a> = (&'a Broker, &'a TopicConfig);
    let attributes = |(_, config): &Row<'_>| {
        let pairs = Vec::from_iter(config.attributes.iter().map(|(name, value)| format!("{name}={value}")));
        if pairs.is_empty() {
            ui::none()
        } else {
            html! { span.mono { (pairs.join(", ")) } }
        }
    };
    let table = Table::new(configs.successes())
        .column(Column::text("Broker", |(broker, _): &Row<'_>| ui::link(Url::broker(&broker.address), &broker.name)))
        .column(Column::text("Read queues", |(_, config): &Row<'_>| config.read_queue_nums))
        .column(Column::text("Write queues", |(_, config): &Row<'_>| config.write_queue_nums))
        .column(Column::text("Permission", |(_, config): &Row<'_>| permission(config.perm)))
        .column(Column::text("Attributes", attributes));
    let values = Vec::from_iter(configs.successes().map(|(broker, config)| (broker, json!(config))));
    Ok(html! {
        @for (broker, error) in configs.failures() { (ui::unavailable(html! { "Settings on " (broker.name) }, error)) }
        @if !values.is_empty() {
            (table.render(request))
            @if may_change {
                @let inputs = html! { (form::hidden("name", topic)) (fields::editor(FIELDS, &values)) };
                (ui::card("Edit", form::post(request, "/topic/edit", inputs)))
            }
        }
    })
}

pub(super) async fn preview(request: &Request) -> Result<Preview, Failure> {
    let topic = request.required("name")?;
    let plan = plan(request, topic).await?;
    let sets_retention =
        plan.changes().iter().any(|change| change.attribute_changes().contains_key("+retention.hours"));
    let warning = html! {
        @if sets_retention { (ui::notice(Tone::Warning, "Messages older than the retention time expire at once.")) }
    };
    Ok(plan.preview(format!("Edit topic {topic}"), warning, tab_url(topic)))
}

pub(super) async fn apply(request: &Request) -> Result<Done, Failure> {
    let topic = request.required("name")?;
    plan(request, topic).await?.execute(html! { "Saved the settings." }, tab_url(topic)).await
}

async fn plan<'a>(request: &'a Request, topic: &str) -> Result<FormPlan<'a>, Failure> {
    let masters = request.admin().masters_for_topic_change(topic).await?;
    FormPlan::of_edit(request, Record::new(Kind::Topic, topic), FIELDS, masters).await
}

fn tab_url(topic: &str) -> Url {
    Url::topic(topic).with("tab", "settings")
}
