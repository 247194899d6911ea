//! Requests that wait at a broker for messages.

use std::time::Duration;

use crate::{Command, Reply, RequestCode, ResponseCode};

/// What a server that forwards a long poll needs in order to end it.
#[derive(Clone, Copy, Debug)]
pub struct LongPoll {
    code: RequestCode,
    time: Duration,
    queue_offset: i64,
}

impl LongPoll {
    /// `None` for other requests, and for those that do not wait.
    pub fn of(request: &Command) -> Option<LongPoll> {
        let code = RequestCode(request.code);
        let millis = request.get(LongPoll::time_field(code)?)?.parse().ok().filter(|millis| *millis > 0)?;
        let queue_offset = request.get("queueOffset").and_then(|offset| offset.parse().ok()).unwrap_or(0);
        Some(LongPoll { code, time: Duration::from_millis(millis), queue_offset })
    }

    /// The header field with the milliseconds to wait, if such a request can wait.
    pub fn time_field(code: RequestCode) -> Option<&'static str> {
        match code {
            RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => Some("suspendTimeoutMillis"),
            RequestCode::POP_MESSAGE | RequestCode::POP_LITE_MESSAGE | RequestCode::NOTIFICATION => Some("pollTime"),
            _ => None,
        }
    }

    /// How long the client wants to wait.
    pub fn time(&self) -> Duration {
        self.time
    }

    /// The response that it has found nothing. Clients then poll again at once, whereas they pause after an error.
    pub fn empty_response(&self) -> Reply {
        match self.code {
            RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => {
                let reply = Reply::code(ResponseCode::PULL_NOT_FOUND).field("nextBeginOffset", self.queue_offset);
                reply.field("minOffset", 0).field("maxOffset", self.queue_offset).field("suggestWhichBrokerId", 0)
            }
            RequestCode::NOTIFICATION => Reply::ok().field("hasMsg", false),
            _ => {
                let reply = Reply::code(ResponseCode::POLLING_TIMEOUT).field("popTime", 0).field("invisibleTime", 0);
                reply.field("reviveQid", 0).field("restNum", 0)
            }
        }
    }
}
