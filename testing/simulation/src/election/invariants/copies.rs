//! An acknowledged message is on all replicas that the controller may elect, and on at least `minInSyncReplicas`
//! brokers. If machines lose power, it is synced there. A broker that has deleted it meanwhile had it.

use crate::election::broker::Broker;
use crate::election::controller::Controller;

/// A broker acknowledges the message that ends at `end`.
pub(in crate::election) fn check(brokers: &[Broker], place: usize, end: u64, controller: &Controller) {
    let group = controller.group();
    let message = brokers[place].log.mark(end);
    let has =
        |broker: &Broker| broker.log.start() >= end || broker.safe_end() >= end && broker.log.mark(end) == message;
    let copies = brokers.iter().filter(|broker| has(broker)).count();
    let least = brokers[place].rules.min_in_sync;
    assert!(copies >= least, "broker {place} acknowledges the message before {end}, which {copies} brokers have");
    for broker in brokers {
        let in_sync = broker.id().is_some_and(|id| controller.is_electable(id));
        assert!(
            !in_sync || has(broker),
            "broker {place} acknowledges the message before {end}, which the broker at {} lacks: {group:?}",
            broker.address
        );
    }
}
