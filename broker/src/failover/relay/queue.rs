//! The requests of one connection that this broker could not serve when they arrived.
//!
//! One task holds them until there is a master, and then serves or forwards them in their order. A forwarded request
//! is repeated only if it is known not to have been carried out.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use remoting::client::ClientError;
use remoting::server::{Cx, Detached, Outcome};
use remoting::{Command, Reply, RequestCode, ResponseCode};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::long_polls::{LongPolls, empty_response};
use super::session::Session;
use super::upstream::Upstream;
use super::{is_not_master, is_passed_on, not_master};
use crate::message::refusal::Refusal;
use crate::role::{Destination, HOLD_TIMEOUT, WritePermit};

/// How long the master may take, besides the wait that a long poll asks for.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest such wait.
const MAX_POLL_TIME: Duration = Duration::from_secs(24 * 3600);
/// The pause after a master was unreachable or no longer the master.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Serves a deferred request on this broker.
pub(crate) trait LocalHandler: Send + Sync {
    /// Serves it as the master.
    fn serve_as_master(&self, cx: &mut Cx<'_>, permit: WritePermit<'_>) -> Outcome;

    /// Serves it when no master is available, or rejects it.
    fn serve_without_master(&self, cx: &mut Cx<'_>) -> Outcome;

    /// Whether the request may be repeated after the master has possibly carried it out.
    fn is_repeatable(&self) -> bool;
}

/// A deferred request.
pub(super) struct Job {
    request: Detached,
    local: Option<Arc<dyn LocalHandler>>,
    /// `None` unless it is a long poll.
    poll_time: Option<Duration>,
    /// A request from another replica or from the gRPC service is not forwarded: its sender finds the master.
    is_forwardable: bool,
    /// The end of its wait for a master.
    deadline: Instant,
}

impl Job {
    /// `None` if a limit is reached.
    pub(super) fn new(cx: &Cx<'_>, local: Option<Arc<dyn LocalHandler>>) -> Option<Job> {
        let poll_time = poll_time(cx);
        Some(Job {
            request: if poll_time.is_some() { cx.detach_long_poll() } else { cx.detach() }?,
            local,
            poll_time,
            is_forwardable: !is_passed_on(cx.request()) && !cx.conn().is_in_process(),
            deadline: Instant::now() + HOLD_TIMEOUT,
        })
    }

    fn give_up(self) {
        match self.local {
            Some(local) => self.request.serve(|cx| local.serve_without_master(cx)),
            None => self.request.respond(&Refusal::busy().into()),
        }
    }
}

fn poll_time(cx: &Cx<'_>) -> Option<Duration> {
    let field = match RequestCode(cx.request().code) {
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => "suspendTimeoutMillis",
        RequestCode::POP_MESSAGE | RequestCode::POP_LITE_MESSAGE | RequestCode::NOTIFICATION => "pollTime",
        _ => return None,
    };
    let millis = cx.request().fields.get(field)?.to_cow().parse().ok().filter(|millis| *millis > 0)?;
    Some(Duration::from_millis(millis).min(MAX_POLL_TIME))
}

/// Ends with the job, under its number, if it has to be repeated.
type Call = Pin<Box<dyn Future<Output = Option<(u64, Job)>> + Send>>;

/// See the module documentation.
pub(super) struct Queue {
    session: Arc<Session>,
    long_polls: LongPolls,
    /// By their order of arrival.
    waiting: BTreeMap<u64, Job>,
    arrived: u64,
    /// Calls are first polled, and so sent, in the order in which they were added.
    in_flight: FuturesUnordered<Call>,
    /// Nothing is forwarded before this time.
    paused_until: Instant,
    /// Cancelled when the client has disconnected, which ends its long polls.
    disconnected: CancellationToken,
}

impl Queue {
    pub(super) fn new(session: Arc<Session>, long_polls: LongPolls) -> Queue {
        Queue {
            session,
            long_polls,
            waiting: BTreeMap::new(),
            arrived: 0,
            in_flight: FuturesUnordered::new(),
            paused_until: Instant::now(),
            disconnected: CancellationToken::new(),
        }
    }

