//! Accepts connections on every kind of listener, and keeps them from using up the file descriptors of the process.

use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

/// The delay after a failed `accept`, usually for lack of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(50);

static RESERVED: OnceLock<fn() -> Range<u64>> = OnceLock::new();

/// Which connections are rejected first when file descriptors run out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Clients, which get none of the reserved descriptors.
    Normal,
    /// Replicas and health checks, which may use the lower half of them.
    High,
}

impl Priority {
    fn admits(self, descriptor: u64, reserved: &Range<u64>) -> bool {
        match self {
            Priority::Normal => descriptor < reserved.start,
            Priority::High => descriptor < reserved.start.midpoint(reserved.end),
        }
    }
}

/// Sets the function that returns the highest file descriptors of the process, which [`accept`] leaves free. Only the
/// first call has an effect; without one nothing is reserved.
pub fn reserve_descriptors(reserved: fn() -> Range<u64>) {
    RESERVED.get_or_init(|| reserved);
}

/// Waits for the next connection. One that would hold a reserved descriptor is closed at once, so that its client can
/// turn to another server. Errors are logged and retried. Cancel safe.
pub async fn accept(listener: &TcpListener, priority: Priority) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((socket, peer)) => {
                let descriptor = u64::from(socket.as_raw_fd().unsigned_abs());
                let reserved = RESERVED.get().map(|reserved| reserved());
                let Some(reserved) = reserved.filter(|reserved| !priority.admits(descriptor, reserved)) else {
                    return (socket, peer);
                };
                tracing::warn!(
                    %peer,
                    limit = reserved.end,
                    "connection rejected: too many open files. Raise the limit (LimitNOFILE of systemd, ulimit -Hn)"
                );
            }
            Err(error) => {
                tracing::warn!(%error, local = ?listener.local_addr().ok(), "cannot accept a connection");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
