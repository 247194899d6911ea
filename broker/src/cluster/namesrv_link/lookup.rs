//! Finds the name servers: the addresses of `namesrvAddr`, all DNS addresses of its host names
//! (`fetchNameSrvAddrByDnsLookup`), or without `namesrvAddr` the answer of an HTTP address server
//! (`fetchNamesrvAddrByAddressServer`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use config::setup::{AddressServer, addresses, check_addresses};
use config::{BrokerConfig, Live};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Time limit of a request to the address server or to DNS, as in Java.
const LIMIT: Duration = Duration::from_secs(3);
/// Longest answer of an address server in bytes.
const LONGEST: usize = 64 << 10;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The source that the configuration names.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    /// Fixed addresses.
    Listed(Vec<String>),
    /// Host names that are looked up in DNS.
    Dns(Vec<String>),
    /// The URL of an address server.
    Server,
}

/// The name servers' addresses.
pub(super) struct Lookup {
    config: Arc<Live<BrokerConfig>>,
    server: AddressServer,
    /// The result of the last successful lookup, and its source.
    found: Mutex<Option<(Source, Vec<String>)>>,
    /// Whether the last lookup failed; only the first failure in a row is logged.
    failed: AtomicBool,
}

impl Lookup {
    pub(super) fn new(config: Arc<Live<BrokerConfig>>, server: AddressServer) -> Lookup {
        Lookup { config, server, found: Mutex::default(), failed: AtomicBool::new(false) }
    }

    /// The addresses of the last successful lookup, or those of `namesrvAddr` before it.
    pub(super) fn addresses(&self) -> Vec<String> {
        match (self.source(), &*self.found.lock()) {
            (Source::Listed(listed), _) => listed,
            (source, Some((found, addresses))) if *found == source => addresses.clone(),
            (Source::Dns(listed), _) => listed,
            (Source::Server, _) => Vec::new(),
        }
    }

    /// Looks up the addresses if the configuration asks for it. After a failure the old ones stay in use.
    pub(super) async fn refresh(&self) {
        let source = self.source();
        let (looked_up, advice) = match &source {
            Source::Listed(_) => return,
            Source::Dns(names) => (resolve(names).await, "check the host names of namesrvAddr, and DNS".to_owned()),
            Source::Server => {
                let AddressServer { host, path } = &self.server;
                (
                    ask(&self.server).await,
                    format!("check http://{host}{path} and rmqAddressServerDomain, or set namesrvAddr"),
                )
            }
        };
        match looked_up {
            Ok(addresses) => {
                self.failed.store(false, Ordering::Relaxed);
                let new = Some((source, addresses));
                let mut found = self.found.lock();
                if *found != new {
                    tracing::info!(namesrv = ?new.as_ref().map(|(_, addresses)| addresses), "found the name servers");
                    *found = new;
                }
            }
            Err(error) if !self.failed.swap(true, Ordering::Relaxed) => {
                tracing::warn!(error, "cannot look up the name servers, trying again: {advice}");
            }
            Err(_) => {}
        }
    }

    /// Repeats the lookup until `stop`.
    pub(super) async fn run(&self) {
        loop {
            let config = self.config.load_full();
            let period = match self.source() {
                Source::Server => config.fetch_namesrv_addr_interval,
                Source::Listed(_) | Source::Dns(_) => i64::from(config.update_name_server_addr_period),
            };
            sleep(Duration::from_millis(u64::try_from(period).unwrap_or(0).max(100))).await;
            self.refresh().await;
        }
    }

    fn source(&self) -> Source {
        let config = self.config.load();
        let listed: Vec<_> = addresses(config.namesrv_addr.as_deref()).map(str::to_owned).collect();
        match (listed.is_empty(), config.fetch_name_srv_addr_by_dns_lookup) {
            (false, true) => Source::Dns(listed),
            (true, _) if config.fetch_namesrv_addr_by_address_server => Source::Server,
            _ => Source::Listed(listed),
        }
    }
}

/// The addresses of all host names, without duplicates.
pub(crate) async fn resolve(names: &[String]) -> Result<Vec<String>, String> {
    let mut found = Vec::new();
    for name in names {
        let resolved = timeout(LIMIT, tokio::net::lookup_host(name)).await.map_err(|_| format!("{name}: no answer"))?;
        for address in resolved.map_err(|error| format!("{name}: {error}"))? {
            let address = address.to_string();
            if !found.contains(&address) {
                found.push(address);
            }
        }
    }
    Ok(found)
}

