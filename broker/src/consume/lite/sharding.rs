//! The broker of a lite topic: proxies send its messages to the write queue that its name hashes to.
//!
//! A broker drops the subscriptions to the lite topics of other brokers, so it must agree with the senders. They hash
//! over the queue layout that the brokers have saved. A cached route can differ from that in two ways:
//!
//! - It has a broker that the layout lacks. The layout learns of it first, or senders would forget it during an outage.
//! - It lacks this broker, which serves clients before it has registered. So the own part comes from the topic table.

use std::collections::BTreeMap;
use std::time::Duration;

use remoting::body::route::TopicRouteData;
use remoting::body::topic::PERM_WRITE;
use remoting::sharding::{NoQueue, QueueLayout, RoutedBroker, Sharding};

use super::LiteTopics;
use crate::cluster::namesrv_link::layout_sync::Announce;
use crate::metadata::tables::Tables;

/// How long a request waits for the route. Without it every lite topic counts as this broker's.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a request waits for the synchronization of a layout, which continues afterwards.
const SYNC_TIMEOUT: Duration = Duration::from_millis(500);

/// The queues of a parent topic, as senders see them.
pub(super) struct Owners(Sharding);

impl Owners {
    /// The layout has the numbers of queues, and the route tells which brokers are available. `own` replaces what the
    /// route has under the same name.
    fn new(route: &TopicRouteData, layout: &QueueLayout, own: Option<RoutedBroker<'_>>) -> Owners {
        let registered = route.queue_datas.iter().filter_map(|data| {
            let broker = route.broker_datas.iter().find(|it| it.broker_name.as_ref() == Some(&data.broker_name))?;
            Some(RoutedBroker::new(
                &data.broker_name,
                layout.queues(&data.broker_name),
                data.perm,
                &broker.broker_addrs,
            ))
        });
        Owners(Sharding::new(registered.chain(own), layout, route.order_topic_conf.as_deref()))
    }

    /// Whether the messages of a lite topic go to `broker`, now or once it is available.
    pub(super) fn routes_to(&self, lite_topic: &str, broker: &str) -> bool {
        match self.0.queue(lite_topic) {
            Ok((owner, _)) => owner == broker,
            Err(NoQueue::BrokerUnavailable(owner)) => *owner == *broker,
            Err(_) => true,
        }
    }
}

impl LiteTopics {
    pub(super) async fn sharding(&self, parent: &str) -> Owners {
        let route = tokio::time::timeout(ROUTE_TIMEOUT, self.routes.find(parent)).await;
        let Tables { topics, identity, config, .. } = &*self.tables;
        let LiteTopics { layouts, popper, .. } = self;
        let (Ok(Some(route)), Some(topic)) = (route, topics.get(parent)) else { return Owners(Sharding::default()) };
        let seen = QueueLayout::of_route(&route);
        if !popper.is_master() {
            return Owners::new(&route, &layouts.stored(&topic).unwrap_or(seen), None);
        }
        if !layouts.stored(&topic).is_some_and(|stored| stored.covers(&seen)) {
            let _ = tokio::time::timeout(SYNC_TIMEOUT, layouts.for_sender(&topic, &seen, Announce::ToAll)).await;
        }
        let permission = topic.perm & config.load().broker_permission;
        let accepts_sends = permission & PERM_WRITE != 0 && topics.draining_since().is_none();
        let master = BTreeMap::from([(0, String::new())]);
        let own = accepts_sends.then(|| RoutedBroker::new(&identity.name, topic.write_queue_nums, permission, &master));
        Owners::new(&route, &layouts.stored(&topic).unwrap_or_default(), own)
    }
}

#[cfg(test)]
mod tests {
    use remoting::sharding::queue_of_sharding_key;

    use super::*;

    #[test]
    fn the_queues_of_guava() {
        let queues = ["session-0", "session-1", "a", "user_42", "\u{4f1a}\u{8bdd}"]
            .map(|name| queue_of_sharding_key(name, 1000));
        assert_eq!(queues, [352, 98, 346, 814, 562]);
    }

    #[test]
    fn a_lite_topic_belongs_to_the_broker_that_senders_choose() {
        let json = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"a:1"}},{"brokerName":"b","brokerAddrs":{"0":"b:1"}}],
            "queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":352},{"brokerName":"b","perm":6,"writeQueueNums":648}]}"#;
        let mut route: TopicRouteData = remoting::body::fastjson::from_slice(json.as_bytes()).unwrap();
        let owners = |route: &TopicRouteData| {
            ["a", "b"].map(|name| Owners::new(route, &QueueLayout::of_route(route), None).routes_to("session-0", name))
        };
        assert_eq!(owners(&route), [false, true]);
        route.order_topic_conf = Some("a:353;b:647".into());
        assert_eq!(owners(&route), [true, false]);
        assert_eq!(owners(&TopicRouteData::default()), [true, true]);
    }
}
