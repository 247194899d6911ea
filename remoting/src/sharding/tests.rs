use super::*;

const READ_WRITE: i32 = 6;
const READ_ONLY: i32 = 4;

fn routed(name: &str, queues: i32, permission: i32) -> RoutedBroker<'_> {
    RoutedBroker::new(name, queues, permission, &[(0, String::new())].into())
}

fn layout(failover_brokers: &str) -> QueueLayout {
    QueueLayout::from_iter([("a", 4), ("b", 4), ("c", 4)]).with_failover_brokers(Some(&failover_brokers.to_owned()))
}

/// The queues of many keys while these brokers are up.
fn queues(up: &[&str], layout: &QueueLayout) -> Vec<Result<(String, i32), NoQueue>> {
    let sharding = Sharding::new(up.iter().map(|name| routed(name, 4, READ_WRITE)), layout, None);
    (0..300).map(|key| sharding.queue(&format!("key-{key}")).map(|(broker, id)| (broker.to_owned(), id))).collect()
}

#[test]
fn with_all_brokers_up_a_key_has_the_queue_of_javas_proxy() {
    for (key, queue) in queues(&["c", "a", "b"], &QueueLayout::default()).into_iter().enumerate() {
        let index = queue_of_sharding_key(&format!("key-{key}"), 12);
        assert_eq!(queue, Ok((["a", "b", "c"][index / 4].to_owned(), (index % 4) as i32)));
    }
}

#[test]
fn an_outage_rejects_the_keys_of_its_broker_and_moves_none() {
    let (before, during) = (queues(&["a", "b", "c"], &layout("")), queues(&["b", "c"], &layout("b")));
    for (before, during) in before.into_iter().zip(during) {
        let is_affected = before.as_ref().unwrap().0 == "a";
        assert_eq!(during, if is_affected { Err(NoQueue::BrokerUnavailable("a".into())) } else { before });
    }
}

#[test]
fn a_failover_moves_only_the_keys_of_the_absent_broker() {
    let states = [&["a", "b", "c"][..], &["b", "c"], &["c"]].map(|up| queues(up, &layout("*")));
    for (pair, gone) in states.windows(2).zip(["a", "b"]) {
        for (before, after) in pair[0].iter().zip(&pair[1]) {
            assert_eq!(before != after, before.as_ref().unwrap().0 == gone, "{before:?} {after:?}");
            assert_ne!(after.as_ref().unwrap().0, gone);
        }
    }
    assert_eq!(queues(&["b", "c"], &layout("x; a")), states[1]);
    assert_eq!(queues(&[], &layout("*"))[0], Err(NoQueue::NoWritableQueue));
}

#[test]
fn a_read_only_broker_counts_if_it_has_been_writable() {
    let brokers = [routed("a", 4, READ_ONLY), routed("b", 4, READ_WRITE)];
    assert!(!Sharding::new(brokers, &QueueLayout::default(), None).rejects_keys());
    assert!(Sharding::new(brokers, &QueueLayout::from_iter([("a", 4)]), None).rejects_keys());
}

#[test]
fn the_order_configuration_replaces_numbers_and_permissions() {
    let (brokers, layout) = ([routed("a", 4, READ_ONLY), routed("d", 4, READ_WRITE)], layout(""));
    let sharding = Sharding::new(brokers, &layout, Some("a:1;a:3;b:2;unknown:9;d:x"));
    let shards: Vec<_> = sharding.shards.iter().map(|shard| (&*shard.broker, shard.queues, shard.state)).collect();
    assert_eq!(shards, [("a", 3, State::Available), ("b", 2, State::Unavailable)]);
}

#[test]
fn the_later_entry_wins_in_either_order() {
    let (old, mut new) = (layout(""), layout(""));
    new.set("a", 0);
    new.set("b", 8);
    for (mut merged, other) in [(old.clone(), &new), (new.clone(), &old)] {
        merged.merge(other);
        assert_eq!(Vec::from_iter(merged.brokers()), [("b", 8), ("c", 4)]);
    }
}
