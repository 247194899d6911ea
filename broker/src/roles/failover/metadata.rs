//! Copies the tables that are not in the log from the master: topics, groups, offsets, and the progress of
//! delivery. Nothing is copied from a master that writes the state log.
//!
//! All tables are copied when a master is found and every [`ALL_PERIOD`]. Topics and groups are also copied
//! when a message of an unknown or recreated topic arrives. The timer's checkpoint is copied every [`TIMER_POLL_INTERVAL`]
//! because the local timer follows it. Each table is copied whole or not at all, and a table that fails does
//! not hold up the others.
//!
//! With a controller a slave may become the master at any time. So it copies the offsets every [`CANDIDATE_PERIOD`],
//! and topics and groups as soon as they have changed. A shadow has [its own schedule](super::shadow_poll).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use remoting::ResponseCode;
use remoting::body::subscription_group::SubscriptionGroupTable;
use remoting::body::topic::{DataVersion, TopicConfigAndMapping};
use store::{Store, TopicPolicy};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::deleted_queues::TopicsToCompare;
use super::master_client::{MasterClient, SyncError};
use super::polled_progress::PolledOffsets;
use super::shadow_poll::ShadowSchedule;
use crate::access::users::Users;
use crate::cluster::replication::Ha;
use crate::metadata::tables::Tables;
use crate::produce::progress::{DeliveryServices, WaitingProgress};
use crate::produce::schedule::Schedule;
use crate::produce::send::is_batch;
use crate::produce::state_log::{Source, StateLog};
use crate::produce::timer::Timer;
use crate::roles::purge::apply_purge;

/// How often the timer's checkpoint is copied; also the pause after a failure.
const TIMER_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// After this time the log of a new master is copied even without its topics.
const FIRST_TOPICS_TIMEOUT: Duration = Duration::from_secs(3);
/// How often all tables are copied.
pub(super) const ALL_PERIOD: Duration = Duration::from_secs(60);
/// How often a slave copies tables if a controller may elect it. Tables that take long are copied less often.
const CANDIDATE_PERIOD: Duration = Duration::from_secs(1);
/// The shortest pause after a copy, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 5;

/// Says whether the master has all messages of this slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MasterLog {
    Whole,
    Lost,
}

/// Copies the master's tables.
pub struct MetadataSync {
    pub(super) tables: Arc<Tables>,
    pub(super) store: Arc<Store>,
    pub(super) users: Arc<Users>,
    pub(super) timer: Option<Arc<Timer>>,
    pub(super) ha: Arc<Ha>,
    pub(super) client: MasterClient,
    /// `None` outside controller mode.
    pub(crate) state_log: Option<Arc<StateLog>>,
    master: watch::Sender<Option<String>>,
    /// Whether the current master is known to write no state log.
    is_polled: AtomicBool,
    /// Held while tables are copied.
    copying: tokio::sync::Mutex<()>,
    /// Held while users are copied, so that an older copy never replaces a newer one.
    pub(super) copying_users: tokio::sync::Mutex<()>,
    /// Whether the last copy failed; only the first failure in a row is a warning.
    failing: AtomicBool,
    /// Whether the master is known to have no request for purges. Each copy of all tables asks again.
    lacks_purges: AtomicBool,
    pub(super) deliveries: DeliveryServices,
    pub(super) waiting_offsets: WaitingProgress<PolledOffsets>,
    /// Topics that the master may have deleted.
    pub(super) to_compare: Mutex<TopicsToCompare>,
    /// The versions of the master's topics and groups that were copied last.
    versions: Mutex<Option<[DataVersion; 2]>>,
}

impl MetadataSync {
    /// Creates it; nothing is copied before [`MetadataSync::set_master`].
    pub(crate) fn new(
        tables: Arc<Tables>,
        store: Arc<Store>,
        users: Arc<Users>,
        schedule: Arc<Schedule>,
        timer: Option<Arc<Timer>>,
        ha: Arc<Ha>,
        state_log: Option<Arc<StateLog>>,
    ) -> MetadataSync {
        let client = match ha.controller_mode() {
            Some(_) => MasterClient::for_elected_master(&tables.identity),
            None => MasterClient::new(&tables.identity),
        };
        let deliveries = DeliveryServices::new(store.clone(), schedule, timer.clone(), None);
        MetadataSync {
            tables,
            store,
            users,
            timer,
            ha,
            client,
            state_log,
            master: watch::Sender::new(None),
            is_polled: AtomicBool::new(false),
            copying: tokio::sync::Mutex::new(()),
            copying_users: tokio::sync::Mutex::new(()),
            failing: AtomicBool::new(false),
            lacks_purges: AtomicBool::new(false),
            deliveries,
            waiting_offsets: WaitingProgress::default(),
            to_compare: Mutex::default(),
            versions: Mutex::default(),
        }
    }

