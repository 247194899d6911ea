//! Applies a broker's registration.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use remoting::body::data_version::DataVersion;
use remoting::body::register::RegisterBrokerBody;
use remoting::body::topic::{PERM_WRITE, TopicConfig};
use thiserror::Error;

use super::brokers::{Broker, Brokers, Instance, MASTER_ID};
use super::live::{Claim, DEFAULT_TIMEOUT_MILLIS, Fingerprint, Link, LiveBroker};
use super::members::{Members, mapping_bytes};
use super::topics::BrokerQueues;
use super::{ExtraAddresses, MinIdChange, Routes};

/// The header of a registration.
#[derive(Clone)]
pub struct Registration<'a> {
    pub cluster: &'a str,
    /// Address that clients connect to.
    pub addr: &'a str,
    /// Broker name.
    pub name: &'a str,
    /// Broker id; 0 is the master.
    pub id: i64,
    /// Address from which slaves copy the log.
    pub ha_addr: &'a str,
    pub zone: Option<&'a str>,
    /// Milliseconds that the broker may be silent; the default is 120 s.
    pub timeout_millis: Option<i64>,
    /// Whether a slave may act as master; `None` for brokers before 5.0.0, which do not send it.
    pub acting_master: Option<bool>,
    /// The connection.
    pub link: Link,
}

/// The answer to a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// Address at which the master serves slaves; only slaves receive it.
    pub ha_addr: Option<String>,
    /// The master's address; only slaves receive it.
    pub master_addr: Option<String>,
}

/// Why a registration was refused. The texts go to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Refused {
    /// The first registration of an instance has a single topic. Accepting it would leave the other topics without a
    /// route until the next full registration. The text is Java's.
    #[error("register broker failed")]
    SingleTopic,
    /// A name or an address is too long, or there are too many filter servers.
    #[error("a name or an address of the broker is too long, or it has too many filter servers")]
    TooLong,
    /// There are as many brokers as the name server takes.
    #[error("the name server takes no more than {0} brokers")]
    Brokers(usize),
    /// There is no room for so many of the broker's topics. It is registered without them.
    #[error("the name server has no room for {0} more topics")]
    Topics(usize),
}

/// Maximum length of a name or an address.
const MAX_TEXT: usize = 255;
/// Maximum number of filter servers of a broker.
const MAX_FILTERS: usize = 100;

impl Registration<'_> {
    fn instance(&self) -> Instance {
        Instance::new(self.cluster, self.addr)
    }

    /// Whether routes can show the names, addresses and filter servers of the broker.
    fn fits(&self, filters: &[String]) -> bool {
        let own = [self.cluster, self.addr, self.name, self.ha_addr, self.zone.unwrap_or_default()];
        let texts = own.into_iter().chain(filters.iter().map(String::as_str));
        filters.len() <= MAX_FILTERS && texts.into_iter().all(|text| text.len() <= MAX_TEXT)
    }

    /// Whether the topics of this registration are used: those of a master, or of the slave that acts as
    /// master.
    fn brings_topics(&self, broker: &Broker) -> bool {
        self.id == MASTER_ID || (self.acting_master.is_some() && broker.min_id() == Some(self.id))
    }
}

impl Routes {
    /// Accepts a registration whose body and version are known, without a lock and without parsing. Returns
    /// `None` if [`Routes::register`] has to handle it.
    pub(crate) fn refresh(
        &self,
        registration: &Registration<'_>,
        version: &DataVersion,
        fingerprint: Fingerprint,
    ) -> Option<Registered> {
        self.refresh_if(registration, version, |live, topics| live.has_seen(fingerprint, topics))
    }

    /// Like [`Routes::refresh`], but compares the claim, so that the body is not read at all.
    pub fn refresh_claimed(
        &self,
        registration: &Registration<'_>,
        version: &DataVersion,
        claim: &Claim<'_>,
    ) -> Option<Registered> {
        self.refresh_if(registration, version, |live, topics| live.has_seen_claim(claim, topics))
    }

