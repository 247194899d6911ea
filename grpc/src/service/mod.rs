//! The calls of the service. Each validates its request, has it authorized, and translates it for a broker.

mod ack;
mod clients;
mod dead_letter;
mod groups;
mod handle_notes;
mod lite;
mod message;
mod namespaces;
mod offsets;
mod pull;
mod recall;
mod receive;
mod relay;
mod request;
mod route;
mod sdk_limits;
mod sdk_workarounds;
mod send;
mod sessions;
mod telemetry;
mod trace;
mod transaction;
mod validate;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use config::{NamespaceConfig, ProxyConfig};
use remoting::server::Budget;
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;

use self::namespaces::Namespaces;
use self::sessions::Sessions;
use crate::backend::Backend;
use crate::transport::SendTurns;
use crate::{Statistics, millis};

/// The messages of a streaming call. An error ends the call with a gRPC status.
pub(crate) type Responses<M> = Pin<Box<dyn Stream<Item = Result<M, tonic::Status>> + Send>>;

/// The gRPC service of one process.
pub struct Service {
    pub(crate) config: Arc<ProxyConfig>,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) namespaces: Namespaces,
    pub(crate) statistics: Statistics,
    /// This token is cancelled during a suspension, and replaced after it.
    pub(crate) suspended: parking_lot::Mutex<CancellationToken>,
    pub(crate) send_turns: Arc<SendTurns>,
    sessions: Sessions,
    queue_selector: send::QueueSelector,
    lite_rate_limiter: lite::RateLimiter,
    traces: trace::Buffer,
}

impl Service {
    /// Creates a service in front of a back end.
    pub fn new(config: Arc<ProxyConfig>, namespaces: &NamespaceConfig, backend: Arc<dyn Backend>) -> Arc<Service> {
        Arc::new(Service {
            config,
            backend,
            namespaces: Namespaces::new(namespaces),
            statistics: Statistics::default(),
            suspended: parking_lot::Mutex::default(),
            send_turns: Arc::default(),
            sessions: Sessions::new(Budget::process()),
            queue_selector: send::QueueSelector::default(),
            lite_rate_limiter: lite::RateLimiter::default(),
            traces: trace::Buffer::default(),
        })
    }

    /// Removes the sessions of clients that have gone, and stores traces, until `stop` is cancelled. Then it closes all
    /// sessions.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let timeout = millis(self.config.channel_expired_timeout);
        let interval = (timeout / 4).clamp(Duration::from_millis(10), Duration::from_secs(1));
        let expire_sessions = async {
            while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
                self.expire_sessions(timeout);
            }
        };
        tokio::join!(expire_sessions, self.store_traces(&stop));
        self.sessions.clear();
    }
}
