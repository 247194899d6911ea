//! The sessions of clients, by client id.
//!
//! Any call can open a session, so clients need not repeat their settings after a restart of the server. A session
//! belongs to the user who opened it. It ends when heartbeats stop or the client terminates, or some time after its
//! telemetry stream and its last call. Its memory counts against the budget of the process.
//!
//! No lock is held across an `await`. The table is locked before a session.

mod outbox;
mod profile;
mod receipts;
mod session;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use remoting::server::{Budget, Held};
use tokio::time::Instant;

pub(super) use self::outbox::Commands;
pub(super) use self::profile::{MAX_PROFILE_SIZE, Membership, Profile, Subscription};
pub(super) use self::receipts::{Origin, Receipt};
pub(super) use self::session::{Link, Session, StreamState};
use crate::proto::Code;
use crate::{Caller, Error};

const MAX_CLIENT_ID_LENGTH: usize = 1024;

/// The table of sessions.
pub(super) struct Sessions {
    table: RwLock<HashMap<Arc<str>, Arc<Session>>>,
    budget: Arc<Budget>,
}

impl Sessions {
    pub(super) fn new(budget: Arc<Budget>) -> Sessions {
        Sessions { table: RwLock::default(), budget }
    }

    /// The caller's session, if it has one.
    pub(super) fn find(&self, caller: &Caller) -> Option<Arc<Session>> {
        let session = self.table.read().get(caller.client_id().ok()?).cloned();
        session.filter(|session| session.is_owned_by(caller)).inspect(|session| session.mark_used())
    }

    /// Finds or opens the session of an authenticated caller.
    pub(super) fn open(&self, caller: &Caller) -> Result<Arc<Session>, Error> {
        if let Some(session) = self.find(caller) {
            return Ok(session);
        }
        let id = caller.client_id()?;
        if id.len() > MAX_CLIENT_ID_LENGTH {
            let reason = format!("the client id is longer than {MAX_CLIENT_ID_LENGTH} bytes");
            return Err(Error::new(Code::BadRequest, reason));
        }
        let mut table = self.table.write();
        match table.get(id) {
            Some(session) if session.is_owned_by(caller) => Ok(session.clone()),
            Some(_) => Err(Error::new(Code::Unauthorized, "the client id is in use by another user")),
            None => {
                let session = Arc::new(Session::new(id, caller, &self.budget)?);
                table.insert(session.id.clone(), session.clone());
                Ok(session)
            }
        }
    }

    /// Removes the sessions that have had no heartbeat for `timeout`, and the remains of terminated ones. The caller
    /// closes them.
    pub(super) fn take_expired(&self, now: Instant, timeout: Duration) -> Vec<Arc<Session>> {
        let mut expired: Vec<_> = self.table.read().values().cloned().collect();
        expired.retain(|session| session.is_expired(now, timeout));
        for session in &expired {
            self.table.write().remove(&session.id);
        }
        expired
    }

    /// Removes all sessions.
    pub(super) fn clear(&self) {
        let table = std::mem::take(&mut *self.table.write());
        table.values().for_each(|session| drop(session.close()));
    }
}

fn hold(budget: &Arc<Budget>, bytes: usize) -> Result<Held, Error> {
    Held::long_term(budget, bytes)
        .ok_or_else(|| Error::new(Code::TooManyRequests, "the memory limit for clients is reached"))
}

#[cfg(test)]
mod tests {
    use remoting::server::Limits;

    use super::*;
    use crate::proto::telemetry_command::Command;
    use crate::proto::{NotifyUnsubscribeLiteCommand, TelemetryCommand};
    use crate::{Peer, Rpc};

    const TIMEOUT: Duration = Duration::from_secs(120);

    fn caller(id: &str, user: &str) -> Caller {
        let address = "127.0.0.1:1".parse().unwrap();
        let mut metadata = http::HeaderMap::new();
        metadata.insert("x-mq-client-id", id.parse().unwrap());
        metadata.insert("authorization", format!("MQv2-HMAC-SHA1 Credential={user}").parse().unwrap());
        Caller::new(Rpc::Heartbeat, Peer { socket: address, client: address, local: address }, None, metadata)
    }

    fn sessions(bytes: usize) -> Sessions {
        Sessions::new(Budget::new(Limits { bytes, ..Limits::default() }))
    }

    fn command(size: usize) -> Command {
        Command::NotifyUnsubscribeLiteCommand(NotifyUnsubscribeLiteCommand { lite_topic: "x".repeat(size) })
    }

    #[test]
    fn a_session_belongs_to_its_user_until_it_expires() {
        let sessions = sessions(1 << 20);
        let (alice, bob) = (caller("c", "alice"), caller("c", "bob"));
        sessions.open(&alice).unwrap();
        sessions.take_expired(Instant::now(), TIMEOUT);
        assert!(sessions.find(&alice).is_some() && sessions.find(&bob).is_none());
        assert_eq!(sessions.open(&bob).err().unwrap().code, Code::Unauthorized);
        sessions.take_expired(Instant::now() + TIMEOUT, TIMEOUT);
        assert!(sessions.open(&bob).is_ok());
    }

    #[test]
    fn a_session_ends_30_seconds_after_its_stream_and_its_last_call() {
        let (sessions, client, start) = (sessions(1 << 20), caller("c", ""), Instant::now());
        let expired_at = |seconds| sessions.take_expired(start + Duration::from_secs(seconds), TIMEOUT).len();
        let stream = sessions.open(&client).unwrap().attach();
        assert_eq!(expired_at(40), 0);
        drop(stream);
        assert_eq!(expired_at(69), 0);
        sessions.find(&client).unwrap();
        assert_eq!([70, 99, 100].map(expired_at), [0, 0, 1]);
    }

    #[test]
    fn sessions_and_settings_count_against_the_budget() {
        let sessions = sessions(1 << 20);
        let first = sessions.open(&caller("first", "")).unwrap();
        let add = |size| first.update(|profile| profile.topics.extend(["t".repeat(size)])).map_err(|e| e.code);
        assert_eq!(add(MAX_PROFILE_SIZE), Err(Code::PayloadTooLarge));
        assert_eq!(add(600 << 10), Err(Code::TooManyRequests));
        assert!(first.profile().topics.is_empty());
        let rejected = (0..2000).find_map(|id| sessions.open(&caller(&id.to_string(), "")).err());
        assert_eq!(rejected.unwrap().code, Code::TooManyRequests);
        drop(first);
        sessions.clear();
        assert_eq!(sessions.budget.bytes(), 0);
    }

    #[tokio::test]
    async fn commands_go_to_the_newest_stream_and_are_bounded() {
        let sessions = sessions(1 << 30);
        let session = sessions.open(&caller("c", "")).unwrap();
        assert!(session.send(command(1)).is_err());
        let (mut old, mut new) = (session.attach(), session.attach());
        assert_eq!((0..100).take_while(|_| session.send(command(1 << 20)).is_ok()).count(), 7);
        assert!(new.next().await.is_some());
        session.send(command(1 << 20)).unwrap();
        drop(new);
        session.send(command(1)).unwrap();
        assert_eq!(old.next().await, Some(TelemetryCommand { status: None, command: Some(command(1)) }));
        assert!(sessions.budget.bytes() < 1 << 20);
        sessions.clear();
        assert_eq!(old.next().await, None);
    }
}
