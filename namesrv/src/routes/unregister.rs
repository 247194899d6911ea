//! Removes brokers: at their request, when their connection closes, or after silence.
//!
//! Java queues removals and handles them in batches, because each batch reads every topic. Here the topics of a
//! broker are indexed, so each removal is applied at once and cannot affect a later registration.

use std::collections::HashSet;

use super::brokers::{Instance, MASTER_ID};
use super::{Members, MinIdChange, Routes};

impl Routes {
    /// Removes an instance at its own request (UNREGISTER_BROKER). If the broker name does not have the
    /// address, the route stays as it is.
    pub(crate) fn unregister(&self, instance: &Instance, broker: &str, id: i64, notify: bool) {
        let mut members = self.writer.lock();
        self.live.remove(instance);
        self.leave(&mut members, instance, broker, id, notify);
    }

    /// Removes the instances that registered on a closed connection. An instance that has registered again on
    /// another connection stays.
    pub(crate) fn connection_closed(&self, link: u64, notify: bool) {
        self.live.forget_link(link);
        for (instance, entry) in self.live.select(|entry| entry.link.id() == link) {
            let mut members = self.writer.lock();
            if self.live.remove_if(&instance, &entry, |_| true) {
                tracing::warn!(
                    addr = instance.addr,
                    cluster = instance.cluster,
                    "broker removed: its connection closed"
                );
                self.leave_by_address(&mut members, &instance, notify);
            }
        }
    }

    /// Whether any instance registered on this connection. [`Routes::connection_closed`] must follow when it closes.
    pub(crate) fn has_registered(&self, link: u64) -> bool {
        self.live.has_link(link)
    }

    /// Starts the time limits of all instances anew, because the process was suspended and could not listen.
    pub(crate) fn listen_again(&self) {
        self.live.touch_all();
    }

    /// Removes the instances that were silent for too long and closes their connections.
    pub fn expire(&self, notify: bool) {
        for (instance, entry) in self.live.select(|entry| self.live.is_expired(entry)) {
            let mut members = self.writer.lock();
            if self.live.remove_if(&instance, &entry, |entry| self.live.is_expired(entry)) {
                tracing::warn!(
                    addr = instance.addr,
                    cluster = instance.cluster,
                    timeout_millis = entry.timeout_millis,
                    "broker removed: no heartbeat within its limit"
                );
                self.leave_by_address(&mut members, &instance, notify);
                drop(members);
                entry.link.close();
            }
        }
        self.remove_former_names(notify);
    }

    /// Removes addresses at which no live instance is left, such as the former name of a renamed broker that has
    /// stopped.
    fn remove_former_names(&self, notify: bool) {
        let mut members = self.writer.lock();
        let live: HashSet<String> = self.live.select(|_| true).into_iter().map(|(instance, _)| instance.addr).collect();
        for (name, broker) in self.brokers.load_full().by_name.iter() {
            for (id, addr) in broker.addrs.iter().filter(|(_, addr)| !live.contains(*addr)) {
                tracing::warn!(broker = name, id, addr, "broker removed: it no longer registers with this name");
                self.leave(&mut members, &Instance::new(&broker.cluster, addr), name, *id, notify);
            }
        }
    }

    fn leave_by_address(&self, members: &mut Members, instance: &Instance, notify: bool) {
        let brokers = self.brokers.load_full();
        let found = brokers.by_name.iter().filter(|(_, broker)| broker.cluster == instance.cluster).find_map(
            |(name, broker)| {
                let id = broker.addrs.iter().find(|(_, addr)| **addr == instance.addr).map(|(id, _)| *id)?;
                Some((name, id))
            },
        );
        match found {
            Some((name, id)) => self.leave(members, instance, name, id, notify),
            None => self.drop_filters(instance),
        }
    }

    fn drop_filters(&self, instance: &Instance) {
        let mut brokers = self.brokers.load().edit();
        brokers.forget_instance(instance);
        self.publish(brokers);
    }

    /// Removes an instance from its broker name, and removes the name with its last instance.
    fn leave(&self, members: &mut Members, instance: &Instance, name: &str, id: i64, notify: bool) {
        let mut brokers = self.brokers.load().edit();
        brokers.forget_instance(instance);
        let Some(broker) = brokers.broker_mut(name) else {
            self.publish(brokers);
            return;
        };
        let was_least = broker.min_id() == Some(id);
        broker.addrs.retain(|_, addr| *addr != instance.addr);
        let (addrs, acting_master) = (broker.addrs.clone(), broker.acting_master);
        if addrs.is_empty() {
            brokers.remove(name);
            self.publish(brokers.edit());
            for topic in members.remove_broker(&self.topics, name) {
                self.remove_mapping(members, &topic);
            }
            tracing::info!(broker = name, "broker name removed: its last instance has left");
        } else if acting_master && !addrs.contains_key(&MASTER_ID) {
            // No broker of the name accepts messages until a master is back; the slave with the minimum id may
            // act as master for reads.
            members.wipe_write(name);
        }
        let notify = notify && was_least && acting_master && !addrs.is_empty();
        self.publish(brokers);
        if notify {
            let offline_addr = Some(instance.addr.clone());
            (self.min_id_changed)(MinIdChange { addrs, offline_addr, ha_addr: None });
        }
    }
}
