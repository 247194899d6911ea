//! The brokers that list a producer which no broker needs to call.
//!
//! A broker knows a client by a connection of its own, and sends travel on shared connections. So a producer that is
//! registered with all brokers would cost one idle connection for each of them.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// One broker's outage neither fails a producer's heartbeat nor hides the producer.
const BROKERS_PER_PRODUCER: usize = 2;

/// Chooses among the brokers of a topic by rendezvous hashing. Clients spread evenly, and a change of the route moves few.
pub fn brokers_that_list<Name: AsRef<str>>(client: impl Hash, brokers: impl IntoIterator<Item = Name>) -> Vec<Name> {
    let mut brokers = Vec::from_iter(brokers);
    brokers.sort_by_cached_key(|name| BuildHasherDefault::<DefaultHasher>::new().hash_one((&client, name.as_ref())));
    brokers.truncate(BROKERS_PER_PRODUCER);
    brokers
}
