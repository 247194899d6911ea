//! Sends messages to the other members, and logs which ones do not answer.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use remoting::client::Client;
use remoting::{Command, RequestCode, ResponseCode};
use thiserror::Error;

use super::Member;
use super::member_keys::MemberKey;
use super::messages::{Answer, Envelope, Message, accepted};
use super::types::{Membership, by_number, sorted_ids};

/// A message has at least this time, even if its sender waits for less, so that a slow connection is opened only once.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of unanswered messages in a row after which the log says that a member does not answer.
const SILENT: u32 = 4;

/// Carries requests to other members.
pub(crate) trait Transport: Send + Sync + 'static {
    /// Sends a request and waits for the body of the answer, not longer than `limit`.
    fn call(&self, addr: &str, code: RequestCode, body: Vec<u8>, limit: Duration) -> Called;
}

/// The body of an answer, or why the call failed.
pub(crate) type Called = Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>>;

impl Transport for Client {
    fn call(&self, addr: &str, code: RequestCode, body: Vec<u8>, limit: Duration) -> Called {
        let (client, addr) = (self.clone(), addr.to_owned());
        Box::pin(async move {
            let request = Command::request(code).body(body);
            let answer = Client::call(&client, &addr, request, limit).await.map_err(|error| error.to_string())?;
            match ResponseCode(answer.code) {
                ResponseCode::SUCCESS => Ok(answer.body),
                code => Err(format!("answer {code}: {}", answer.remark.unwrap_or_default())),
            }
        })
    }
}

/// Why a message has no answer.
#[derive(Clone, Debug, Error)]
#[error("{0}")]
pub(crate) struct CallFailed(pub(crate) String);

/// Sends messages to members.
pub(crate) struct Links {
    pub(crate) group: String,
    /// This member.
    pub(crate) me: MemberKey,
    transport: Arc<dyn Transport>,
    /// The members as configured.
    configured: BTreeMap<u64, Member>,
    /// The address that the group had stored for each member when this process first learned of that member.
    first_addresses: Mutex<BTreeMap<u64, String>>,
    /// How many messages in a row each member has not answered.
    unanswered: Mutex<BTreeMap<u64, u32>>,
    /// The members that others have named. The leader may be missing in the configuration of a new member.
    named: Mutex<BTreeMap<u64, Member>>,
    /// The keys of members that have confirmed them.
    keys: Mutex<BTreeMap<u64, u128>>,
}

impl Links {
    /// Creates the links of the member `me`.
    pub(crate) fn new(group: String, me: MemberKey, transport: Arc<dyn Transport>, configured: &[Member]) -> Links {
        Links {
            group,
            me,
            transport,
            configured: by_number(configured),
            first_addresses: Mutex::default(),
            unanswered: Mutex::default(),
            named: Mutex::default(),
            keys: Mutex::default(),
        }
    }

    /// Notes the members that the group has stored, so that [`Links::locate`] recognizes a later change of an address.
    pub(crate) fn note_stored(&self, membership: &Membership) {
        let mut first_addresses = self.first_addresses.lock();
        for (number, member) in membership.nodes() {
            first_addresses.entry(*number).or_insert_with(|| member.addr.clone());
        }
    }

    /// Notes members that another one has named.
    pub(crate) fn set_named(&self, members: &[Member]) {
        self.named.lock().extend(by_number(members));
    }

    /// Returns all other members that this one has heard of.
    pub(crate) fn known(&self) -> BTreeMap<u64, Member> {
        let mut members = self.named.lock().clone();
        members.extend(self.others());
        members.remove(&self.me.number);
        members
    }

    /// Whether a member has confirmed its key.
    pub(crate) fn has_confirmed(&self, sender: MemberKey) -> bool {
        self.keys.lock().get(&sender.number) == Some(&sender.key)
    }

    /// Notes the key that a member has confirmed.
    pub(crate) fn set_confirmed(&self, sender: MemberKey) {
        self.keys.lock().insert(sender.number, sender.key);
    }

    /// Whether a member answers.
    pub(crate) fn is_reached(&self, number: u64) -> bool {
        self.unanswered.lock().get(&number).is_none_or(|count| *count < SILENT)
    }

    /// Returns the configured members other than this one.
    pub(crate) fn others(&self) -> BTreeMap<u64, Member> {
        let mut members = self.configured.clone();
        members.remove(&self.me.number);
        members
    }

    /// Returns all configured members.
    pub(crate) fn all(&self) -> BTreeMap<u64, Member> {
        self.configured.clone()
    }

    /// Returns the ids of all configured members in ascending order.
    pub(crate) fn ids(&self) -> Vec<String> {
        sorted_ids(self.configured.values())
    }

    /// Returns a configured member.
    pub(crate) fn configured(&self, number: u64) -> Option<&Member> {
        self.configured.get(&number)
    }

    /// Returns where a member is reached. The configuration may be newer than what the group has stored, unless the
    /// address was changed since the start.
    pub(crate) fn locate(&self, number: u64, member: &Member) -> Member {
        let changed = self.first_addresses.lock().get(&number).is_some_and(|first| *first != member.addr);
        self.configured.get(&number).filter(|_| !changed).unwrap_or(member).clone()
    }

    /// Sends a message and waits for its answer.
    pub(crate) async fn call<A: Answer>(
        &self,
        to: u64,
        member: &Member,
        message: &Message,
        limit: Duration,
    ) -> Result<A, CallFailed> {
        let (code, body) = message.encode(Envelope { group: &self.group, from: self.me, to });
        let call = tokio::spawn(self.transport.call(&member.addr, code, body, limit.max(CONNECT_TIMEOUT)));
        let answer = match tokio::time::timeout(limit, call).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {limit:?}")),
        };
        let read = answer.and_then(|answer| {
            let mut reader = accepted(&answer)?;
            A::get(&mut reader).and_then(|answer| reader.end().map(|()| answer)).map_err(|error| error.to_string())
        });
        self.note(to, member, read.as_ref().err());
        read.map_err(CallFailed)
    }

    /// Logs when a member falls silent, and when it is back.
    fn note(&self, number: u64, member: &Member, error: Option<&String>) {
        let mut unanswered = self.unanswered.lock();
        let count = unanswered.entry(number).or_default();
        match error {
            Some(error) => {
                *count = count.saturating_add(1);
                if *count == SILENT {
                    tracing::warn!("the controller {} at {} does not answer: {error}", member.id, member.addr);
                }
            }
            None => {
                if std::mem::take(count) >= SILENT {
                    tracing::info!("the controller {} at {} answers again", member.id, member.addr);
                }
            }
        }
    }
}
