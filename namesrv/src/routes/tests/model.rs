//! Compares the cached routes of a wide cluster with a plain table, after each of many random changes.

use std::collections::BTreeMap;

use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::body::topic::PERM_WRITE;

use super::{Instance, Link, PLAIN, Registration, World, body, registration, world};

const MASTERS: u64 = 40;
const TOPICS: [&str; 4] = ["T1", "T2", "T3", "T4"];

/// The permission by topic and broker name.
type Model = BTreeMap<(&'static str, String), i32>;

fn cached_route(world: &World, topic: &str) -> Vec<(String, i32)> {
    let encoded = world.routes.encoded_route(topic, PLAIN, true);
    let route: TopicRouteData = encoded.map(|bytes| fastjson::from_slice(&bytes).unwrap()).unwrap_or_default();
    route.queue_datas.into_iter().map(|queues| (queues.broker_name, queues.perm)).collect()
}

#[test]
fn cached_routes_follow_each_change_of_many_masters() {
    for seed in 0..3 {
        let world = world();
        let mut model = Model::new();
        let mut random = fastrand::Rng::with_seed(seed);
        for step in 0..400 {
            let link = random.u64(..MASTERS);
            let name = format!("broker-{link}");
            let addr = &*format!("host-{link}:1").leak();
            let topic = random.choice(TOPICS).unwrap();
            // The cluster grows at first, and then shrinks.
            match random.usize(..if step < 250 { 20 } else { 120 }) {
                0..15 => {
                    let perm = random.choice([4, 6]).unwrap();
                    let topics =
                        Vec::from_iter(TOPICS.into_iter().filter(|other| *other != topic).map(|it| (it, perm)));
                    let master = Registration { link: Link::numbered(link), ..registration(&name, 0, addr) };
                    world.register(&master, body(&topics, step)).unwrap();
                    model.extend(topics.into_iter().map(|(topic, perm)| ((topic, name.clone()), perm)));
                    assert!(world.routes.has_registered(link));
                }
                15..17 => {
                    world.routes.wipe_write_perm(&name);
                    let own = model.iter_mut().filter(|((_, broker), _)| *broker == name);
                    own.for_each(|(_, perm)| *perm &= !PERM_WRITE);
                }
                17 => {
                    world.routes.delete_topic(topic);
                    model.retain(|(other, _), _| *other != topic);
                }
                kind => {
                    if kind % 2 == 0 {
                        world.routes.unregister(&Instance::new("c", addr), &name, 0, false);
                    } else {
                        world.routes.connection_closed(link, false);
                        assert!(!world.routes.has_registered(link));
                    }
                    model.retain(|(_, broker), _| *broker != name);
                }
            }
            let mut routed_topics = 0;
            for topic in TOPICS {
                let entries = model.iter().filter(|((other, _), _)| *other == topic);
                let expected = Vec::from_iter(entries.map(|((_, broker), perm)| (broker.clone(), *perm)));
                assert_eq!(cached_route(&world, topic), expected, "seed {seed}, step {step}, {topic}");
                routed_topics += usize::from(!expected.is_empty());
            }
            assert_eq!(world.routes.topics().len(), routed_topics, "seed {seed}, step {step}");
        }
    }
}
