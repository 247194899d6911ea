//! Sends GET_CONSUMER_RUNNING_INFO (307) for the broker's own decisions, and keeps one report for each connection and group.
//!
//! Java's client handles that request on a callback thread, and first queries the offset of each queue that has none in its
//! memory. From 5.2.0 on, the response to a query needs a callback thread too. A client with one CPU has only one, so it
//! stands still for 5 s for each such queue, whichever broker the queue belongs to. It closes that broker's connection
//! after each timeout.
//!
//! Such a client is therefore asked only when its pulls have had the time to give each queue an offset; [`may_block`] is that
//! rule. A question stays open when those who wait for it give up, and no second one is sent meanwhile. A client that has not
//! responded in time is asked again only on a connection that has lasted.

mod report;
mod silent_clients;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::header::GetConsumerRunningInfo;
use remoting::server::ConnHandle;
use remoting::{Command, Language, Request, RequestCode, ResponseCode};
use tokio::runtime::Handle;
use tokio::sync::watch;

pub(crate) use self::report::{CacheState, ConsumerSettings, Report, RunningInfo};
use self::silent_clients::{ConsumerIdentity, SilentClients};
use super::Consumers;
use crate::base::limits::{self, LimitExceeded, MEMBERS, Priority, Reservation};

/// Each queue gets a response to a pull in this time, also from other masters. The client takes its offset from that response.
const OFFSET_LEARNING_TIME: Duration = Duration::from_secs(20);
/// A client has sent the first pull of each queue within this time after it has connected.
const FIRST_PULLS_TIME: Duration = Duration::from_secs(5);
/// A client's own request waits for so long, which is less than its timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// A question without a response counts as lost after this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// A report is kept for two intervals of the client's heartbeats.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);
/// The memory of an [`Entry`] and of the task that waits for its response, without their names.
const ENTRY_BYTES: usize = 1024;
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

/// The consumer of a group on a connection.
#[derive(Clone, Copy)]
pub(crate) struct Respondent<'a> {
    pub(crate) conn: &'a ConnHandle,
    pub(crate) group: &'a str,
    pub(crate) threading: ClientThreading,
    pub(crate) pulls: ObservedPulls,
}

/// Says what the broker has seen of a consumer's pulls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObservedPulls {
    /// The consumer has just sent its first heartbeat, so it has no queue yet.
    NotStarted,
    /// No pull has lacked a commit.
    WithOffsets,
    /// A pull has lacked a commit. The pulls get responses since this time.
    WithoutOffsets(Instant),
    /// Nobody has looked at them. A blocked client closes its connection and so loses its pulls, which makes each new
    /// connection a sign of missing offsets.
    Unknown,
    /// They are rejected, so the client learns no offset from them.
    Rejected,
}

#[derive(Default)]
pub(super) struct RunningInfos {
    /// The latest question to the consumer of each connection and group.
    entries: Mutex<HashMap<(u64, Box<str>), Entry>>,
    silent_clients: Arc<SilentClients>,
}

struct Entry {
    question: Question,
    /// It serves until the question has a report of its own.
    earlier_report: Option<Arc<Report>>,
    _memory: Reservation,
}

/// One request to a client. The channel closes when the request ends.
#[derive(Clone)]
pub(crate) struct Question {
    asked_at: Instant,
    report: watch::Receiver<Option<Arc<Report>>>,
}

/// Gives each report once to a caller that does not wait for it. It holds the time of the last question that it has read.
#[derive(Default)]
pub(crate) struct ReportReader(Mutex<Option<Instant>>);

impl Consumers {
    /// Returns a question that is still open, or that was not asked before `oldest`. It sends a new one if there is none, and
    /// returns `None` if that could block the client.
    pub(crate) fn ask(
        &self,
        runtime: &Handle,
        respondent: Respondent<'_>,
        oldest: Instant,
    ) -> Result<Option<Question>, LimitExceeded> {
        let Respondent { conn, group, threading, pulls } = respondent;
        let since_chosen_start = self.chose_start_at(group).map(|time| time.elapsed());
        let RunningInfos { entries, silent_clients } = &self.running_infos;
        let client_id = self.client_id_on(group, conn);
        let consumer = ConsumerIdentity { group: group.into(), host: conn.client().ip(), client_id };
        let key = (conn.id(), group.into());
        let mut entries = entries.lock();
        let known = entries.get(&key);
        if let Some(Entry { question, .. }) = known
            && (question.is_open() || question.asked_at >= oldest)
        {
            return Ok(Some(question.clone()));
        }
        let blocks_with = |pulls| may_block(threading, pulls, conn.age(), since_chosen_start);
        // The requests on this connection do not show which queue has blocked a silent client.
        if silent_clients.recognize(&consumer) && blocks_with(ObservedPulls::Unknown) || blocks_with(pulls) {
            return Ok(None);
        }
        let name_bytes = 3 * group.len() + consumer.client_id.as_deref().map_or(0, str::len);
        let _memory = MEMBERS.try_reserve(ENTRY_BYTES + name_bytes, Priority::Normal)?;
        let earlier_report = known.and_then(Entry::latest_report);
        let question = Question::send(runtime, conn, consumer, silent_clients.clone());
        entries.insert(key, Entry { question: question.clone(), earlier_report, _memory });
        Ok(Some(question))
    }
}

