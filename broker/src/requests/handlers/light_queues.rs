//! The light queues that the messages of a request name. Their sender needs the right for each of them.

use remoting::Request;
use remoting::header::SendRequest;
use store::lmq;
use store::record::{Properties, batch, properties::name};

use crate::base::message::properties::Known;
use crate::base::names;

/// The light queues of one message. Its topic and its properties are in these fields.
pub(super) fn of_message(request: &Request<'_>, topic: &str, properties: &str) -> Vec<String> {
    let Some(properties) = request.fields.get(properties).map(|value| value.to_cow()) else { return Vec::new() };
    of_properties(&request.fields.get(topic).map(|value| value.to_cow()).unwrap_or_default(), &properties)
}

/// As [`of_send`], for a decoded request.
pub(crate) fn of_request(header: &SendRequest<'_>, body: &[u8]) -> Vec<String> {
    let mut queues = of_properties(&header.topic, &header.properties.map(|it| it.to_cow()).unwrap_or_default());
    if header.batch {
        add_batch(&mut queues, body);
    }
    queues
}

fn of_properties(topic: &str, properties: &str) -> Vec<String> {
    let mut queues = Vec::new();
    add(&mut queues, properties.as_bytes());
    // The broker splits this property at commas, so it can name several queues.
    for (_, lite) in
        Properties::new(properties.as_bytes()).filter(|(name, _)| *name == Known::LiteTopic.name().as_bytes())
    {
        let list = [format!("{}${topic}$", names::LMQ_PREFIX).as_bytes(), lite].concat();
        queues.extend(lmq::queues(&list).map(str::to_owned));
    }
    queues
}

/// The light queues of a send. When the field `batch` is true, each message of the batch has properties. The request
/// has properties for the whole batch only in topics with batch queues.
pub(super) fn of_send(request: &Request<'_>, topic: &str, properties: &str, batch: &str) -> Vec<String> {
    let mut queues = of_message(request, topic, properties);
    if request.fields.get(batch).is_some_and(|flag| flag.to_cow().eq_ignore_ascii_case("true")) {
        add_batch(&mut queues, request.body);
    }
    queues
}

fn add_batch(queues: &mut Vec<String>, body: &[u8]) {
    let mut messages = Vec::new();
    // The handler refuses a damaged batch.
    if batch::read(body, &mut messages).is_ok() {
        messages.iter().for_each(|message| add(queues, message.properties));
    }
}

fn add(queues: &mut Vec<String>, properties: &[u8]) {
    let lists = Properties::new(properties).filter(|(name, _)| *name == name::INNER_MULTI_DISPATCH.as_bytes());
    queues.extend(lists.flat_map(|(_, list)| lmq::queues(list)).map(str::to_owned));
}
