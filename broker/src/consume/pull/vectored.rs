//! Sends large runs of adjacent records from the mapped commit log, without a copy.

use remoting::server::{Cx, Outcome};
use store::RecordSlice;
use store::record::delivery;

use super::Messages;

/// A smaller response shares its write with others.
const MIN_RESPONSE_BYTES: usize = 64 << 10;
/// Shorter runs are cheaper to copy.
const MIN_RUN_BYTES: usize = 2 << 10;
/// A record with a hidden checksum is sent as its head, an empty field and its rest.
const MAX_SLICES_PER_RUN: usize = 3;

/// `None`: the records must be copied.
#[inline]
pub(super) fn write(cx: &mut Cx<'_>, messages: &Messages) -> Option<Outcome> {
    let (records, page) = (messages.records(), &messages.page);
    if messages.bytes() < MIN_RESPONSE_BYTES {
        return None;
    }
    let max_runs = messages.bytes() / MIN_RUN_BYTES;
    let runs = records.chunk_by(|record, next| record.is_followed_by(next, 0));
    if runs.clone().nth(max_runs).is_some() || !cx.is_vectored() {
        return None;
    }
    let runs: Vec<_> = runs.map(|run| run[0].up_to(&run[run.len() - 1])).collect::<Option<_>>()?;
    if runs.iter().any(RecordSlice::is_damaged) {
        return None;
    }
    let mut slices = Vec::new();
    runs.iter().try_for_each(|run| delivery::add_slices(run, &mut slices, max_runs * MAX_SLICES_PER_RUN))?;
    let outcome = cx.write_vectored(page.code, page.remark(), page, &slices);
    // The kernel does not send an unreadable page, but its copy in the backlog is zeros. The client pulls again.
    if runs.iter().any(RecordSlice::is_damaged) {
        cx.conn().close();
    }
    Some(outcome)
}
