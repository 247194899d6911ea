//! Opens the store and tells it what it has to know about topics and consumers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use config::{Live, MessageStoreConfig};
use program::off_worker;
use store::{Store, StoreError, StoreOptions};
use tier::Tier;

use crate::arrivals::Arrivals;
use crate::failover::REPAIR_TIMEOUT;
use crate::filter::ConsumerFilters;
use crate::identity::Identity;
use crate::send;
use crate::tables::attributes;
use crate::tables::topics::TopicTable;

/// Opens the store. With `hides_rest` consumers do not see yet what the group has not confirmed. The flag that it
/// returns is set when a message of an unknown topic arrives.
pub(super) fn open(
    identity: &Identity,
    hides_rest: bool,
    config: &Arc<Live<MessageStoreConfig>>,
    topics: &Arc<TopicTable>,
    filters: &Arc<ConsumerFilters>,
    arrivals: &Arc<Arrivals>,
    tier: Option<&Tier>,
) -> Result<(Arc<Store>, Arc<AtomicBool>), StoreError> {
    let (arrivals, filters) = (arrivals.clone(), filters.clone());
    let options = StoreOptions {
        config: config.clone(),
        store_host: identity.store_host,
        arrived: Some(Arc::new(move |arrival| arrivals.arrived(arrival))),
        filter_bits: Some(Arc::new(move |record| filters.bits(record))),
    };
    crate::clock_gap::restore(&config.load().root_dir());
    let store = Store::open_gated(options, hides_rest, tier.map(Tier::remote_log))?;
    store.block_with(|wait| off_worker(wait));
    store.set_repair_timeout(REPAIR_TIMEOUT);
    let unknown_topic = Arc::new(AtomicBool::new(false));
    let (known, seen) = (topics.clone(), unknown_topic.clone());
    store.set_batch_topics(move |topic| match known.get(topic) {
        Some(topic) => send::is_batch(&topic),
        None => {
            seen.store(true, Ordering::Relaxed);
            false
        }
    });
    for topic in topics.snapshot() {
        attributes::apply(&store, &topic.topic_name, &topic.attributes)?;
        // A slave that became the master before it knew the topic may have queues of the wrong kind.
        if send::is_batch(&topic) {
            store.set_queue_kind(&topic.topic_name, true)?;
        }
    }
    let weak_store = Arc::downgrade(&store);
    topics.set_settings_listener(Box::new(move |topic| {
        let Some(store) = weak_store.upgrade() else { return };
        if let Err(error) = attributes::apply(&store, &topic.topic_name, &topic.attributes) {
            tracing::error!(topic = topic.topic_name, %error, "the store cannot apply the topic's attributes");
        }
    }));
    store.set_read_ahead(config.load().data_read_ahead_enable);
    let weak_store = Arc::downgrade(&store);
    config.on_change(move |old, new| {
        if old.data_read_ahead_enable != new.data_read_ahead_enable
            && let Some(store) = weak_store.upgrade()
        {
            store.set_read_ahead(new.data_read_ahead_enable);
        }
    });
    tier.iter().for_each(|tier| tier.start(&store));
    Ok((store, unknown_topic))
}
