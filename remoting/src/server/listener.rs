//! Opening ports: those of a [`Server`](super::Server), and those that other code serves.

use std::net::{Shutdown, SocketAddr};
use std::ops::Deref;

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::TcpListener;

use super::ServerOptions;

/// A listening socket whose port is free as soon as it is dropped.
#[derive(Debug)]
pub struct Listener(TcpListener);

impl Listener {
    /// Opens a port like [`listen`].
    ///
    /// # Errors
    /// The error of the system, such as an address in use or a missing permission.
    pub fn open(addr: SocketAddr) -> std::io::Result<Listener> {
        listen(addr).map(Listener)
    }
}

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Listener {
        Listener(socket)
    }
}

impl Deref for Listener {
    type Target = TcpListener;

    fn deref(&self) -> &TcpListener {
        &self.0
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting shares the socket until its `exec`.
        let _ = SockRef::from(&self.0).shutdown(Shutdown::Read);
    }
}

/// Opens a port that no [`Server`](super::Server) serves, such as the one for replicas. `[::]` takes IPv4 as well. Call
/// it inside a tokio runtime.
///
/// # Errors
/// The error of the system, such as an address in use or a missing permission.
pub fn listen(addr: SocketAddr) -> std::io::Result<TcpListener> {
    open(&ServerOptions { listen: addr, ..ServerOptions::default() })
}

/// Opens the port of a server.
pub(super) fn open(options: &ServerOptions) -> std::io::Result<TcpListener> {
    let addr = options.listen;
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if addr.is_ipv6() {
        // The system's default may be another one (net.ipv6.bindv6only).
        socket.set_only_v6(false)?;
    }
    if options.receive_buffer > 0 {
        socket.set_recv_buffer_size(options.receive_buffer)?;
    }
    if options.send_buffer > 0 {
        socket.set_send_buffer_size(options.send_buffer)?;
    }
    socket.bind(&addr.into())?;
    socket.listen(i32::try_from(options.backlog).unwrap_or(i32::MAX))?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn all_addresses_are_those_of_ipv4_and_ipv6() {
        let Ok(listener) = listen("[::]:0".parse().unwrap()) else {
            // This machine has no IPv6.
            return;
        };
        let port = listener.local_addr().unwrap().port();
        for host in ["127.0.0.1", "::1"] {
            TcpStream::connect((host, port)).await.unwrap();
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_dropped_listener_frees_its_port_although_a_child_process_shares_the_socket() {
        let port = test_support::free_port();
        let addr = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let listener = Listener::open(addr).unwrap();
        let _inherited = SockRef::from(&*listener).try_clone().unwrap();
        drop(listener);
        assert_eq!(TcpStream::connect(addr).await.unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
        Listener::open(addr).unwrap();
    }
}
