//! Works off a backlog as a push consumer does. Each queue has one member of the group.
//!
//! A client sends its next pull before its listener has run. So the commit of a pull covers the last response but one.

use std::io;
use std::rc::Rc;
use std::time::Instant;

use remoting::header::PullMessage;
use remoting::{RequestCode, ResponseCode};
use serde_json::json;
use test_cluster::TestClient;
use test_cluster::requests::{self, set, without};
use test_cluster::responses::number;

use crate::frames::records;
use crate::load::{Counters, Options};

/// The kind of queues that a group has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueMode {
    Ordinary,
    Shared,
}

/// The queue that one member reads.
pub(crate) struct Backlog {
    broker: String,
    topic: String,
    group: String,
    queue_id: i32,
    mode: QueueMode,
}

impl Backlog {
    /// Creates or changes the group, and returns its queues.
    pub(crate) async fn prepare(options: &Options, group: &str, mode: QueueMode) -> io::Result<Vec<Backlog>> {
        let attributes = if mode == QueueMode::Shared { r#""+consume.mode":"SHARED""# } else { "" };
        let settings = requests::create_group(group, &format!(r#","attributes":{{{attributes}}}"#));
        connect(&options.broker).await?.ok(settings).await;
        let (broker, topic) = (&options.broker, &options.topic);
        let backlog = |queue_id| Backlog {
            broker: broker.clone(),
            topic: topic.clone(),
            group: group.to_owned(),
            queue_id,
            mode,
        };
        Ok((0..options.queues.cast_signed()).map(backlog).collect())
    }

    /// Consumes from the group's offset on, until the time ends. An ordinary queue begins again at its end, and a shared one stops.
    pub(crate) async fn consume(self, end: Instant, counters: Rc<Counters>) -> io::Result<()> {
        let Backlog { broker, topic, group, queue_id, mode } = &self;
        let client = connect(broker).await?;
        let responder = client.respond_to_all(RequestCode::GET_CONSUMER_RUNNING_INFO, push_consumer_report());
        let responder = tokio::task::spawn_local(responder);
        client.heartbeat(&format!("member-{queue_id}"), group, &[topic]).await;
        let queue_end = client.max_offset(topic, *queue_id).await;
        let mut offset = client.offset(group, topic, *queue_id).await.unwrap_or(0).max(0);
        let mut commit = offset;
        while offset < queue_end && Instant::now() < end {
            let pull = without(requests::pull(group, topic, *queue_id, offset, ""), "subscription");
            let pull = set(set(pull, "sysFlag", PullMessage::COMMIT_OFFSET_FLAG), "commitOffset", commit);
            let response = client.try_call(set(set(pull, "subVersion", 100), "maxMsgNums", 32)).await?;
            match ResponseCode(response.code) {
                ResponseCode::SUCCESS => counters.add(records(&response.body, |_| {})),
                ResponseCode::PULL_NOT_FOUND | ResponseCode::PULL_RETRY_IMMEDIATELY => {}
                code => return Err(io::Error::other(format!("a pull has got {code:?}: {:?}", response.remark))),
            }
            commit = std::mem::replace(&mut offset, number(&response, "nextBeginOffset"));
            if offset >= queue_end && *mode == QueueMode::Ordinary {
                (offset, commit) = (0, 0);
            }
        }
        client.commit_offset(group, topic, *queue_id, offset).await;
        responder.abort();
        Ok(())
    }
}

/// Returns the response to GET_CONSUMER_RUNNING_INFO with which a client may share queues.
pub(crate) fn push_consumer_report() -> String {
    let properties =
        json!({"PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "PROP_CONSUMEORDERLY": "false", "messageModel": "CLUSTERING"});
    json!({"properties": properties}).to_string()
}

async fn connect(broker: &str) -> io::Result<TestClient> {
    TestClient::try_connect(broker.parse().map_err(io::Error::other)?).await
}