    fn refresh_if(
        &self,
        registration: &Registration<'_>,
        version: &DataVersion,
        has_seen: impl FnOnce(&LiveBroker, bool) -> bool,
    ) -> Option<Registered> {
        let brokers = self.brokers.load();
        let broker = brokers.by_name.get(registration.name)?;
        let mut ids = broker.addrs.iter().filter(|(_, addr)| *addr == registration.addr).map(|(id, _)| *id);
        let known = (ids.next(), ids.next()) == (Some(registration.id), None)
            && broker.acting_master == registration.acting_master.unwrap_or(false)
            && broker.zone.as_deref() == registration.zone
            && brokers.is_in_cluster(registration.name, registration.cluster);
        if !known {
            return None;
        }
        let live = self.live.find(&registration.instance())?;
        let same = live.version == *version
            && live.link.id() == registration.link.id()
            && live.ha_addr == registration.ha_addr
            && live.timeout_millis == registration.timeout_millis.unwrap_or(DEFAULT_TIMEOUT_MILLIS)
            && has_seen(&live, registration.brings_topics(broker));
        (same && self.live.touch(&live)).then(|| self.registered(registration, &brokers))
    }

    /// Applies a registration to the tables. The extra addresses are published together with the broker, so that no
    /// client caches a route with an address of another network.
    ///
    /// With `delete_missing`, topics of the broker that the body does not contain are removed
    /// (`deleteTopicWithBrokerRegistration`). With `notify`, members are told of a new minimum broker id
    /// (`notifyMinBrokerIdChanged`).
    pub fn register(
        &self,
        registration: &Registration<'_>,
        extra: &ExtraAddresses,
        body: RegisterBrokerBody,
        fingerprint: Fingerprint,
        delete_missing: bool,
        notify: bool,
    ) -> Result<Registered, Refused> {
        let mut members = self.writer.lock();
        let mut brokers = self.brokers.load().edit();
        let wrapper = &body.topic_config_serialize_wrapper;
        let instance = registration.instance();
        if !registration.fits(body.filter_server_list.as_deref().unwrap_or_default()) {
            tracing::warn!(addr = registration.addr, "registration refused: its names or addresses are too long");
            return Err(Refused::TooLong);
        }
        if self.is_full(&brokers, registration) {
            let (broker, addr) = (registration.name, registration.addr);
            tracing::warn!(broker, addr, "registration refused: there are as many brokers as this name server takes");
            return Err(Refused::Brokers(self.limits.brokers));
        }
        let known = brokers.by_name.get(registration.name).map(|broker| Broker::clone(broker));
        let mut first = known.is_none();
        let mut broker =
            known.unwrap_or_else(|| Broker { cluster: registration.cluster.to_owned(), ..Broker::default() });
        broker.acting_master = registration.acting_master.unwrap_or(false);
        broker.zone = registration.zone.map(str::to_owned);
        let new_least = broker.min_id().is_some_and(|least| registration.id < least);

        self.note_conflict(registration, wrapper.data_version.state_version, &broker);
        // An instance that changes its role keeps its address; its old broker id is removed.
        broker.addrs.retain(|id, addr| addr != registration.addr || *id == registration.id);
        let holder = broker.addrs.get(&registration.id);
        if let Some(holder) = holder.filter(|holder| *holder != registration.addr) {
            let held = self.live.find(&Instance::new(registration.cluster, holder));
            if held.is_some_and(|held| held.version.state_version > wrapper.data_version.state_version) {
                tracing::warn!(
                    broker = registration.name,
                    id = registration.id,
                    addr = registration.addr,
                    holder,
                    "registration of an older state version is ignored"
                );
                self.live.remove(&instance);
                self.note_ignored(registration, holder);
                brokers.put(registration.name, registration.cluster, broker);
                self.publish(brokers);
                return Ok(Registered::default());
            }
        }
        if holder.is_none() && wrapper.topic_config_table.len() == 1 {
            tracing::warn!(
                broker = registration.name,
                id = registration.id,
                addr = registration.addr,
                "a single topic before the first full registration is refused"
            );
            // Nothing of it is published: a name without an address would never expire.
            return Err(Refused::SingleTopic);
        }
        let former_addr = broker.addrs.insert(registration.id, registration.addr.to_owned());
        first |= former_addr.is_none_or(|addr| addr.is_empty());
        let brings_topics = registration.brings_topics(&broker);
        let read_only = registration.id != MASTER_ID && broker.acting_master;
        let addrs = broker.addrs.clone();
        brokers.put(registration.name, registration.cluster, broker);
        if let Some(filters) = body.filter_server_list.clone() {
            if filters.is_empty() {
                brokers.filters.remove(&instance);
            } else {
                brokers.filters.insert(instance.clone(), filters);
            }
        }
        if !self.has_addresses(registration, extra) {
            let addresses = Arc::make_mut(&mut brokers.extra_addresses);
            addresses.retain(|other, _| *other != instance && self.live.find(other).is_some());
            addresses.extend(extra.non_empty().map(|extra| (instance.clone(), Arc::new(extra.clone()))));
        }
        if registration.acting_master == Some(true) && members.of(registration.name).next().is_some() {
            // A writable topic has no acting master, so its route needs the address of the real one first.
            self.publish(brokers.edit());
        }

        let changed = self.live.find(&instance).is_none_or(|live| live.version != wrapper.data_version);
        let (mut moved, mut left_out) = (false, 0);
        if brings_topics {
            if delete_missing && wrapper.topic_queue_mapping_info_map.is_empty() {
                let names = wrapper.topic_config_table.values().map(|config| config.topic_name.as_str());
                moved |= self.drop_missing(&mut members, registration.name, &names.collect());
            }
            let name = Arc::from(registration.name);
            for config in wrapper.topic_config_table.values() {
                if members.lacks_room(registration.name, &config.topic_name) {
                    left_out += 1;
                    continue;
                }
                moved |= self.put_topic(&mut members, &name, config, read_only, first || changed);
            }
            if first || changed || moved {
                left_out += self.put_mappings(&mut members, &body);
            }
        }
        self.publish(brokers);
        let timeout = registration.timeout_millis.unwrap_or(DEFAULT_TIMEOUT_MILLIS);
        let version = wrapper.data_version;
        let (live, former) =
            self.live.enter(instance, version, registration.ha_addr, timeout, registration.link.clone());
        match former {
            Some(former) if !changed && !moved => live.remember_all(&former),
            Some(_) => {}
            None => tracing::info!(
                broker = registration.name,
                id = registration.id,
                addr = registration.addr,
                topics = wrapper.topic_config_table.len(),
                "broker registered"
            ),
        }
        if moved {
            self.live.forget_all(Some(&addrs));
        }
        if left_out == 0 {
            live.remember(fingerprint, brings_topics);
        } else {
            let (broker, addr) = (registration.name, registration.addr);
            tracing::warn!(broker, addr, left_out, "topics of this broker have no route: there is no room for more");
        }
        let registered = self.registered(registration, &self.brokers.load());
        if new_least && notify {
            let ha_addr = Some(registration.ha_addr.to_owned());
            (self.min_id_changed)(MinIdChange { addrs, offline_addr: None, ha_addr });
        }
        drop(members);
        if registration.link.is_closed() {
            self.connection_closed(registration.link.id(), notify);
        }
        if left_out == 0 { Ok(registered) } else { Err(Refused::Topics(left_out)) }
    }

