//! The port for Prometheus (`metricsPromExporterPort`): `/health`, `/ready`, and the metrics at every other path.
//!
//! The port is open before the server has started. Metrics are read on a blocking thread and sent while they are read,
//! so the text of a large server is never in memory as a whole.

use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::network_policy::{Activity, Credentials, Denial, NetworkPolicy, Peer, Reach};
use config::{MetricsExporterType, NettyServerConfig, ProtectionConfig};
use http_body_util::channel::{Channel, Sender};
use http_body_util::{Either, Full};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode, Uri};
use hyper_util::rt::{TokioIo, TokioTimer};
use remoting::server::{Listener, Priority, accept};
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinSet, spawn_blocking};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Exported;
use crate::listen;

/// Maximum number of connections at a time; others wait.
const MAX_CONNECTIONS: usize = 64;
/// Maximum number of threads that read metrics. A thread may go on for a while after its client has left.
const MAX_SCRAPES: usize = 4;
/// A client must send its request within this time.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);
/// A connection is closed after this time.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// Number of chunks that may wait for the network.
const CHUNKS_AHEAD: usize = 16;
/// The content type of Prometheus' text format.
const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Selects the readiness probe of the Helm chart. An older server ignores a query, and responds as for `/ready`. At an
/// unknown path it would respond with its metrics, and always pass.
const SERVICE_QUERY: &str = "for=service";

/// The port cannot be opened.
#[derive(Debug, Error)]
#[error("cannot export metrics: {0}")]
pub struct BadPort(String);

/// The open port. It is closed when this is dropped.
pub(crate) struct Port<S> {
    exported: Arc<OnceLock<Arc<S>>>,
    task: AbortOnDropHandle<()>,
}

impl<S: Exported> Port<S> {
    /// Opens the port if `kind` asks for one. The arguments are the values of `metricsExporterType`,
    /// `metricsPromExporterHost` and `metricsPromExporterPort`.
    ///
    /// # Errors
    /// Host and port are no address, or the port cannot be opened.
    pub(crate) fn open(
        kind: MetricsExporterType,
        host: &str,
        port: i32,
        reach: Reach,
    ) -> Result<Option<Port<S>>, BadPort> {
        if kind != MetricsExporterType::Prometheus {
            return Ok(None);
        }
        Port::bind(host, port, reach, Some(Arc::new(Semaphore::new(MAX_SCRAPES)))).map(Some)
    }

    /// Opens a port that serves no metrics. A failure is only logged, because servers that push may share a host and the key.
    pub(super) fn open_for_probes(host: &str, port: i32) -> Option<Port<S>> {
        Port::bind(host, port, Reach::Network, None)
            .inspect_err(|BadPort(cause)| tracing::warn!("the server has no health probes: {cause}"))
            .ok()
    }

    /// Without permits for `scrapes`, the port serves only the probes.
    fn bind(host: &str, port: i32, reach: Reach, scrapes: Option<Arc<Semaphore>>) -> Result<Port<S>, BadPort> {
        let keys = NettyServerConfig { bind_address: host.to_owned(), listen_port: port, ..Default::default() };
        let wrong = |_| BadPort(format!("metricsPromExporterHost={host}, metricsPromExporterPort={port}: no address"));
        let addr = listen::address(&keys).map_err(wrong)?;
        let listener =
            Listener::open(addr).map_err(|error| BadPort(format!("metricsPromExporterPort: {addr}: {error}")))?;
        tracing::info!(%addr, "{}", if scrapes.is_some() { "metrics are exported" } else { "health probes are served" });
        let exported = Arc::default();
        let policy = NetworkPolicy::new(reach, &ProtectionConfig::default());
        let task = tokio::spawn(serve(listener, policy, Arc::clone(&exported), scrapes));
        Ok(Port { exported, task: AbortOnDropHandle::new(task) })
    }

    pub(super) fn export_shared(&self, server: Arc<S>) {
        let _ = self.exported.set(server);
    }

    /// Keeps the port open until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        stop.cancelled().await;
        self.task.abort();
        let _ = self.task.await;
    }
}

async fn serve<S: Exported>(
    listener: Listener,
    policy: NetworkPolicy,
    exported: Arc<OnceLock<Arc<S>>>,
    scrapes: Option<Arc<Semaphore>>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            (stream, remote) = accept(&listener, Priority::High), if connections.len() < MAX_CONNECTIONS => {
                let Ok(local) = stream.local_addr() else { continue };
                let denial = policy.check(Peer::new(remote, local), Activity::Messaging, Credentials::NotRequired).err();
                let answer = answer(stream, denial, exported.get().cloned(), scrapes.clone());
                connections.spawn(tokio::time::timeout(TIME_LIMIT, answer));
            }
        }
    }
}