    /// Sets the address of the master to copy from; `None`: the group has no master. On a master it stays `None`.
    pub fn set_master(&self, addr: Option<&str>) {
        let gone = self.master.send_if_modified(|master| {
            let who = &self.tables.identity;
            // A name server may still list us as the master from before our role changed.
            let addr = addr.filter(|addr| who.role.is_slave() && *addr != who.addr).map(str::to_owned);
            let other = *master != addr;
            if other {
                tracing::info!(from = ?*master, to = ?addr, "the master has changed");
                self.is_polled.store(false, Ordering::SeqCst);
                *master = addr;
            }
            other
        }) && self.master().is_none();
        if gone {
            self.client.close();
        }
    }

    /// Sets how the current master replicates its tables. Has an effect in controller mode only.
    pub(super) fn set_source(&self, source: Source) {
        let Some(state_log) = &self.state_log else { return };
        program::off_worker(|| state_log.follow(source));
        let is_polled = source == Source::Polling;
        self.master.send_if_modified(|_| self.is_polled.swap(is_polled, Ordering::SeqCst) != is_polled);
    }

    /// Whether the tables of the current master are polled.
    pub(crate) fn polls(&self) -> bool {
        self.state_log.is_none() || self.is_polled.load(Ordering::SeqCst)
    }

    /// The address of the master.
    pub fn master(&self) -> Option<String> {
        self.master.borrow().clone()
    }

    /// Waits until [`MetadataSync::run`] copies nothing. There must be no master.
    pub(crate) async fn stopped(&self) {
        drop(self.copying.lock().await);
    }

    /// The client for requests to other brokers.
    pub fn client(&self) -> &MasterClient {
        &self.client
    }

    /// Copies until `stop`. Calls `known` once the topics of a new master are copied, or cannot be copied soon, and
    /// again while its log is not copied.
    pub(crate) async fn run(&self, stop: CancellationToken, known: impl Fn()) {
        let shadow = self.ha.shadow();
        let is_candidate = self.tables.config.load().enable_controller_mode || shadow.is_some();
        let period = if is_candidate { CANDIDATE_PERIOD } else { TIMER_POLL_INTERVAL };
        let mut pause = period;
        let mut all_at: Option<Instant> = None;
        let mut schedule = ShadowSchedule::default();
        let mut master_log = MasterLog::Whole;
        let mut master = self.master.subscribe();
        // The master may be known already.
        master.mark_changed();
        loop {
            let changed = tokio::select! {
                () = stop.cancelled() => return,
                _ = master.changed() => true,
                () = tokio::time::sleep(pause) => false,
            };
            let Some(from) = self.master().filter(|_| self.polls()) else { continue };
            let mut current = self.master.subscribe();
            let start = Instant::now();
            let work = async {
                let _copying = self.copying.lock().await;
                // This broker may have become the master. Then its consumers have newer offsets than the last copy.
                if self.master().as_ref() != Some(&from) || !self.polls() {
                    return Ok(());
                }
                if changed {
                    self.deliveries.discard_waiting();
                    self.waiting_offsets.clear();
                    *self.versions.lock() = None;
                    schedule = ShadowSchedule::default();
                }
                if let Some(shadow) = shadow {
                    return self.poll_source(shadow, &from, &mut schedule, &known).await;
                }
                let is_due = changed || all_at.is_none_or(|at| Instant::now() >= at);
                if is_due && !is_candidate {
                    master_log = self.check_master_log(&from, master_log).await;
                }
                if master_log == MasterLog::Lost {
                    all_at = None;
                    known();
                    return Ok(());
                }
                if changed {
                    self.copy_first_topics().await;
                }
                // The master may report its address for replication later than its address for clients.
                if changed || self.ha.master().is_none() {
                    known();
                }
                let recreated = self.add_recreated();
                if is_due {
                    all_at = self.copy_all().await.then(|| Instant::now() + ALL_PERIOD);
                    self.compare_next();
                } else if self.tables.topics.has_unknown_topic.swap(false, Ordering::Relaxed) || recreated {
                    self.copy_topics_and_groups().await;
                } else if is_candidate {
                    let copied = self.copy_what_candidates_need().await;
                    self.report(copied);
                }
                self.report(self.apply_progress());
                let compared = self.compare_queues().await;
                self.report(compared);
                self.report(self.copy_purges(&from).await);
                self.copy_timer_marks().await
            };
            tokio::select! {
                () = stop.cancelled() => return,
                // Another master may follow at once.
                _ = current.wait_for(|master| master.as_ref() != Some(&from)) => {}
                result = work => self.report(result),
            }
            if is_candidate {
                pause = match shadow {
                    // A shadow is often far away, so it mostly waits for the network and for the log.
                    Some(_) => period.saturating_sub(start.elapsed()).max(start.elapsed() / 2),
                    None => period.max(start.elapsed() * PAUSE_FACTOR),
                }
                .min(ALL_PERIOD);
            }
        }
    }

