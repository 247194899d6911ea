//! The broker of a lite topic: proxies send its messages to the write queue that its name hashes to.

use std::time::Duration;

use remoting::sharding::{NoQueue, Sharding};

use super::LiteTopics;

/// How long a request waits for the route. Without it every lite topic counts as this broker's.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);

/// The queues of a parent topic, as senders see them.
pub(super) struct Owners(Sharding);

impl Owners {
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
        let route = tokio::time::timeout(ROUTE_TIMEOUT, self.parts.routes.find(parent)).await;
        let (topics, own) = (&self.parts.topics, &self.parts.identity.name);
        let layout = topics.get(parent).and_then(|topic| topics.queue_layouts.get(&topic, own));
        Owners(
            route
                .ok()
                .flatten()
                .map(|route| Sharding::of_route(&route, &layout.unwrap_or_default()))
                .unwrap_or_default(),
        )
    }
}

#[cfg(test)]
mod tests {
    use remoting::body::route::TopicRouteData;
    use remoting::sharding::{QueueLayout, queue_of_sharding_key};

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
            ["a", "b"]
                .map(|name| Owners(Sharding::of_route(route, &QueueLayout::default())).routes_to("session-0", name))
        };
        assert_eq!(owners(&route), [false, true]);
        route.order_topic_conf = Some("a:353;b:647".into());
        assert_eq!(owners(&route), [true, false]);
        assert_eq!(owners(&TopicRouteData::default()), [true, true]);
    }
}
