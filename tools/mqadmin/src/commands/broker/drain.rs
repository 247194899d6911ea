//! `drain`: retires a replica group, or moves one topic away from it, without stranding a message.

use std::time::{Duration, Instant};

use admin::diagnosis::units::counted;
use admin::drain::{DrainScope, DrainStatus, Pending, State};
use admin::text::one_line;
use serde::Serialize;
use serde_json::json;

use super::topic_move;
use crate::{Command, Context, Failure, Opt, Out, output};

pub(super) const DRAIN: Command =
    Command::new("drain", "Stops sends to a broker, or moves one topic away, and reports what it still holds", |context| {
        Box::pin(drain(context))
    })
    .options(&[
        Opt::value("b", "brokerName", "the name of the broker or replica group").required(),
        Opt::value("t", "topic", "moves only this topic, and keeps the order of its keys"),
        Opt::added("to", "with -t, the name of the broker that gets the topic"),
        Opt::added("queues", "with --to, the number of queues there; default: as before"),
        Opt::added("wait", "checks again until it is drained, for at most this time, such as 30m"),
        Opt::added("grace", "how long a new drain accepts sends from producers with old routes; default: 60s"),
        Opt::added("ignore-group", "abandoned groups whose messages do not count, separated by commas; with -t, they also stop waiting for them").list(','),
        Opt::added("ignore-topic", "topics without a group whose messages do not count, separated by commas").list(','),
        Opt::added_flag("force", "drains it although a topic has no other writable broker; with -t, although keys lose their order"),
        Opt::added_flag("status", "only reports"),
        Opt::added_flag("cancel", "lets it accept messages again"),
    ])
    .at_most_one_of(&["status", "cancel", "to"])
    .at_most_one_of(&["cancel", "wait"])
    .details("Exit code: 0 if the broker can be stopped for good, or the topic can be deleted there; 3 if not yet; 1 if the drain is rejected or fails.");

/// Clients refresh their routes every 30 s, possibly from a proxy that caches them for 20 s.
const DEFAULT_GRACE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Messages that move during a count are counted again so often, also without `--wait`.
const MAX_RECOUNTS: usize = 3;
/// A message names so many topics.
const MAX_NAMES: usize = 20;

#[derive(Serialize)]
struct Report<'a> {
    drained: bool,
    #[serde(flatten)]
    status: &'a DrainStatus,
}

async fn drain(context: &Context) -> Result<(), Failure> {
    let scope = DrainScope { broker: context.required("b")?, topic: context.get("t") };
    let name = scope.broker;
    let wait = context.duration("wait")?.unwrap_or_default();
    if context.has("to") && scope.topic.is_none() {
        return Err(Failure::usage("--to needs -t"));
    }
    if context.has("queues") && !context.has("to") {
        return Err(Failure::usage("--queues needs --to"));
    }
    if context.has("force") && (context.has("status") || context.has("cancel") && scope.topic.is_none()) {
        return Err(Failure::usage("--force has no effect with --status, or with --cancel for a whole broker"));
    }
    let grace =
        if context.has("status") { Duration::ZERO } else { context.duration("grace")?.unwrap_or(DEFAULT_GRACE) };
    if context.has("cancel") {
        return cancel(context, scope, grace).await;
    }
    match scope.topic {
        _ if context.has("status") => {}
        Some(topic) => topic_move::start(context, name, topic, grace).await?,
        None => start(context, name, grace).await?,
    }
    if let Some(topic) = scope.topic.filter(|_| context.has("ignore-group")) {
        context.admin()?.release_groups(topic, name, &list(context, "ignore-group")).await?;
    }
    let status = await_end(context, scope, wait, grace).await?;
    if !status.ignored.is_empty() {
        context.warn(format_args!("--ignore-group gives up these messages: {}", totals(&status.ignored)));
    }
    let printed = context.emit(&Report { drained: status.is_drained(), status: &status }, |out| print(out, &status));
    if status.is_drained() { printed } else { Err(Failure::Unhealthy(format!("{} is not drained", subject(&status)))) }
}

async fn cancel(context: &Context, scope: DrainScope<'_>, grace: Duration) -> Result<(), Failure> {
    let name = scope.broker;
    let Some(topic) = scope.topic else {
        context.admin()?.cancel_drain(name).await?;
        return context
            .emit(&json!({"broker": name, "draining": false}), |out| outln!(out, "{name} accepts messages."));
    };
    let has_moved_back = topic_move::cancel(context, name, topic, grace).await?;
    context.emit(&json!({"broker": name, "topic": topic, "draining": false}), |out| {
        outln!(out, "{name} accepts messages for {topic}.");
        if has_moved_back {
            outln!(out, "The former target is now draining. `doctor` names the next step.");
        }
    })
}

fn list<'a>(context: &'a Context, option: &str) -> Vec<&'a str> {
    context.get(option).into_iter().flat_map(|list| list.split(',')).map(str::trim).collect()
}