/// Whether a question could block a client, because that may have a queue without an offset. `since_chosen_start` is the time
/// since the broker has last left the start of a queue to a member of the group.
fn may_block(
    threading: ClientThreading,
    pulls: ObservedPulls,
    connection_age: Duration,
    since_chosen_start: Option<Duration>,
) -> bool {
    let since_own_sign = match pulls {
        ObservedPulls::NotStarted => return false,
        ObservedPulls::WithOffsets => None,
        ObservedPulls::WithoutOffsets(since) => Some(since.elapsed()),
        ObservedPulls::Unknown => Some(connection_age.saturating_sub(FIRST_PULLS_TIME)),
        ObservedPulls::Rejected => Some(Duration::ZERO),
    };
    threading == ClientThreading::CallbackThread
        && since_own_sign.into_iter().chain(since_chosen_start).any(|time| time < OFFSET_LEARNING_TIME)
}

impl RunningInfos {
    pub(super) fn latest_report(&self, conn: u64, group: &str) -> Option<Arc<Report>> {
        self.entries.lock().get(&(conn, group.into()))?.latest_report()
    }

    /// Removes the reports that heartbeats have replaced by now.
    pub(super) fn sweep(&self) {
        self.silent_clients.sweep();
        let mut entries = self.entries.lock();
        entries.retain(|_, Entry { question, .. }| question.is_open() || question.asked_at.elapsed() < REPORT_LIFETIME);
        entries.values_mut().for_each(Entry::drop_obsolete_report);
        limits::shrink_if_sparse(&mut entries);
    }
}

impl Entry {
    fn latest_report(&self) -> Option<Arc<Report>> {
        self.question.report().or_else(|| self.earlier_report.clone())
    }

    fn drop_obsolete_report(&mut self) {
        let is_replaced = self.question.report().is_some();
        self.earlier_report.take_if(|report| is_replaced || report.asked_at.elapsed() >= REPORT_LIFETIME);
    }
}

impl Question {
    fn send(
        runtime: &Handle,
        conn: &ConnHandle,
        consumer: ConsumerIdentity,
        silent_clients: Arc<SilentClients>,
    ) -> Question {
        // Only a heartbeat has the client id. Java's client needs the field, but ignores its value.
        let client_id = consumer.client_id.as_deref().unwrap_or("unknown").into();
        let header =
            GetConsumerRunningInfo { consumer_group: (&*consumer.group).into(), client_id, ..Default::default() };
        let command = Command::request(RequestCode::GET_CONSUMER_RUNNING_INFO).header(&header);
        let (sender, report) = watch::channel(None);
        let conn = conn.clone();
        let asked_at = Instant::now();
        runtime.spawn(async move {
            let mut call = pin!(conn.call(command, RESPONSE_TIMEOUT));
            let outcome = match tokio::time::timeout(WAIT_TIMEOUT, &mut call).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    silent_clients.note_silence(&consumer);
                    call.await
                }
            };
            let Ok(response) = outcome else { return };
            // A late error may be the timeout of a proxy or a replica, which says nothing about the client.
            if response.code == ResponseCode::SUCCESS.0 || asked_at.elapsed() < WAIT_TIMEOUT {
                silent_clients.note_response(&consumer);
                sender.send_replace(Report::read(&response, asked_at).map(Arc::new));
            }
        });
        Question { asked_at, report }
    }

    /// Whether a response can still arrive.
    pub(crate) fn is_open(&self) -> bool {
        self.report.has_changed().is_ok()
    }

    fn report(&self) -> Option<Arc<Report>> {
        self.report.borrow().clone()
    }

    /// Waits for the report, but at most for [`WAIT_TIMEOUT`].
    pub(crate) async fn wait(self) -> Option<Arc<Report>> {
        tokio::time::timeout(WAIT_TIMEOUT, self.outcome()).await.ok()?
    }

    async fn outcome(mut self) -> Option<Arc<Report>> {
        while self.report.changed().await.is_ok() {}
        self.report()
    }
}

impl ReportReader {
    /// Passes the report of a question to `on_report` when it arrives, unless this reader has had that question.
    pub(crate) fn read(&self, runtime: &Handle, question: &Question, on_report: impl FnOnce(&Report) + Send + 'static) {
        if self.0.lock().replace(question.asked_at) != Some(question.asked_at) {
            let outcome = question.clone().outcome();
            runtime.spawn(async move { outcome.await.map(|report| on_report(&report)) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_sign_of_a_missing_offset_postpones_a_question() {
        let seconds = Duration::from_secs;
        let cases = [
            (ObservedPulls::NotStarted, 0, Some(0), false),
            (ObservedPulls::WithOffsets, 0, None, false),
            (ObservedPulls::WithOffsets, 100, Some(19), true),
            (ObservedPulls::WithOffsets, 100, Some(20), false),
            (ObservedPulls::WithoutOffsets(Instant::now()), 100, None, true),
            (ObservedPulls::Unknown, 24, None, true),
            (ObservedPulls::Unknown, 25, None, false),
            (ObservedPulls::Unknown, 100, Some(19), true),
            (ObservedPulls::Rejected, 100, None, true),
        ];
        for (pulls, age, since_chosen_start, expected) in cases {
            let blocks = |threading| may_block(threading, pulls, seconds(age), since_chosen_start.map(seconds));
            assert_eq!(blocks(ClientThreading::CallbackThread), expected, "{pulls:?} after {age} s");
            assert!(!blocks(ClientThreading::IoThread) && !blocks(ClientThreading::NotJava));
        }
    }
}