    /// Returns whether the tables have exactly these extra addresses for the instance.
    pub(crate) fn has_addresses(&self, registration: &Registration<'_>, extra: &ExtraAddresses) -> bool {
        self.brokers.load().extra_addresses.get(&registration.instance()).map(AsRef::as_ref) == extra.non_empty()
    }

    /// Whether a registration needs a place and there is none.
    fn is_full(&self, brokers: &Brokers, registration: &Registration<'_>) -> bool {
        let in_cluster = brokers.is_in_cluster(registration.name, registration.cluster);
        let broker = brokers.by_name.get(registration.name).filter(|_| in_cluster);
        let is_known = broker.is_some_and(|broker| broker.addrs.values().any(|addr| addr == registration.addr));
        if is_known && self.live.find(&registration.instance()).is_some() {
            return false;
        }
        // An instance may have registered with several names and clusters.
        let addresses = brokers.by_name.values().map(|broker| broker.addrs.len()).sum::<usize>();
        let names = brokers.clusters.values().map(BTreeSet::len).sum::<usize>();
        self.live.count().max(addresses).max(names) >= self.limits.brokers
    }

    /// Builds the answer to a registration.
    fn registered(&self, registration: &Registration<'_>, brokers: &Brokers) -> Registered {
        let master = brokers.by_name.get(registration.name).and_then(|broker| broker.addrs.get(&MASTER_ID));
        let Some(master) = master.filter(|_| registration.id != MASTER_ID) else { return Registered::default() };
        match self.live.find(&Instance::new(registration.cluster, master)) {
            Some(live) => Registered { ha_addr: Some(live.ha_addr.clone()), master_addr: Some(master.clone()) },
            None => Registered::default(),
        }
    }

