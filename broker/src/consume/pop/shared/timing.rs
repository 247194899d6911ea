//! The times of shared queues. Most follow from the timers of the clients, which the broker cannot change.

use std::time::Duration;

// Connections

/// A client sends a heartbeat and refreshes its routes at this interval.
const CLIENT_REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// All members of a group have reconnected within this time after a restart or a failover.
pub(super) const RECONNECT_TIME: Duration = CLIENT_REFRESH_INTERVAL.saturating_add(Duration::from_secs(5));
/// Even a suspended client commits every five seconds. The broker forgets what no request has confirmed for this time: a
/// member's use of a queue, a former member, and a connection that belongs to no member.
pub(super) const MAX_SILENCE: Duration = Duration::from_secs(60);
/// A member keeps its messages for this time after it has left. Java's client sends its last commits after it unregisters.
pub(super) const DEPARTURE_GRACE: Duration = Duration::from_secs(3);

// Questions to members

/// A client that reconnects repeats the pulls of all its queues within this time.
pub(super) const PULL_ROUND_TIME: Duration = Duration::from_millis(100);
/// A client is asked for its kind at most so often. Its own requests wait for this time instead, so that its pulls do not spin.
pub(super) const MIN_QUESTION_INTERVAL: Duration = Duration::from_secs(1);
/// That interval grows to this share of the member's age.
pub(super) const QUESTION_BACKOFF_DIVISOR: u32 = 16;
/// A blocked member is asked for the sizes of its caches at least so often.
pub(super) const MAX_QUESTION_INTERVAL: Duration = Duration::from_secs(20);
/// A member without a report gets no messages for this time. Go's client can be asked only after its next heartbeat.
pub(super) const MAX_REPORT_WAIT: Duration = CLIENT_REFRESH_INTERVAL;
/// A member that had ordinary queues when the attribute was set continues with them after this time without a report.
pub(super) const MAX_REPORT_WAIT_WITH_ORDINARY_QUEUES: Duration = Duration::from_secs(2);
/// A client that has reported no consumer of the group is asked again after this time.
pub(super) const NO_CONSUMER_LIFETIME: Duration = Duration::from_secs(5);

// Pulls and commits

/// The broker checks a stalled member again after this share of the time since its last progress: it lets the member's pull
/// return, or asks for the sizes of its caches.
pub(super) const STALL_BACKOFF_DIVISOR: u32 = 4;
/// A client repeats an empty pull at once. So a long poll that the broker shortens or redirects still lasts for this time.
pub(super) const MIN_LONG_POLL: Duration = Duration::from_millis(100);
/// A client may handle responses in another order if they are closer together than this.
pub(super) const REORDERING_MARGIN: Duration = Duration::from_secs(1);
/// A message that blocks the commit for this time counts as hanging. Until then, the holder of a suspect gets no other one.
pub(super) const MIN_HANG_TIME: Duration = Duration::from_secs(5);
/// A client gets this time for the messages that it had before its first shared pull. They block all later commits.
pub(super) const OLD_MESSAGES_TIMEOUT: Duration = Duration::from_secs(30);

// Restarts of a queue

/// Go's client and Java's version 4 give a queue up 10 s after they were told to restart it, and take it at their next rebalance.
pub(super) const RESTART_TIME: Duration = Duration::from_millis(10_500);
/// Returned messages wait for so long for a member that can take them without a restart of its queue.
pub(super) const MAX_BLOCK_TIME: Duration = Duration::from_secs(2);
/// A member that holds messages gets them again after a restart, so it restarts only if no other member has done so by this time.
pub(super) const MAX_BLOCK_TIME_WHILE_BUSY: Duration = Duration::from_secs(10);
/// A member that restarts a queue takes it again within this time. No second member restarts meanwhile.
pub(super) const MAX_RESTART_TIME: Duration = Duration::from_secs(12);

// Messages that may kill their member

/// A new member gets its first suspect after a random share of this time. Otherwise the suspects of two brokers would always
/// arrive together, and each crash would count against both.
pub(super) const MAX_SUSPECT_DELAY: Duration = Duration::from_secs(2);
/// A member whose commit may be blocked gets no other suspect for this time, as long as a crash counts against neither.
pub(super) const MIN_SUSPECT_INTERVAL: Duration = Duration::from_millis(500);
/// A message may need this time to kill its member.
pub(super) const MAX_ISOLATION_TIME: Duration = Duration::from_secs(60);

// Leases

/// The revival must first read the acknowledgements from before the release of a lease.
pub(super) const RELEASE_DELAY: Duration = Duration::from_millis(300);
/// `deleteSubGroup` deletes the retry topic after the group, and a running member may create the group again in between.
pub(super) const DELETION_DELAY: Duration = Duration::from_secs(5);
/// A lease of this run is unknown if it was released before the revival has read its checkpoint. It then ends after this time.
pub(in crate::consume::pop) const UNKNOWN_LEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The revival has its last turn within this time after a shutdown has closed the connections.
pub(super) const MAX_SHUTDOWN_TIME: Duration = Duration::from_secs(30);
