//! Decides who may connect to a server, and what they may do. Every listener asks [`NetworkPolicy::check`].
//! `docs/security.md` has the result for each port.

mod machine;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use thiserror::Error;

pub use self::machine::is_own_host;
use crate::addresses::is_private;
use crate::{Addresses, ProtectionConfig};

/// The machines that a server serves at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    #[default]
    Network,
    /// Nothing says that other machines take part.
    OwnMachine,
}

/// The ends of an accepted connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub remote: SocketAddr,
    pub local: SocketAddr,
    /// The client that a PROXY header names. Anybody can send such a header, so it can only lower the trust.
    pub proxied: Option<IpAddr>,
}

impl Peer {
    /// Returns a peer without a PROXY header.
    pub fn new(remote: SocketAddr, local: SocketAddr) -> Peer {
        Peer { remote, local, proxied: None }
    }

    /// Returns a peer of which only the address is known.
    pub fn at(address: IpAddr) -> Peer {
        Peer::new((address, 0).into(), ([0, 0, 0, 0], 0).into())
    }
}

/// What a peer wants to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// It does what applications do, or reads metrics.
    Messaging,
    /// It sends an admin request that reveals no secret, and changes nothing that a send could not.
    Inspection,
    /// It sends any other admin request.
    Administration,
    /// It replicates, registers as a broker, or joins the controller quorum.
    Replication,
}

/// What a peer has shown besides its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// The server asks for none.
    NotRequired,
    /// The server has users, and the peer is none of them.
    Missing,
    /// The server verifies the peer's signature or certificate.
    Verified,
}

/// The key of an IP allowlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowlistKey {
    Admin,
    Ha,
}

impl fmt::Display for AllowlistKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AllowlistKey::Admin => "adminAddresses",
            AllowlistKey::Ha => "haAddresses",
        })
    }
}

/// Why a peer is rejected. Each text names the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Denial {
    #[error(
        "this server serves only its own machine, and not {address}. To open it, add bindAddress=0.0.0.0 to broker.conf, or \
         start ferromq with --bind 0.0.0.0"
    )]
    OtherMachine { address: IpAddr },
    #[error(
        "{key} does not have {address}. To allow this request, add the address to that key, and restart the server"
    )]
    NotListed { key: AllowlistKey, address: IpAddr },
    #[error(
        "{address} is a public address without credentials. To allow this request, add this line to the server's \
         configuration file, and restart the server: {key}=default,{address}"
    )]
    PublicAddress { key: AllowlistKey, address: IpAddr },
    #[error(
        "this broker authenticates its clients, and no super user has signed a request from {address}. Give the replica \
         innerClientAuthenticationCredentials. If it replicates over a separate network, also list it in the master's \
         broker.conf, with any addresses that the key already has: haAddresses=default,{address}"
    )]
    Unauthenticated { address: IpAddr },
}

/// The rules of one server.
#[derive(Clone, Debug, Default)]
pub struct NetworkPolicy {
    reach: Reach,
    admin_addresses: Addresses,
    ha_addresses: Addresses,
    /// The public addresses in the server's settings: those of other servers, and its own behind NAT.
    named: Vec<IpAddr>,
}

impl NetworkPolicy {
    pub fn new(reach: Reach, allowlists: &ProtectionConfig) -> NetworkPolicy {
        let ProtectionConfig { admin_addresses, ha_addresses, .. } = allowlists.clone();
        NetworkPolicy { reach, admin_addresses, ha_addresses, named: Vec::new() }
    }

    pub fn reach(&self) -> Reach {
        self.reach
    }

    /// Trusts the machine at a `HOST:PORT` of the server's settings like a private one. A name is resolved only now.
    pub fn trust(&mut self, host_and_port: &str) {
        let resolved = crate::resolvable(host_and_port).to_socket_addrs().into_iter().flatten();
        self.named.extend(resolved.map(|address| address.ip().to_canonical()).filter(|address| !is_private(*address)));
    }

    /// Returns the reason if a peer may not do this. No connection is opened.
    #[inline]
    pub fn check(&self, peer: Peer, activity: Activity, credentials: Credentials) -> Result<(), Denial> {
        let address = peer.remote.ip().to_canonical();
        if self.reach == Reach::OwnMachine && !machine::is_own(peer) {
            return Err(Denial::OtherMachine { address });
        }
        let (key, allowlist) = match activity {
            Activity::Messaging => return Ok(()),
            Activity::Inspection | Activity::Administration => (AllowlistKey::Admin, &self.admin_addresses),
            Activity::Replication => (AllowlistKey::Ha, &self.ha_addresses),
        };
        // Brokers send admin requests to each other.
        if allowlist.contains(address) || self.ha_addresses.contains(address) {
            return Ok(());
        }
        if !allowlist.are_all() {
            return Err(Denial::NotListed { key, address });
        }
        match (activity, credentials) {
            (Activity::Inspection, _) | (_, Credentials::Verified) => Ok(()),
            (_, Credentials::Missing) => Err(Denial::Unauthenticated { address }),
            (_, Credentials::NotRequired) if self.is_nearby(peer) => {
                peer.proxied.map_or(Ok(()), |client| self.check(Peer::at(client), activity, credentials))
            }
            // A new line would replace the entries, and a stranger must not see them.
            (_, Credentials::NotRequired) if allowlist.has_entries() => Err(Denial::NotListed { key, address }),
            (_, Credentials::NotRequired) => Err(Denial::PublicAddress { key, address }),
        }
    }

    /// Whether a peer is on a private network, on a machine that the settings name, or on this machine. A public subnet of
    /// this machine does not count, because hosters put many customers into one.
    fn is_nearby(&self, peer: Peer) -> bool {
        let address = peer.remote.ip().to_canonical();
        is_private(address) || self.named.contains(&address) || machine::is_own(peer)
    }
}
