//! Resets a group's offsets in one topic or in all, with a preview and an undo.
//!
//! The preview turns the position into offsets, and the confirmation sets exactly those.

mod effect;
mod offsets_field;

use admin::access::Operation;
use admin::offsets::{Position, Reset, ResetPlan};
use admin::snapshot::{GroupState, GroupTopic};
use admin::{Broker, Error, Partial, time};
use futures_util::{StreamExt, stream};
use maud::{Html, html};

use super::details;
use crate::action::{self, Done, Preview};
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Icon, Tone, Url, form};

const ACTION: &str = "/group/reset";
/// The value of the field `topic` for all topics of the group. No topic has this name.
const ALL_TOPICS: &str = "*";
/// The repeated field that limits a reset to some brokers.
const ONLY_BROKER_FIELD: &str = "only-broker";
/// The fields in which a preview records its plan.
const TARGET_FIELD: &str = "target";
const FALLBACK_TIME_FIELD: &str = "fallback-time";
const SKIPPED_FIELD: &str = "skipped";
const MISSED_BROKERS_FIELD: &str = "missed-brokers";
const MAX_CONCURRENT_TOPICS: usize = 8;

/// The plans of a reset, one for each topic.
type Plans = Partial<Vec<ResetPlan>>;

pub(super) async fn form(request: &Request, group: &GroupState) -> Html {
    let operations =
        Vec::from_iter(group.topics.iter().map(|it| Operation::Reset { group: &group.name, topic: &it.name }));
    let permissions = request.permissions(&operations).await;
    let is_allowed =
        |topic: &&GroupTopic| permissions.allows(Operation::Reset { group: &group.name, topic: &topic.name });
    let mut topics = Vec::from_iter(group.topics.iter().filter(is_allowed));
    topics.sort_by_key(|topic| topic.is_retry());
    let offers_all = main_topics(group).count() > 1 && main_topics(group).all(|topic| is_allowed(&topic));
    let all = offers_all.then_some((ALL_TOPICS, "All topics, without retries"));
    let choices = topics.iter().map(|it| (&*it.name, &*it.name)).chain(all);
    let positions = [("time", "A time"), ("earliest", "The oldest message"), ("latest", "The end: skip all messages")];
    let fields = html! {
        (form::hidden("name", &group.name))
        div.fields {
            (form::field("Topic", "", form::select("topic", "", choices)))
            (form::field("Continue at", "", form::select("position", "time", positions)))
            (form::field("Time", "Such as now-15m or 2026-01-31 14:05", form::input("time", "now-1h", "")))
        }
        div.buttons { (form::submit("Preview")) }
    };
    let body = match () {
        () if group.topics.is_empty() => ui::empty(Icon::TOPICS, "No topics", "The group has no offsets to reset."),
        () if topics.is_empty() => not_allowed(),
        () => form::post(request, ACTION, fields),
    };
    html! { div.card { div.card-body { (body) } } }
}

/// Stands for the form of a user who may not reset the group.
pub(super) fn not_allowed() -> Html {
    ui::empty(Icon::ACCESS, "No permission", "A reset needs the permission Update on the group and on the topic.")
}

pub(super) async fn preview(request: &Request) -> Result<Preview, Failure> {
    let group = request.required("name")?;
    let Some(position) = read_position(request)? else {
        let resets = offsets_field::decode(group, request.required("offsets")?)?;
        return preview_of(request, plan(request, &resets).await?, None);
    };
    let topics = match request.required("topic")? {
        ALL_TOPICS => main_topics(details::find(&*request.sample().await?, group)?).map(|it| it.name.clone()).collect(),
        topic => vec![topic.to_owned()],
    };
    let resets = Vec::from_iter(topics.iter().map(|topic| Reset::new(group, topic, position.clone())));
    preview_of(request, plan(request, &resets).await?, Some(&position))
}

