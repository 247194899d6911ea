//! Encrypts connections whose owner needs a socket with plain bytes.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::Tls;

/// Size of the buffer for each direction.
const BUFFER: usize = 64 * 1024;
/// Time that a side has to take one buffer.
const WRITE_LIMIT: Duration = Duration::from_secs(60);

impl Tls {
    /// Performs the handshake with a server. Returns a socket for plain bytes, which a task passes on.
    ///
    /// # Errors
    /// The settings have no connecting side, or the handshake fails or takes too long.
    pub async fn connect_tunnel(&self, remote: TcpStream) -> io::Result<TcpStream> {
        tunnel(self.connect_stream(remote).await?, WRITE_LIMIT)
    }

    /// Performs the handshake with a client. Returns a socket for plain bytes, which a task passes on.
    ///
    /// # Errors
    /// TLS is disabled, or the handshake fails or takes too long.
    pub async fn accept_tunnel(&self, remote: TcpStream) -> io::Result<TcpStream> {
        tunnel(self.accept_stream(remote).await?, WRITE_LIMIT)
    }
}

/// The connection ends when either side closes it, or takes nothing for `limit`.
fn tunnel(remote: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, limit: Duration) -> io::Result<TcpStream> {
    let (near, far) = std::os::unix::net::UnixStream::pair()?;
    near.set_nonblocking(true)?;
    far.set_nonblocking(true)?;
    // For reads and writes a local socket is like a TCP socket.
    let near = TcpStream::from_std(OwnedFd::from(near).into())?;
    let (from_owner, to_owner) = UnixStream::from_std(far)?.into_split();
    let (from_remote, to_remote) = tokio::io::split(remote);
    tokio::spawn(async move {
        // Both sides see the end of a broken connection.
        tokio::select! {
            _ = pass_on(from_owner, to_remote, limit) => {}
            _ = pass_on(from_remote, to_owner, limit) => {}
        }
    });
    Ok(near)
}

/// Passes on all bytes and the end of `from`.
async fn pass_on(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, limit: Duration) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        let len = from.read(&mut buffer).await?;
        if len == 0 {
            return timeout(limit, to.shutdown()).await?;
        }
        let write = async {
            to.write_all(&buffer[..len]).await?;
            to.flush().await
        };
        timeout(limit, write).await??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::{ClientSettings, ServerSettings, Settings};

    #[tokio::test]
    async fn a_handshake_does_not_wait_for_a_silent_server() {
        let server = ServerSettings { handshake_limit: Duration::from_millis(50), ..ServerSettings::default() };
        let settings = Settings { server, client: Some(ClientSettings::default()), ..Settings::default() };
        let silent = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let remote = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let tls = Tls::open(settings).unwrap();
        let connected = timeout(Duration::from_secs(60), tls.connect_tunnel(remote)).await.expect("the limit counts");
        assert_eq!(connected.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    /// A closed connection must not wait for a peer that sends nothing, whether it reads the rest or not.
    #[tokio::test]
    async fn a_silent_peer_keeps_no_closed_connection() {
        for unread in [0, 1, 5000] {
            let (remote, peer) = tokio::io::duplex(1000);
            let mut near = tunnel(remote, Duration::from_millis(50)).unwrap();
            near.write_all(&vec![1; unread]).await.unwrap();
            drop(near);
            let tasks = tokio::runtime::Handle::current().metrics();
            let ended = async {
                while tasks.num_alive_tasks() > 0 {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            timeout(Duration::from_secs(60), ended).await.unwrap_or_else(|_| panic!("{unread} unread bytes"));
            drop(peer);
        }
    }
}
