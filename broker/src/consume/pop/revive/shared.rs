//! Copies messages of shared queues to the retry topic that their group pulls.

use std::time::{Duration, Instant};

use store::record::RecordView;

use super::open::Expired;
use super::queue::Tools;
use super::retry::{Retried, Retry};
use crate::base::names;
use crate::consume::pop::shared::failure::FailedMessage;
use crate::consume::pop::shared::revival::{Acceptance, RetryReaders};

/// The revival has its last turn within this time after a shutdown has closed the connections.
const MAX_SHUTDOWN_TIME: Duration = Duration::from_secs(30);

/// Says whether the revival gets another turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    Stopping,
}

impl Phase {
    /// Whether messages are copied although their group has no members. A shutdown may precede a rollback to Java. But it also
    /// closes the connections of members that have not wanted these messages, and they return after a restart.
    pub(super) fn copies_without_members(self, members_seen_at: Option<Instant>) -> bool {
        self == Phase::Stopping && members_seen_at.is_none_or(|time| time.elapsed() > MAX_SHUTDOWN_TIME)
    }
}

/// Copies the messages that have failed since the last turn. It tries again in the next turn if the store rejects one.
pub(super) fn copy_failed_messages(tools: &mut Tools<'_>) {
    let mut failed = std::mem::take(&mut *tools.popper.failed_messages.lock());
    failed.retain(|message| copy_failed_message(message, tools) == Retried::Later);
    tools.popper.failed_messages.lock().append(&mut failed);
}

fn copy_failed_message(message: &FailedMessage, tools: &mut Tools<'_>) -> Retried {
    let (popper, place) = (tools.popper, message.place());
    let _no_deletion = popper.parts.topics.deletion_lock.shared([place.topic, &names::retry_topic(place.group)]);
    if message.is_obsolete() {
        return Retried::Gone;
    }
    let retried = match tools.retry.record(place, message.offset()) {
        Ok(record) => RecordView::parse(&record)
            .map_or(Retried::Gone, |view| tools.retry.put_for_pulls(place.group, &view, Some(message.failure))),
        Err(reason) => reason,
    };
    if retried != Retried::Later {
        message.finish(popper);
    }
    retried
}

/// Copies the messages of a queue that is no longer shared, and returns the offsets that are done.
///
/// A message stays in its checkpoint until all members want it. So it reaches no other subscriber, and neither a reset nor the
/// deletion of the retry topic can get in between.
pub(super) fn copy_for_ordinary_queues(
    expired: &Expired,
    readers: &RetryReaders,
    skipped_before: i64,
    retry: &mut Retry,
) -> Vec<i64> {
    let place = expired.point.place();
    let mut copy = |offset: i64| {
        let record = retry.record(place, offset)?;
        let view = RecordView::parse(&record).map_err(|_| Retried::Gone)?;
        Ok(match readers.acceptance(&view) {
            _ if offset < skipped_before => Retried::Gone,
            Acceptance::FilteredOut => Retried::Gone,
            Acceptance::Uncertain if !readers.is_empty() => Retried::Later,
            _ => retry.put_for_pulls(place.group, &view, None),
        })
    };
    expired
        .offsets
        .iter()
        .copied()
        .filter(|offset| copy(*offset).unwrap_or_else(|reason| reason) != Retried::Later)
        .collect()
}