/// `position` is what the user has entered, unless that was offsets.
pub(super) fn preview_of(request: &Request, plans: Plans, position: Option<&Position>) -> Result<Preview, Failure> {
    let group = request.required("name")?;
    let target = offsets_field::encode(plans.value.iter().map(ResetPlan::exact));
    // A broker that is down does not prevent the reset on the others.
    if let Some((_, error)) = plans.brokers.failures().find(|(_, error)| target.is_none() || !error.is_unreachable()) {
        return Err(error.into());
    }
    let target = target.ok_or_else(|| Failure::not_found("The group has no queue to reset there."))?;
    let timestamp = match position {
        Some(Position::Time(timestamp)) => Some(*timestamp),
        _ => None,
    };
    let body = html! {
        @for (broker, error) in plans.brokers.failures() {
            (ui::notice(Tone::Critical, html! {
                strong { "The reset leaves out " (broker.name) ": " } (error) ". Its offsets stay as they are."
            }))
        }
        @if let Some(timestamp) = timestamp {
            @if let Some(warning) = time::warning(request.required("time")?) {
                (ui::notice(Tone::Warning, format!("{warning}.")))
            }
            p { "The time of the reset is " (time::with_zone(timestamp)) "." }
        }
        (effect::details(&plans.value))
    };
    let title = match plans.value.as_slice() {
        [plan] => format!("Reset {group} in {}", plan.reset.topic),
        all => format!("Reset {group} in {} topics", all.len()),
    };
    let missed = Vec::from_iter(plans.brokers.failures().map(|(broker, _)| broker.name.as_str()));
    let fallback_time = plans.value.iter().filter_map(|plan| plan.fallback_time).min();
    let preview = Preview::new(title, body, commands(request, &plans, position), "Reset offsets", Url::group(group))
        .field(TARGET_FIELD, target)
        .field(FALLBACK_TIME_FIELD, fallback_time.map(|it| it.to_string()).unwrap_or_default())
        .field(SKIPPED_FIELD, effect::skipped(&plans.value))
        .field(MISSED_BROKERS_FIELD, missed.join("\n"));
    // A relative time would move on until the user repeats the reset.
    Ok(timestamp.into_iter().fold(preview, |preview, timestamp| preview.field("time", timestamp)))
}

pub(super) async fn apply(request: &Request) -> Result<Done, Failure> {
    let group = request.required("name")?;
    let resets = offsets_field::decode(group, request.get(TARGET_FIELD).ok_or_else(action::outdated)?)?;
    let position = if is_whole(request) { read_position(request)? } else { None };
    let fallback_time = request.parse(FALLBACK_TIME_FIELD)?;
    let planned = match plan_each(request, &resets).await.into_iter().collect::<Result<Vec<_>, _>>() {
        Err(Error::NotFound(_)) => return Err(action::outdated()),
        planned => planned?,
    };
    // A queue can have become shorter, and the group can have moved back.
    let is_beyond_end = |(_, error): (&Broker, &Error)| matches!(error, Error::InvalidInput(_));
    let skipped = planned.iter().map(|plan| plan.value.skipped()).fold(0, i64::saturating_add);
    if planned.iter().any(|plan| plan.brokers.failures().any(is_beyond_end))
        || Some(skipped) > request.parse(SKIPPED_FIELD)?
    {
        return Err(action::outdated());
    }

    let mut applied = Vec::new();
    for mut plan in planned {
        plan.value.fallback_time = fallback_time;
        // The result must also report the topics that are reset already.
        let failed = |error: Error| Partial {
            value: plan.value.clone(),
            brokers: plan.brokers.iter().map(|(broker, _)| (broker.clone(), Err(error.clone()))).collect(),
        };
        applied.push(request.admin().apply_reset(plan.clone()).await.unwrap_or_else(failed));
    }
    let mut applied = Plans::from_iter(applied);
    for name in request.text(MISSED_BROKERS_FIELD).lines() {
        let error = Error::Failed("it was down at the preview, so its offsets have not changed".to_owned());
        applied.brokers.0.push((Broker { name: name.to_owned(), ..Broker::default() }, Err(error)));
    }
    let done = Done::new(result(request, group, &applied), Url::group(group));
    done.command(commands(request, &applied, position.as_ref())).on_brokers(&applied.brokers)
}

