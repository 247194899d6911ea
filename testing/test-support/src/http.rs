//! The HTTP client of the tests.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::{LIMIT, block_on};

/// Returns the status and the body at a path of a port of this machine.
///
/// # Panics
/// Nothing listens there, or it does not answer in HTTP.
pub async fn http_get(port: u16, path: &str) -> (u16, String) {
    HttpClient::local(port).request("GET", path, None).await.expect("an HTTP response")
}

/// A client of one server, with a new connection for each request.
#[derive(Clone, Copy)]
pub struct HttpClient {
    /// The server's address.
    pub addr: SocketAddr,
    /// The timeout of a whole request.
    pub timeout: Duration,
}

impl HttpClient {
    /// Creates a client of a port of this machine.
    pub fn local(port: u16) -> HttpClient {
        HttpClient { addr: (Ipv4Addr::LOCALHOST, port).into(), timeout: LIMIT }
    }

    /// Sends a GET request from synchronous code; see [`HttpClient::request`].
    pub fn get_blocking(self, path: &str) -> io::Result<(u16, String)> {
        block_on(self.request("GET", path, None))
    }

    /// Returns the status and the body of the response. `content` is the request's media type and body.
    pub async fn request(self, method: &str, path: &str, content: Option<(&str, String)>) -> io::Result<(u16, String)> {
        let head = hyper::Request::builder().method(method).uri(path).header("Host", self.addr.to_string());
        let request = match content {
            Some((media_type, body)) => head.header("Content-Type", media_type).body(body),
            None => head.body(String::new()),
        };
        let exchange = async {
            let stream = TokioIo::new(TcpStream::connect(self.addr).await?);
            let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
            tokio::spawn(connection);
            let (head, body) = sender.send_request(request?).await?.into_parts();
            let body = String::from_utf8(body.collect().await?.to_bytes().into())?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>((head.status.as_u16(), body))
        };
        tokio::time::timeout(self.timeout, exchange).await?.map_err(io::Error::other)
    }
}
