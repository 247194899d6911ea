//! A connection to the master of a broker name, which follows failovers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use remoting::attributes::TOPIC_LIMIT_REMARK;
use remoting::client::{Client, ClientError};
use remoting::server::Router;
use remoting::wire::FLAG_RESPONSE;
use remoting::{Command, Introduction, LongPoll, Origin, Reply, RequestCode, ResponseCode};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use super::locator::Locator;
use super::{IsAuthorized, REQUEST_TIMEOUT, unreachable};
use crate::backend::{Connection, Pending};
use crate::proto::Code;
use crate::{Caller, Error};

/// A broker closes the connection on a frame above 16 MiB, which would fail the requests of other clients too.
const MAX_REQUEST_BYTES: usize = (16 << 20) - (64 << 10);
/// Large requests wait while this many bytes are in flight, so that the connection's queue does not overflow.
const MAX_BYTES_IN_FLIGHT: usize = 2 * MAX_REQUEST_BYTES;
const LARGE_REQUEST_BYTES: usize = 16 << 10;
/// The JSON escape of a control character has this length.
const MAX_ESCAPE_BYTES: usize = 6;

/// The pauses between attempts to reconnect for a client double from the first to the second.
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(50);
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Responses of a broker that has lost a topic, a permission or its role.
const STALE_ROUTE: [ResponseCode; 6] = [
    ResponseCode::NOT_LEADER_FOR_QUEUE,
    ResponseCode::TOPIC_NOT_EXIST,
    ResponseCode::NO_PERMISSION,
    ResponseCode::SERVICE_NOT_AVAILABLE,
    ResponseCode::SLAVE_NOT_AVAILABLE,
    ResponseCode::GO_AWAY,
];

/// A broker name, and how its master is found.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) name: Arc<str>,
    /// `None` asks the name servers.
    pub(super) address: Option<Arc<str>>,
    pub(super) locator: Arc<Locator>,
    /// `None` if requests do not name their client.
    pub(super) is_authorized: Option<Arc<IsAuthorized>>,
}

/// One connection to the master of a broker name. It opens on demand, and closes when it is dropped.
pub struct Link {
    peer: Arc<Peer>,
    in_flight: Semaphore,
    /// `None` unless the link is that of one client.
    introduction: Option<Arc<Introduction>>,
    reconnector: OnceLock<AbortOnDropHandle<()>>,
}

struct Peer {
    target: Target,
    /// The last address, and the client that is connected to it.
    current: Mutex<(String, Client)>,
    router: Option<Arc<Router>>,
}

impl Link {
    /// A link that clients share.
    pub(super) fn shared(target: Target, template: &Client) -> Link {
        Link::new(target, template.fork(None), None, None)
    }

    /// The link of one client. Each master gets to know the client, even while it sends nothing.
    pub(super) fn of_client(
        target: Target,
        template: &Client,
        router: Arc<Router>,
        introduction: Arc<Introduction>,
    ) -> Link {
        Link::new(target, template.fork_for(None, introduction.clone()), Some(router), Some(introduction))
    }

    fn new(
        target: Target,
        client: Client,
        router: Option<Arc<Router>>,
        introduction: Option<Arc<Introduction>>,
    ) -> Link {
        let peer = Arc::new(Peer { target, current: Mutex::new((String::new(), client)), router });
        Link { peer, in_flight: Semaphore::new(MAX_BYTES_IN_FLIGHT), introduction, reconnector: OnceLock::new() }
    }

    /// Opens the connection unless it is open. The broker then knows the link's client.
    ///
    /// # Errors
    /// The broker is unknown or unreachable.
    pub async fn connect(&self, timeout: Duration) -> Result<(), Error> {
        self.peer.connect(timeout).await.map(drop)
    }

    /// Sends a request, and returns the response whatever its code; an empty success for a one-way request.
    ///
    /// # Errors
    /// The broker is unknown or unreachable, the timeout expires, or the request is too large.
    pub async fn request(&self, request: Command, timeout: Duration) -> Result<Command, Error> {
        let header_bytes: usize = request.fields.iter().map(|(name, value)| name.len() + value.len() + 1).sum();
        let bytes = header_bytes * MAX_ESCAPE_BYTES + request.body.len();
        if bytes > MAX_REQUEST_BYTES {
            return Err(Error::new(Code::PayloadTooLarge, "the request exceeds the 16 MiB that a broker accepts"));
        }
        let _permit = match bytes {
            ..LARGE_REQUEST_BYTES => None,
            _ => self.in_flight.acquire_many(bytes as u32).await.ok(),
        };
        let topic = request.get("topic").or_else(|| request.get("b")).map(str::to_owned);
        let (code, poll) = (RequestCode(request.code), LongPoll::of(&request));
        let lite_change = Introduction::is_lite_change(code).then(|| request.clone());
        let connected = self.peer.connect(timeout).await;
        if let Some(introduction) = self.introduction.as_ref().filter(|_| Introduction::is_membership(code)) {
            introduction.keep_membership(&request);
            let reconnect = || self.peer.clone().reconnect(introduction.clone());
            self.reconnector.get_or_init(|| AbortOnDropHandle::new(tokio::spawn(reconnect())));
        }
        let result = match connected? {
            (address, client) if request.is_oneway() => {
                client.oneway(&address, request, timeout).await.map(|()| response(Reply::ok()))
            }
            // A call that times out closes a silent connection. A short one must not fail the other clients' calls.
            (address, client) if timeout < REQUEST_TIMEOUT => {
                let call = tokio::time::timeout(timeout, client.call(&address, request, REQUEST_TIMEOUT));
                Box::pin(call).await.unwrap_or_else(|_| Err(ClientError::Timeout { addr: address, after: timeout }))
            }
            (address, client) => tokio::select! {
                biased;
                result = client.call(&address, request, timeout) => result,
                () = self.peer.abandon_poll(code, &address, &client), if poll.is_some() => {
                    Err(ClientError::Broken(address.clone()))
                }
            },
        };
        let is_route_valid = |response: &Command| {
            !STALE_ROUTE.contains(&ResponseCode(response.code))
                || response.remark.as_deref().is_some_and(|remark| remark.starts_with(TOPIC_LIMIT_REMARK))
        };
        if !result.as_ref().is_ok_and(is_route_valid) {
            self.peer.target.locator.invalidate(topic.as_deref());
        }
        if let (Some(introduction), Some(change), Ok(Command { code: 0, .. })) =
            (&self.introduction, lite_change, &result)
        {
            introduction.keep_lite_change(&change);
        }
        match (result, poll) {
            (Err(ClientError::Broken(_)), Some(poll)) => Ok(response(poll.empty_response())),
            (result, _) => result.map_err(unreachable),
        }
    }

