//! Decides which members of a group with `consume.mode=SHARED` share its queues, and notices when they leave.
//!
//! A sharing member gets only its own id as the list of members, so it pulls every queue. The pop core serves those
//! pulls (`pop::shared`). All other clients of the group get ordinary queues.
//!
//! No heartbeat says whether a listener is orderly, and after a restart requests arrive before any heartbeat. So the broker
//! asks each connection once (GET_CONSUMER_RUNNING_INFO), and applies none of its pulls and commits until it knows.
//!
//! That request can [block Java's client](ClientThreading) while it has queues without an offset. Three rules prevent that:
//!
//! - The broker asks at the first heartbeat, which usually precedes the first queue.
//! - It [names the start](super::group_start) of each new queue, because the client keeps such an offset.
//! - It postpones the request if the client has just chosen a start itself, or seems to have blocked on its last connection.
//!   Pulls get empty responses meanwhile, from which the client takes its offsets.
//!
//! A member is a connection. A client on a new connection may have dropped its cache meanwhile, so its commits do not
//! acknowledge what it got on an earlier one.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use remoting::attributes::{CONSUME_MODE, SHARED, has_shared_queues};
use remoting::body::heartbeat::{ConsumeType, ConsumerData, MessageModel};
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::server::{ConnHandle, Protocol};
use remoting::{Command, Language, ResponseCode};
use serde::Deserialize;

use crate::access::clients::{ClientThreading, Consumers, RunningInfoRequest};
use crate::base::limits::{self, MEMBERS, Priority, Reservation, decode_body};
use crate::base::message::refusal::Refusal;
use crate::consume::pop::Popper;
use crate::consume::pop::shared::{Holding, MemberQueues};
use crate::metadata::tables::groups::Groups;

/// A member keeps its messages for this time after it has left. Java's client sends its last commits after it unregisters.
const DEPARTURE_GRACE: Duration = Duration::from_secs(3);
/// A client that has reported no consumer of the group is asked again after this time.
const NO_CONSUMER_LIFETIME: Duration = Duration::from_secs(5);
/// A postponed request waits for so long. Each queue gets a response to a pull in this time, also from other masters.
const POSTPONEMENT: Duration = Duration::from_secs(20);
/// A client's request waits for so long during a postponement, so that its pulls do not spin.
const POSTPONED_RESPONSE_DELAY: Duration = Duration::from_secs(1);
/// A client seems to have blocked if its connection has closed without a report after at least this time.
const MIN_BLOCK_TIME: Duration = Duration::from_secs(2);
/// Such a member is remembered for this time, in which its client reconnects.
const BLOCKED_MEMBER_LIFETIME: Duration = Duration::from_secs(60);
/// The memory of a [`Member`] without the name of its group.
const MEMBER_BYTES: usize = 512;

/// See the module documentation.
pub(crate) struct SharedGroups {
    pub(crate) popper: Arc<Popper>,
    groups: Arc<Groups>,
    consumers: Arc<Consumers>,
    members: RwLock<HashMap<Box<str>, Members>>,
}

/// The members of one group, by connection.
type Members = HashMap<u64, Arc<Member>>;

/// One connection in one group.
pub(crate) struct Member {
    pub(crate) queues: MemberQueues,
    conn: ConnHandle,
    report: OnceLock<Report>,
    /// The latest request for the report.
    request: Mutex<Option<RunningInfoRequest>>,
    created_at: Instant,
    /// Whether an earlier connection from the same host seems to have blocked.
    follows_block: bool,
    left_at: OnceLock<Instant>,
    _memory: Reservation,
}

/// What a client has said about its consumer of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Report {
    /// It is a clustering push consumer with a concurrent listener.
    Concurrent,
    Other,
    /// The client is a tool, or has stopped its consumer.
    NoConsumer,
}

/// How the requests of a connection are served.
pub(crate) enum Service {
    Ordinary,
    Shared(Arc<Member>),
}

#[derive(Deserialize)]
struct RunningInfo {
    properties: Properties,
}

#[derive(Deserialize)]
struct Properties {
    #[serde(rename = "PROP_CONSUME_TYPE")]
    consume_type: String,
    #[serde(rename = "PROP_CONSUMEORDERLY")]
    is_orderly: String,
    /// Go's client reports no model.
    #[serde(rename = "messageModel")]
    message_model: Option<String>,
}

impl Member {
    pub(crate) fn has_left(&self) -> bool {
        self.left_at.get().is_some()
    }

    fn service(self: Arc<Self>) -> Option<Service> {
        Some(if *self.report.get()? == Report::Concurrent { Service::Shared(self) } else { Service::Ordinary })
    }

    fn seems_blocked(&self) -> bool {
        let lifetime = || self.left_at.get_or_init(Instant::now).saturating_duration_since(self.created_at);
        self.report.get().is_none() && !self.conn.is_open() && lifetime() >= MIN_BLOCK_TIME
    }

