//! Passes sends on from a slave to the master that a controller has elected.
//!
//! Producers ask for the master of a group every 30 seconds. Until then they send to the old one, which knows its
//! successor. The request is passed on as it is, with the signature of its sender.

use std::sync::Arc;
use std::time::Duration;

use remoting::client::{Client, ClientError};
use remoting::server::{Cx, Outcome};
use remoting::{Command, Reply, Request, ResponseCode};

use super::Slave;
use crate::identity::Identity;
use crate::message::refusal::Refusal;

/// The remark of a request that was passed on. No broker passes such a request on again, so it cannot go in circles.
const PASSED_ON: &str = "passed on by a slave";
/// Time limit for the master, as that of Java's producers.
const LIMIT: Duration = Duration::from_secs(3);

/// Whether a slave says that it has passed the request on.
pub fn is_passed_on(request: &Request<'_>) -> bool {
    request.remark.as_deref() == Some(PASSED_ON)
}

/// See the module documentation.
pub struct SendRelay {
    identity: Arc<Identity>,
    slave: Arc<Slave>,
    client: Client,
}

impl SendRelay {
    /// Creates it; the first send that is passed on opens a connection.
    pub fn new(identity: Arc<Identity>, slave: Arc<Slave>) -> SendRelay {
        SendRelay { client: identity.client_for_passing_on(), identity, slave }
    }

    /// Passes a send on. `None`: this broker answers it.
    pub fn pass_on(&self, cx: &Cx<'_>) -> Option<Outcome> {
        let request = cx.request();
        if !self.identity.role.is_slave() || is_passed_on(request) {
            return None;
        }
        let master = self.slave.sync.master()?;
        let held = cx.hold(request.body.len())?;
        let command = Command { remark: Some(PASSED_ON.to_owned()), ..Command::from(request) };
        let client = self.client.clone();
        Some(Outcome::Later(Box::pin(async move {
            let _held = held;
            let answer = match command.is_oneway() {
                true => client.oneway(&master, command, LIMIT).await.map(|()| Reply::ok()),
                false => client.call(&master, command, LIMIT).await.map(Reply::from),
            };
            answer.unwrap_or_else(|error| {
                tracing::debug!(master, %error, "the master does not take a send that was passed on");
                refusal(&error).into()
            })
        })))
    }
}

/// Returns the answer to a send that the master has not answered. "Busy" promises that nothing is stored.
fn refusal(error: &ClientError) -> Refusal {
    match error {
        ClientError::Connect { .. } => Refusal::busy(),
        ClientError::Broken(_) | ClientError::Timeout { .. } => {
            Refusal::new(ResponseCode::SYSTEM_ERROR, format!("the master may have stored the message: {error}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_send_that_may_have_reached_the_master_is_not_rejected() {
        let addr = || "master:10911".to_owned();
        let errors = [
            ClientError::Connect { addr: addr(), source: std::io::ErrorKind::ConnectionRefused.into() },
            ClientError::Broken(addr()),
            ClientError::Timeout { addr: addr(), after: LIMIT },
        ];
        assert_eq!(errors.map(|error| refusal(&error).code.0), [2, 1, 1]);
    }
}
