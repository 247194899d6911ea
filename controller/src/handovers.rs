//! Lets a FerroMQ master hand over before an administrator's election.
//!
//! The master gets a notice, learns of the election from the response to its next request for the replica info, and
//! reports with another such request that its replicas have everything. This state is the leader's alone.

use std::collections::{BTreeMap, BTreeSet};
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

/// The handovers of all groups, by broker name.
#[derive(Default)]
pub(crate) struct Handovers(Mutex<BTreeMap<String, GroupHandovers>>);

#[derive(Default)]
struct GroupHandovers {
    /// The replicas that know the procedure.
    capable: BTreeSet<i64>,
    latest: Option<Arc<Handover>>,
}

struct Handover {
    epoch: i32,
    ready: CancellationToken,
    decided: CancellationToken,
}

impl Handovers {
    /// Notes that the replica `id` can hand over. Returns whether an election waits for it.
    pub(crate) fn is_requested(&self, group: &Group, id: i64) -> bool {
        let mut groups = self.0.lock();
        let handovers = groups.entry(group.name.clone()).or_default();
        handovers.capable.insert(id);
        handovers.capable.retain(|id| group.replicas.contains_key(id));
        let waits = |it: &Arc<Handover>| it.epoch == group.master_epoch && !it.ready.is_cancelled();
        group.master == Some(id) && handovers.latest.as_ref().is_some_and(waits)
    }

    /// The master of `epoch` is ready. Returns when its election is decided.
    pub(crate) async fn ready(&self, broker_name: &str, epoch: i32) {
        let latest = self.0.lock().get(broker_name).and_then(|handovers| handovers.latest.clone());
        if let Some(handover) = latest.filter(|handover| handover.epoch == epoch) {
            handover.ready.cancel();
            handover.decided.cancelled().await;
        }
    }

    /// Begins a handover, or joins the one in progress. `None` if the master does not know the procedure.
    fn begin(&self, group: &Group) -> Option<Arc<Handover>> {
        let mut groups = self.0.lock();
        let handovers = groups.get_mut(&group.name)?;
        group.master.filter(|master| handovers.capable.contains(master))?;
        handovers.latest.take_if(|handover| handover.epoch != group.master_epoch || handover.decided.is_cancelled());
        let (epoch, ready, decided) = (group.master_epoch, CancellationToken::new(), CancellationToken::new());
        Some(handovers.latest.get_or_insert_with(|| Arc::new(Handover { epoch, ready, decided })).clone())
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
        // An election that will fail does not disturb the master.
        group.master.filter(|master| *master != id && responds(master))?;
        let handover =
            (responds(&id) && group.sync_state_set.contains(&id)).then(|| self.handovers.begin(&group))??;
        let decided = handover.decided.clone().drop_guard();
        notify::tell_master(&self.client, &group, &alive);
        if tokio::time::timeout(HANDOVER_TIMEOUT, handover.ready.cancelled()).await.is_err() {
            tracing::warn!(broker_name, "the master has not handed over in time: electing without it");
            handover.ready.cancel();
        }
        Some(decided)
    }
}
