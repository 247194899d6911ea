//! Consumer offsets of all groups: `config/consumerOffset.json`, or with light queues (`enableLmq`)
//! `config/lmqConsumerOffset.json`, as in Java.
//!
//! There are three tables: the positions of groups, their pull offsets, and the resets that the next pull has to report
//! to its client. Invariant: a commit replaces the old position even if that is higher.

mod ahead;
mod changes;
mod lite;
mod loaded;
mod old_journal;
mod pages;
mod positions;
mod requests;
mod resets;
mod reuse;
mod snapshot;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};

use config::member_groups::parent_of;
use config::store_layout;
use config::{BrokerConfig, Live};
use parking_lot::Mutex;
use remoting::body::topic::DataVersion;
use serde::{Deserialize, Serialize};
use store::lmq::{PREFIX as LMQ_PREFIX, QUEUE_ID as LMQ_QUEUE, is_lmq, split_lite};
use store::rollback_point::RollbackPoint;
use store::{Store, StoreError};

use self::ahead::AheadFile;
use self::changes::Changes;
pub(crate) use self::changes::Tracker;
use self::loaded::LoadedFile;
pub(crate) use self::pages::LiteOffsetList;
use self::positions::{Entry, MEMORY, QUEUE_BYTES, pair_bytes};
pub(crate) use self::positions::{Epoch, Joined, Position, Positions, Rewinds};
pub(crate) use self::requests::{Expression, PullState, RequestSubscription};
pub(crate) use self::resets::WaitingReset;
use self::resets::{Reset, Resets};
pub(crate) use self::snapshot::SnapshotSource;
use self::snapshot::{PopSnapshot, has_other_queues, merge_light};
use self::table::Table;
use crate::base::identity::Identity;
use crate::base::limits::{LITE_OFFSETS, LimitExceeded, Priority, lite_offset_bytes};
use crate::base::names;
use crate::metadata::group_topics::GroupTopics;
use crate::metadata::tables::saved_table::SavedTable;

/// Offsets of a group in the queues of one topic, by queue id.
pub(crate) type QueueOffsets = BTreeMap<i32, i64>;

/// Pull offsets of a group in the queues of a topic.
pub(crate) type Pulled = Mutex<QueueOffsets>;

/// Waits until the log is on disk; see [`Offsets::set_barrier`].
type Barrier = dyn Fn() -> Result<(), u64> + Send + Sync;

/// The offset tables.
pub struct Offsets {
    config: Arc<Live<BrokerConfig>>,
    file: SavedTable,
    ahead: AheadFile,
    committed: Table,
    pulled: GroupTopics<PullState>,
    reset: GroupTopics<Mutex<Resets>>,
    /// See [`Offsets::lock_resets`].
    reset_lock: Mutex<()>,
    changes: Changes,
    /// See [`Offsets::set_replicated`].
    replicated: OnceLock<Arc<Identity>>,
    version: Mutex<DataVersion>,
    /// Commits since the start. Every `consumerOffsetUpdateVersionStep`-th one increments the data version.
    commits: AtomicU64,
    /// The number of removed groups and topics.
    gone: AtomicU64,
    /// Whether light groups (`%LMQ%...`) are saved in Java's separate table.
    light: bool,
    /// See [`Offsets::set_barrier`].
    barrier: OnceLock<Box<Barrier>>,
    /// It is set in controller mode.
    rollback_point: OnceLock<(RollbackPoint, Weak<Store>)>,
    source: OnceLock<Box<dyn SnapshotSource>>,
    saved: Mutex<Option<PopSnapshot>>,
    /// See [`Offsets::set_copied_at`].
    copied_at: Mutex<Option<u64>>,
    /// See [`Offsets::set_lite_horizon`].
    lite_horizon: Mutex<Option<u64>>,
    /// The first save makes the journal of an earlier release needless.
    old_journal_removal: Once,
    /// See [`Offsets::last_reuse`].
    last_reuse: Mutex<Option<(u64, i64)>>,
}

