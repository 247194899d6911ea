//! TLS for a gRPC client. Java's proxy requires that the client offers HTTP/2 (ALPN), which a remoting client does not.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use grpc_client::Client;
use tokio_rustls::TlsConnector;

use crate::load;

/// Connects to a server that the benchmark has started with a self-signed certificate.
pub(super) async fn connect(address: SocketAddr) -> io::Result<Client> {
    let config = load::client_tls().map_err(io::Error::other)?.http2_client_config().expect("a client's settings");
    let socket = load::connect(&address.to_string()).await?;
    let stream = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), socket).await?;
    Client::over(stream).await.map_err(io::Error::other)
}
