//! Free ports.

use std::fmt;
use std::net::Ipv4Addr;

use tokio::net::TcpSocket;

/// A port that nothing else gets while this exists. A server can listen on it all the same.
pub struct FreePort {
    number: u16,
    _reserved: TcpSocket,
    _neighbors: Option<(TcpSocket, TcpSocket)>,
}

/// Returns a free port.
///
/// # Panics
/// There is none.
pub fn free_port() -> FreePort {
    let socket = TcpSocket::new_v4().expect("a socket");
    // With this option several sockets have the same port, as long as only one listens.
    socket.set_reuseaddr(true).expect("a socket that shares its port");
    socket.bind((Ipv4Addr::UNSPECIFIED, 0).into()).expect("a free port");
    FreePort { number: socket.local_addr().expect("a bound socket").port(), _reserved: socket, _neighbors: None }
}

/// Returns a free port for a broker, whose VIP channel is two below it, and whose replication port is one above it.
///
/// # Panics
/// There is none.
pub fn free_broker_port() -> FreePort {
    let reserve = |number: Option<u16>| {
        let socket = TcpSocket::new_v4().expect("a socket");
        // The option is set after binding, so that a port which another test has reserved is rejected.
        socket.bind((Ipv4Addr::UNSPECIFIED, number?).into()).ok()?;
        socket.set_reuseaddr(true).expect("a socket that shares its port");
        Some(socket)
    };
    loop {
        let port = free_port();
        let neighbors = reserve(port.number.checked_sub(2)).zip(reserve(port.number.checked_add(1)));
        if neighbors.is_some() {
            return FreePort { _neighbors: neighbors, ..port };
        }
    }
}

impl FreePort {
    /// Returns its number.
    pub fn number(&self) -> u16 {
        self.number
    }
}

impl fmt::Display for FreePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_server_can_listen_on_a_free_port() {
        let (one, other) = (free_port(), free_port());
        assert_ne!(one.number(), other.number());
        for _ in 0..2 {
            TcpListener::bind(("127.0.0.1", one.number())).unwrap();
        }
    }
}
