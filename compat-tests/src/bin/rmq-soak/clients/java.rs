//! The official Java clients, through the harness.

use std::io;
use std::time::{Duration, Instant};

use compat_tests::harness::sdk::{self, Client, Sdk};
use compat_tests::harness::{Running, Scenarios};

use super::{APPLICATION, Context};
use crate::checker::{Delivery, GroupId, Outcome};
use crate::flows::{Consumer, Producer};

/// Starts the Java clients of the flows that have some, and returns the process of the remoting clients.
pub fn start(context: &'static Context) -> io::Result<Option<Running>> {
    let (mut relay, (user, password)) = (None, APPLICATION);
    for (index, flow) in context.flows.iter().enumerate() {
        if flow.producer == Producer::JavaRelay {
            let scenario =
                Scenarios::new(&context.addresses.name_server.to_string()).jvm("-Xmx256m").option("limit", i32::MAX);
            let scenario = scenario.option("user", user).option("password", password);
            relay = Some(scenario.option("from", flow.destination(0)).option("to", flow.topic(0)).start("relay"));
        }
        let client = |kind, group: &str| {
            let fields = [
                ("endpoint", &*context.addresses.broker.to_string()),
                ("group", group),
                ("user", user),
                ("password", password),
            ];
            Client::start(Sdk::Java, kind, &flow.topic(0), &fields).map_err(io::Error::other)
        };
        if let Some(group) = flow.groups.iter().position(|group| group.consumer == Consumer::JavaSdk) {
            let consumer = client(sdk::Kind::Push, &flow.group_name(group))?;
            std::thread::spawn(move || consume(context, GroupId { flow: index, index: group }, &consumer));
        }
        if flow.producer == Producer::JavaSdk {
            let producer = client(sdk::Kind::Producer, "")?;
            std::thread::spawn(move || produce(context, index, &producer));
        }
    }
    Ok(relay)
}

fn produce(context: &Context, flow: usize, producer: &Client) {
    loop {
        std::thread::sleep(context.send_interval(flow));
        for id in context.begin_send(flow) {
            let result = producer.try_send(&id.body(), &[("tag", id.tag())]);
            // An earlier attempt of the SDK may have been stored.
            context.end_send(&[id], if result.is_ok() { Outcome::Acked } else { Outcome::Unknown });
            if let Err(error) = result {
                context.error(context.flows[flow].name, &error);
            }
        }
    }
}

/// The SDK does not tell whether an ack succeeded, so none counts as confirmed.
fn consume(context: &Context, group: GroupId, consumer: &Client) {
    loop {
        let Some(message) = consumer.callback_within(Duration::from_mins(1)) else { continue };
        let now = Instant::now();
        let delivery = Delivery { requested_at: now, received_at: now, position: None, invisible_time: Duration::ZERO };
        let id = context.checker().delivered(group, message.body().as_bytes(), delivery);
        if let Some(id) = id {
            context.checker().consumed(group, id);
        }
        consumer.resolve(&message, sdk::Outcome::Success);
    }
}
