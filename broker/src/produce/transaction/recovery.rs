//! Recovers the outcomes of transactions before a broker serves as the master: at startup and after a failover.
//!
//! The op topic has most of them. A commit whose end was still buffered is found in the commit log, after its half
//! message, whose log offset it has in `preparedTransactionOffset`. The import of a DLedger log moves the records, so
//! such a commit is matched by its id.

use std::cell::LazyCell;
use std::collections::HashMap;

use store::record::{RecordView, sys_flag};
use store::{Queue, Store};

use super::half::original_offset;
use super::half_states::State;
use super::{Checker, CheckerParts, op_topic};
use crate::base::names;
use crate::base::queue_search::replayed_record;
use crate::produce::forward::{JavaPosition, is_copy_of};

/// The newest op records are read even if the check has passed them, because producers may repeat their requests.
const RECENT_OP_RECORDS: i64 = 1024;
/// Limits the memory for matching by id to about 20 MiB.
const MAX_MATCHED_BY_ID: usize = 1 << 17;

/// Maps the born time and the body's CRC to the log offsets of open half messages.
type OpenHalves = HashMap<(i64, u32), Vec<u64>>;

/// The op topic lists all commits before the log offset `recorded_until`.
pub(super) fn recover(parts: &CheckerParts, recorded_until: u64) {
    let offsets = &parts.tables.offsets;
    let CheckerParts { store, half_states, ops, .. } = parts;
    let half_queue = half_states.queue();
    let position = Checker::position(offsets, &half_queue);
    half_states.move_to(position);
    read_op_topic(parts, &half_queue);
    let first_open = half_states.next_open(position, half_queue.max_offset());
    let open = LazyCell::new(|| open_halves(parts, &half_queue, first_open));
    // One that only tiered storage has precedes the whole log.
    let position_of = |at| if at < half_queue.local_min_offset() { Some(0) } else { half_queue.log_offset(at) };
    let Some(first_open) = (first_open..half_queue.max_offset()).find_map(position_of) else { return };
    let (from, mut found) = (first_open.max(recorded_until), 0_u64);
    store.scan(from..u64::MAX, |_, record| {
        if record.sys_flag() & sys_flag::TRANSACTION != sys_flag::TRANSACTION_COMMIT {
            return;
        }
        let half_offset = record.prepared_transaction_offset().cast_unsigned();
        let by_id = || {
            record.uniq_key().filter(|_| half_offset > 0)?;
            let candidates = open.get(&(record.born_timestamp(), record.body_crc()))?;
            candidates.iter().find_map(|at| committed_half(store, record, *at))
        };
        for offset in committed_half(store, record, half_offset).or_else(by_id).into_iter().flatten() {
            if half_states.restore(offset) == State::Open {
                found += 1;
                // A slave that acts as master cannot append.
                if !parts.tables.identity.role.is_slave() {
                    ops.add(0, offset);
                }
            }
        }
    });
    if ops.flush() {
        store.dispatch();
    }
    tracing::info!(from, found, "scanned the commit log for commits that the op topic lacks");
}

/// Returns a log offset before the last op record but one. Each record has all ends that were buffered, and the next one
/// also those of the commits that were in progress.
pub(super) fn recorded_until(store: &Store) -> Option<u64> {
    let queue = store.queue(names::OP_HALF_TOPIC, 0)?;
    Some(JavaPosition::LogOffset(queue.log_offset(queue.max_offset() - 2)?).scan_start(store))
}

fn read_op_topic(parts: &CheckerParts, half_queue: &Queue) {
    let Some(queue) = parts.store.queue(names::OP_HALF_TOPIC, 0) else { return };
    let end = queue.max_offset();
    let recent = (end - RECENT_OP_RECORDS).max(queue.local_min_offset());
    let start = Checker::position(&parts.tables.offsets, &queue).min(recent).max(queue.min_offset());
    for record in (start..end).filter_map(|offset| replayed_record(&parts.store, &queue, offset)) {
        let Ok(op) = RecordView::parse(&record) else { continue };
        // A corrupt record must not end a half message that was sent after it.
        let is_earlier = |offset: &i64| {
            (half_queue.min_offset()..half_queue.local_min_offset()).contains(offset)
                || half_queue.log_offset(*offset).is_some_and(|at| at < op.phys_offset() as u64)
        };
        op_topic::offsets(&op).filter(is_earlier).for_each(|offset| _ = parts.half_states.restore(offset));
    }
}

fn open_halves(parts: &CheckerParts, queue: &Queue, from: i64) -> OpenHalves {
    let offsets = (from.max(queue.local_min_offset())..queue.max_offset()).rev();
    let offsets = offsets.filter(|offset| parts.half_states.state(*offset) == State::Open).take(MAX_MATCHED_BY_ID);
    let mut open = OpenHalves::new();
    for record in offsets.filter_map(|offset| replayed_record(&parts.store, queue, offset)) {
        let Ok(half) = RecordView::parse(&record) else { continue };
        open.entry((half.born_timestamp(), half.body_crc())).or_default().push(half.phys_offset().cast_unsigned());
    }
    open
}

/// Returns the queue offsets of the half message at a log offset and of its original, if a record commits it.
fn committed_half(store: &Store, record: &RecordView<'_>, log_offset: u64) -> Option<[i64; 2]> {
    let half = store.record_now(log_offset).ok()?;
    let half = RecordView::parse(&half).ok()?;
    // Later copies of a committed message keep its flag, with the offset 0.
    let is_its_half = half.topic() == names::HALF_TOPIC && half.queue_id() == 0 && is_copy_of(record, &half);
    is_its_half.then(|| [half.queue_offset(), original_offset(&half)])
}
