//! The connection to the master on behalf of one client.
//!
//! The master binds group memberships, long polls and limits to a connection, so each client has its own. The master's
//! requests on it, such as rebalance notices and transaction checks, go on to the client.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use remoting::client::{Client, ClientError};
use remoting::server::{ConnHandle, Outcome, Router};
use remoting::wire::FLAG_ONEWAY;
use remoting::{Command, Reply, Request, ResponseCode};
use tokio_util::sync::CancellationToken;

use super::FORWARDED;

/// How long the master's request waits for the client.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Closes when it is dropped.
pub(super) struct Upstream {
    master: Arc<str>,
    client: Client,
    /// Cancelled when the connection has closed; the master has then forgotten the client.
    closed: CancellationToken,
}

impl Upstream {
    /// The first request opens the connection.
    pub(super) fn new(template: &Client, master: Arc<str>, downstream: ConnHandle) -> Upstream {
        let (mut router, closed) = (Router::new(), CancellationToken::new());
        router.set_gate(move |_, request| Some(pass_to_client(&downstream, request)));
        let token = closed.clone();
        router.set_closed(move |_| token.cancel());
        Upstream { master, client: template.fork(Some(Arc::new(router))), closed }
    }

    /// Whether this is a usable connection to `master`.
    pub(super) fn leads_to(&self, master: &str) -> bool {
        *self.master == *master && !self.closed.is_cancelled()
    }

    /// Forwards a request. A one-way request gets a response too, so that it can be repeated at another master.
    pub(super) async fn call(&self, request: &Command, timeout: Duration) -> Result<Command, ClientError> {
        self.client.call(&self.master, forwarded(request), timeout).await
    }

    /// Forwards a request if the connection is open, in order with the others.
    pub(super) fn push(&self, request: &Command) {
        let _ = self.client.oneway(&self.master, forwarded(request), CLIENT_TIMEOUT).now_or_never();
    }
}

/// Neither the flag nor the remark is signed.
fn forwarded(request: &Command) -> Command {
    Command { flag: request.flag & !FLAG_ONEWAY, remark: Some(FORWARDED.to_owned()), ..request.clone() }
}

fn pass_to_client(client: &ConnHandle, request: &Request<'_>) -> Outcome {
    let (client, command) = (client.clone(), Command::from(request));
    if command.is_oneway() {
        client.push(&command);
        return Outcome::Done;
    }
    Outcome::Later(Box::pin(async move {
        let response = client.call(command, CLIENT_TIMEOUT).await;
        response.map_or_else(|error| Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()), Reply::from)
    }))
}