    /// Adds a topic of the broker. With `overwrite`, an existing one is replaced. Returns true if the broker
    /// did not have it.
    fn put_topic(
        &self,
        members: &mut Members,
        broker: &Arc<str>,
        config: &TopicConfig,
        read_only: bool,
        overwrite: bool,
    ) -> bool {
        let queues = BrokerQueues {
            perm: if read_only { config.perm & !PERM_WRITE } else { config.perm },
            read_queue_nums: config.read_queue_nums,
            write_queue_nums: config.write_queue_nums,
            topic_sys_flag: config.topic_sys_flag,
        };
        let name = &config.topic_name;
        (overwrite || !members.has(broker, name)) && members.put(&self.topics, broker, name, queues)
    }

    /// Removes the broker's topics that are not in `names`. Returns true if any was removed.
    fn drop_missing(&self, members: &mut Members, broker: &str, names: &HashSet<&str>) -> bool {
        let missing: Vec<Arc<str>> = members.of(broker).filter(|topic| !names.contains(&***topic)).cloned().collect();
        for topic in &missing {
            self.remove_queue(members, broker, topic);
        }
        !missing.is_empty()
    }

    /// Stores the mappings of registered topics. Returns the number of those for which there is no room.
    fn put_mappings(&self, members: &mut Members, body: &RegisterBrokerBody) -> usize {
        let infos = &body.topic_config_serialize_wrapper.topic_queue_mapping_info_map;
        if infos.is_empty() {
            return 0;
        }
        let (mut mappings, mut left_out) = (self.mappings.write(), 0);
        for (topic, info) in infos.iter().filter(|(topic, _)| self.topics.find(topic).is_some()) {
            let bytes = mapping_bytes(info);
            if !members.has_room(bytes) {
                left_out += 1;
                continue;
            }
            let mapping = Arc::make_mut(mappings.entry(topic.clone()).or_default());
            let former = mapping.insert(info.bname.clone().unwrap_or_default(), info.clone());
            members.count_mapping(bytes, former.as_ref().map_or(0, mapping_bytes));
        }
        drop(mappings);
        self.invalidate();
        left_out
    }

    /// Returns the version that an instance last registered, for QUERY_DATA_VERSION.
    pub(crate) fn version_of(&self, instance: &Instance) -> Option<DataVersion> {
        self.live.find(instance).map(|live| live.version)
    }

    /// Stores the time of a sign of life.
    pub(crate) fn heartbeat(&self, instance: &Instance) {
        if let Some(live) = self.live.find(instance) {
            self.live.touch(&live);
        }
    }
}