/// Such as `broker-a`, or `orders on broker-a`.
fn subject(status: &DrainStatus) -> String {
    let name = &status.broker.name;
    status.topic.as_ref().map_or_else(|| name.clone(), |topic| format!("{topic} on {name}"))
}

async fn start(context: &Context, name: &str, grace: Duration) -> Result<(), Failure> {
    let admin = context.admin()?;
    if let Some(impact) = admin.drain_impact(name).await? {
        if !impact.unwritable_topics.is_empty() {
            let problem = format!("no other broker accepts messages for {}", names(&impact.unwritable_topics));
            if !context.has("force") {
                return Err(Failure::new(format!("{problem}. Create them on another broker, or pass --force.")));
            }
            context.warn(problem);
        }
        if !impact.ordered_topics.is_empty() {
            let topics = names(&impact.ordered_topics);
            context.warn(format_args!(
                "the keys that {name} has of {topics} move to other queues, and may overtake their unread messages"
            ));
        }
        if !impact.listed_topics.is_empty() {
            let topics = names(&impact.listed_topics);
            context.warn(format_args!(
                "the name servers list the queues of {name} for {topics}: remove them with updateOrderConf"
            ));
        }
    }
    // It is repeated for a running drain, whose start may not have reached the disk or the replicas.
    Ok(admin.start_drain(name, grace).await?)
}

/// Until the end of the wait, a failure is taken for a restart or a failover.
async fn await_end(
    context: &Context,
    scope: DrainScope<'_>,
    wait: Duration,
    grace: Duration,
) -> Result<DrainStatus, Failure> {
    let name = scope.broker;
    let (ignored_groups, ignored_topics) = (list(context, "ignore-group"), list(context, "ignore-topic"));
    let (started, mut recounts, mut shown) = (Instant::now(), 0, String::new());
    loop {
        let mut result = context.admin()?.drain_status(scope, &ignored_groups).await;
        if let Ok(status) = &mut result {
            status.unconsumed_topics.retain(|topic| !ignored_topics.contains(&topic.as_str()));
        }
        let progress = match &result {
            Ok(status) if status.is_drained() || status.draining_since.is_none() => return Ok(result?),
            Ok(status) if status.pending.is_empty() && status.is_changing && started.elapsed() < grace => {
                format!("{name} has nothing left to deliver; waiting up to {grace:?} until producers have new routes")
            }
            Ok(status) if status.pending.is_empty() && recounts < MAX_RECOUNTS => {
                recounts += 1;
                continue;
            }
            Err(error) if error.is_denied() => return Ok(result?),
            _ if started.elapsed() >= wait => return Ok(result?),
            Ok(status) if status.pending.is_empty() && !status.unconsumed_topics.is_empty() => {
                format!("{name} still holds {}, which no group consumes", names(&status.unconsumed_topics))
            }
            Ok(status) => format!("{name} still holds {}", totals(&status.pending)),
            Err(error) => error.to_string(),
        };
        if progress != shown {
            output::report(&progress);
            shown = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Such as `12 unread, 3 scheduled`.
fn totals(pending: &[Pending]) -> String {
    let of_state =
        |entries: &[Pending]| format!("{} {}", entries.iter().map(|it| it.messages).sum::<u64>(), entries[0].state);
    let totals: Vec<_> = pending.chunk_by(|left, right| left.state == right.state).map(of_state).collect();
    if totals.is_empty() { "no message".to_owned() } else { totals.join(", ") }
}

fn print(out: &mut Out, status: &DrainStatus) {
    let name = subject(status);
    if status.is_drained() {
        let next_step = if status.topic.is_some() { "deleted there with deleteTopic -b" } else { "stopped" };
        return outln!(out, "{name} is drained, and can be {next_step}.");
    }
    let state = if status.draining_since.is_some() { "draining" } else { "not draining" };
    let held = match status.messages() {
        0 if !status.unconsumed_topics.is_empty() => "messages without a group".to_owned(),
        messages => counted(messages, "message"),
    };
    outln!(out, "{name} is {state}, and holds {held}.");
    status.lines().for_each(|line| outln!(out, "  {}", one_line(&line)));
    if status.pending.iter().any(|pending| pending.state == State::DeadLetter) {
        outln!(out, "Redrive the dead letters, or give up all of the group's messages with --ignore-group.");
    }
    if !status.unconsumed_topics.is_empty() {
        outln!(out, "Save the messages without a group with `tail`, or give them up with --ignore-topic.");
    }
    if status.is_changing && status.pending.is_empty() {
        outln!(out, "Messages have moved during the count, or producers may still have old routes.");
    }
    if !status.unconfirmed_layouts.is_empty() {
        outln!(out, "Another broker has not stored the new queue layout of {}.", names(&status.unconfirmed_layouts));
    }
}

fn names(topics: &[String]) -> String {
    let (shown, rest) = topics.split_at(topics.len().min(MAX_NAMES));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    format!("the topic{} {}{more}", if topics.len() == 1 { "" } else { "s" }, shown.join(", "))
}
