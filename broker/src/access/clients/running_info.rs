//! Sends GET_CONSUMER_RUNNING_INFO (307) for the broker's own decisions.
//!
//! Java's client handles that request on a callback thread, and first queries the offset of each queue that has none in its
//! memory. From 5.2.0 on, the response to a query needs a callback thread too. A client with one CPU has only one, so it
//! stands still for 5 s for each such queue, whichever broker the queue belongs to. It closes that broker's connection
//! after each timeout.
//!
//! A request therefore stays open when those who wait for it give up, and its owner sends no second one meanwhile.

use std::time::{Duration, Instant};

use remoting::header::GetConsumerRunningInfo;
use remoting::server::ConnHandle;
use remoting::{Command, Language, Request, RequestCode, ResponseCode};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::base::limits::{LimitExceeded, MEMBERS, Priority};

/// A client's own request waits for so long, which is less than its timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// A request without a response counts as lost after this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// The memory of the task that waits for a response, without its names.
const REQUEST_BYTES: usize = 1024;
/// Java's ordinal of the version 5.2.0.
const V5_2_0: i32 = 453;

/// Says how the sender of a request gets the responses to its offset queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientThreading {
    /// Java's client before 5.2.0 needs no callback thread for them.
    IoThread,
    /// Java's later clients block as the module documentation describes.
    CallbackThread,
    NotJava,
}

impl ClientThreading {
    pub(crate) fn of(request: &Request<'_>) -> ClientThreading {
        ClientThreading::of_version(request.language, request.version)
    }

    pub(crate) fn of_version(language: Language, version: i32) -> ClientThreading {
        match language {
            Language::JAVA if version < V5_2_0 => ClientThreading::IoThread,
            Language::JAVA => ClientThreading::CallbackThread,
            _ => ClientThreading::NotJava,
        }
    }
}

/// One request to a client. The channel closes when the request ends.
#[derive(Clone)]
pub(crate) struct RunningInfoRequest(watch::Receiver<()>);

impl RunningInfoRequest {
    /// Sends the request, and passes the client's response to `on_response`.
    pub(crate) fn send(
        runtime: &Handle,
        conn: &ConnHandle,
        group: &str,
        client_id: Option<&str>,
        on_response: impl FnOnce(Command) + Send + 'static,
    ) -> Result<RunningInfoRequest, LimitExceeded> {
        // Only a heartbeat has the client id. Java's client needs the field, but ignores its value.
        let client_id = client_id.unwrap_or("unknown");
        let memory = MEMBERS.try_reserve(REQUEST_BYTES + group.len() + client_id.len(), Priority::Normal)?;
        let header =
            GetConsumerRunningInfo { consumer_group: group.into(), client_id: client_id.into(), ..Default::default() };
        let command = Command::request(RequestCode::GET_CONSUMER_RUNNING_INFO).header(&header);
        let (sender, receiver) = watch::channel(());
        let conn = conn.clone();
        runtime.spawn(async move {
            let _held_while_open = (sender, memory);
            let sent_at = Instant::now();
            let Ok(response) = conn.call(command, RESPONSE_TIMEOUT).await else { return };
            // A late error may be the timeout of a proxy or a replica, which says nothing about the client.
            if response.code == ResponseCode::SUCCESS.0 || sent_at.elapsed() < WAIT_TIMEOUT {
                on_response(response);
            }
        });
        Ok(RunningInfoRequest(receiver))
    }

    /// Whether a response can still arrive.
    pub(crate) fn is_open(&self) -> bool {
        self.0.has_changed().is_ok()
    }

    /// Waits until the request has ended, but at most for [`WAIT_TIMEOUT`].
    pub(crate) async fn wait(mut self) {
        _ = tokio::time::timeout(WAIT_TIMEOUT, self.0.changed()).await;
    }
}
