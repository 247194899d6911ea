//! Lets a FerroMQ master hand over before an administrator's election.
//!
//! The master gets a notice, learns of the election from the response to its next request for the replica info, and
//! reports with another such request that its replicas have everything. This state is the leader's alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::groups::Group;

/// The latest handover of each group, by broker name.
#[derive(Default)]
pub(crate) struct Handovers(Mutex<BTreeMap<String, Arc<Handover>>>);

pub(crate) struct Handover {
    epoch: i32,
    pub(crate) ready: CancellationToken,
    pub(crate) decided: CancellationToken,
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
    pub(crate) fn begin(&self, group: &Group) -> Arc<Handover> {
        let mut handovers = self.0.lock();
        handovers.retain(|_, handover| !handover.decided.is_cancelled());
        let (epoch, ready, decided) = (group.master_epoch, CancellationToken::new(), CancellationToken::new());
        handovers.entry(group.name.clone()).or_insert_with(|| Arc::new(Handover { epoch, ready, decided })).clone()
    }
}
