//! Asks the candidates for their state before an election, because their last heartbeats are up to a second old.
//!
//! The results go into the [`Alive`] of the logged command, so controllers of earlier releases apply it alike.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use remoting::client::{Client, ClientError};
use remoting::header::{DISK_FULL, DISK_STALLED, LOG_COMPLETE, LOG_START};
use remoting::{Command, RequestCode};
use tokio::task::JoinSet;

use crate::elect::Alive;
use crate::groups::{Group, LogStatus};

/// How long an election waits for the responses.
const TIMEOUT: Duration = Duration::from_millis(500);
const HANG_TIMEOUT: Duration = Duration::from_secs(1);

/// The responses by broker id. A broker that was not asked, or does not know the request, has no entry.
#[derive(Debug, Default)]
pub(crate) struct Survey(BTreeMap<i64, Response>);

#[derive(Clone, Copy, Debug)]
enum Response {
    State(State),
    Missing,
}

#[derive(Clone, Copy, Debug)]
struct State {
    epoch: i32,
    start: i64,
    end: i64,
    has_disk_fault: bool,
    log: LogStatus,
}

impl State {
    /// `None` unless it comes from that replica.
    fn parse(response: &Command, broker_name: &str, id: i64) -> Option<State> {
        let number = |name: &str| response.get(name)?.parse::<i64>().ok();
        (response.code == 0 && response.get("brokerName")? == broker_name && number("brokerId")? == id).then_some(())?;
        Some(State {
            epoch: number("epoch")?.try_into().ok()?,
            start: number(LOG_START)?,
            end: number("maxOffset")?,
            has_disk_fault: [DISK_FULL, DISK_STALLED].iter().any(|field| response.get(field) == Some("true")),
            log: if response.get(LOG_COMPLETE)? == "true" { LogStatus::Complete } else { LogStatus::Incomplete },
        })
    }
}

/// Whether a broker accepts a connection but does not respond. One that a firewall hides from the controllers is not.
pub(crate) async fn is_hung(client: &Client, address: &str) -> bool {
    let call = || client.call(address, Command::request(RequestCode::GET_REPLICA_STATE), HANG_TIMEOUT);
    client.connect(address, TIMEOUT).await.is_ok() && matches!(call().await, Err(ClientError::Timeout { .. }))
}

impl Survey {
    /// Asks these replicas at the same time.
    pub(crate) async fn of(client: &Client, group: &Group, ids: impl Iterator<Item = i64>) -> Survey {
        let mut requests = JoinSet::new();
        for (id, address) in ids.filter_map(|id| Some((id, group.address(id)?.to_owned()))) {
            let (client, name) = (client.clone(), group.name.clone());
            requests.spawn(async move {
                match client.call(&address, Command::request(RequestCode::GET_REPLICA_STATE), TIMEOUT).await {
                    Ok(response) => Some((id, Response::State(State::parse(&response, &name, id)?))),
                    Err(error) => {
                        tracing::warn!(broker_name = name, id, %error, "a candidate does not report its state");
                        Some((id, Response::Missing))
                    }
                }
            });
        }
        Survey(requests.join_all().await.into_iter().flatten().collect())
    }

    /// Replaces the statuses from the last heartbeats.
    pub(crate) fn update_statuses(&self, logs: &mut BTreeMap<i64, LogStatus>) {
        for (id, response) in &self.0 {
            if let Response::State(state) = response {
                logs.insert(*id, state.log);
            }
        }
    }

    /// Updates the logs, and replaces each priority by the replica's rank among those with equal logs.
    pub(crate) fn apply(&self, alive: &mut Alive) {
        if self.0.is_empty() {
            return;
        }
        // The starts count only if all are known.
        let compares_starts = alive.heard.keys().all(|id| self.0.contains_key(id));
        let mut ranked: Vec<_> = alive.heard.iter_mut().collect();
        ranked.sort_by_key(|(id, log)| {
            let (responds, has_disk_fault, start) = match self.0.get(id) {
                Some(Response::State(state)) => (true, state.has_disk_fault, state.start),
                Some(Response::Missing) => (false, false, 0),
                None => (true, false, 0),
            };
            (Reverse(responds), has_disk_fault, compares_starts.then_some(start), log.priority, **id)
        });
        for (rank, (id, log)) in (0..).zip(ranked) {
            log.priority = rank;
            if let Some(Response::State(state)) = self.0.get(id) {
                (log.epoch, log.max_offset) = (state.epoch, state.end);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::elect::{Ballot, Outcome, Progress, elect};

    fn state(start: i64, end: i64, has_disk_fault: bool) -> Option<Response> {
        Some(Response::State(State { epoch: 1, start, end, has_disk_fault, log: LogStatus::Complete }))
    }

    /// By their heartbeats both logs end at 10, and 1 has the better priority.
    fn elected(first: Option<Response>, second: Option<Response>) -> Outcome {
        let heard = [1, 2].map(|id| (i64::from(id), Progress { epoch: 1, max_offset: 10, priority: id }));
        let alive = &mut Alive { heard: heard.into(), ..Alive::default() };
        Survey([(1, first), (2, second)].into_iter().filter_map(|(id, it)| Some((id, it?))).collect()).apply(alive);
        let all = &BTreeSet::from([1, 2]);
        elect(&Ballot { master: None, in_sync: all, replicas: all, alive, designated: None, unclean: false })
    }

    #[test]
    fn the_rank_is_end_then_response_then_free_space_then_start_then_priority() {
        let missing = Some(Response::Missing);
        for (first, second, winner) in [
            (state(0, 10, false), state(5, 11, true), 2),
            (missing, state(5, 10, true), 2),
            (state(0, 10, true), state(5, 10, false), 2),
            (state(5, 10, false), state(0, 10, false), 2),
            (state(0, 10, false), state(0, 10, false), 1),
            (missing, state(0, 9, false), 1),
            (state(5, 10, false), None, 1),
            (state(0, 10, true), None, 2),
        ] {
            assert_eq!(elected(first, second), Outcome::New(winner), "{first:?} {second:?}");
        }
    }
}
