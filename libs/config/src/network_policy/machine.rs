//! Recognizes this machine.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use parking_lot::Mutex;
use platform::OutgoingConnection;

use super::Peer;

/// Strangers can make a server ask the kernel only this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

static MACHINE: LazyLock<Mutex<Machine>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Machine {
    interfaces: Cached<IpAddr>,
    connections: Cached<OutgoingConnection>,
    /// The addresses that NAT has given to connections of this machine.
    translated: Vec<IpAddr>,
}

/// A list from the kernel, and the time at which it was read.
struct Cached<T>(Option<(Instant, Vec<T>)>);

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Cached(None)
    }
}

impl<T> Cached<T> {
    fn get(&mut self, read: fn() -> Vec<T>) -> &[T] {
        self.0.take_if(|(time, _)| time.elapsed() >= REFRESH_INTERVAL);
        &self.0.get_or_insert_with(|| (Instant::now(), read())).1
    }
}

/// Whether a connection comes from this machine.
#[inline]
pub(super) fn is_own(peer: Peer) -> bool {
    let address = peer.remote.ip().to_canonical();
    address.is_loopback() || address == peer.local.ip() || MACHINE.lock().has_connected(peer)
}

impl Machine {
    fn has_connected(&mut self, peer: Peer) -> bool {
        let address = peer.remote.ip().to_canonical();
        if self.translated.contains(&address) || self.interfaces.get(interfaces).contains(&address) {
            return true;
        }
        // A program that dials the public address of its cloud machine arrives from that address, with its own port.
        let destination = SocketAddr::new(address, peer.local.port());
        let connection = OutgoingConnection { source_port: peer.remote.port(), destination };
        let is_own = self.connections.get(platform::outgoing_connections).contains(&connection);
        self.translated.extend(is_own.then_some(address));
        is_own
    }
}

/// Whether the host of `HOST:PORT` resolves only to addresses of this machine.
pub fn is_own_host(host_and_port: &str) -> bool {
    let interfaces = interfaces();
    let is_own = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified() || interfaces.contains(&ip);
    crate::resolvable(host_and_port)
        .to_socket_addrs()
        .is_ok_and(|mut addresses| addresses.all(|address| is_own(address.ip())))
}

fn interfaces() -> Vec<IpAddr> {
    let ip = |address: Option<SockaddrStorage>| {
        let ipv4 = address?.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        ipv4.or_else(|| address?.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    };
    getifaddrs().into_iter().flatten().filter_map(|interface| ip(interface.address)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_returns_through_nat_is_recognized_by_both_ports() {
        let outgoing = OutgoingConnection { source_port: 40_000, destination: "9.9.9.9:9876".parse().unwrap() };
        let never_stale = Instant::now() + Duration::from_secs(3600);
        let mut machine = Machine { connections: Cached(Some((never_stale, vec![outgoing]))), ..Machine::default() };
        let peer = |remote: &str, port| Peer::new(remote.parse().unwrap(), ([10, 0, 0, 1], port).into());
        for stranger in [peer("9.9.9.8:40000", 9876), peer("9.9.9.9:40001", 9876), peer("9.9.9.9:40000", 9878)] {
            assert!(!machine.has_connected(stranger), "{stranger:?}");
        }
        assert!(machine.has_connected(peer("9.9.9.9:40000", 9876)));
        assert!(machine.has_connected(peer("9.9.9.9:40001", 9876)), "the address is remembered");
    }
}