    /// As [`Link::request`], on behalf of a gRPC client.
    pub(super) async fn forward(
        &self,
        caller: &Caller,
        mut request: Command,
        timeout: Duration,
    ) -> Result<Command, Error> {
        let is_authorized = self.peer.target.is_authorized.as_ref().filter(|_| !caller.is_request_of_service(&request));
        let Some(is_authorized) = is_authorized else { return self.request(request, timeout).await };
        let credentials = caller.credentials();
        let user = is_authorized(caller.rpc).then_some(credentials.user);
        let origin = Origin::new(user, caller.peer.socket.ip());
        origin.with_proof(credentials.content, credentials.signature).write_to(&mut request);
        let response = self.request(request, timeout).await?;
        // The same code stands for a topic that is not readable or writable.
        let denial = response.remark.as_deref().filter(|_| response.code == ResponseCode::NO_PERMISSION.0);
        let is_about_client = |(remark, user): &(&str, &str)| {
            remark.starts_with(&format!("User:{user} ")) || *remark == auth::Refusal::WrongSignature.to_string()
        };
        match denial.zip(user).filter(is_about_client) {
            Some((remark, _)) => Err(Error::new(Code::Unauthorized, remark)),
            None => Ok(response),
        }
    }
}

fn response(Reply { code, fields, .. }: Reply) -> Command {
    Command { flag: FLAG_RESPONSE, fields, ..Command::request(RequestCode(code)) }
}

impl Peer {
    /// If the master is down, another replica holds requests until there is a new one, and forwards them.
    async fn connect(&self, timeout: Duration) -> Result<(String, Client), Error> {
        let Target { name, address: fixed, locator, .. } = &self.target;
        let connect = async |address: String| {
            let client = self.client(&address);
            let connected = tokio::select! {
                biased;
                connected = client.connect(&address, timeout) => connected,
                // A host that has vanished would use up the whole timeout of a long poll.
                () = locator.replaced(name, &address), if fixed.is_none() => {
                    Err(ClientError::Connect { addr: address.clone(), source: std::io::ErrorKind::TimedOut.into() })
                }
            };
            match connected {
                Ok(()) => Ok((address, client)),
                Err(error) => {
                    locator.invalidate(None);
                    Err(error)
                }
            }
        };
        let address = match fixed {
            Some(address) => address.to_string(),
            None => locator.address(name).await?,
        };
        let result = connect(address).await;
        if let (Err(ClientError::Connect { addr, .. }), None) = (&result, fixed)
            && let Some(other) = Box::pin(locator.other_address(name, addr)).await
        {
            return Box::pin(connect(other)).await.map_err(unreachable);
        }
        result.map_err(unreachable)
    }

    /// Returns when a long poll should leave a former master, which may get no more messages.
    async fn abandon_poll(&self, code: RequestCode, address: &str, client: &Client) {
        /// A master that has handed over usually responds within this time.
        const GRACE_PERIOD: Duration = Duration::from_millis(500);
        if self.target.address.is_none() {
            self.target.locator.replaced(&self.target.name, address).await;
            Box::pin(tokio::time::sleep(GRACE_PERIOD)).await;
            if matches!(code, RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE) {
                return;
            }
            // An abandoned pop could still take messages. This request closes the connection only if it is silent.
            let probe = Command::request(RequestCode::GET_BROKER_HA_STATUS);
            _ = Box::pin(client.call(address, probe, REQUEST_TIMEOUT)).await;
        }
        std::future::pending().await
    }

    /// Replaces each connection that breaks, as long as the client sends heartbeats.
    async fn reconnect(self: Arc<Self>, introduction: Arc<Introduction>) {
        loop {
            let mut delay = MIN_RECONNECT_DELAY;
            while introduction.is_current() && self.connect(REQUEST_TIMEOUT).await.is_err() {
                tokio::time::sleep(delay).await;
                delay = MAX_RECONNECT_DELAY.min(delay * 2);
            }
            // A broker that closes each connection at once gets no more than one in this time.
            tokio::join!(tokio::time::sleep(MAX_RECONNECT_DELAY), introduction.disconnected());
        }
    }

    /// The connection to a former master closes when its last request ends.
    fn client(&self, address: &str) -> Client {
        let (known, client) = &mut *self.current.lock();
        if known != address {
            *client = client.fork(self.router.clone());
            address.clone_into(known);
        }
        client.clone()
    }
}

impl Connection for Link {
    fn call<'a>(&'a self, caller: &'a Caller, request: Command, timeout: Duration) -> Pending<'a, Command> {
        Box::pin(self.forward(caller, request, timeout))
    }
}
