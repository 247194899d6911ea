//! A broker in another process.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::ProxyConfig;
use remoting::client::Client;
use remoting::header::{SendMessageV2, SendRequest};
use remoting::server::{Outcome, Router};
use remoting::{Command, Introduction, RequestCode};
use store::record::MessageId;

use super::link::{Link, Target};
use super::renewal::{Presence, Renewals};
use super::{WRITE_TIMEOUT, count, malformed, number, pop};
use crate::backend::{
    Broker, Connection, Delivery, Inbox, Lease, Pending, ReceiptHandle, Receive, Redelivery, Renewal, Sent,
};
use crate::{Caller, Error};

/// More shared connections gain nothing.
const MAX_LINKS: usize = 64;

pub(super) struct RemoteBroker {
    pub(super) target: Target,
    template: Client,
    /// The shared connections; at least one.
    pub(super) links: Vec<Arc<Link>>,
    renewals: Arc<Renewals>,
}

/// The connection of one client.
struct ClientConnection {
    link: Link,
    presence: Presence,
}

impl RemoteBroker {
    pub(super) fn new(config: &Arc<ProxyConfig>, target: Target, template: &Client) -> RemoteBroker {
        let links = 0..count(config.rocketmq_mq_client_num).min(MAX_LINKS);
        RemoteBroker {
            links: links.map(|_| Arc::new(Link::shared(target.clone(), template))).collect(),
            target,
            template: template.clone(),
            renewals: Renewals::new(config.clone()),
        }
    }

    /// The requests of one connection share a link, which keeps their order. Linux prefers even source ports.
    pub(super) fn link_of(&self, client: SocketAddr) -> &Arc<Link> {
        &self.links[usize::from(client.port() / 2) % self.links.len()]
    }
}

impl Connection for RemoteBroker {
    fn call<'a>(&'a self, caller: &'a Caller, request: Command, timeout: Duration) -> Pending<'a, Command> {
        self.link_of(caller.peer.socket).call(caller, request, timeout)
    }
}

impl Connection for ClientConnection {
    fn call<'a>(&'a self, caller: &'a Caller, request: Command, timeout: Duration) -> Pending<'a, Command> {
        self.presence.renewals.confirm(pop::confirmed(&request));
        self.link.call(caller, request, timeout)
    }
}

impl Broker for RemoteBroker {
    fn name(&self) -> &Arc<str> {
        &self.target.name
    }

    fn send<'a>(&'a self, caller: &'a Caller, header: &'a SendRequest<'a>, body: &'a Bytes) -> Pending<'a, Sent> {
        let code = if header.batch { RequestCode::SEND_BATCH_MESSAGE } else { RequestCode::SEND_MESSAGE_V2 };
        let request = Command::request(code).body(body.clone()).header(&SendMessageV2 {
            producer_group: Some((*header.producer_group).into()),
            topic: (*header.topic).into(),
            default_topic: Some((*header.default_topic).into()),
            default_topic_queue_nums: Some(header.default_topic_queue_nums),
            queue_id: header.queue_id,
            sys_flag: header.sys_flag,
            born_timestamp: header.born_timestamp,
            flag: header.flag,
            properties: header.properties,
            reconsume_times: Some(header.reconsume_times),
            unit_mode: Some(header.unit_mode),
            max_reconsume_times: header.max_reconsume_times,
            batch: Some(header.batch),
            broker_name: Some((*self.target.name).into()),
            ..SendMessageV2::default()
        });
        Box::pin(async move {
            let response =
                Error::check(self.link_of(caller.peer.socket).forward(caller, request, WRITE_TIMEOUT).await?)?;
            let id = response.get("msgId").and_then(|ids| MessageId::parse(ids.split(',').next()?));
            Ok(Sent {
                queue_offset: number(&response, "queueOffset")?,
                log_offset: id.ok_or_else(|| malformed("no valid msgId"))?.phys_offset as i64,
                recall_handle: response.get("recallHandle").map(str::to_owned),
            })
        })
    }

    fn receive<'a>(&'a self, caller: &'a Caller, request: &'a Receive<'a>) -> Pending<'a, Vec<Delivery>> {
        Box::pin(async move {
            let link = self.link_of(caller.peer.socket);
            self.renewals.confirm(request.confirmed.iter().copied());
            let mut deliveries = pop::receive(link.clone(), self.name(), caller, request, Duration::ZERO).await?;
            if let Renewal::Automatic { limit, id } = request.renewal
                && deliveries.first().is_some_and(|delivery| !delivery.handle.is_auto_renewed)
            {
                self.renewals.add(link.clone(), caller, request, id, limit, &mut deliveries);
            }
            Ok(deliveries)
        })
    }

    fn acknowledge<'a>(&'a self, caller: &'a Caller, lease: Lease<'a>) -> Pending<'a, ()> {
        Box::pin(async move {
            let claim = self.renewals.claim(lease).await;
            let handle = claim.as_ref().map_or(lease.handle, |claim| &claim.handle);
            pop::acknowledge(&**self.link_of(caller.peer.socket), caller, Lease { handle, ..lease }).await?;
            if let Some(claim) = claim {
                claim.end();
            }
            Ok(())
        })
    }

    fn change_visibility<'a>(
        &'a self,
        caller: &'a Caller,
        lease: Lease<'a>,
        invisible_time: Duration,
        redelivery: Redelivery,
    ) -> Pending<'a, ReceiptHandle> {
        Box::pin(async move {
            let claim = self.renewals.claim(lease).await;
            let lease = Lease { handle: claim.as_ref().map_or(lease.handle, |claim| &claim.handle), ..lease };
            let handle =
                pop::change_visibility(&**self.link_of(caller.peer.socket), caller, lease, invisible_time, redelivery)
                    .await?;
            if let Some(claim) = claim {
                claim.end();
            }
            Ok(handle)
        })
    }

    fn connect(&self, caller: &Caller, inbox: Arc<dyn Inbox>) -> Arc<dyn Connection> {
        let (mut router, name) = (Router::new(), self.name().clone());
        let introduction = Arc::<Introduction>::default();
        let noted = introduction.clone();
        router.set_gate(move |_, request| {
            let request = Command::from(request);
            noted.note(&request);
            Some(Outcome::Later(inbox.clone().handle(name.clone(), request)))
        });
        Arc::new(ClientConnection {
            link: Link::of_client(self.target.clone(), &self.template, Arc::new(router), introduction),
            presence: self.renewals.connect(caller.client_id().unwrap_or_default()),
        })
    }
}
