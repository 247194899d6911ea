//! Lets a FerroMQ master hand over before an administrator's election.
//!
//! The master gets a notice, learns of the election from the response to its next request for the replica info, and
//! reports with another such request that its replicas have everything. This state is the leader's alone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::Reply;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::elections::{Asker, Elections};
use crate::groups::{Answer, Group};
use crate::notify;

/// How long an election waits for the master. `mqadmin` gives up after three seconds.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest handover of each group, by broker name.
#[derive(Default)]
pub(crate) struct Handovers(Mutex<BTreeMap<String, Arc<Handover>>>);

struct Handover {
    epoch: i32,
    ready: CancellationToken,
    decided: CancellationToken,
}

impl Handovers {
    fn of(&self, broker_name: &str, epoch: i32) -> Option<Arc<Handover>> {
        self.0.lock().get(broker_name).filter(|handover| handover.epoch == epoch).cloned()
    }

    /// Whether an election waits for the master of `epoch`.
    pub(crate) fn is_requested(&self, broker_name: &str, epoch: i32) -> bool {
        self.of(broker_name, epoch).is_some_and(|handover| !handover.ready.is_cancelled())
    }

    /// The master of `epoch` is ready. Returns when its election is decided.
    pub(crate) async fn ready(&self, broker_name: &str, epoch: i32) {
        if let Some(handover) = self.of(broker_name, epoch) {
            handover.ready.cancel();
            handover.decided.cancelled().await;
        }
    }

    /// Begins a handover, or joins the one in progress.
    fn begin(&self, group: &Group) -> Arc<Handover> {
        let mut handovers = self.0.lock();
        handovers.retain(|_, handover| !handover.decided.is_cancelled());
        let (epoch, ready, decided) = (group.master_epoch, CancellationToken::new(), CancellationToken::new());
        handovers.entry(group.name.clone()).or_insert_with(|| Arc::new(Handover { epoch, ready, decided })).clone()
    }
}

impl Elections {
    /// Holds an administrator's election for the replica `id`, after the master's handover.
    ///
    /// # Errors
    /// As for [`Elections::hold`].
    pub(crate) async fn hold_after_handover(&self, broker_name: &str, id: i64) -> Result<Answer, Reply> {
        let _decided = self.await_handover(broker_name, id).await;
        self.hold(broker_name, Asker::Admin(id)).await
    }

    /// Dropping the result tells the master that the election is decided.
    async fn await_handover(&self, broker_name: &str, id: i64) -> Option<DropGuard> {
        let group = self.groups.peek(|groups| groups.get(broker_name).cloned()).filter(|_| self.groups.is_leader())?;
        let alive = self.heartbeats.of(&group, Instant::now());
        let responds = |id: &i64| alive.heard.contains_key(id) && !alive.silent.contains(id);
        let master = group.master.filter(|master| *master != id && responds(master))?;
        // The brokers that report the status of their log know the procedure.
        let can_hand_over = self.heartbeats.logs(broker_name).contains_key(&master);
        // An election that will fail does not disturb the master.
        if !can_hand_over || !responds(&id) || !group.sync_state_set.contains(&id) {
            return None;
        }
        let handover = self.handovers.begin(&group);
        let decided = handover.decided.clone().drop_guard();
        notify::tell_master(&self.client, &group, &alive);
        if tokio::time::timeout(HANDOVER_TIMEOUT, handover.ready.cancelled()).await.is_err() {
            tracing::warn!(broker_name, "the master has not handed over in time: electing without it");
            handover.ready.cancel();
        }
        Some(decided)
    }
}