/// Returns the summary for the brokers that have succeeded, and the buttons that complete and undo the reset.
fn result(request: &Request, group: &str, applied: &Plans) -> Html {
    let failed = Vec::from_iter(applied.brokers.failures().map(|(broker, _)| &broker.name));
    let mut succeeded = applied.value.clone();
    succeeded.iter_mut().for_each(|plan| plan.queues.retain(|row| !failed.contains(&&row.queue.broker)));
    html! {
        @if failed.is_empty() { strong { "Offsets reset. " } }
        (effect::summary(&succeeded))
        @if !failed.is_empty() {
            (form::post(request, ACTION, html! {
                @for name in ["name", "topic", "position", "time", "offsets"] { (form::hidden(name, request.text(name))) }
                @for name in &failed { (form::hidden(ONLY_BROKER_FIELD, name)) }
                button.button.small type="submit" { "Repeat on the failed brokers…" }
            }))
        }
        @if let Some(offsets) = offsets_field::encode(applied.value.iter().map(ResetPlan::undo)) {
            (form::post(request, ACTION, html! {
                (form::hidden("name", group))
                (form::hidden("position", "offsets"))
                (form::hidden("offsets", offsets))
                button.button.small type="submit" { "Undo…" }
            }))
        }
    }
}

/// Plans the resets on the brokers that the request names, or else on all.
pub(super) async fn plan(request: &Request, resets: &[Reset]) -> Result<Plans, Failure> {
    let mut results = plan_each(request, resets).await;
    if request.get("topic") == Some(ALL_TOPICS) {
        // A group can subscribe to a topic that does not exist.
        results.retain(|result| !matches!(result, Err(Error::NotFound(_))));
    }
    let mut plans = results.into_iter().collect::<Result<Plans, _>>()?;
    let brokers = Vec::from_iter(request.all(ONLY_BROKER_FIELD));
    if !brokers.is_empty() {
        plans.brokers.0.retain(|(broker, _)| brokers.contains(&broker.name.as_str()));
        plans.value.iter_mut().for_each(|plan| plan.queues.retain(|row| brokers.contains(&row.queue.broker.as_str())));
    }
    Ok(plans)
}

async fn plan_each(request: &Request, resets: &[Reset]) -> Vec<Result<Partial<ResetPlan>, Error>> {
    let mut plans = Vec::new();
    for reset in resets {
        plans.push(request.admin().plan_reset(reset));
    }
    stream::iter(plans).buffered(MAX_CONCURRENT_TOPICS).collect().await
}

/// Returns `None` for a list of offsets.
pub(super) fn read_position(request: &Request) -> Result<Option<Position>, Failure> {
    Ok(Some(match request.required("position")? {
        "earliest" => Position::Earliest,
        "latest" => Position::Latest,
        "time" => read_time(request)?,
        "offsets" => return Ok(None),
        other => return Err(Failure::invalid(format!("“{other}” is not a position."))),
    }))
}

pub(super) fn read_time(request: &Request) -> Result<Position, Failure> {
    let text = request.required("time")?;
    let invalid = || Failure::invalid(format!("“{text}” is not a time such as now-15m or 2026-01-31 14:05."));
    time::check_plausible(text)?;
    time::check_zone(text)?;
    Ok(Position::Time(time::parse(text).ok_or_else(invalid)?))
}

/// Whether the request resets all queues of its topics.
fn is_whole(request: &Request) -> bool {
    request.get("queue").is_none() && request.get(ONLY_BROKER_FIELD).is_none()
}

/// Returns the topics of "all topics". Retries have their own offsets, and a lite group has none in its parent topic.
fn main_topics(group: &GroupState) -> impl Iterator<Item = &GroupTopic> {
    group.topics.iter().filter(|topic| !topic.is_retry() && topic.queues.iter().all(|queue| queue.queue_id >= 0))
}

fn commands(request: &Request, plans: &Plans, position: Option<&Position>) -> String {
    let reset = |plan: &ResetPlan| match position.filter(|_| is_whole(request)) {
        Some(position) => Reset { position: position.clone(), ..plan.reset.clone() },
        None => plan.exact(),
    };
    let brokers = || plans.brokers.successes().map(|(broker, ())| broker);
    let lines = plans.value.iter().flat_map(|plan| reset(plan).command_lines(brokers()));
    let name_servers = &request.admin().settings().name_servers;
    lines.map(|line| line.name_servers(name_servers).to_string()).collect::<Vec<_>>().join("\n")
}