    /// Checks whether a master without a controller has lost messages of this slave. Its tables may then be empty too.
    async fn check_master_log(&self, master: &str, before: MasterLog) -> MasterLog {
        let own_end = self.store.log_range().end;
        if own_end == 0 {
            return MasterLog::Whole;
        }
        match self.client.activity(master).await {
            Ok(activity) if activity.log_end < own_end => {
                if before == MasterLog::Whole {
                    tracing::warn!(master, "the master has lost messages, so this slave keeps its own metadata");
                }
                MasterLog::Lost
            }
            // New messages make the master's log longer, but only a comparison shows that it is the same one.
            Ok(_) if self.ha.is_compared() => MasterLog::Whole,
            _ => before,
        }
    }

    /// Copies the topics before the log of a new master, unless that takes long.
    pub(super) async fn copy_first_topics(&self) {
        if let Ok(topics) = tokio::time::timeout(FIRST_TOPICS_TIMEOUT, self.copy_topics()).await {
            self.report(topics);
        }
    }

    /// Copies the offsets, and topics and groups if they have changed.
    async fn copy_what_candidates_need(&self) -> Result<(), SyncError> {
        let Some(master) = self.master() else { return Ok(()) };
        self.copy_changed_tables(&master).await?;
        self.copy_offsets(&master).await
    }

    /// Copies topics and groups if their versions have changed.
    pub(super) async fn copy_changed_tables(&self, master: &str) -> Result<(), SyncError> {
        let versions = Some(self.client.versions(master).await?);
        if *self.versions.lock() != versions {
            self.copy_topics().await?;
            self.copy_groups(master).await?;
            *self.versions.lock() = versions;
        }
        Ok(())
    }

    /// Copies topics and groups, and the consumer offsets of recreated topics.
    pub(super) async fn copy_topics_and_groups(&self) {
        let Some(master) = self.master() else { return };
        let (topics, groups) = (self.copy_topics().await, self.copy_groups(&master).await);
        self.report(topics);
        self.report(groups);
        if self.to_compare.lock().has_offsets() {
            let offsets = self.copy_offsets(&master).await;
            self.report(offsets);
        }
    }

    /// Copies all tables; false: one of them failed. Without a master there is nothing to copy.
    pub async fn copy_all(&self) -> bool {
        let Some(master) = self.master() else { return true };
        self.lacks_purges.store(false, Ordering::Relaxed);
        let mut whole = true;
        for result in [
            self.copy_topics().await,
            // The offsets of a deleted group are removed only if the group is gone.
            self.copy_groups(&master).await,
            self.copy_offsets(&master).await,
            self.copy_delay_offsets(&master).await,
            self.copy_request_modes(&master).await,
            self.copy_timer_counts(&master).await,
            self.copy_users(&master).await,
            self.copy_purges(&master).await,
        ] {
            // An old broker refuses codes that it does not know; these requests are not repeated at once.
            whole &= matches!(result, Ok(()) | Err(SyncError::Refused { .. } | SyncError::Users(_)));
            self.report(result);
        }
        if whole {
            self.state_log.iter().for_each(|state_log| state_log.polled());
        }
        if whole && self.failing.swap(false, Ordering::Relaxed) {
            tracing::info!("the tables of the master are copied again");
        }
        whole
    }

    /// Switches to polling and copies all tables if the master's disk has failed, because it writes no snapshot then.
    pub(super) async fn copy_from_failed_master(&self) -> Result<(), SyncError> {
        let Some(master) = self.master() else { return Ok(()) };
        if !self.client.has_failed_disk(&master).await? {
            return Ok(());
        }
        let _copying = self.copying.lock().await;
        self.set_source(Source::Polling);
        if self.copy_all().await { Ok(()) } else { Err(SyncError::Partial) }
    }

