//! The advertised address, `brokerIP1:listenPort`. A request can change both keys, for a broker behind a mapped port.
//!
//! As in Java, name servers and admin responses get the new address. The listeners, the store host in messages and the
//! registration with the controllers keep the address of the startup, [`Identity::addr`].

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use config::value::Value;
use config::{BrokerConfig, ListenerConfig, Live, LiveFile, NettyServerConfig};
use parking_lot::Mutex;
use remoting::Command;
use remoting::body::topic::{PERM_WRITE, TopicConfig};
use remoting::body::topic_move::{FLAG_AWAITS_MOVE, FLAG_MOVED, MOVE_ATTRIBUTE, MoveRole};
use remoting::header::{ADVERTISED_LISTENERS, REPLICA_GROUP_ADDRESS, REPLICA_GROUP_LISTENERS};

use super::servers::SHORT_TIMEOUT;
use super::{NamesrvLink, requests};
use crate::base::identity::Identity;

/// An id that no registered broker has. With its own id the broker would also lose its new address at a name server of
/// version 4, and later versions would tell its replicas that it has gone.
const NO_BROKER_ID: i64 = -1;

/// The current address, and the one that each name server knows.
pub(super) struct Advertised {
    current: Mutex<String>,
    /// By name server.
    registered: Mutex<BTreeMap<String, String>>,
    /// `grpcServerPort`, if the embedded proxy runs.
    proxy_port: OnceLock<u16>,
    /// `replicaGroupAddress`.
    of_group: Option<String>,
    listeners: Arc<Live<ListenerConfig>>,
}

impl Advertised {
    pub(super) fn new(who: &Identity, of_group: Option<String>, listeners: Arc<Live<ListenerConfig>>) -> Advertised {
        Advertised {
            current: Mutex::new(who.addr.clone()),
            registered: Mutex::default(),
            proxy_port: OnceLock::new(),
            of_group,
            listeners,
        }
    }
}

impl NamesrvLink {
    /// The advertised address.
    pub(crate) fn address(&self) -> String {
        self.advertised.current.lock().clone()
    }

    /// The address that clients get in place of the master's.
    pub(crate) fn group_address(&self) -> Option<&str> {
        self.advertised.of_group.as_deref()
    }

    /// Returns the keys with further addresses that are set, each with its value.
    pub(crate) fn extra_addresses(&self) -> impl Iterator<Item = (&'static str, String)> {
        let listeners = self.advertised.listeners.load_full();
        let keys = [
            (REPLICA_GROUP_ADDRESS, self.group_address().map(str::to_owned)),
            (ADVERTISED_LISTENERS, listeners.advertised_listeners.print()),
            (REPLICA_GROUP_LISTENERS, listeners.replica_group_listeners.print()),
        ];
        keys.into_iter().filter_map(|(key, value)| Some((key, value?)))
    }

    /// Returns whether a client in another network reaches this broker at this address.
    pub(crate) fn is_listener_address(&self, host: &str, port: i32) -> bool {
        let listeners = self.advertised.listeners.load();
        let addresses = listeners.advertised_listeners.iter().chain(listeners.replica_group_listeners.iter());
        addresses.filter_map(|(_, address)| address.rsplit_once(':')).any(|(own_host, own_port)| {
            let (own_host, host) = (own_host.trim_matches(['[', ']']), host.trim_matches(['[', ']']));
            own_port.parse() == Ok(port) && own_host.eq_ignore_ascii_case(host)
        })
    }

    /// Returns whether the clients in any network reach the replica group through a load balancer.
    pub(crate) fn has_group_address(&self) -> bool {
        self.extra_addresses().any(|(key, _)| matches!(key, REPLICA_GROUP_ADDRESS | REPLICA_GROUP_LISTENERS))
    }

    /// REGISTER_BROKER with these topics, for the advertised `address`.
    pub(super) fn registration(&self, address: &str, config: &BrokerConfig, topics: requests::Topics) -> Command {
        let configs = topics.configs.into_iter().map(|topic| self.as_routed(topic)).collect();
        let id = self.fenced_id.lock().unwrap_or_else(|| self.tables.identity.role.registered_id());
        let request =
            requests::register(&self.tables.identity, id, address, config, requests::Topics { configs, ..topics });
        self.extra_addresses().fold(request, |request, (key, value)| request.field(key, value))
    }

    /// A draining broker is in no producer's route, and neither is the source of a move, or its target before it opens.
    pub(super) fn as_routed(&self, mut topic: TopicConfig) -> TopicConfig {
        if self.tables.topics.draining_since().is_some() {
            topic.perm &= !PERM_WRITE;
        }
        let flag = match MoveRole::of(&topic.attributes) {
            None => return topic,
            Some(MoveRole::Source(_)) => Some(FLAG_MOVED),
            Some(MoveRole::Target(target)) => (!target.is_open).then_some(FLAG_AWAITS_MOVE),
        };
        topic.attributes.remove(MOVE_ATTRIBUTE);
        if let Some(flag) = flag {
            topic.topic_sys_flag |= flag;
            topic.perm &= !PERM_WRITE;
        }
        topic
    }

    /// The port that routes name for gRPC clients: that of the embedded proxy, or else the advertised one.
    pub(crate) fn grpc_port(&self) -> u16 {
        let advertised = || self.address().rsplit_once(':')?.1.parse().ok();
        self.advertised.proxy_port.get().copied().or_else(advertised).unwrap_or(self.tables.identity.port)
    }

    /// Sets the gRPC port of the embedded proxy; later calls have no effect.
    pub(crate) fn set_proxy_port(&self, port: u16) {
        let _ = self.advertised.proxy_port.set(port);
    }

    /// Takes the advertised address from the settings, for all later registrations. `listenPort=0` stands for the port
    /// that the broker listens on.
    pub(crate) fn update_address(&self, settings: &LiveFile) {
        // The settings are read under the lock, so that the last of several changes wins.
        let mut current = self.advertised.current.lock();
        let port = settings.current::<NettyServerConfig>().and_then(|netty| u16::try_from(netty.listen_port).ok());
        let port = port.filter(|port| *port != 0).unwrap_or(self.tables.identity.port);
        let address = format!("{}:{port}", self.tables.config.load().broker_ip1);
        if *current != address {
            tracing::info!(
                from = *current,
                to = address,
                listening = self.tables.identity.port,
                "the advertised address has changed"
            );
            *current = address;
        }
    }

    /// Unregisters the previous address from name servers that have accepted a `registration` with another one. They
    /// would keep it until it expires, and then close the connection that the new address is registered on.
    pub(super) async fn withdraw_previous_address(&self, accepted: Vec<String>, registration: &Command) {
        let Some(address) = registration.get("brokerAddr") else { return };
        for namesrv in accepted {
            let previous = self.advertised.registered.lock().insert(namesrv.clone(), address.to_owned());
            let Some(previous) = previous.filter(|previous| previous != address) else { continue };
            let command = requests::unregister(&self.tables.identity, &previous, NO_BROKER_ID);
            for (namesrv, response) in self.servers.send(&[namesrv], &command, SHORT_TIMEOUT).await {
                // The connection is closed then, which removes the address as well.
                if let Err(error) = response {
                    self.servers.is_lost(&namesrv, &error);
                }
            }
        }
    }
}