/// Reads the answer of an address server: the first line of its body is the list.
///
/// # Errors
/// The server does not respond with a list of addresses.
pub async fn ask(server: &AddressServer) -> Result<Vec<String>, String> {
    let body = match timeout(LIMIT, get(server)).await {
        Ok(body) => body.map_err(|error| error.to_string())?,
        Err(_) => return Err(format!("no answer within {LIMIT:?}")),
    };
    let text = String::from_utf8_lossy(&body);
    let list = text.trim().lines().next().unwrap_or_default();
    check_addresses(Some(list)).map_err(|error| error.to_string())?;
    let found: Vec<_> = addresses(Some(list)).map(str::to_owned).collect();
    if found.is_empty() { Err("the answer is empty".to_owned()) } else { Ok(found) }
}

async fn get(server: &AddressServer) -> Result<Bytes, Failure> {
    let stream = TcpStream::connect(&server.host).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(&server.path).header(header::HOST, &server.host).body(Empty::<Bytes>::new())?;
    let answer = async {
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("the answer is {}", response.status()).into());
        }
        Ok(Limited::new(response.into_body(), LONGEST).collect().await?.to_bytes())
    };
    tokio::pin!(connection, answer);
    // The server may close the connection first; the answer counts all the same.
    tokio::select! {
        answer = &mut answer => answer,
        _ = &mut connection => answer.await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Answers each connection with the next of `answers`, and refuses the connections after them.
    async fn address_server(answers: &'static [&'static str]) -> AddressServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = vec![0; 1024];
                let length = stream.read(&mut request).await.unwrap();
                assert!(request[..length].starts_with(b"GET /rocketmq/nsaddr HTTP/1.1\r\n"));
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        AddressServer { host, path: "/rocketmq/nsaddr".to_owned() }
    }

    fn lookup(server: AddressServer, change: impl FnOnce(&mut BrokerConfig)) -> Lookup {
        let mut config = BrokerConfig { namesrv_addr: None, ..Default::default() };
        change(&mut config);
        Lookup::new(Arc::new(Live::new(config)), server)
    }

    #[tokio::test]
    async fn an_address_server_is_asked_and_its_failures_change_nothing() {
        let server = address_server(&[
            "HTTP/1.1 200 OK\r\nContent-Length: 25\r\n\r\n10.0.0.1:9876;10.0.0.2:1\n",
            "HTTP/1.1 404 Not Found\r\nContent-Length: 8\r\n\r\n10.0.0.3",
            "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n<html/>",
            "HTTP/1.1 200 OK\r\nContent-Length: 999999999\r\n\r\n10.0.0.3:1",
            "",
            "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n10.0.0.4:1\r\nx",
        ])
        .await;
        let lookup = lookup(server, |config| config.fetch_namesrv_addr_by_address_server = true);
        assert_eq!(lookup.addresses(), [""; 0]);
        for _ in 0..5 {
            lookup.refresh().await;
            assert_eq!(lookup.addresses(), ["10.0.0.1:9876", "10.0.0.2:1"]);
        }
        lookup.refresh().await;
        assert_eq!(lookup.addresses(), ["10.0.0.4:1"]);
        lookup.refresh().await;
        assert!(lookup.failed.load(Ordering::Relaxed), "nothing listens there any more");
        lookup.config.update(&[("namesrvAddr", "a:1")]).unwrap();
        assert_eq!(lookup.addresses(), ["a:1"], "namesrvAddr goes before it");
    }

    #[tokio::test]
    async fn host_names_stand_for_all_their_addresses() {
        let none = AddressServer { host: String::new(), path: String::new() };
        let lookup = lookup(none, |config| {
            config.namesrv_addr = Some("localhost:9876; 127.0.0.1:9876;127.0.0.2:5".to_owned());
            config.fetch_name_srv_addr_by_dns_lookup = true;
        });
        assert_eq!(lookup.addresses(), ["localhost:9876", "127.0.0.1:9876", "127.0.0.2:5"], "before the first look-up");
        lookup.refresh().await;
        let found = lookup.addresses();
        assert_eq!(found.iter().filter(|address| *address == "127.0.0.1:9876").count(), 1, "{found:?}");
        assert_eq!(found.last().unwrap(), "127.0.0.2:5");
        assert!(!found.iter().any(|address| address.starts_with("localhost")), "{found:?}");
        lookup.config.update(&[("namesrvAddr", "no.such.host.invalid:1")]).unwrap();
        lookup.refresh().await;
        assert_eq!(lookup.addresses(), ["no.such.host.invalid:1"]);
    }
}