    /// Works until the client has disconnected and its requests are done. A client may disconnect right after a
    /// one-way request.
    pub(super) async fn run(mut self, mut jobs: mpsc::UnboundedReceiver<Job>) {
        let mut changes = self.session.identity.role.writes().subscribe();
        loop {
            let destination = changes.borrow_and_update().clone();
            let retry_at = self.dispatch(&destination).await;
            if self.disconnected.is_cancelled() && self.waiting.is_empty() && self.in_flight.is_empty() {
                return;
            }
            tokio::select! {
                job = jobs.recv(), if !self.disconnected.is_cancelled() => match job {
                    Some(job) => {
                        self.arrived += 1;
                        self.waiting.insert(self.arrived, job);
                    }
                    None => self.disconnected.cancel(),
                },
                Some(ended) = self.in_flight.next() => if let Some((number, job)) = ended {
                    self.waiting.insert(number, job);
                    self.paused_until = Instant::now() + RETRY_DELAY;
                },
                // The sender lives as long as the session.
                _ = changes.changed() => {}
                () = tokio::time::sleep_until(retry_at.unwrap_or(self.paused_until)), if retry_at.is_some() => {}
            }
        }
    }

    /// Serves, forwards or rejects the waiting requests. Returns when to look again at those that are left.
    async fn dispatch(&mut self, destination: &Destination) -> Option<Instant> {
        while let Some((number, job)) = self.waiting.pop_first() {
            let now = Instant::now();
            let retry_at = match destination {
                Destination::Local => match (self.session.identity.role.writes().enter(), job.local.clone()) {
                    (Some(permit), Some(local)) => {
                        job.request.serve(|cx| local.serve_as_master(cx, permit));
                        continue;
                    }
                    (Some(_), None) => now,
                    (None, _) => job.deadline,
                },
                Destination::Master(_) if !job.is_forwardable => {
                    job.request.respond(&not_master());
                    continue;
                }
                Destination::Master(_) if now >= job.deadline => now,
                Destination::Master(_) if now < self.paused_until => self.paused_until,
                Destination::Master(master) => match self.session.upstream(master).await {
                    Ok(upstream) => {
                        self.forward(number, job, upstream);
                        continue;
                    }
                    Err(error) => {
                        tracing::debug!(%master, %error, "the master does not respond to a forwarded heartbeat");
                        self.paused_until = Instant::now() + RETRY_DELAY;
                        self.paused_until
                    }
                },
                Destination::Unknown { deadline } => job.deadline.min(*deadline),
            };
            if retry_at > now {
                self.waiting.insert(number, job);
                return Some(retry_at);
            }
            job.give_up();
        }
        None
    }

    fn forward(&mut self, number: u64, job: Job, upstream: Arc<Upstream>) {
        let (disconnected, long_polls) = (self.disconnected.clone(), self.long_polls.clone());
        self.in_flight.push(Box::pin(async move {
            let _running = job.poll_time.map(|_| long_polls.track());
            let call = upstream.call(job.request.request(), RESPONSE_TIMEOUT + job.poll_time.unwrap_or_default());
            let result = match job.poll_time {
                Some(_) => disconnected.run_until_cancelled(long_polls.run(call)).await?,
                None => Some(call.await),
            };
            let Some(result) = result else {
                let reply = empty_response(job.request.request());
                job.request.respond(&reply);
                return None;
            };
            Some((number, finish(job, result)?))
        }));
    }
}

/// Responds to a forwarded request, or returns it for another attempt.
fn finish(job: Job, result: Result<Command, ClientError>) -> Option<Job> {
    let reply = match result {
        Ok(response) if is_not_master(&response) => return Some(job),
        Ok(response) => response.into(),
        Err(ClientError::Connect { .. }) => return Some(job),
        Err(_) if job.local.as_ref().is_some_and(|local| local.is_repeatable()) => return Some(job),
        Err(error) => unknown_outcome(&error),
    };
    job.request.respond(&reply);
    None
}

/// The response to a request that the master may have received. "Busy" would promise that nothing was done. Clients tell
/// it from a rejection by the start of its remark.
fn unknown_outcome(error: &ClientError) -> Reply {
    let remark = format!("the master may have stored the message or applied the change: {error}");
    Reply::error(ResponseCode::SYSTEM_ERROR, remark)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_has_the_released_code_and_remark() {
        let reply = unknown_outcome(&ClientError::Broken("master:10911".to_owned()));
        assert_eq!(reply.code, 1);
        assert!(reply.remark.unwrap().starts_with("the master may have stored the message"));
    }
}
