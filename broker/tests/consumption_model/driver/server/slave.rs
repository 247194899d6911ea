//! The promotion of a slave that polls its master.

use super::Server;
use crate::driver::Snapshot;
use crate::operation::Stop;

impl Server {
    /// The slave has the master's log and tables then, but its copy of the timer's checkpoint may be old.
    pub async fn promote_slave(&mut self) {
        let (old, new) = (self.master, 1 - self.master);
        self.await_replication().await;
        assert!(self.nodes[new].parts().await.slave.sync.copy_all().await);
        self.parts = None;
        self.nodes[old].stop(Stop::Crash).await;
        self.nodes[old].wipe();
        self.nodes[new].stop(Stop::Graceful).await;
        // An empty slave would begin at the last file of the log, as Java's does.
        Snapshot::take(self.nodes[new].dir()).restore(self.nodes[old].dir()).unwrap();
        self.master = new;
        self.open(new).await;
        self.open(old).await;
        self.parts = Some(self.nodes[new].parts().await);
    }
}