    fn is_obsolete(&self, now: Instant) -> bool {
        if !self.conn.is_open() {
            self.left_at.get_or_init(|| now);
        }
        let has_passed = |since: Instant, time: Duration| now.saturating_duration_since(since) >= time;
        let grace = if self.seems_blocked() { BLOCKED_MEMBER_LIFETIME } else { DEPARTURE_GRACE };
        self.left_at.get().is_some_and(|left_at| has_passed(*left_at, grace))
            || self.report.get() == Some(&Report::NoConsumer) && has_passed(self.created_at, NO_CONSUMER_LIFETIME)
    }
}

impl SharedGroups {
    pub(crate) fn new(popper: Arc<Popper>, groups: Arc<Groups>, consumers: Arc<Consumers>) -> SharedGroups {
        SharedGroups { popper, groups, consumers, members: RwLock::default() }
    }

    /// Returns how a connection is served, or `None` if its client has to be [asked](SharedGroups::identify) first.
    pub(crate) fn service(&self, group: &str, conn: &ConnHandle, language: Language) -> Option<Service> {
        match self.groups.get(group) {
            Some(group) if has_shared_queues(&group) => self.service_in_shared_group(&group, conn, language),
            _ => Some(Service::Ordinary),
        }
    }

    /// As [`SharedGroups::service`], for a group that has the attribute.
    pub(crate) fn service_in_shared_group(
        &self,
        group: &SubscriptionGroupConfig,
        conn: &ConnHandle,
        language: Language,
    ) -> Option<Service> {
        // The rules for commits are verified only with these two clients.
        let is_known_client =
            conn.protocol() == Protocol::Remoting && matches!(language, Language::JAVA | Language::GO);
        if !is_known_client || !self.popper.can_redeliver() {
            return Some(Service::Ordinary);
        }
        self.find(group.name(), conn)?.service()
    }

    /// Asks the client on a connection what kind of consumer it is. The requests of a connection share one question.
    pub(crate) async fn identify(
        &self,
        group: &str,
        conn: &ConnHandle,
        language: Language,
    ) -> Result<Service, Refusal> {
        let service = self.try_identify(group, conn, language).await?;
        service.ok_or_else(|| unidentified(group, "this client has not said what kind of consumer it is"))
    }

    /// As [`SharedGroups::identify`], but returns `None` if the broker still does not know after a short wait.
    pub(crate) async fn try_identify(
        &self,
        group: &str,
        conn: &ConnHandle,
        language: Language,
    ) -> Result<Option<Service>, Refusal> {
        let member = self.find_or_create(group, conn)?;
        if member.report.get().is_none() {
            match self.ask(&member, group, language)? {
                Some(request) => request.wait().await,
                None => tokio::time::sleep(POSTPONED_RESPONSE_DELAY).await,
            }
        }
        Ok(member.service())
    }

    /// Begins to identify a member of Java's client at its heartbeat, which usually precedes its first queue.
    pub(crate) fn identify_early(&self, heartbeat: &ConsumerData, conn: &ConnHandle, threading: ClientThreading) {
        let group = &heartbeat.group_name;
        if threading == ClientThreading::NotJava
            || !self.popper.is_master()
            || self.service(group, conn, Language::JAVA).is_some()
        {
            return;
        }
        // After a failure, the member's next request tries again, and gets the error.
        let Ok(member) = self.find_or_create(group, conn) else { return };
        if heartbeat.consume_type == Some(ConsumeType::Actively)
            || heartbeat.message_model == Some(MessageModel::Broadcasting)
        {
            member.report.get_or_init(|| Report::Other);
        } else {
            _ = self.ask(&member, group, Language::JAVA);
        }
    }

    /// Whether this broker asks the members of a group what kind of consumer they are.
    pub(crate) fn asks_members(&self, group: &str) -> bool {
        self.popper.is_master() && self.groups.get(group).is_some_and(|group| has_shared_queues(&group))
    }

    /// Notes that a member has unregistered.
    pub(crate) fn unregister(&self, group: &str, conn: &ConnHandle) {
        if let Some(member) = self.find(group, conn) {
            member.left_at.get_or_init(Instant::now);
        }
    }

