//! Removes a topic's messages, and keeps the topic.

use admin::drain::describe;
use admin::purge::{PurgeMode, PurgePreview, total};
use maud::html;

use crate::action::{self, Done, Preview};
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Tone, Url, format};

pub(super) async fn preview(request: &Request) -> Result<Preview, Failure> {
    let topic = request.required("name")?;
    let preview = request.admin().preview_purge(topic, None).await?;
    let brokers = Vec::from_iter(preview.masters.iter().map(|master| master.name.as_str()));
    let effect = html! {
        (ui::notice(
            Tone::Critical,
            "This removes all messages of the topic, also newer ones, with their retries, scheduled messages and open \
             transactions. It cannot be undone. The topic, its groups and their dead letters stay.",
        ))
        (ui::facts([
            ("Messages", html! { (format::count(preview.total.messages)) }),
            ("Never delivered", html! {
                @for pending in &preview.total.undelivered { div { (describe(pending)) } }
                @if preview.total.undelivered.is_empty() { (ui::none()) }
            }),
            ("Brokers", html! { (brokers.join(", ")) }),
        ]))
    };
    let command = command(request, topic, mode(&preview));
    Ok(Preview::new(format!("Purge topic {topic}"), effect, command, "Purge topic", Url::topic(topic))
        .state(&(&preview.masters, mode(&preview) == PurgeMode::Force)))
}

pub(super) async fn apply(request: &Request) -> Result<Done, Failure> {
    let topic = request.required("name")?;
    let preview = request.admin().preview_purge(topic, None).await?;
    let state = |is_forced: bool| action::check_state(request, &(&preview.masters, is_forced));
    // The user has confirmed a loss only if the preview has shown one. A loss that has ended since changes nothing.
    let mode = match (state(true), mode(&preview)) {
        (Ok(()), _) => PurgeMode::Force,
        (Err(outdated), PurgeMode::Force) => return Err(outdated),
        (Err(_), mode) => state(false).map(|()| mode)?,
    };
    let outcomes = request.admin().purge(preview.masters.clone(), topic, None, mode).await;
    let messages = format::plural(total(outcomes.successes().map(|(_, report)| report)).messages, "message");
    let message = html! {
        "Purged " (messages) " of " strong { (topic) } ". Their bytes stay on the disks until retention deletes their files."
    };
    Done::new(message, Url::topic(topic)).command(command(request, topic, mode)).on_brokers(&outcomes)
}

fn mode(preview: &PurgePreview) -> PurgeMode {
    if preview.total.undelivered.is_empty() { PurgeMode::OnlyDelivered } else { PurgeMode::Force }
}

fn command(request: &Request, topic: &str, mode: PurgeMode) -> String {
    let command = request.mqadmin("purge").option("-t", topic);
    if mode == PurgeMode::Force { command.flag("--force") } else { command }.to_string()
}
