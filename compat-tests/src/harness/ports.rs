//! Free ports for servers.

/// Returns a port `p` for a broker: `p`, `p - 2` (its second port) and `p + 1` (replication) are free, and no
/// other call returns them while this process runs.
///
/// # Panics
/// No such port is left.
pub fn broker_port() -> u16 {
    std::mem::ManuallyDrop::new(test_support::free_broker_port()).number()
}

/// Keeps a reserved port from later tests, which a client in a shared JVM might otherwise reach by its old address.
pub(super) fn keep_until_exit(addr: std::net::SocketAddr) {
    let socket = std::mem::ManuallyDrop::new(tokio::net::TcpSocket::new_v4().expect("a socket"));
    socket.set_reuseaddr(true).and_then(|()| socket.bind(addr)).expect("a socket that shares its port");
}
