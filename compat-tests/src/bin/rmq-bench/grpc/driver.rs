//! The load of the capacity benchmark over gRPC, with TLS and a user. Each send and each acknowledgement is a call.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, Instant};

use ::grpc::proto::Code;
use admin::Error;
use admin::load::{Deliveries, Driver, Task, Ticket, Window};
use futures_util::future::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::load::Session;
use super::tls;
use crate::steady::loads::{APPLICATION_USER, BODY_BYTES, TOPIC};

/// Each consumer receives up to 32 messages at a time.
pub(crate) const CONSUMERS: usize = 16;
/// This is the default of the Java SDK. A message stays in the cache until its acknowledgement has succeeded.
const MAX_CACHED_MESSAGES: usize = 1024;
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct GrpcDriver {
    pub(crate) address: SocketAddr,
    pub(crate) group: String,
    pub(crate) producers: usize,
}

impl GrpcDriver {
    async fn open(&self, number: usize, group: Option<&str>) -> io::Result<Session> {
        let open = async {
            let client = tls::connect(self.address).await?.with_credentials(APPLICATION_USER.0, APPLICATION_USER.1);
            Session::start(client, self.address, TOPIC, number, group).await
        };
        tokio::time::timeout(CONNECT_TIMEOUT, open).await?
    }
}

impl Driver for GrpcDriver {
    fn producers(&self) -> Vec<String> {
        vec![self.address.to_string(); self.producers]
    }

    fn consumers(&self) -> usize {
        CONSUMERS
    }

    async fn producer(&self, number: usize, window: Window) -> Result<Task, Error> {
        let session = self.open(number, None).await.map_err(failure)?;
        Ok(Box::pin(produce(session, window).map(|Err(error)| error)))
    }

    async fn consumer(&self, number: usize, deliveries: Deliveries) -> Result<Task, Error> {
        let session = self.open(self.producers + number, Some(&self.group)).await.map_err(failure)?;
        Ok(Box::pin(consume(session, deliveries).map(|Err(error)| error)))
    }
}

async fn produce(session: Session, window: Window) -> Result<Infallible, Error> {
    let send = async |ticket: Ticket| {
        let mut body = vec![b'x'; BODY_BYTES];
        ticket.due.write(&mut body);
        require_ok("a send", session.send(body.into(), Some(format!("{:032X}", fastrand::u128(..)))).await)?;
        window.complete(ticket.id)
    };
    let mut sends = FuturesUnordered::new();
    loop {
        tokio::select! {
            ticket = poll_fn(|context| window.poll_ticket(context)) => sends.push(send(ticket)),
            Some(result) = sends.next() => result?,
        }
    }
}

/// As in the SDKs' push consumers, the next receive does not wait for the acknowledgements while the cache has room.
async fn consume(session: Session, deliveries: Deliveries) -> Result<Infallible, Error> {
    let ack = |message| session.ack(message).map(|result| require_ok("an acknowledgement", result));
    let (mut receive, mut acks) = (pin!(session.receive()), FuturesUnordered::new());
    let mut heartbeat_at = Instant::now();
    loop {
        tokio::select! {
            messages = &mut receive, if acks.len() < MAX_CACHED_MESSAGES => {
                receive.set(session.receive());
                for message in messages.map_err(failure)? {
                    deliveries.record(&message.body);
                    acks.push(ack(message));
                }
            }
            Some(result) = acks.next() => result?,
        }
        if heartbeat_at.elapsed() > HEARTBEAT_INTERVAL {
            require_ok("a heartbeat", session.heartbeat().await)?;
            heartbeat_at = Instant::now();
        }
    }
}

fn require_ok(call: &str, result: io::Result<Code>) -> Result<(), Error> {
    match result.map_err(failure)? {
        Code::Ok => Ok(()),
        code => Err(Error::Failed(format!("{call} failed with {code:?}"))),
    }
}

fn failure(error: io::Error) -> Error {
    Error::Failed(error.to_string())
}