/// The format of the file and of the answer to GET_ALL_CONSUMER_OFFSET. Keys are `topic@group`.
#[derive(Clone, Debug, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct OffsetTables {
    /// The version of the committed offsets.
    pub(crate) data_version: DataVersion,
    /// The topics of each group. They are derived from the offsets and not read back.
    pub(crate) group_topic_map: BTreeMap<String, BTreeSet<String>>,
    /// Offsets of light groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lmq_offset_table: Option<BTreeMap<String, i64>>,
    /// Committed offsets.
    pub offset_table: BTreeMap<String, QueueOffsets>,
    pub(crate) pull_offset_table: BTreeMap<String, QueueOffsets>,
}

impl Offsets {
    /// Loads the tables from `dir` (`config/` of the store). As in Java the file contains only committed
    /// offsets.
    ///
    /// # Errors
    /// The file and its backup are damaged.
    pub(crate) fn load(dir: &Path, config: Arc<Live<BrokerConfig>>) -> Result<Offsets, StoreError> {
        let file = SavedTable::new(dir.join(store_layout::CONSUMER_OFFSETS.name()));
        let shape = read(&file)?;
        Ok(Offsets::of(file, shape, config, false))
    }

    /// As [`Offsets::load`], with light groups. When `enableLmq` is switched on the broker keeps its old
    /// offsets; Java loses them.
    ///
    /// # Errors
    /// The file and its backup are damaged.
    pub(crate) fn load_light(dir: &Path, config: Arc<Live<BrokerConfig>>) -> Result<Offsets, StoreError> {
        let file = SavedTable::new(dir.join(store_layout::LMQ_CONSUMER_OFFSETS.name()));
        let mut shape = match read(&file)? {
            Some(shape) => Some(shape),
            None => read(&SavedTable::new(dir.join(store_layout::CONSUMER_OFFSETS.name())))?,
        };
        if let Some(shape) = shape.as_mut().filter(|shape| shape.journal_id.is_some()) {
            old_journal::replay(file.path(), shape)?;
            file.changed();
        }
        Ok(Offsets::of(file, shape, config, true))
    }

    fn of(file: SavedTable, shape: Option<LoadedFile>, config: Arc<Live<BrokerConfig>>, light: bool) -> Offsets {
        let shape = shape.unwrap_or_else(|| LoadedFile { data_version: DataVersion::new(), ..LoadedFile::default() });
        let committed = Table::new();
        let load = |key: &str, change: &dyn Fn(&mut Entry)| {
            if let Some((topic, group)) = split_key(key) {
                committed.with_created(group, topic, Joined::default(), |entry| change(&mut entry.lock()));
            }
        };
        for (key, queues) in shape.offset_table.0 {
            load(&key, &|entry| entry.replace(queues.0.iter().copied().collect()));
        }
        for (key, offset) in shape.lmq_offset_table.unwrap_or_default() {
            load(&key, &|entry| {
                if !has_other_queues(&entry.committed()) {
                    entry.set(LMQ_QUEUE, offset);
                }
            });
        }
        for (key, time) in shape.join_times.0 {
            if let Some((topic, group)) = split_key(&key) {
                committed.with(group, topic, |entry| entry.lock().joined.time = Some(time));
            }
        }
        let offsets = Offsets {
            config,
            ahead: AheadFile::beside(file.path()),
            file,
            committed,
            pulled: GroupTopics::new(usize::MAX),
            reset: GroupTopics::new(usize::MAX),
            reset_lock: Mutex::default(),
            changes: Changes::default(),
            replicated: OnceLock::new(),
            version: Mutex::new(shape.data_version),
            commits: AtomicU64::new(0),
            gone: AtomicU64::new(0),
            light,
            barrier: OnceLock::new(),
            rollback_point: OnceLock::new(),
            source: OnceLock::new(),
            copied_at: Mutex::default(),
            old_journal_removal: Once::new(),
            last_reuse: Mutex::default(),
            lite_horizon: Mutex::new(
                shape.lite_horizon.or(shape.pop_snapshot.as_ref().map(|it| it.log_offset)).filter(|_| light),
            ),
            saved: Mutex::new(shape.pop_snapshot),
        };
        offsets.load_resets(&shape.pending_resets, &shape.restarted_queues);
        for (key, ends) in &shape.reused_offsets {
            split_key(key).into_iter().for_each(|(topic, group)| offsets.add_reuses(group, topic, ends));
        }
        offsets
    }

