//! Copies pending dead letters to the end of their queue, so that one of them neither is lost nor stops a broker.
//!
//! Once the copies are durable, the offset of `mqadmin redrive` passes the originals. So each letter is pending once, also on a
//! replica that still has its original. A crash before that leaves it pending twice.
//!
//! A copy has the negated store time of the first original in the field `preparedTransactionOffset`. A full disk drops a letter
//! whose retention time has passed since then, as it drops an expired message.

use std::sync::Arc;
use std::time::Duration;

use config::system_names::TOOLS_GROUP;
use parking_lot::Mutex;
use remoting::body::backlog::RetentionHolder;
use store::record::RecordView;
use store::{DeletionReason, NeededLog, NewMessage, Queue, ReadError, Store};
use workers::clock::expiry_millis;

use super::release_command;
use crate::base::message::properties::Properties;
use crate::base::names;
use crate::metadata::tables::Tables;
use crate::produce::forward::{Destination, Forwarded, Forwarder, copy_of};
use crate::reports::usage::first_unread_dead_letter;
use crate::wiring::parts::Parts;

const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);
/// Copying frees no space if the log consists mostly of copies, so a full disk repeats it only at this interval.
const MIN_RECOPY_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct DeadLetterRelocator {
    tables: Arc<Tables>,
    store: Arc<Store>,
    forwarder: Arc<Forwarder>,
    /// Its lock is held during a relocation.
    unconfirmed: Mutex<Option<UnconfirmedCopies>>,
}

/// Copies that may not be durable yet.
struct UnconfirmedCopies {
    /// A failover may truncate the copies.
    epoch: i64,
    log_end: u64,
    /// Each queue has the offset after its last copied original.
    queues: Vec<(Arc<Queue>, i64)>,
}

impl DeadLetterRelocator {
    pub(super) fn new(parts: &Parts) -> DeadLetterRelocator {
        DeadLetterRelocator {
            tables: parts.tables.clone(),
            store: parts.store.clone(),
            forwarder: parts.forwarder.clone(),
            unconfirmed: Mutex::default(),
        }
    }

    /// Copies the pending letters before the log offset `end`. A replica cannot do that, and waits for its master.
    pub(super) fn relocate(&self, end: u64, reason: DeletionReason) -> Result<(), NeededLog> {
        let mut unconfirmed = self.unconfirmed.lock();
        self.confirm(&mut unconfirmed)?;
        let mut copies =
            UnconfirmedCopies { epoch: self.tables.identity.role.epoch().into(), log_end: 0, queues: Vec::new() };
        let mut topics = self.tables.topics.snapshot();
        topics.retain(|topic| topic.topic_name.starts_with(names::DLQ_PREFIX));
        let mut queues = topics.iter().flat_map(|topic| self.store.queues_of(&topic.topic_name));
        let copied = queues.try_for_each(|queue| self.copy_from(&queue, end, reason, &mut copies));
        *unconfirmed = Some(copies).filter(|copies| !copies.queues.is_empty());
        self.confirm(&mut unconfirmed).and(copied)
    }

    /// Moves the offsets past the originals whose copies are durable.
    fn confirm(&self, unconfirmed: &mut Option<UnconfirmedCopies>) -> Result<(), NeededLog> {
        let role = &self.tables.identity.role;
        let Some(copies) = unconfirmed.take().filter(|it| !role.is_slave() && it.epoch == i64::from(role.epoch()))
        else {
            return Ok(());
        };
        self.store.dispatch();
        if !self.store.wait_until_durable(copies.log_end, CONFIRM_TIMEOUT) {
            *unconfirmed = Some(copies);
            let explanation = "the copies of its dead letters are not flushed or replicated yet".to_owned();
            return Err(NeededLog { start: 0, awaits_delivery: false, explanation });
        }
        for (queue, next) in copies.queues {
            let _no_deletion = self.tables.topics.deletion_lock.shared([queue.topic()]);
            if !queue.is_deleted() && self.tables.offsets.query(TOOLS_GROUP, queue.topic(), queue.id()) < Some(next) {
                self.tables.offsets.commit(TOOLS_GROUP, queue.topic(), queue.id(), next);
            }
        }
        Ok(())
    }

