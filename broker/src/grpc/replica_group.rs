//! The broker with this broker's name. A slave that knows its master forwards every request to it.
//!
//! Each request checks the role, so the service may keep this broker and its connections across a failover. In
//! controller mode a call is held while the group has no master.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::backend::{Broker, Connection, Delivery, Inbox, Lease, Pending, ReceiptHandle, Receive, Redelivery, Sent};
use grpc::{Caller, Error};
use parking_lot::Mutex;
use remoting::Command;
use remoting::header::SendRequest;
use tokio::time::{Instant, timeout_at};

use super::forwarding::OtherBrokers;
use super::local::LocalBroker;
use crate::failover::{LongPolls, Slave, is_not_master};
use crate::identity::Identity;
use crate::message::refusal::Refusal;
use crate::parts::Parts;
use crate::role::{Destination, HOLD_TIMEOUT, WritePermit};

/// Finds the master of this broker's replica group.
pub(super) struct Master {
    identity: Arc<Identity>,
    slave: Arc<Slave>,
    others: Arc<OtherBrokers>,
    has_controller: bool,
    long_polls: LongPolls,
    /// The last master, by address.
    known: Mutex<Option<(String, Arc<dyn Broker>)>>,
}

/// Who serves a call in controller mode.
enum Server<'a> {
    Local(WritePermit<'a>),
    Master(Arc<dyn Broker>),
}

impl Master {
    pub(super) fn new(parts: &Parts, others: Arc<OtherBrokers>) -> Master {
        let (identity, slave) = (parts.identity.clone(), parts.slave.clone());
        let long_polls = parts.send_relay.as_ref().map(|relay| relay.long_polls.clone()).unwrap_or_default();
        Master {
            identity,
            slave,
            others,
            long_polls,
            has_controller: parts.send_relay.is_some(),
            known: Mutex::default(),
        }
    }

    /// `None` on the master itself, and while there is none.
    pub(super) fn address(&self) -> Option<String> {
        self.identity.role.is_slave().then(|| self.slave.sync.master())?
    }

    /// `None` also while an elected master has not taken its role.
    fn broker(&self) -> Option<Arc<dyn Broker>> {
        match self.has_controller.then(|| self.identity.role.writes().destination()) {
            None => Some(self.broker_at(&self.address()?)),
            Some(Destination::Master(address)) => Some(self.broker_at(&address)),
            Some(Destination::Local | Destination::Unknown { .. }) => None,
        }
    }

    fn broker_at(&self, address: &str) -> Arc<dyn Broker> {
        let mut known = self.known.lock();
        known.take_if(|(known, _)| known != address);
        let connect = || (address.to_owned(), self.others.broker_at(&self.identity.name, address));
        known.get_or_insert_with(connect).1.clone()
    }

    /// Holds a call until the group has a master.
    async fn server(&self) -> Result<Server<'_>, Error> {
        let writes = self.identity.role.writes();
        if let Some(permit) = writes.enter() {
            return Ok(Server::Local(permit));
        }
        let wait = async {
            let (mut changes, end) = (writes.subscribe(), Instant::now() + HOLD_TIMEOUT);
            loop {
                let destination = changes.borrow_and_update().clone();
                let deadline = match destination {
                    Destination::Master(address) => return Ok(Server::Master(self.broker_at(&address))),
                    Destination::Local if let Some(permit) = writes.enter() => return Ok(Server::Local(permit)),
                    Destination::Local => end,
                    Destination::Unknown { deadline } => deadline.min(end),
                };
                if timeout_at(deadline, changes.changed()).await.is_err() {
                    return Err(Refusal::busy().into());
                }
            }
        };
        // Boxed, so that the future of a send that does not wait stays small.
        Box::pin(wait).await
    }
}

/// See the module documentation.
pub(super) struct ReplicaGroup {
    pub(super) local: Arc<LocalBroker>,
    pub(super) master: Arc<Master>,
}