    /// Checks that a group may stop sharing its queues. After a loss of the log's end, only a shared pull returns the
    /// messages below its member's offset to the group. An ordinary commit would skip them.
    pub(crate) fn check_end_of_sharing(&self, group: &str) -> Result<(), Refusal> {
        let Some(time) = self.popper.shared_recovery_time(group) else { return Ok(()) };
        let remark = format!(
            "the group {group} must keep {CONSUME_MODE}={SHARED} until its members have reconnected, because this broker may \
             have lost which messages they hold. Repeat the command when the group has no lag, or in {} s",
            time.as_secs() + 1
        );
        Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark))
    }

    /// Makes the members of a group rebalance, because the group has begun or ceased to share its queues.
    pub(crate) fn mode_changed(&self, group: &str) {
        let members = self.members.write().remove(group).unwrap_or_default();
        members.values().for_each(|member| member.queues.close(&self.popper));
        self.consumers.request_rebalance(group);
    }

    /// Returns the messages of members that have left or are stuck at `now`.
    pub(crate) fn expire(&self, now: Instant) {
        let all: Vec<_> = self.members.read().iter().map(|(name, members)| (name.clone(), members.clone())).collect();
        for (name, members) in all {
            let group = self.groups.get(&name).filter(|group| has_shared_queues(group));
            for (conn, member) in members {
                match &group {
                    Some(group) if !member.is_obsolete(now) && self.popper.is_master() => {
                        member.queues.expire(&self.popper, consume_timeout(group), now);
                    }
                    Some(_) if !member.is_obsolete(now) => member.queues.close(&self.popper),
                    _ => {
                        self.remove(&name, conn);
                        member.queues.close(&self.popper);
                    }
                }
            }
        }
    }

    /// Returns what the members of a group hold, each with the address of its client.
    pub(crate) fn holdings(&self, group: &str) -> Vec<(SocketAddr, Holding)> {
        let members = self.members.read().get(group).cloned().unwrap_or_default();
        let of_member = |member: Arc<Member>| {
            member.queues.holdings(&self.popper).into_iter().map(move |holding| (member.conn.client(), holding))
        };
        members.into_values().flat_map(of_member).collect()
    }

    fn find(&self, group: &str, conn: &ConnHandle) -> Option<Arc<Member>> {
        self.members.read().get(group)?.get(&conn.id()).cloned()
    }

    fn find_or_create(&self, group: &str, conn: &ConnHandle) -> Result<Arc<Member>, Refusal> {
        let memory = MEMBERS.try_reserve(MEMBER_BYTES + group.len(), Priority::Normal)?;
        let mut groups = self.members.write();
        let members = groups.entry(group.into()).or_default();
        if let Some(member) = members.get(&conn.id()) {
            return Ok(member.clone());
        }
        // A request can precede the heartbeat with the client id, so only the host identifies the client.
        let follows_block =
            members.values().any(|it| it.conn.client().ip() == conn.client().ip() && it.seems_blocked());
        let member = Arc::new(Member {
            queues: MemberQueues::default(),
            conn: conn.clone(),
            report: OnceLock::new(),
            request: Mutex::default(),
            created_at: Instant::now(),
            follows_block,
            left_at: OnceLock::new(),
            _memory: memory,
        });
        members.insert(conn.id(), member.clone());
        Ok(member)
    }

    fn remove(&self, group: &str, conn: u64) {
        let mut groups = self.members.write();
        let Some(members) = groups.get_mut(group) else { return };
        members.remove(&conn);
        limits::shrink_if_sparse(members);
        if members.is_empty() {
            groups.remove(group);
        }
    }

    /// Returns the open request for a member's report. It sends one if there is none, unless that is postponed.
    fn ask(
        &self,
        member: &Arc<Member>,
        group: &str,
        language: Language,
    ) -> Result<Option<RunningInfoRequest>, Refusal> {
        let client_id = self.consumers.client_id_on(group, &member.conn);
        // Go's client responds only if the request has its id.
        if client_id.is_none() && language == Language::GO {
            return Err(unidentified(group, "this connection has sent no heartbeat yet"));
        }
        let mut latest = member.request.lock();
        if let Some(request) = latest.as_ref().filter(|request| request.is_open() || member.report.get().is_some()) {
            return Ok(Some(request.clone()));
        }
        let chose_start_at = self.consumers.chose_start_at(group, &member.conn);
        let postponed_at = chose_start_at.max(member.follows_block.then_some(member.created_at));
        if language == Language::JAVA && postponed_at.is_some_and(|time| time.elapsed() < POSTPONEMENT) {
            return Ok(None);
        }
        let on_response = {
            let (member, consumers, group) = (member.clone(), self.consumers.clone(), group.to_owned());
            move |response: Command| _ = member.report.set(Report::read(&response, &consumers, &group))
        };
        let runtime = &self.popper.runtime;
        let request = RunningInfoRequest::send(runtime, &member.conn, group, client_id.as_deref(), on_response)?;
        Ok(Some(latest.insert(request).clone()))
    }
}

impl Report {
    fn read(response: &Command, consumers: &Consumers, group: &str) -> Report {
        if response.code != ResponseCode::SUCCESS.0 {
            return Report::NoConsumer;
        }
        let Ok((RunningInfo { properties }, _memory)) = decode_body(&response.body) else { return Report::Other };
        let is_clustering = match properties.message_model {
            Some(model) => model == MessageModel::Clustering.name(),
            None => consumers.find(group, "").is_some_and(|it| it.message_model == Some(MessageModel::Clustering)),
        };
        let is_concurrent =
            properties.consume_type == ConsumeType::Passively.name() && properties.is_orderly == "false";
        if is_clustering && is_concurrent { Report::Concurrent } else { Report::Other }
    }
}

fn unidentified(group: &str, reason: &str) -> Refusal {
    Refusal::new(ResponseCode::SYSTEM_BUSY, format!("the group {group} has shared queues, and {reason}"))
}

fn consume_timeout(group: &SubscriptionGroupConfig) -> Duration {
    Duration::from_secs(60 * u64::from(group.consume_timeout_minute.max(1).unsigned_abs()))
}
