//! Keeps running pull consumers from skipping new messages at offsets that they have read before.
//!
//! Whatever may cost a commit log its end leaves a [`LossMark`]. When such a store becomes the master's, [`take_over`]
//! records the end of each queue for each group. A group that then asks for a later offset first has read lost messages,
//! and returns to its committed offset. The deletion of a topic does the same with the end 0.

use config::MessageStoreConfig;
use program::off_worker;
use store::Store;
use store::abort::UncleanStop;
use store::loss_mark::LossMark;

use crate::base::names;
use crate::metadata::tables::offsets::Offsets;

/// Notes a loss after a crash that messages in memory have not survived. The caller holds the store's lock.
pub(crate) fn note_crash(config: &MessageStoreConfig, stop: &UncleanStop) {
    if stop.sync_failed || !stop.is_of_this_boot() {
        note_loss(config);
    }
}

/// Whether the new master of `epoch`, whose log ends in `log_epoch`, may lack messages that consumers have read. `is_clean`:
/// it is known to have been in sync.
pub(crate) fn may_lose_in_election(log_epoch: i32, epoch: i32, is_clean: bool) -> bool {
    // A time without a master has one epoch. A larger gap follows `mqcontroller restore`, or an old copy of the store.
    let has_missed_master = epoch.saturating_sub(log_epoch) > 2;
    epoch > log_epoch.max(1) && (has_missed_master || !is_clean)
}

/// Notes that consumers may have read more than the commit log has. A failure must not prevent an election.
pub(crate) fn note_loss(config: &MessageStoreConfig) {
    if let Err(error) = off_worker(|| LossMark::new(&config.root_dir()).create()) {
        tracing::error!(%error, "cannot record that messages may be lost: restart the pull consumers");
    }
}

/// Undoes [`note_loss`].
pub(crate) fn forget_loss(config: &MessageStoreConfig) {
    if let Err(error) = LossMark::new(&config.root_dir()).remove() {
        tracing::warn!(%error, "cannot remove the file commitlog-behind");
    }
}

/// Protects the consumers after a loss. To be called when a new master's whole log is readable, before its first write.
pub(crate) fn take_over(config: &MessageStoreConfig, store: &Store, offsets: &Offsets) {
    if !LossMark::new(&config.root_dir()).exists() {
        return;
    }
    offsets.reuse_from(store.log_range().end, |group, topic, queue_id| {
        let is_known = !names::is_system_group(group) && store.check_restored(topic, queue_id).is_ok();
        is_known.then(|| store.queue(topic, queue_id).map_or(0, |queue| queue.max_offset()))
    });
    match offsets.persist() {
        Ok(()) => forget_loss(config),
        Err(error) => tracing::error!(%error, "cannot save the consumers' offsets"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clean_election_of_a_current_log_loses_nothing() {
        for (log_epoch, epoch, is_clean, may_lose) in [
            (0, 1, false, false),
            (4, 4, false, false),
            (4, 5, false, true),
            (4, 5, true, false),
            (4, 6, true, false),
            (4, 7, true, true),
        ] {
            assert_eq!(may_lose_in_election(log_epoch, epoch, is_clean), may_lose, "{log_epoch} {epoch} {is_clean}");
        }
    }
}