/// Answers one request and closes the connection.
async fn answer<S: Exported>(
    stream: TcpStream,
    denial: Option<Denial>,
    server: Option<Arc<S>>,
    scrapes: Option<Arc<Semaphore>>,
) {
    let service = service_fn(move |request: hyper::Request<_>| {
        let response = match &denial {
            Some(denial) => text_response(StatusCode::FORBIDDEN, format!("{denial}\n")),
            None => respond(request.uri(), server.clone(), scrapes.as_ref()),
        };
        async move { Ok::<_, Infallible>(response) }
    });
    let mut server = http1::Builder::new();
    server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(REQUEST_LIMIT);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "a request to the metrics port was not answered");
    }
}

type Body = Either<Full<Bytes>, Channel<Bytes, fmt::Error>>;

fn respond<S: Exported>(uri: &Uri, server: Option<Arc<S>>, scrapes: Option<&Arc<Semaphore>>) -> Response<Body> {
    let path = uri.path();
    let reasons = match (path, server) {
        ("/health", None) => Vec::new(),
        ("/health", Some(server)) => server.why_unhealthy(),
        (_, None) => vec![S::STARTING],
        ("/ready", Some(server)) if uri.query() == Some(SERVICE_QUERY) => server.why_not_in_service(),
        ("/ready", Some(server)) => server.why_not_ready(),
        ("/master", Some(server)) => server.why_not_master(),
        (_, Some(server)) => match scrapes.cloned().map(Semaphore::try_acquire_owned) {
            Some(Ok(permit)) => return metrics(server, permit),
            Some(Err(_)) => vec!["too many clients read the metrics"],
            None => vec!["this port serves metrics only with metricsExporterType=PROM"],
        },
    };
    let mut text: String = reasons.iter().flat_map(|reason| [reason, "\n"]).collect();
    if matches!(path, "/health" | "/ready") {
        text.extend(workers::panicked_jobs().iter().map(|job| format!("the background job {job} has panicked\n")));
    }
    let (status, text) =
        if text.is_empty() { (StatusCode::OK, "ok\n".to_owned()) } else { (StatusCode::SERVICE_UNAVAILABLE, text) };
    text_response(status, text)
}

fn text_response(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::from(text)));
    *response.status_mut() = status;
    response
}

fn metrics<S: Exported>(server: Arc<S>, permit: OwnedSemaphorePermit) -> Response<Body> {
    let (sender, body) = Channel::new(CHUNKS_AHEAD);
    let runtime = Handle::current();
    spawn_blocking(move || {
        let mut chunks = Chunks { sender, runtime };
        if let Err(error) = server.write(&mut chunks) {
            chunks.sender.abort(error);
        }
        drop(permit);
    });
    let mut response = Response::new(Either::Right(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(TEXT_FORMAT));
    response
}

/// Sends text as chunks of a body. Waits while too many are unsent; fails when the connection has closed.
struct Chunks {
    sender: Sender<Bytes, fmt::Error>,
    runtime: Handle,
}

impl fmt::Write for Chunks {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let chunk = Bytes::copy_from_slice(text.as_bytes());
        self.runtime.block_on(self.sender.send_data(chunk)).map_err(|_| fmt::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that has failed.
    struct Failed;

    impl Exported for Failed {
        const STARTING: &'static str = "it is starting";

        fn why_unhealthy(&self) -> Vec<&'static str> {
            vec!["its disk has failed"]
        }

        fn why_not_ready(&self) -> Vec<&'static str> {
            self.why_unhealthy()
        }

        fn write(self: Arc<Self>, out: &mut dyn fmt::Write) -> fmt::Result {
            out.write_str("up 1\n")
        }
    }

    #[tokio::test]
    async fn a_server_is_healthy_until_it_fails_and_ready_once_it_has_started() {
        let scrapes = Arc::new(Semaphore::new(1));
        let status =
            |path, server| respond::<Failed>(&Uri::from_static(path), server, Some(&scrapes)).status().as_u16();
        assert_eq!([status("/health", None), status("/ready", None), status("/metrics", None)], [200, 503, 503]);
        let failed = || Some(Arc::new(Failed));
        assert_eq!([status("/health", failed()), status("/ready", failed())], [503, 503]);
        assert_eq!([None, failed()].map(|server| status("/ready?for=service", server)), [503, 503]);
        let _others = scrapes.clone().try_acquire_owned().unwrap();
        assert_eq!(status("/metrics", failed()), 503, "too many at a time");
    }

    #[tokio::test]
    async fn only_a_port_for_prometheus_is_opened() {
        let open = |kind, host, port| Port::<Failed>::open(kind, host, port, Reach::Network).map(|port| port.is_some());
        for kind in [MetricsExporterType::Disable, MetricsExporterType::OtlpGrpc, MetricsExporterType::Log] {
            assert!(!open(kind, "nowhere", -1).unwrap());
        }
        for host in [" 127.0.0.1 ", "localhost"] {
            assert!(open(MetricsExporterType::Prometheus, host, 0).unwrap());
        }
        for (host, port, named) in [("no host", 0, "ExporterHost=no host"), ("", 65_536, "ExporterPort=65536")] {
            let error = open(MetricsExporterType::Prometheus, host, port).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