    /// Makes the table a part of the replicated state (controller mode). A master then tracks its changes, and on a
    /// replica clients neither commit nor consume resets, so that it stays an exact copy.
    pub(crate) fn set_replicated(&self, identity: Arc<Identity>) {
        let _ = self.replicated.set(identity);
        self.enable_tracker(Tracker::StateLog);
    }

    /// Whether only the master may change the table.
    pub(crate) fn is_replica(&self) -> bool {
        self.replicated.get().is_some_and(|identity| identity.role.is_slave())
    }

    /// Sets what a save waits for between taking the offsets and writing them. The offsets of pops must not reach the
    /// disk before the check points of the messages that they pass. Its error is the end of a log that is not on disk;
    /// the offsets are saved apart then, see [`Offsets::take_ahead`]. Later calls have no effect.
    pub(crate) fn set_barrier(&self, barrier: impl Fn() -> Result<(), u64> + Send + Sync + 'static) {
        let _ = self.barrier.set(Box::new(barrier));
    }

    /// Makes the saved offsets go back with a truncation of this store's log. Later calls have no effect.
    pub(crate) fn keep_rollback_point(&self, store: &Arc<Store>, root: &Path) {
        let _ = self.rollback_point.set((RollbackPoint::open(root, store.log_range().end), Arc::downgrade(store)));
    }

    /// Takes the offsets that the last broker saved while its log was not on disk, if the recovered log, which ends at
    /// `log_end`, has all that they need.
    pub(crate) fn take_ahead(&self, log_end: u64) {
        if let Some(offsets) = self.ahead.load(log_end)
            && let Err(error) = self.take_over(offsets, &BTreeSet::new())
        {
            tracing::error!(%error, "cannot save the consumers' offsets");
        }
    }

