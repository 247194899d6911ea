//! Explains what is wrong in a [`Snapshot`]: why groups lag, and what threatens the cluster. No requests are sent.

mod audit;
mod certificates;
mod cluster;
mod corruption;
mod deletions;
mod disk;
mod group;
mod hosts;
mod listeners;
mod production;
mod shadow;
#[cfg(test)]
mod tests;
mod tier;
mod topic_move;
pub mod units;

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use serde::{Serialize, Serializer};

pub(crate) use self::group::LONG_STALL;
pub use self::group::{BlockingMessage, skip_objection};
pub use self::production::{MIN_OPEN_FILES, missed_items, replica_differences};
use crate::audit::Audit;
use crate::snapshot::{BrokerState, GroupState, Snapshot};
use crate::{Broker, CommandLine};

/// Returns all findings, the most severe first. Those of one group keep the order of [`diagnose_group`].
pub fn diagnose(snapshot: &Snapshot, thresholds: &Thresholds) -> Vec<Finding> {
    let mut groups: Vec<_> = snapshot.groups.iter().collect();
    groups.sort_by_key(|group| Reverse(group.lag_time));
    let mut findings = cluster::findings(snapshot, thresholds);
    findings.extend(snapshot.brokers.iter().filter_map(certificates::failed_reload_of_broker));
    findings.extend(groups.into_iter().flat_map(|group| sorted(group::findings(group, Some(snapshot), thresholds))));
    findings.sort_by_key(|finding| Reverse(finding.severity));
    findings
}

/// As [`diagnose`], with the findings of an audit of the snapshot.
pub fn diagnose_audited(snapshot: &Snapshot, audit: &Audit, thresholds: &Thresholds) -> Vec<Finding> {
    let mut findings = diagnose(snapshot, thresholds);
    for finding in &mut findings {
        disk::explain(finding, audit, snapshot);
        audit::recommend_shared_queues(finding, audit, snapshot);
        audit::allow_mixed_shared_group(finding, audit, snapshot, thresholds);
    }
    findings.extend(audit::findings(audit, snapshot, thresholds));
    findings.iter_mut().for_each(|finding| deletions::name_deleted_topics(finding, audit));
    findings.sort_by_key(|finding| Reverse(finding.severity));
    findings
}

/// Returns the findings of a group, the main cause first. A group that keeps up has none.
pub fn diagnose_group(group: &GroupState, thresholds: &Thresholds) -> Vec<Finding> {
    sorted(group::findings(group, None, thresholds))
}

fn sorted(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| (Reverse(finding.severity), finding.cause));
    findings
}

/// Whether the findings of a group can change when its rates are known.
pub fn needs_rates(group: &GroupState, thresholds: &Thresholds) -> bool {
    group::needs_rates(group, thresholds)
}

/// The limits of what is healthy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Thresholds {
    /// A queue lags if a message has waited for so long.
    pub max_lag: Duration,
    /// The disk usage, from 0 to 1, from which a disk is nearly full.
    pub max_disk_usage: f64,
    /// The number of masters and slaves that must be registered.
    pub min_brokers: usize,
}

impl Default for Thresholds {
    fn default() -> Thresholds {
        Thresholds { max_lag: Duration::from_secs(30), max_disk_usage: 0.85, min_brokers: 1 }
    }
}

/// For how long a queue must be observed before its progress is judged: twice the commit interval of Java's clients.
pub const OBSERVATION_TIME: Duration = Duration::from_secs(10);

/// A problem with its explanation. The strings contain names, client ids and remarks as they came: escape them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Finding {
    /// What it is.
    pub cause: Cause,
    /// How urgent it is.
    pub severity: Severity,
    /// What it is about.
    pub subject: Subject,
    /// One sentence, which does not repeat the subject.
    pub summary: String,
    /// The observations that it rests on.
    pub evidence: Vec<String>,
    /// What to do.
    pub advice: String,
    /// The commands of mqadmin for the advice, without `-n`.
    pub commands: Vec<CommandLine>,
    /// The oldest messages of the first stuck queues.
    #[serde(skip)]
    pub blocking_messages: Vec<BlockingMessage>,
}

impl Finding {
    fn new(cause: Cause, severity: Severity, subject: Subject, summary: impl Into<String>) -> Finding {
        let (evidence, advice, commands, blocking_messages) = Default::default();
        Finding { cause, severity, subject, summary: summary.into(), evidence, advice, commands, blocking_messages }
    }

    /// Adds the first few lines, and the number of the others.
    fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Finding {
        let mut lines = lines.into_iter();
        self.evidence.extend(lines.by_ref().take(MAX_LIST_LINES));
        self.evidence.extend(Some(lines.count()).filter(|more| *more > 0).map(|more| format!("... and {more} more")));
        self
    }

    fn advice(mut self, advice: impl Into<String>) -> Finding {
        self.advice = advice.into();
        self
    }

