//! Skips the message that blocks a queue.

use admin::diagnosis::skip_objection;
use admin::messages::Message;
use admin::offsets::{MessageSelection, MessageSkip};
use admin::snapshot::Receipt;
use maud::{Html, html};
use remoting::body::skip::{SkipOutcome, SkippedMessage};

use crate::action::{Done, Preview};
use crate::pages::messages::list;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::ui::{self, Tone, Url, format};

/// Returns the link to the preview of a skip that names its queue and offset.
pub(super) fn link(skip: &MessageSkip) -> Html {
    let MessageSelection::InQueue { broker, queue_id, offset: Some(offset) } = &skip.message else { return html! {} };
    let url = Url::new("/group/skip").with("name", &skip.group).with("topic", &skip.topic).with("broker", broker);
    html! { a.button.small href=(url.with("queue", queue_id).with("offset", offset)) { "Skip message…" } }
}

/// Shows the preview as a page of its own, so that the browser can return to it from the message.
pub(super) async fn page(request: &Request) -> Result<Response, Failure> {
    Ok(preview(request).await?.into_page(request).into())
}

pub(super) async fn preview(request: &Request) -> Result<Preview, Failure> {
    let skip = read(request)?;
    let doubt = check_receipt(request, &skip).await?;
    let message = request.admin().plan_skip(&skip).await?;
    let contents = match load(request, &skip.topic, &message).await {
        Ok(stored) => list::table(&[stored]).render(request),
        Err(error) => ui::unavailable("Keys and body", error),
    };
    let url = Url::new("/message").with("topic", &skip.topic).with("broker", &message.broker);
    let facts = [
        (
            "Message",
            html! { a.mono href=(url.with("queue", message.queue_id).with("offset", message.offset)) { (message.id) } },
        ),
        ("Queue", html! { (skip.topic) " · " (message.broker) " · queue " (message.queue_id) }),
        ("Offset", html! { (format::count(message.offset)) }),
    ];
    let effect = html! {
        @if let Some(doubt) = doubt { (ui::notice(Tone::Critical, doubt)) }
        (ui::notice(Tone::Warning, summary(&message)))
        (ui::facts(facts))
        (contents)
    };
    let title = format!("Skip a message for {}", skip.group);
    Ok(Preview::new(title, effect, command(request, &skip), "Skip message", Url::group(&skip.group)))
}

pub(super) async fn apply(request: &Request) -> Result<Done, Failure> {
    let skip = read(request)?;
    check_receipt(request, &skip).await?;
    let message = request.admin().skip_message(&skip).await?;
    let dead_letters = Url::new("/dead-letters").with("group", &skip.group);
    let result = html! { (summary(&message)) " " a href=(dead_letters) { "See the dead letters." } };
    Ok(Done::new(result, Url::group(&skip.group)).command(command(request, &skip)))
}

/// Fails if the group's listener has not got the message, and returns a warning if that is in doubt.
async fn check_receipt(request: &Request, skip: &MessageSkip) -> Result<Option<String>, Failure> {
    let sample = request.sample().await?;
    let mut queues = sample.snapshot.group(&skip.group).into_iter().flat_map(|group| group.queues());
    let blocked = queues.find(|(topic, queue)| {
        let offset = queue.head_offset().cast_signed();
        MessageSkip::at_offset(&skip.group, &topic.name, &queue.broker, queue.queue_id, offset) == *skip
    });
    let Some((_, queue)) = blocked else { return Ok(None) };
    match skip_objection(queue) {
        Some(objection) if queue.receipt() == Some(Receipt::NotReceived) => Err(Failure::invalid(objection)),
        doubt => Ok(doubt),
    }
}

async fn load(request: &Request, topic: &str, message: &SkippedMessage) -> Result<Message, admin::Error> {
    let queue = request.admin().read_queue(topic, topic, &message.broker, message.queue_id).await?;
    request.admin().message_at(&queue, message.offset).await
}

fn read(request: &Request) -> Result<MessageSkip, Failure> {
    let (Some(queue_id), Some(offset)) = (request.parse("queue")?, request.parse("offset")?) else {
        return Err(Failure::invalid("A skip needs a queue and an offset."));
    };
    Ok(MessageSkip::at_offset(
        request.required("name")?,
        request.required("topic")?,
        request.required("broker")?,
        queue_id,
        offset,
    ))
}

fn command(request: &Request, skip: &MessageSkip) -> String {
    skip.command_line().name_servers(&request.admin().settings().name_servers).to_string()
}

fn summary(message: &SkippedMessage) -> String {
    let outcome = match message.outcome {
        SkipOutcome::Planned => "The message will become a dead letter, and the group's offset will move past it.",
        SkipOutcome::AlreadySkipped => "The message is already a dead letter, and the group is after it.",
        _ => "The message is a dead letter now, and the group's offset is after it.",
    };
    let repeated = match message.repeated {
        0 => String::new(),
        count => format!(" It may get {} twice.", format::plural(count, "later message")),
    };
    format!("{outcome}{repeated} A member whose listener hangs in this message continues only after a restart.")
}
