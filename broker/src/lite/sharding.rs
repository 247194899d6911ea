//! The broker of a lite topic: proxies send its messages to the write queue that its name hashes to.

use std::time::Duration;

use grpc::backend::{BrokerRoute, TopicRoute, TopicType, queue_of_sharding_key};
use remoting::body::route::TopicRouteData;

use super::LiteTopics;

/// How long a request waits for the route. Without it every lite topic counts as this broker's.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);

/// The write queues of a parent topic, as senders see them.
pub(super) struct Sharding(TopicRoute);

impl Sharding {
    fn of(route: &TopicRouteData) -> Sharding {
        let (brokers, conf) = (BrokerRoute::all(route), route.order_topic_conf.as_deref());
        Sharding(TopicRoute::with_order_conf(TopicType::Lite, brokers, conf))
    }

    /// Whether the messages of a lite topic go to `broker`.
    pub(super) fn routes_to(&self, lite_topic: &str, broker: &str) -> bool {
        let TopicRoute { brokers, write_queues, .. } = &self.0;
        let queue = write_queues.get(queue_of_sharding_key(lite_topic, write_queues.len()));
        queue.is_none_or(|queue| *brokers[queue.broker].name == *broker)
    }
}

impl LiteTopics {
    pub(super) async fn sharding(&self, parent: &str) -> Sharding {
        let route = tokio::time::timeout(ROUTE_TIMEOUT, self.parts.routes.find(parent)).await;
        Sharding::of(&route.ok().flatten().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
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
        let owners = |route: &TopicRouteData| ["a", "b"].map(|name| Sharding::of(route).routes_to("session-0", name));
        assert_eq!(owners(&route), [false, true]);
        route.order_topic_conf = Some("a:353;b:647".into());
        assert_eq!(owners(&route), [true, false]);
        assert_eq!(owners(&TopicRouteData::default()), [true, true]);
    }
}