    fn copy_from(
        &self,
        queue: &Arc<Queue>,
        end: u64,
        reason: DeletionReason,
        copies: &mut UnconfirmedCopies,
    ) -> Result<(), NeededLog> {
        let is_after_end = |offset| queue.log_offset(offset).is_some_and(|at| at >= end);
        if queue.min_offset() >= queue.max_offset() || is_after_end(queue.min_offset()) {
            return Ok(());
        }
        let first = first_unread_dead_letter(&self.tables.offsets, queue).max(queue.min_offset());
        let mut next = first;
        let mut recopied_bytes = 0;
        let mut result = Ok(());
        for offset in (first..queue.max_offset()).take_while(|offset| !is_after_end(*offset)) {
            let forwarded = match self.store.with_downloads(|| self.store.queue_record(queue, offset)) {
                Ok(record) => match RecordView::parse(&record) {
                    Ok(letter) if letter.phys_offset().cast_unsigned() >= end => break,
                    Ok(letter) => self.copy(queue, &letter, reason, &mut recopied_bytes),
                    Err(_) => Forwarded::Never,
                },
                Err(ReadError::Expired | ReadError::Compacted) => Forwarded::Never,
                Err(error) => self.forwarder.unreadable(Some(queue.topic()), offset, error),
            };
            match forwarded {
                Forwarded::Done(appended) => {
                    copies.log_end = appended.map_or(copies.log_end, |appended| appended.end);
                    next = offset + 1;
                }
                Forwarded::Never => {}
                Forwarded::Later => {
                    result = Err(kept_for(queue));
                    break;
                }
            }
        }
        copies.queues.extend((next > first).then(|| (queue.clone(), next)));
        result
    }

    /// `recopied_bytes` counts the queue's letters in this part of the log that are recent copies themselves.
    fn copy(
        &self,
        queue: &Queue,
        letter: &RecordView<'_>,
        reason: DeletionReason,
        recopied_bytes: &mut u64,
    ) -> Forwarded {
        let age = |time: i64| Duration::from_millis(u64::try_from(expiry_millis().saturating_sub(time)).unwrap_or(0));
        let original_time = Some(letter.prepared_transaction_offset().saturating_neg()).filter(|time| *time > 0);
        let first_stored = original_time.unwrap_or(letter.store_timestamp());
        if reason == DeletionReason::DiskUsage {
            let config = self.tables.store_config.load();
            if age(first_stored) >= Duration::from_hours(u64::try_from(config.file_reserved_time).unwrap_or(0)) {
                return Forwarded::Never;
            }
            if original_time.is_some() && age(letter.store_timestamp()) < MIN_RECOPY_INTERVAL {
                *recopied_bytes += letter.body().len() as u64;
            }
            if *recopied_bytes > u64::from(config.mapped_file_size_commit_log.unsigned_abs() / 2) {
                return Forwarded::Later;
            }
        }
        let no_deletion = self.tables.topics.deletion_lock.try_shared([queue.topic()]);
        if no_deletion.is_none() || queue.is_deleted() || self.tables.identity.role.is_slave() {
            return Forwarded::Later;
        }
        let mut properties = Properties::default();
        properties.fill_from(letter, &[]);
        let message = NewMessage { prepared_transaction_offset: -first_stored, ..copy_of(letter) };
        let destination = Destination { topic: queue.topic(), queue_id: queue.id() };
        self.forwarder.put_changed(letter, &message, destination, &mut properties)
    }
}

fn kept_for(queue: &Queue) -> NeededLog {
    let holder = RetentionHolder { group: TOOLS_GROUP.to_owned(), topic: queue.topic().to_owned(), cluster: None };
    let explanation = format!(
        "the dead letters in {} cannot be copied now. Redrive them, or drop them with `{}`",
        queue.topic(),
        release_command(&holder)
    );
    NeededLog { start: 0, awaits_delivery: false, explanation }
}
