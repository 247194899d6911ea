//! Logs the requests of a connection that decide who consumes a queue, and where.
//!
//! A line has the time in Unix milliseconds, the relay, the server, the client's port, the consumer group and the text.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use parking_lot::Mutex;
use remoting::body::fastjson;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::Value;

const LOGGED_REQUESTS: [RequestCode; 10] = [
    RequestCode::HEART_BEAT,
    RequestCode::UNREGISTER_CLIENT,
    RequestCode::GET_CONSUMER_LIST_BY_GROUP,
    RequestCode::NOTIFY_CONSUMER_IDS_CHANGED,
    RequestCode::GET_CONSUMER_RUNNING_INFO,
    RequestCode::LOCK_BATCH_MQ,
    RequestCode::UNLOCK_BATCH_MQ,
    RequestCode::QUERY_CONSUMER_OFFSET,
    RequestCode::SEARCH_OFFSET_BY_TIMESTAMP,
    RequestCode::GET_MAX_OFFSET,
];
const PULLS: [RequestCode; 2] = [RequestCode::PULL_MESSAGE, RequestCode::LITE_PULL_MESSAGE];
/// A pull is logged only if it has another response.
const USUAL_PULL_RESPONSES: [ResponseCode; 3] =
    [ResponseCode::SUCCESS, ResponseCode::PULL_NOT_FOUND, ResponseCode::PULL_RETRY_IMMEDIATELY];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    Client,
    Server,
}

pub(super) struct Trace {
    connection: String,
    log: Arc<File>,
    /// The last group that a frame has named.
    group: Mutex<String>,
    /// The client's requests that wait for a response, by their opaque.
    pending: Mutex<HashMap<i32, (RequestCode, String)>>,
}

impl Trace {
    pub(super) fn new(connection: String, log: Arc<File>) -> Trace {
        Trace { connection, log, group: Mutex::new("-".to_owned()), pending: Mutex::default() }
    }

    pub(super) fn write(&self, text: &str) {
        let line = format!("{} {} {} {text}\n", store::clock::now_millis(), self.connection, self.group.lock());
        (&*self.log).write_all(line.as_bytes()).unwrap();
    }

    pub(super) fn observe(&self, sender: Sender, frame: &Command) {
        if !frame.is_response() {
            self.observe_request(sender, frame);
        } else if sender == Sender::Server
            && let Some((code, request)) = self.pending.lock().remove(&frame.opaque)
            && !(PULLS.contains(&code) && USUAL_PULL_RESPONSES.contains(&ResponseCode(frame.code)))
        {
            self.write(&format!("{request} -> code {}{}", frame.code, details(frame, &json(frame))));
        }
    }

    fn observe_request(&self, sender: Sender, request: &Command) {
        let code = RequestCode(request.code);
        if !LOGGED_REQUESTS.contains(&code) && !PULLS.contains(&code) {
            return;
        }
        let body = json(request);
        let in_body = body["consumerGroup"].as_str().or(body["consumerDataSet"][0]["groupName"].as_str());
        if let Some(group) = request.get("consumerGroup").or(in_body) {
            group.clone_into(&mut self.group.lock());
        }
        let text = format!("{code}{}", details(request, &body));
        if sender == Sender::Client && !request.is_oneway() {
            self.pending.lock().insert(request.opaque, (code, text));
        } else {
            self.write(&format!("{text} from the {sender:?}"));
        }
    }
}

fn json(frame: &Command) -> Value {
    fastjson::from_slice(&frame.body).unwrap_or_default()
}

/// Describes the queues, offsets and members that a frame names.
fn details(frame: &Command, body: &Value) -> String {
    let mut text = String::new();
    for name in ["topic", "queueId", "queueOffset", "offset", "nextBeginOffset"] {
        text.extend(frame.get(name).map(|value| format!(" {name}={value}")));
    }
    for name in ["mqSet", "lockOKMQSet"] {
        let describe = |queue: &Value| format!("{}/{}", queue["topic"].as_str().unwrap_or_default(), queue["queueId"]);
        let queues = body[name].as_array().map(|queues| Vec::from_iter(queues.iter().map(describe)).join(","));
        text.extend(queues.map(|queues| format!(" {name}=[{queues}]")));
    }
    text.extend(body.get("consumerIdList").map(|members| format!(" {members}")));
    text
}
