//! Builds requests. Those for sends and pulls are in [`crate::common`], whose `set` replaces a field.

use remoting::{Command, RequestCode};

use super::BROKER_NAME;
use crate::common::{Stored, records};

pub fn create_topic(topic: &str, queues: i32) -> Command {
    Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC)
        .field("topic", topic)
        .field("defaultTopic", "TBW102")
        .field("readQueueNums", queues)
        .field("writeQueueNums", queues)
        .field("perm", 6)
        .field("topicFilterType", "SINGLE_TAG")
        .field("topicSysFlag", 0)
        .field("order", false)
}

pub fn delete_topic(topic: &str) -> Command {
    Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", topic)
}

/// `extra` are further fields of the group's JSON, each after a comma.
pub fn create_group(group: &str, extra: &str) -> Command {
    let body = format!("{{\"groupName\":\"{group}\"{extra}}}");
    Command::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(body.into_bytes())
}

/// Deletes a group with its offsets.
pub fn delete_group(group: &str) -> Command {
    Command::request(RequestCode::DELETE_SUBSCRIPTIONGROUP).field("groupName", group).field("cleanOffset", true)
}

pub fn commit_offset(group: &str, topic: &str, queue_id: i32, offset: i64) -> Command {
    for_queue(RequestCode::UPDATE_CONSUMER_OFFSET, group, topic, queue_id).field("commitOffset", offset)
}

pub fn query_offset(group: &str, topic: &str, queue_id: i32) -> Command {
    for_queue(RequestCode::QUERY_CONSUMER_OFFSET, group, topic, queue_id).field("setZeroIfNotFound", false)
}

/// Pops up to 32 messages for 60 s, from the start of the queue, without waiting. Queue -1 means all queues.
pub fn pop(group: &str, topic: &str, queue_id: i32) -> Command {
    for_queue(RequestCode::POP_MESSAGE, group, topic, queue_id)
        .field("maxMsgNums", 32)
        .field("invisibleTime", 60_000)
        .field("pollTime", 0)
        .field("bornTime", 0)
        .field("initMode", 0)
}

/// Returns the messages of a pop response with their receipt handles, as a Java client builds them.
pub fn popped(response: &Command) -> Vec<(Stored, String)> {
    let field = |name| response.get(name).unwrap_or_default();
    let rows = |name| field(name).split_terminator(';').map(|row| row.split(' ').collect::<Vec<_>>());
    let [pop_time, invisible_time, revive_queue] = ["popTime", "invisibleTime", "reviveQid"].map(field);
    let mut handles = Vec::new();
    for (start, offsets) in rows("startOffsetInfo").zip(rows("msgOffsetInfo")) {
        let [retry, queue_id, start] = start[..] else { panic!("bad startOffsetInfo in {response:?}") };
        let prefix = format!("{start} {pop_time} {invisible_time} {revive_queue} {retry} {BROKER_NAME} {queue_id}");
        handles.extend(offsets[2].split(',').map(|offset| format!("{prefix} {offset}")));
    }
    let messages = records(&response.body);
    assert_eq!(messages.len(), handles.len());
    messages.into_iter().zip(handles).collect()
}

pub fn ack(group: &str, topic: &str, handle: &str) -> Command {
    for_handle(RequestCode::ACK_MESSAGE, group, topic, handle)
}

pub fn change_invisible_time(group: &str, topic: &str, handle: &str, millis: i64) -> Command {
    for_handle(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, group, topic, handle).field("invisibleTime", millis)
}

fn for_queue(code: RequestCode, group: &str, topic: &str, queue_id: i32) -> Command {
    Command::request(code).field("consumerGroup", group).field("topic", topic).field("queueId", queue_id)
}

fn for_handle(code: RequestCode, group: &str, topic: &str, handle: &str) -> Command {
    let words: Vec<&str> = handle.split(' ').collect();
    let topic = match words[4] {
        "1" => format!("%RETRY%{group}_{topic}"),
        "2" => format!("%RETRY%{group}+{topic}"),
        _ => topic.to_owned(),
    };
    for_queue(code, group, &topic, words[6].parse().unwrap()).field("offset", words[7]).field("extraInfo", handle)
}
