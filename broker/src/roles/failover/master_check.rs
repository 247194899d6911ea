//! Makes a replica in controller mode apply only what the elected master has sent.
//!
//! An address does not identify the master. A broker with an empty store, or one of another replica group, can listen there
//! before the replica hears of the next election. So the first response on each connection counts only when the broker has
//! shown on that connection that it is the group's master, in the replica's epoch or in a later one. A connection ends with
//! its process, so the result also holds for later responses. A master that hands over can thus still send its last tables.
//!
//! The check uses GET_BROKER_EPOCH_CACHE (1007), which Java's brokers and all FerroMQ releases with controllers serve.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use remoting::body::epochs::EpochEntryCache;
use remoting::client::{ClientError, ConnectionId};

use crate::base::identity::Identity;

/// Remembers the connection on which the master has identified itself.
pub(super) struct MasterCheck {
    identity: Arc<Identity>,
    verified: Mutex<Option<VerifiedMaster>>,
}

#[derive(Clone, Copy)]
struct VerifiedMaster {
    connection: ConnectionId,
    epoch: i32,
}

impl MasterCheck {
    pub(super) fn new(identity: Arc<Identity>) -> MasterCheck {
        MasterCheck { identity, verified: Mutex::new(None) }
    }

    /// Whether the responses on a connection are known to come from the master.
    pub(super) fn is_verified(&self, connection: ConnectionId) -> bool {
        let own_epoch = self.identity.role.epoch();
        self.verified.lock().is_some_and(|master| master.connection == connection && master.epoch >= own_epoch)
    }

    /// Judges what the broker at `addr` has reported about itself on a connection.
    ///
    /// # Errors
    /// That broker is not the master.
    pub(super) fn verify(
        &self,
        addr: &str,
        connection: ConnectionId,
        reported: &EpochEntryCache,
    ) -> Result<(), ClientError> {
        let (group, own_epoch) = (&self.identity.name, self.identity.role.epoch());
        let Some(epoch) = epoch_as_master(reported, group).filter(|epoch| *epoch >= own_epoch) else {
            let reason = format!("the broker at this address is not the master of {group} in epoch {own_epoch}");
            return Err(ClientError::Connect { addr: addr.to_owned(), source: io::Error::other(reason) });
        };
        *self.verified.lock() = Some(VerifiedMaster { connection, epoch });
        Ok(())
    }
}

/// Returns the epoch in which a broker is the master of a replica group.
fn epoch_as_master(reported: &EpochEntryCache, group: &str) -> Option<i32> {
    let is_master = reported.broker_id == 0 && reported.broker_name == group;
    reported.epoch_list.last().filter(|_| is_master).map(|last| last.epoch)
}

#[cfg(test)]
mod tests {
    use remoting::body::epochs::EpochRange;

    use super::*;

    #[test]
    fn only_the_master_of_the_group_has_an_epoch() {
        let epoch_list = Vec::from([3, 5].map(|epoch| EpochRange { epoch, ..EpochRange::default() }));
        let master = EpochEntryCache { broker_name: "a".to_owned(), epoch_list, ..EpochEntryCache::default() };
        assert_eq!(epoch_as_master(&master, "a"), Some(5));
        assert_eq!(epoch_as_master(&master, "b"), None);
        for broker_id in [-1, 2] {
            assert_eq!(epoch_as_master(&EpochEntryCache { broker_id, ..master.clone() }, "a"), None);
        }
        assert_eq!(epoch_as_master(&EpochEntryCache { epoch_list: Vec::new(), ..master }, "a"), None);
    }
}
