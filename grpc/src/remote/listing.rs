//! Completes the response of a name server that has restarted, and with which some brokers have yet to register.

use std::sync::Arc;
use std::time::Duration;

use remoting::body::cluster::ClusterInfo;
use remoting::body::route::{BrokerData, TopicRouteData};
use tokio::time::Instant;

/// The largest `registerNameServerPeriod`.
const MAX_REGISTRATION_DELAY: Duration = Duration::from_secs(60);

/// A response that lists brokers.
pub(super) trait Listing: Clone + Default + PartialEq {
    /// Adds the brokers of `last` that it lacks, or whose master it lacks.
    fn complete_from(&mut self, last: &Self);
}

/// A listing in a cache.
#[derive(Clone)]
pub(super) struct Listed<T> {
    pub value: Arc<T>,
    /// When a name server last listed all of it.
    pub confirmed: Instant,
}

impl<T: Listing> Listed<T> {
    /// `new` with the brokers that it has lost, if there are any.
    pub(super) fn complete(&self, new: &T) -> Option<Listed<T>> {
        let mut completed = new.clone();
        completed.complete_from(&self.value);
        (completed != *new).then(|| Listed { value: Arc::new(completed), confirmed: self.confirmed })
    }

    /// Whether a name server with this uptime may lack a broker only because it has restarted.
    pub(super) fn predates_restart(&self, uptime: Duration) -> bool {
        uptime < MAX_REGISTRATION_DELAY.min(self.confirmed.elapsed())
    }
}

fn restore_master(new: &mut BrokerData, last: &BrokerData) {
    if let Some(master) = last.broker_addrs.get(&0) {
        new.broker_addrs.entry(0).or_insert_with(|| master.clone());
    }
}

impl Listing for ClusterInfo {
    fn complete_from(&mut self, last: &ClusterInfo) {
        for (name, broker) in &last.broker_addr_table {
            restore_master(self.broker_addr_table.entry(name.clone()).or_insert_with(|| broker.clone()), broker);
        }
        for (cluster, brokers) in &last.cluster_addr_table {
            self.cluster_addr_table.entry(cluster.clone()).or_default().extend(brokers.iter().cloned());
        }
    }
}

impl Listing for TopicRouteData {
    fn complete_from(&mut self, last: &TopicRouteData) {
        if self.broker_datas.is_empty() {
            return self.clone_from(last);
        }
        for broker in &last.broker_datas {
            match self.broker_datas.iter_mut().find(|new| new.broker_name == broker.broker_name) {
                Some(new) => restore_master(new, broker),
                None => self.broker_datas.push(broker.clone()),
            }
        }
        for queues in &last.queue_datas {
            if self.queue_datas.iter().all(|new| new.broker_name != queues.broker_name) {
                self.queue_datas.push(queues.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broker_is_awaited_only_for_a_minute_after_a_restart() {
        let listed = Listed { value: Arc::new(ClusterInfo::default()), confirmed: Instant::now() };
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(listed.predates_restart(Duration::from_secs(9)));
        assert!(!listed.predates_restart(Duration::from_secs(11)));
        tokio::time::sleep(MAX_REGISTRATION_DELAY).await;
        assert!(!listed.predates_restart(MAX_REGISTRATION_DELAY));
    }
}