/// Calls a method of the broker that serves now. The local one costs no second boxed future: `$local` is its method
/// without the box.
macro_rules! on_master {
    ($group:ident.$method:ident | $local:ident($($argument:ident),*)) => {
        if $group.master.has_controller {
            Box::pin(async move {
                match $group.master.server().await? {
                    Server::Local(permit) => permit.run(pin!($group.local.$local($($argument),*))).await,
                    Server::Master(master) => master.$method($($argument),*).await,
                }
            })
        } else {
            match $group.master.broker() {
                None => $group.local.$method($($argument),*),
                Some(master) => Box::pin(async move { master.$method($($argument),*).await }),
            }
        }
    };
}

/// Sends a request to the broker that serves now. The router holds it during a handover, and then rejects it if this
/// broker has become a replica.
async fn call_master(
    connection: impl Fn() -> Arc<dyn Connection>,
    caller: &Caller,
    request: Command,
    timeout: Duration,
) -> Result<Command, Error> {
    let response = connection().call(caller, request.clone(), timeout).await?;
    if is_not_master(&response) { connection().call(caller, request, timeout).await } else { Ok(response) }
}

impl Connection for ReplicaGroup {
    fn call<'a>(&'a self, caller: &'a Caller, request: Command, timeout: Duration) -> Pending<'a, Command> {
        let connection = || -> Arc<dyn Connection> { self.master.broker().unwrap_or_else(|| self.local.clone()) };
        Box::pin(call_master(connection, caller, request, timeout))
    }
}

impl Broker for ReplicaGroup {
    fn name(&self) -> &Arc<str> {
        &self.local.name
    }

    fn send<'a>(&'a self, caller: &'a Caller, header: &'a SendRequest<'a>, body: &'a Bytes) -> Pending<'a, Sent> {
        on_master!(self.send | store(caller, header, body))
    }

    fn receive<'a>(&'a self, caller: &'a Caller, request: &'a Receive<'a>) -> Pending<'a, Vec<Delivery>> {
        let receive: Pending<'a, Vec<Delivery>> = on_master!(self.receive | pop(caller, request));
        if !self.master.has_controller || self.master.identity.role.writes().enter().is_some() {
            return receive;
        }
        Box::pin(async { self.master.long_polls.run(receive).await.unwrap_or_else(|| Ok(Vec::new())) })
    }

    fn acknowledge<'a>(&'a self, caller: &'a Caller, lease: Lease<'a>) -> Pending<'a, ()> {
        on_master!(self.acknowledge | ack(caller, lease))
    }

    fn change_visibility<'a>(
        &'a self,
        caller: &'a Caller,
        lease: Lease<'a>,
        invisible_time: Duration,
        redelivery: Redelivery,
    ) -> Pending<'a, ReceiptHandle> {
        on_master!(self.change_visibility | hide(caller, lease, invisible_time, redelivery))
    }

    fn connect(&self, _: &Caller, inbox: Arc<dyn Inbox>) -> Arc<dyn Connection> {
        let (local, master) = (self.local.clone(), self.master.clone());
        Arc::new(FailoverConnection { local, master, inbox, current: Mutex::default() })
    }
}

/// The connection of one client to the broker that serves now.
struct FailoverConnection {
    local: Arc<LocalBroker>,
    master: Arc<Master>,
    inbox: Arc<dyn Inbox>,
    current: Mutex<Option<Link>>,
}

struct Link {
    broker: Arc<dyn Broker>,
    connection: Arc<dyn Connection>,
}

impl FailoverConnection {
    fn connection(&self, caller: &Caller) -> Arc<dyn Connection> {
        let broker = self.master.broker().unwrap_or_else(|| self.local.clone());
        let mut current = self.current.lock();
        current.take_if(|link| !Arc::ptr_eq(&link.broker, &broker));
        let connect = || Link { connection: broker.connect(caller, self.inbox.clone()), broker };
        current.get_or_insert_with(connect).connection.clone()
    }
}

impl Connection for FailoverConnection {
    fn call<'a>(&'a self, caller: &'a Caller, request: Command, timeout: Duration) -> Pending<'a, Command> {
        Box::pin(call_master(|| self.connection(caller), caller, request, timeout))
    }
}
