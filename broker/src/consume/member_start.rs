//! Stores when each gRPC client of a group with `consume.mode=BROADCAST` has started.
//!
//! A member group gets its offsets only with its first pop on each broker. Until then, this time alone says which messages it
//! must get. So the time must survive a crash and a failover as well as the messages that follow it do.

use std::sync::Arc;

use config::member_groups::parent_of;
use remoting::body::heartbeat::ConsumerData;

use crate::access::clients::subscription_time;
use crate::base::identity::Identity;
use crate::metadata::tables::groups::Groups;
use crate::produce::state_log::StateLog;

/// Stores the starts of member groups.
pub(crate) struct MemberStarts {
    pub(crate) identity: Arc<Identity>,
    pub(crate) groups: Arc<Groups>,
    /// Only a broker in controller mode has one.
    pub(crate) state_log: Option<Arc<StateLog>>,
}

impl MemberStarts {
    /// Stores the start of a member group at its first heartbeat, and waits for the disk. Other heartbeats have no effect.
    pub(crate) fn record(&self, heartbeat: &ConsumerData) {
        let group = heartbeat.group_name.as_str();
        if parent_of(group).is_none() || self.identity.role.is_slave() {
            return;
        }
        let Some(heard_at) = self.groups.unrecorded_member_start(group) else { return };
        let times = heartbeat.subscription_data_set.iter().map(|data| subscription_time(data.sub_version, heard_at));
        self.groups.record_member_start(group, times.min().unwrap_or(heard_at));
        // A replica that has a later message has this record too, so the heartbeat need not wait for the replicas.
        if let Some(Err(error)) = self.state_log.as_ref().map(|log| log.flush()) {
            tracing::warn!(group, %error, "the start of a broadcast client is not replicated yet");
        }
        self.groups.persist();
    }
}
