//! Creates a topic and a group, uses them, and deletes them with messages in flight and scheduled.
//!
//! Rounds alternate between one name, whose old messages must not come back, and new names, which must leave nothing
//! behind in the servers' memory.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use remoting::{Command, RequestCode};
use serde_json::json;
use tokio::time::sleep;

use super::connection::Connection;
use super::pop::Popper;
use super::{Context, POLL_INTERVAL, RECONNECT_DELAY, admin, producer};
use crate::checker::GroupId;
use crate::flows::{Flow, Kind};

const MESSAGES_PER_ROUND: usize = 4;

pub async fn run(context: &Context, flow: usize) {
    let (broker, settings) = (context.addresses.broker, &context.flows[flow]);
    for round in 0_u64.. {
        let name = settings.topic(if round % 2 == 0 { 0 } else { round });
        insist(context, broker, admin::create_topics(std::slice::from_ref(&name), Kind::Normal)).await;
        insist(context, broker, admin::create_group(&json!({"groupName": name}))).await;
        while let Err(error) = exchange(context, flow, &name).await {
            context.error(settings.name, &error);
            sleep(RECONNECT_DELAY).await;
        }
        let mut deletions = [
            Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", &name),
            Command::request(RequestCode::DELETE_SUBSCRIPTIONGROUP)
                .field("groupName", &name)
                .field("cleanOffset", true),
        ];
        deletions.rotate_left(context.random(0..2) as usize);
        for deletion in deletions {
            insist(context, broker, deletion).await;
        }
        context.checker().deleted(flow);
        let route = Command::request(RequestCode::DELETE_TOPIC_IN_NAMESRV).field("topic", &name);
        insist(context, context.addresses.name_server, route).await;
    }
}

async fn exchange(context: &Context, flow: usize, name: &str) -> io::Result<()> {
    let connection = &Connection::open(context.addresses.broker).await?;
    let (group, polling_time) = (GroupId { flow, index: 0 }, Duration::from_millis(500));
    let popper =
        Popper { context, connection, group, group_name: name.to_owned(), topic: name.to_owned(), polling_time };
    let send = async |kind| {
        sleep(context.send_interval(flow)).await;
        let ids = context.begin_send(flow);
        if ids.is_empty() {
            return Ok(());
        }
        producer::send(context, connection, &ids, producer::request(&Flow { kind, ..context.flows[flow] }, name, &ids))
            .await
    };
    for _ in 0..MESSAGES_PER_ROUND {
        send(Kind::Normal).await?;
    }
    while context.checker().open(flow).next().is_some() {
        popper.consume(popper.pop().await?).await?;
        sleep(POLL_INTERVAL).await;
    }
    send(Kind::Normal).await?;
    popper.pop().await?;
    send(Kind::Scheduled).await
}

/// Repeats a request until it succeeds.
async fn insist(context: &Context, server: SocketAddr, request: Command) {
    while let Err(error) = async { Connection::open_as_admin(server).await?.require(request.clone()).await }.await {
        context.error("the administrator", &error);
        sleep(RECONNECT_DELAY).await;
    }
}
