//! Lets replication continue past corrupt ranges of the master's log.
//!
//! To a replica such a range looks like a divergence, or like bytes that are no record. It must neither truncate its
//! intact copy nor stop, so it asks the master, which also learns of the corruption that way. The master may repair the
//! bytes between sending them and that question, so a divergence counts only when a second connection finds it again.

use std::net::IpAddr;
use std::ops::Range;
use std::pin::Pin;

use store::replicate::Sink;

use super::follower::Close;
use super::initial_copy::MasterState;
use super::prerequisite::Prerequisite;

/// The log of the current master.
pub(crate) trait MasterLog: Send + Sync {
    /// The corrupt range that contains an offset; `None` if it is intact, or the master cannot tell.
    fn corrupt_range_at(&self, offset: u64) -> Lookup<'_, Range<u64>>;

    /// The state of the master; `None` if its address for clients is unknown.
    fn state(&self) -> Lookup<'_, MasterState>;

    /// Tells the master in a signed request that this replica connects from `source`. Returns the reason if the master
    /// rejects that.
    fn announce_replica(&self, source: IpAddr) -> Lookup<'_, String>;
}

/// The result of a question to a [`MasterLog`].
pub(crate) type Lookup<'a, T> = Pin<Box<dyn Future<Output = Result<Option<T>, String>> + Send + 'a>>;

/// The corrupt ranges of one master's log that this replica has met.
#[derive(Debug, Default)]
pub(super) struct MasterCorruption {
    ranges: Vec<Range<u64>>,
    /// The record that the last connection has rejected, because its parts contradict its size.
    pub(super) malformed: Option<u64>,
    /// The latest offset at which the logs have differed although the master reported no corruption.
    last_divergence: Option<u64>,
}

impl MasterCorruption {
    /// Whether the own log has the master's bytes at an offset, apart from those that are corrupt there.
    pub(super) fn matches(&self, sink: &Sink, offset: u64, bytes: &[u8]) -> bool {
        let end = offset + bytes.len() as u64;
        let Some(corrupt) = self.ranges.iter().find(|range| range.start.max(offset) < range.end.min(end)) else {
            return sink.matches(offset, bytes);
        };
        let [before, after] = [corrupt.start, corrupt.end].map(|at| (at.clamp(offset, end) - offset) as usize);
        self.matches(sink, offset, &bytes[..before]) && self.matches(sink, corrupt.end, &bytes[after..])
    }

    /// Records a divergence at an offset that the master calls intact. Returns whether the logs have differed there before.
    pub(super) fn confirm_divergence(&mut self, offset: u64) -> bool {
        self.last_divergence.replace(offset) == Some(offset)
    }

    /// Returns the corrupt range of the master that explains why a connection was closed. The next one gets past it.
    pub(super) async fn explain(
        &mut self,
        close: &Close,
        master: &dyn MasterLog,
        prerequisite: Option<&dyn Prerequisite>,
        sink: &mut Sink,
    ) -> Result<Option<Range<u64>>, String> {
        let offset = match (close, self.malformed.take()) {
            (_, Some(at)) | (&(Close::NotARecord(at) | Close::OtherFileSize(at, _)), _) => at,
            (Close::Diverged(range), _) => range.start,
            _ => return Ok(None),
        };
        let Some(range) = master.corrupt_range_at(offset).await? else { return Ok(None) };
        let own = sink.range();
        if range.end > own.end && (own.is_empty() || range.start <= own.end) {
            // The store repairs it from another replica if it can.
            let from = range.start.max(own.end);
            if let Some(prerequisite) = prerequisite.filter(|_| own.is_empty() && from > 0) {
                prerequisite.before_log(from).await?;
            }
            program::off_worker(|| sink.append_corrupt(from..range.end)).map_err(|error| error.to_string())?;
            sink.dispatch();
        }
        if !self.ranges.contains(&range) {
            self.ranges.push(range.clone());
        }
        Ok(Some(range))
    }
}