    /// The positions of a group in a topic, if it has any.
    pub(crate) fn positions(&self, group: &str, topic: &str) -> Option<Positions<'_>> {
        Some(Positions { offsets: self, entry: self.committed.get(group, topic)? })
    }

    /// The positions of a group in a topic, created if the memory limit has room for so many queues.
    pub(crate) fn positions_or_create(
        &self,
        group: &str,
        topic: &str,
        queues: usize,
    ) -> Result<Positions<'_>, LimitExceeded> {
        if let Some(positions) = self.positions(group, topic) {
            return Ok(positions);
        }
        check_new_entry(group, topic, queues)?;
        Ok(Positions { offsets: self, entry: self.committed.get_or_create(group, topic, self.joins_now(topic)) })
    }

    fn joins_now(&self, topic: &str) -> Joined {
        // There can be millions of light queues, and each is on one broker only.
        Joined { log_offset: self.log_end(), time: (!is_lmq(topic)).then(store::clock::now_millis) }
    }

    fn log_end(&self) -> u64 {
        self.source.get().map_or(0, |source| source.log_end())
    }

    /// The position of a group in a queue.
    pub(crate) fn position(&self, group: &str, topic: &str, queue_id: i32) -> Option<Position> {
        self.committed.position(group, topic, queue_id)
    }

    /// Sets a position of the broker's own services, or one that recovery has found. No memory limit applies.
    pub(crate) fn set(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        self.change(group, topic, Joined::default(), |entry| entry.set(queue_id, offset));
        self.mark_changed();
        self.count_commit();
    }

    /// Lowers the positions that are beyond the limit for their group, topic and queue id, and returns their number. A
    /// limit of 0 means that the queue has restarted, which pull consumers are told. For lite topics see
    /// [`Offsets::drop_stale_lite_offsets`].
    pub(crate) fn rewind(&self, limit: impl Fn(&str, &str, i32) -> Option<i64>) -> usize {
        let mut count = 0;
        for (group, topic, entry) in self.committed.ordinary().all() {
            let queues = entry.lock().committed();
            for (queue_id, from) in queues {
                if let Some(to) = limit(&group, &topic, queue_id).filter(|limit| *limit < from) {
                    tracing::warn!(%group, %topic, queue_id, from, to, "a consumer offset is beyond the end of its queue, moving it back");
                    if to == 0 && !names::is_system_group(&group) {
                        self.mark_restarted(&group, &topic, queue_id);
                    }
                    self.set(&group, &topic, queue_id, to);
                    count += 1;
                }
            }
        }
        count
    }

    /// The number of pairs of a group and a topic with positions.
    pub(crate) fn count(&self) -> usize {
        self.committed.count()
    }

    /// Each group with each topic in which it has a position, without lite topics.
    pub(crate) fn pairs(&self) -> Vec<(Arc<str>, Arc<str>)> {
        self.committed.ordinary().all().into_iter().map(|(group, topic, _)| (group, topic)).collect()
    }

    /// Passes the committed offsets of each group in each topic to `visit`, without lite topics. They are sorted by queue id.
    pub(crate) fn for_each_committed(&self, mut visit: impl FnMut(&str, &str, &[(i32, i64)])) {
        let mut committed = Vec::new();
        for (group, topic, entry) in self.committed.ordinary().all() {
            committed.clear();
            committed.extend(entry.lock().committed_pairs());
            visit(&group, &topic, &committed);
        }
    }

    /// Stores a committed offset. It may be lower than the old one. False: the memory limit has no room for it.
    pub fn commit(&self, group: &str, topic: &str, queue_id: i32, offset: i64) -> bool {
        self.try_commit(group, topic, queue_id, offset).is_ok()
    }

    /// As [`Offsets::commit`], with the limit as the error.
    pub(crate) fn try_commit(&self, group: &str, topic: &str, queue_id: i32, offset: i64) -> Result<(), LimitExceeded> {
        if self.is_replica() {
            return Ok(());
        }
        let store = |entry: &Mutex<Entry>| {
            let mut entry = entry.lock();
            let before = entry.get(queue_id).map(|position| position.committed);
            if before.is_none() {
                entry.check_growth()?;
            }
            if before != Some(offset) {
                self.track(&mut entry);
            }
            entry.set(queue_id, offset);
            Ok(before)
        };
        let before = match self.committed.with(group, topic, store) {
            Some(stored) => stored?,
            None => {
                check_new_entry(group, topic, 1)?;
                self.committed.with_created(group, topic, self.joins_now(topic), store)?
            }
        };
        if before.is_some_and(|before| offset < before) {
            tracing::warn!(
                group,
                topic,
                queue_id,
                offset,
                before,
                "a consumer group committed a lower offset than before"
            );
        }
        if before != Some(offset) {
            self.file.changed();
        }
        self.count_commit();
        Ok(())
    }

    /// Makes the next [`Offsets::persist`] write the file.
    pub(crate) fn mark_changed(&self) {
        self.file.changed();
    }

    fn count_commit(&self) {
        let step = u64::try_from(self.config.load().consumer_offset_update_version_step).unwrap_or(0).max(1);
        if (self.commits.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(step) {
            {
                let mut version = self.version.lock();
                *version = version.next(0);
            }
            self.file.changed();
        }
    }

    /// Stores the pull offset of a queue, if the memory limit has room for it. Calls `on_first` if there was none.
    pub(crate) fn record_pull(&self, pulls: &PullState, queue_id: i32, offset: i64, on_first: impl FnOnce()) {
        if let Ok(before) = pulls.set(queue_id, offset)
            && before != Some(offset)
        {
            self.file.changed();
            if before.is_none() {
                on_first();
            }
        }
    }

    /// Records that a member has begun to read a queue at an offset, unless its group has an offset there.
    pub(crate) fn record_member_start(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        if self.query(group, topic, queue_id).is_none() {
            self.pulls_or_create(group, topic).lower_first_offset(queue_id, offset);
        }
    }

    /// The pulls of a group from a topic since startup.
    pub(crate) fn pulls(&self, group: &str, topic: &str) -> Option<Arc<PullState>> {
        self.pulled.get(group, topic)
    }

    /// Returns each group and topic with its pulls since startup.
    pub(crate) fn all_pulls(&self) -> Vec<(Arc<str>, Arc<str>, Arc<PullState>)> {
        self.pulled.all()
    }

    /// Returns the pulls of a group from a topic. The result is valid as long as [`Offsets::generation`] stays the same.
    /// If there are too many, tools do not see them.
    pub(crate) fn pulls_or_create(&self, group: &str, topic: &str) -> Arc<PullState> {
        let bytes = pair_bytes(group, topic);
        self.pulls(group, topic).unwrap_or_else(|| match MEMORY.check(bytes, Priority::Bulk) {
            Ok(()) => self.pulled.get_or_insert_with(group, topic, || PullState::new(bytes)),
            Err(_) => Arc::new(PullState::new(0)),
        })
    }

    /// The number of removed groups and topics.
    pub(crate) fn generation(&self) -> u64 {
        self.gone.load(Ordering::SeqCst)
    }

    /// The offset to consume from: a reset by an operator (`useServerSideResetOffset`), or the committed one.
    pub fn query(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        if self.config.load().use_server_side_reset_offset
            && let Some(Reset::Operator { offset, .. }) = self.pending_reset(group, topic, queue_id)
        {
            return Some(offset);
        }
        self.position(group, topic, queue_id).map(|position| position.committed)
    }

    /// The pull offset of a group, or the committed offset if the group has not pulled since the start.
    pub(crate) fn query_pull(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let pulled = self.pulled.with(group, topic, |pulls| pulls.offsets.lock().get(&queue_id).copied());
        pulled.flatten().or_else(|| self.query(group, topic, queue_id))
    }

    /// Committed offsets of all queues of a topic; `None` if there are none.
    pub fn queues(&self, group: &str, topic: &str) -> Option<QueueOffsets> {
        self.committed.with(group, topic, |entry| entry.lock().committed())
    }

    /// The topics for which the group has committed offsets, sorted.
    pub(crate) fn topics_of(&self, group: &str) -> Vec<String> {
        let lite = self.committed.lite_entries(group.into()).map(|(topic, _)| topic.into());
        let mut topics: Vec<_> = self.topics_except_lite(group).into_iter().chain(lite).collect();
        topics.sort();
        topics
    }

    /// As [`Offsets::topics_of`], without the lite topics, of which there may be millions.
    pub(crate) fn topics_except_lite(&self, group: &str) -> Vec<String> {
        self.committed.ordinary().topics_of(group)
    }

    /// The groups that have committed offsets for the topic, sorted.
    pub(crate) fn groups_of(&self, topic: &str) -> Vec<String> {
        self.committed.groups_of(topic)
    }

    /// Copies the committed offsets of a topic from one group to another.
    pub(crate) fn clone_group(&self, from: &str, to: &str, topic: &str) {
        if let Some(queues) = self.queues(from, topic) {
            self.replace(to, topic, queues);
        }
    }

    /// Replaces the committed offsets of a topic by those of another broker or tool.
    pub(crate) fn replace(&self, group: &str, topic: &str, queues: QueueOffsets) {
        // In place, because pops hold a reference.
        self.change(group, topic, Joined::default(), |entry| entry.replace(queues));
        self.file.changed();
    }

    /// Replaces committed offsets by those of the master, and saves them. Offsets that the master does not have stay,
    /// except for lite topics and the topics in `recreated`, which the master has deleted or created again.
    ///
    /// # Errors
    /// The file cannot be written; the next call tries again.
    pub(crate) fn take_over(&self, of_master: OffsetTables, recreated: &BTreeSet<String>) -> Result<(), StoreError> {
        self.take_over_with_lite(of_master, &LiteOffsetList::default(), recreated)
    }

    /// As [`Offsets::take_over`], for a master that has sent the offsets of lite topics apart.
    pub(crate) fn take_over_with_lite(
        &self,
        of_master: OffsetTables,
        lite: &LiteOffsetList,
        recreated: &BTreeSet<String>,
    ) -> Result<(), StoreError> {
        let theirs = merge_light(of_master.offset_table, of_master.lmq_offset_table);
        let mut changed = false;
        let known =
            |topic: &str, group: &str| lite.contains(group, topic) || theirs.contains_key(&format!("{topic}@{group}"));
        let can_expire =
            |group: &str, topic: &str| self.light && split_lite(topic).is_some() || parent_of(group).is_some();
        let expired = |group: &str, topic: &str| can_expire(group, topic) && !known(topic, group);
        changed |= self.track_removed(self.committed.remove_if(expired));
        if !recreated.is_empty() {
            let stale = |group: &str, topic: &str| recreated.contains(topic) && !known(topic, group);
            changed |= self.track_removed(self.committed.remove_if(stale));
            changed |= self.pulled.retain(|_, topic| !recreated.contains(topic));
            changed |= self.reset.retain(|_, topic| !recreated.contains(topic));
            self.gone.fetch_add(1, Ordering::SeqCst);
        }
        let replace = |group: &str, topic: &str, queues: QueueOffsets| {
            if self.queues(group, topic).as_ref() != Some(&queues) {
                self.forget_restarts(group, topic, &queues);
                self.replace(group, topic, queues);
            }
        };
        for (key, queues) in theirs {
            if let Some((topic, group)) = split_key(&key) {
                replace(group, topic, queues);
            }
        }
        lite.iter().for_each(|(group, topic, offset)| replace(group, topic, [(LMQ_QUEUE, offset)].into()));
        // Old brokers do not send this table.
        if of_master.data_version != DataVersion::default() {
            self.set_data_version(of_master.data_version);
        }
        if changed {
            self.file.changed();
        }
        self.persist()
    }

    /// Deletes all offsets of a group.
    pub(crate) fn remove_group(&self, group: &str) {
        self.track_removed(self.committed.remove_group(group));
        self.pulled.remove_group(group);
        self.reset.remove_group(group);
        self.gone.fetch_add(1, Ordering::SeqCst);
        self.file.changed();
    }

    /// Deletes the offsets of all groups for a topic.
    pub(crate) fn remove_topic(&self, topic: &str) {
        self.track_removed(self.committed.remove_topic(topic));
        self.pulled.remove_topic(topic);
        self.reset.remove_topic(topic);
        self.gone.fetch_add(1, Ordering::SeqCst);
        self.file.changed();
    }

    pub(crate) fn remove_entry(&self, group: &str, topic: &str) {
        if self.track_removed(self.committed.remove(group, topic)) {
            self.file.changed();
        }
        self.reset.remove(group, topic);
        if self.pulled.remove(group, topic).is_some() {
            self.gone.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// The version of the committed offsets.
    pub(crate) fn data_version(&self) -> DataVersion {
        *self.version.lock()
    }

    /// Takes the version of the master.
    pub(crate) fn set_data_version(&self, version: DataVersion) {
        if std::mem::replace(&mut *self.version.lock(), version) != version {
            self.file.changed();
        }
    }
}

/// Checks that a client may add the entry of a group in a topic with so many queues.
fn check_new_entry(group: &str, topic: &str, queues: usize) -> Result<(), LimitExceeded> {
    if split_lite(topic).is_some() {
        LITE_OFFSETS.check(lite_offset_bytes(group.len() + topic.len()), Priority::Normal)?;
    }
    MEMORY.check(pair_bytes(group, topic) + queues * QUEUE_BYTES, Priority::for_new_group(queues))
}

/// Splits `topic@group`. Only the names of light queues and light groups can contain the separator.
pub(crate) fn split_key(key: &str) -> Option<(&str, &str)> {
    let (topic, group) = key.split_once('@')?;
    if !topic.contains(LMQ_PREFIX) {
        return Some((topic, group));
    }
    let mut splits = key.match_indices('@').map(|(at, _)| (&key[..at], &key[at + 1..]));
    splits.find(|(_, group)| is_lmq(group)).or_else(|| key.rsplit_once('@'))
}

fn read(file: &SavedTable) -> Result<Option<LoadedFile>, StoreError> {
    file.load()
}

#[cfg(test)]
mod tests;