    fn commands(mut self, commands: impl IntoIterator<Item = CommandLine>) -> Finding {
        for command in commands.into_iter().take(MAX_LIST_LINES) {
            if !self.commands.contains(&command) {
                self.commands.push(command);
            }
        }
        self
    }
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Worth knowing. The cluster counts as healthy.
    Info,
    /// Messages are late, or a failure is ahead.
    Warning,
    /// Messages are lost or do not flow, and that does not end by itself.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        })
    }
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Subject {
    /// The whole cluster.
    Cluster,
    /// A name server.
    NameServer {
        /// Its address.
        address: String,
    },
    /// A broker.
    Broker {
        /// The name of its replica group.
        name: String,
        /// Its address.
        address: String,
    },
    /// A consumer group.
    Group {
        /// Its name.
        name: String,
    },
}

impl Subject {
    fn of_broker(broker: &Broker) -> Subject {
        Subject::Broker { name: broker.name.clone(), address: broker.address.clone() }
    }

    fn of_state(broker: &BrokerState) -> Subject {
        Subject::Broker { name: broker.name.clone(), address: broker.address.clone() }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Cluster => f.write_str("cluster"),
            Subject::NameServer { address } => write!(f, "name server {address}"),
            Subject::Broker { name, address } if address.is_empty() => write!(f, "broker {name}"),
            Subject::Broker { name, address } => write!(f, "broker {name} ({address})"),
            Subject::Group { name } => write!(f, "group {name}"),
        }
    }
}

macro_rules! causes {
    ($($(#[$doc:meta])* $variant:ident = $name:literal, $title:literal;)*) => {
        /// The kind of a finding. Of two causes in one group the earlier is the more fundamental.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Cause {
            $($(#[$doc])* $variant,)*
        }

        impl Cause {
            /// All causes.
            pub const ALL: &'static [Cause] = &[$(Cause::$variant,)*];

            /// The stable name, as in JSON: `no-members`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Cause::$variant => $name,)*
                }
            }

            /// A heading: `No members`.
            pub fn title(self) -> &'static str {
                match self {
                    $(Cause::$variant => $title,)*
                }
            }
        }
    };
}

