//! TLS for replication, which Java does not have.
//!
//! A slave that connects to other servers with TLS first reports the position -1 twice. A master that takes TLS answers
//! with one byte, and the handshake follows. Java's master ignores these reports and sends nothing before the next one,
//! so the log is then copied without TLS. In controller mode [`super::handshake`] follows.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use remoting::tls::Tls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::link::Link;
use super::wire::{Format, Packet};

/// The masters that have taken TLS since the start.
pub(super) type Encrypted = Mutex<HashSet<SocketAddr>>;

const YES: u8 = b'S';
/// The pause before the next look at an incomplete question.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// The position -1, twice.
fn question(format: Format) -> Vec<u8> {
    Packet::report(format, u64::MAX).repeat(2)
}

/// Waits for the first position of a slave, and encrypts the connection if it asks for that.
///
/// # Errors
/// The slave sends nothing within `limit`, the handshake fails, or the slave needs a certificate and uses no TLS.
pub(super) async fn accept(
    mut stream: TcpStream,
    tls: Option<&Tls>,
    format: Format,
    limit: Duration,
) -> io::Result<Link> {
    let Some(tls) = tls.filter(|tls| tls.accepts()) else { return Ok(Link::plain(stream)) };
    if timeout(limit, asks_for_tls(&mut stream, &question(format))).await?? {
        stream.write_all(&[YES]).await?;
        return tls.accept_stream(stream).await.map(Link::encrypted);
    }
    if tls.requires_certificates() {
        return refused("the slave uses no TLS, and tls.server.need.client.auth=require asks for its certificate");
    }
    if tls.authenticates_peers() {
        return refused("the slave uses no TLS, and peerCertificateRequired is true");
    }
    Ok(Link::plain(stream))
}

/// Whether the slave begins with the question. Other bytes stay in the stream.
async fn asks_for_tls(stream: &mut TcpStream, question: &[u8]) -> io::Result<bool> {
    let mut first = vec![0; question.len()];
    loop {
        let len = stream.peek(&mut first).await?;
        if len == 0 || !question.starts_with(&first[..len]) {
            return Ok(false);
        }
        if len == question.len() {
            stream.read_exact(&mut first).await?;
            return Ok(true);
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Encrypts the connection to a master if connections to other servers use TLS and the master takes it. The master has
/// `limit` for its answer.
///
/// # Errors
/// The handshake fails, the master closes the connection, or it takes no TLS although it has done so before or its
/// certificate must be checked.
pub(super) async fn connect(
    mut stream: TcpStream,
    tls: Option<&Tls>,
    format: Format,
    limit: Duration,
    encrypted: &Encrypted,
) -> io::Result<Link> {
    let Some(tls) = tls.filter(|tls| tls.connects()) else { return Ok(Link::plain(stream)) };
    let master = stream.peer_addr()?;
    stream.write_all(&question(format)).await?;
    match timeout(limit, stream.read_u8()).await {
        Ok(Ok(YES)) => {
            encrypted.lock().insert(master);
            tls.connect_stream(stream).await.map(Link::encrypted)
        }
        Ok(Ok(_)) => Err(io::ErrorKind::InvalidData.into()),
        Ok(Err(error)) => Err(error),
        Err(_) if tls.checks_servers() => {
            refused("the master takes no TLS for replication, and tls.client.authServer=true asks for its certificate")
        }
        // It is busy or stands still.
        Err(_) if encrypted.lock().contains(&master) => refused(
            "the master has taken TLS before and does not answer now. If it takes none any more, restart this slave",
        ),
        Err(_) => {
            tracing::warn!("the master takes no TLS for replication: the log is copied without encryption");
            Ok(Link::plain(stream))
        }
    }
}

fn refused(why: &str) -> io::Result<Link> {
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

#[cfg(test)]
mod tests {
    use remoting::tls::{ClientCertificate, ClientSettings, Mode, ServerSettings, Settings};
    use tokio::net::TcpListener;

    use super::*;

    async fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let slave = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (slave, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn a_master_without_tls_is_refused_if_it_had_tls_or_its_certificate_must_be_checked() {
        let ca = concat!(env!("CARGO_MANIFEST_DIR"), "/../remoting/tests/tls/ca.pem");
        for (trusted, took_tls, expected) in [(None, false, true), (None, true, false), (Some(ca.into()), false, false)]
        {
            let client = Some(ClientSettings { trusted, ..ClientSettings::default() });
            let tls = Tls::open(Settings { client, ..Settings::default() }).unwrap();
            let (slave, _silent) = sockets().await;
            let known = slave.peer_addr().ok().filter(|_| took_tls);
            let encrypted = Mutex::new(known.into_iter().collect());
            let connected = connect(slave, Some(&tls), Format::Plain, Duration::from_millis(50), &encrypted).await;
            assert_eq!(connected.is_ok(), expected, "{:?}", connected.err());
        }
    }

    #[tokio::test]
    async fn a_slave_without_tls_is_refused_if_it_needs_a_certificate() {
        for (mode, client_certificate, expected) in [
            (Mode::Enforcing, ClientCertificate::Required, false),
            (Mode::Enforcing, ClientCertificate::Optional, true),
            (Mode::Permissive, ClientCertificate::Required, true),
        ] {
            let server = ServerSettings { mode, client_certificate, ..ServerSettings::default() };
            let tls = Tls::open(Settings { server, ..Settings::default() }).unwrap();
            for positions in [&[0][..], &[-2], &[-1, 0], &[-1, -2]] {
                let (mut slave, master) = sockets().await;
                slave
                    .write_all(&positions.iter().copied().flat_map(i64::to_be_bytes).collect::<Vec<_>>())
                    .await
                    .unwrap();
                let accepted = accept(master, Some(&tls), Format::Plain, Duration::from_secs(5)).await;
                assert_eq!(
                    accepted.is_ok(),
                    expected,
                    "{mode:?} {client_certificate:?} {positions:?}: {:?}",
                    accepted.err()
                );
            }
        }
    }
}