    /// Copies all tables and the checkpoint of the timer for the last time, before this broker becomes master.
    pub(crate) async fn copy_progress(&self) {
        // The caller waits for a second only: first the offsets, and other tables that have changed.
        let needed = self.copy_what_candidates_need().await;
        self.report(needed);
        self.copy_all().await;
        let marks = self.copy_timer_marks().await;
        self.report(marks);
    }

    pub(super) async fn copy_topics(&self) -> Result<(), SyncError> {
        let Some(master) = self.master() else { return Ok(()) };
        self.take_topics(self.client.topics(&master).await?);
        Ok(())
    }

    pub(crate) fn take_topics(&self, of_master: TopicConfigAndMapping) {
        let gone = self.tables.topics.take_over(of_master.topic_config_table, of_master.data_version);
        self.to_compare.lock().add(&gone);
        program::off_worker(|| self.follow_kinds(&gone));
        // Old brokers have no mappings.
        if of_master.mapping_data_version != DataVersion::default() {
            let mappings = of_master.topic_queue_mapping_detail_map;
            self.tables.static_topics.take_over(mappings, of_master.mapping_data_version);
        }
    }

    pub(crate) fn take_groups(&self, of_master: SubscriptionGroupTable) {
        self.tables.groups.take_over(of_master);
    }

    /// Adapts queues whose messages arrived before the settings of their topic.
    fn follow_kinds(&self, gone: &[String]) {
        let store = &self.store;
        for topic in self.tables.topics.snapshot() {
            match store.set_queue_kind(&topic.topic_name, is_batch(&topic)) {
                Ok(0) => {}
                Ok(queues) => {
                    let batch = is_batch(&topic);
                    tracing::info!(
                        topic = topic.topic_name,
                        queues,
                        batch,
                        "rebuilding queues, because the topic has another queue type"
                    );
                }
                Err(error) => {
                    tracing::error!(topic = topic.topic_name, %error, "cannot rebuild the queues of a topic for its queue type")
                }
            }
        }
        for topic in gone {
            if let Err(error) = store.set_topic_policy(topic, TopicPolicy::default()) {
                tracing::error!(topic, %error, "cannot remove the whole compacted log of a deleted topic");
            }
        }
    }

    /// Copies the master's new purges, as far as this broker has their messages.
    pub(super) async fn copy_purges(&self, master: &str) -> Result<(), SyncError> {
        let deletions = self.store.deletions();
        if !self.ha.is_compared() || self.lacks_purges.load(Ordering::Relaxed) {
            return Ok(());
        }
        let purges = match self.client.purges(master, deletions.last_purge_time()).await {
            Err(SyncError::Refused { code, .. }) if code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0 => {
                self.lacks_purges.store(true, Ordering::Relaxed);
                return Ok(());
            }
            purges => purges?,
        };
        let reached = Vec::from_iter(purges.into_iter().take_while(|(_, it)| it.log_offset <= self.store.dispatched()));
        program::off_worker(|| {
            reached.iter().for_each(|(topic, purge)| deletions.set_purge(topic, Some(purge.clone()), self.store.log()));
            // No replay of the log brings a polled purge back after a crash, so the queues follow only after the save.
            let saved = deletions.save();
            // A failing disk must not keep the messages readable. The next poll saves again.
            reached.iter().for_each(|(topic, _)| apply_purge(&self.store, self.timer.as_deref(), topic));
            Ok(saved?)
        })
    }

    async fn copy_groups(&self, master: &str) -> Result<(), SyncError> {
        self.take_groups(self.client.groups(master).await?);
        Ok(())
    }

    pub(super) async fn copy_request_modes(&self, master: &str) -> Result<(), SyncError> {
        Ok(self.tables.request_modes.take_over(self.client.request_modes(master).await?)?)
    }

    pub(super) async fn copy_timer_counts(&self, master: &str) -> Result<(), SyncError> {
        let Some(timer) = self.timer.as_ref().filter(|timer| !timer.delivers()) else { return Ok(()) };
        let of_master = self.client.timer_counts(master).await?;
        program::off_worker(|| timer.counts().take_over(&of_master));
        Ok(())
    }

    /// Logs a failure, the first one in a row as a warning.
    pub(super) fn report(&self, result: Result<(), SyncError>) {
        match result {
            Ok(()) => {}
            // An older master does not have this table.
            Err(SyncError::Refused { code, .. }) if code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0 => {}
            Err(error) if self.failing.swap(true, Ordering::Relaxed) => {
                tracing::debug!(%error, "cannot copy a table of the master");
            }
            Err(error) => tracing::warn!(%error, "cannot copy a table of the master, trying again"),
        }
    }
}