causes! {
    /// A name server does not respond.
    NameServerUnreachable = "name-server-unreachable", "Name server unreachable";
    /// No broker is registered, or fewer than expected.
    MissingBrokers = "missing-brokers", "Missing brokers";
    /// A broker does not respond, or is no longer registered.
    BrokerUnreachable = "broker-unreachable", "Broker unreachable";
    /// A replica group has only slaves.
    NoMaster = "no-master", "No master";
    /// A master rejects messages.
    NotWritable = "not-writable", "Not writable";
    /// A disk is nearly full.
    DiskNearlyFull = "disk-nearly-full", "Disk nearly full";
    /// A slave is disconnected from its master or far behind it.
    ReplicaOutOfSync = "replica-out-of-sync", "Replica out of sync";
    /// A broker has rejected a request of the snapshot, so problems may be hidden.
    Incomplete = "incomplete", "Incomplete data";
    /// Retention has deleted messages before the group consumed them.
    OffsetPastRetention = "offset-past-retention", "Offset past retention";
    /// A setting keeps the group from consuming.
    ConsumptionDisabled = "consumption-disabled", "Consumption disabled";
    /// No consumer is connected.
    NoMembers = "no-members", "No members";
    /// Several members have the same client id.
    DuplicateClientId = "duplicate-client-id", "Duplicate client id";
    /// Members subscribe to different topics or with different filters.
    SubscriptionMismatch = "subscription-mismatch", "Subscriptions differ";
    /// A quota limits the group.
    Throttled = "throttled", "Throttled";
    /// The consumer offset of a lagging queue does not advance.
    StuckQueue = "stuck-queue", "Stuck queue";
    /// Many messages fail and come again.
    RetryStorm = "retry-storm", "Retry storm";
    /// A few queues get most messages.
    Skew = "skew", "Skewed queues";
    /// The group lags while members have no queue.
    MoreMembersThanQueues = "more-members-than-queues", "More members than queues";
    /// The group consumes no faster than messages arrive.
    InputAboveOutput = "input-above-output", "Input above output";
    /// The group lags, and its lag shrinks.
    CatchingUp = "catching-up", "Catching up";
    /// The group lags, and its rates are not known yet.
    Lagging = "lagging", "Lagging";
    /// The group has dead letters.
    DeadLetters = "dead-letters", "Dead letters";
    /// A broker has found corrupt data on its disk.
    CorruptData = "corrupt-data", "Corrupt data";
    /// The controllers know a replica that does not run.
    DeadReplica = "dead-replica", "Dead replica";
    /// Producers find no queue for a topic, or for some of its keys.
    NoWritableRoute = "no-writable-route", "No writable route";
    /// Members subscribe to a topic that does not exist.
    MissingTopic = "missing-topic", "Missing topic";
    /// A broker with a topic of the group does not admit the group.
    MissingGroup = "missing-group", "Missing group";
    /// The group has never fetched from queues that have messages for it.
    NotStarted = "not-started", "Not started";
    /// Unread messages are in queues that no consumer can read.
    UnreadableQueues = "unreadable-queues", "Unreadable queues";
    /// Scheduled or delayed messages are late.
    OverdueMessages = "overdue-messages", "Overdue messages";
    /// A topic, group, mode, ban, user or ACL differs between masters, or a key between replicas.
    BrokersDisagree = "brokers-disagree", "Brokers disagree";
    /// A name server lacks a broker that another one has.
    NameServersDisagree = "name-servers-disagree", "Name servers disagree";
    /// A replica group is being drained, or a topic is moving.
    Draining = "draining", "Draining";
    /// A broker cannot upload to its tiered storage.
    StalledUpload = "stalled-upload", "Stalled upload";
    /// A broker acknowledges messages before their fsync.
    AsyncFlush = "async-flush", "Asynchronous flush";
    /// A master acknowledges messages before a replica has them.
    AsyncReplication = "async-replication", "Asynchronous replication";
    /// A replica group cannot lose a broker.
    TooFewReplicas = "too-few-replicas", "Too few replicas";
    /// A broker does not check users or permissions.
    NoAuthentication = "no-authentication", "No authentication";
    /// A broker accepts plaintext, or has a self-signed certificate.
    NoTls = "no-tls", "No TLS";
    /// The messages of the retention time do not fit on a broker's disk.
    RetentionExceedsDisk = "retention-exceeds-disk", "Retention exceeds the disk";
    /// A broker may open few files.
    LowOpenFileLimit = "low-open-file-limit", "Low open file limit";
    /// A broker does not report what an item of the production checklist needs.
    NotChecked = "not-checked", "Not checked";
    /// A background job of a server has panicked.
    JobPanicked = "job-panicked", "Job panicked";
    /// An ACL 1.0 file of a broker has a mistake.
    InvalidAclFile = "invalid-acl-file", "Invalid ACL file";
    /// The writes of a broker's disk are slow, or hang.
    SlowDisk = "slow-disk", "Slow disk";
    /// A replica acknowledges messages much later than another one.
    SlowReplica = "slow-replica", "Slow replica";
    /// A broker has lost its peers, and sends its clients away.
    Fenced = "fenced", "Fenced";
    /// A broker reaches no leader of the controllers.
    NoControllerQuorum = "no-controller-quorum", "No controller quorum";
    /// A broker's clock differs from the other clocks.
    ClockSkew = "clock-skew", "Clock skew";
    /// Two brokers claim one name and id.
    DuplicateBroker = "duplicate-broker", "Duplicate broker";
    /// A server does not authenticate other servers.
    OpenPort = "open-port", "Open port";
    /// Retention has deleted messages before a group read them, or before they were due.
    ExpiredMessages = "expired-messages", "Expired messages";
    /// Transactions have used up their checks.
    AbandonedTransactions = "abandoned-transactions", "Abandoned transactions";
    /// A broker cannot download from its tiered storage.
    FailingDownloads = "failing-downloads", "Failing downloads";
    /// An advertised address is missing, belongs to several brokers, or is a load balancer that does not respond.
    WrongAdvertisedAddress = "wrong-advertised-address", "Wrong advertised address";
    /// A broker serves only its own machine, although its cluster has other machines.
    ClosedBroker = "closed-broker", "Closed broker";
    /// The broker is a read-only shadow. That is a warning only while it lags.
    Shadow = "shadow", "Shadow";
    /// Pull consumers read messages, but have not committed an offset for a long time.
    NotCommitting = "not-committing", "Not committing";
    /// A server's certificate or CA has expired, or expires within 30 days.
    CertificateExpiry = "certificate-expiry", "Certificate expiry";
    /// A broker's store is in memory, or in the writable layer of its container.
    EphemeralStore = "ephemeral-store", "Ephemeral store";
    /// Some members of a group with shared queues get ordinary ones.
    MembersNotSharing = "members-not-sharing", "Members do not share";
    /// At the present rates, a disk soon forces its broker to delete messages early, or to reject sends.
    DiskFilling = "disk-filling", "Disk filling";
    /// A broker rejects sends to a topic because of its `quota.bytes`.
    TopicAtQuota = "topic-at-quota", "Topic at its quota";
    /// A server keeps its old certificates, because it cannot use its changed TLS files.
    InvalidTlsFile = "invalid-tls-file", "Invalid TLS file";
    /// A controller does not respond to the leader of the controllers.
    ControllerUnreachable = "controller-unreachable", "Controller unreachable";
    /// A topic without a group, or with its own retention time, has lost messages before that time ended.
    EarlyDeletion = "early-deletion", "Early deletion";
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(self.name())
    }
}

/// The cluster does not know of a shadow, so each finding that an unfinished promotion can cause has this sentence.
const REPEAT_PROMOTE: &str = "If `mqadmin promote` was interrupted, repeat that command instead.";

/// The most queues, members or commands that a finding lists.
const MAX_LIST_LINES: usize = 8;
