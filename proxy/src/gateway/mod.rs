//! Serves remoting clients. Routes name the proxy for every broker, and requests go to the broker that they name.
//!
//! A client has its own connection to each broker that must know it. So brokers see clients come and go, and reach them
//! with their own requests, and proxies share no state. Ordinary sends travel on connections that all clients share.

mod access;
mod clients;
mod message_type;
mod producer_groups;
mod producers;
mod requests;
mod session;

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use config::{ProxyConfig, environment};
use grpc::Error;
use grpc::proto::Code;
use grpc::remote::{Link, Remote};
use parking_lot::{Mutex, RwLock};
use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::header::Empty;
use remoting::server::{ConnHandle, Cx, Handler, Lane, Outcome, Router};
use remoting::{Command, Origin, Reply, RequestCode, ResponseCode};
use tokio_util::sync::CancellationToken;

use access::Needs;
use message_type::{is_half_message, is_returned, properties_of};
use producer_groups::{ProducerGroups, SessionId};
use requests::{Kind, REQUESTS};
use session::Session;

use crate::users::Users;

/// How long a broker may take, besides the time of a long poll.
const TIMEOUT: Duration = Duration::from_secs(10);
/// No broker holds a long poll for longer.
const MAX_POLL_TIME: Duration = Duration::from_secs(3600);
/// The first client version that reads standard JSON: Java's ordinal of V4_9_4.
const V4_9_4: i32 = 401;
/// What a header field takes in memory besides its text.
const FIELD_BYTES: usize = 64;

pub(crate) struct Gateway {
    config: Arc<ProxyConfig>,
    /// The host in routes.
    host: String,
    remote: Remote,
    users: Arc<Users>,
    sessions: RwLock<HashMap<SessionId, Arc<Session>>>,
    producer_groups: Mutex<ProducerGroups>,
    stop: CancellationToken,
}

/// A failed request: the response for its client.
struct Failure(Reply);

impl Failure {
    fn new(code: ResponseCode, remark: impl Into<String>) -> Failure {
        Failure(Reply::error(code, remark))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let code = match error.code {
            Code::TopicNotFound => ResponseCode::TOPIC_NOT_EXIST,
            Code::Unauthorized | Code::Forbidden => ResponseCode::NO_PERMISSION,
            Code::TooManyRequests => ResponseCode::SYSTEM_BUSY,
            Code::PayloadTooLarge => ResponseCode::MESSAGE_ILLEGAL,
            _ => ResponseCode::SYSTEM_ERROR,
        };
        Failure::new(code, error.message)
    }
}

impl Gateway {
    pub(crate) fn new(
        config: Arc<ProxyConfig>,
        remote: Remote,
        users: Arc<Users>,
        stop: CancellationToken,
    ) -> Arc<Gateway> {
        let hosts = [&config.remoting_access_addr, &config.local_serve_addr, &config.bind_address];
        let host = hosts.into_iter().find(|host| !["", "0.0.0.0", "::", "[::]"].contains(&host.as_str()));
        let host = match host.cloned().unwrap_or_else(environment::local_address) {
            host if host.contains(':') && !host.starts_with('[') => format!("[{host}]"),
            host => host,
        };
        Arc::new(Gateway {
            config,
            host,
            remote,
            users,
            sessions: RwLock::default(),
            producer_groups: Mutex::default(),
            stop,
        })
    }

    pub(crate) fn router(self: &Arc<Self>) -> Router {
        let mut router = Router::new();
        for &(code, kind) in REQUESTS {
            router.on(
                code,
                Lane::Inline,
                Arc::new(Forwarder { gateway: self.clone(), kind, access: access::of(code) }),
            );
        }
        let gateway = self.clone();
        router.set_closed(move |conn| {
            let session = gateway.sessions.write().remove(&SessionId(conn.id()));
            if let Some(session) = session {
                session.closed.cancel();
                gateway.leave_producer_groups(&session, |_| true);
            }
        });
        router
    }

    /// The number of connections that have sent a request.
    pub(crate) fn connections(&self) -> usize {
        self.sessions.read().len()
    }

    fn session(self: &Arc<Self>, conn: &ConnHandle) -> Arc<Session> {
        let id = SessionId(conn.id());
        if let Some(session) = self.sessions.read().get(&id) {
            return session.clone();
        }
        let gateway = Arc::downgrade(self);
        let on_check = Arc::new(move |broker: &str| {
            if let Some(gateway) = gateway.upgrade() {
                gateway.note_transaction_check(id, broker);
            }
        });
        let session = Arc::new(Session::new(conn.clone(), self.remote.clone(), on_check, self.stop.child_token()));
        self.sessions.write().insert(id, session.clone());
        session
    }

    async fn serve(
        self: &Arc<Self>,
        session: &Session,
        kind: Kind,
        mut request: Command,
        needs: Option<Needs>,
    ) -> Result<Reply, Failure> {
        let account = self.authenticate(session, &request).await?;
        let target = match kind {
            Kind::Route | Kind::Heartbeat | Kind::Unregister | Kind::Group => None,
            _ => Some(self.target(session, kind, &request).await),
        };
        let mut origin = Origin::new(None, session.conn.peer().ip());
        if let (Some(account), Some(needs)) = (&account, needs) {
            let broker = target.as_ref().and_then(|target| target.as_deref().ok());
            self.authorize(session, account, &request, needs, broker).await?;
            let (text, signature) = account.login_proof();
            origin = Origin::new(Some(account.name()), origin.address).with_proof(text, signature);
        }
        // Otherwise the request keeps the signature of its client, which covers all fields.
        if self.config.enable_acl_rpc_hook_for_cluster_mode {
            origin.write_to(&mut request);
        }
        let Some(broker) = target.transpose()? else {
            return match kind {
                Kind::Route => self.route(session, &request).await,
                Kind::Heartbeat => self.heartbeat(session, request).await,
                Kind::Unregister => Ok(self.unregister(session, request).await),
                _ => self.ask_about_group(session, request).await,
            };
        };
        let link = match kind {
            Kind::Send | Kind::Recall => {
                self.check_message_type(&request).await?;
                self.link_for_send(session, &request, &broker).await?
            }
            _ => session.link(&broker).await?,
        };
        request.mark_as_forwarded();
        if kind == Kind::Poll {
            let time =
                ["suspendTimeoutMillis", "pollTime"].into_iter().find_map(|name| request.get(name)?.parse().ok());
            let timeout = Duration::from_millis(time.unwrap_or(0)).min(MAX_POLL_TIME) + TIMEOUT;
            // The connection to the broker must not outlive that of its client.
            let response = session.closed.run_until_cancelled(link.request(request, timeout)).await;
            let stopping = || Failure::new(ResponseCode::SERVICE_NOT_AVAILABLE, "the proxy is stopping");
            return Ok(response.ok_or_else(stopping)??.into());
        }
        let mut reply = Reply::from(link.request(request, TIMEOUT).await?);
        if kind == Kind::Send {
            reply.fields.retain(|(name, _)| name != "MSG_REGION" && name != "TRACE_ON");
            reply = reply.field("MSG_REGION", &self.config.region_id).field("TRACE_ON", self.config.trace_on);
        }
        Ok(reply)
    }

    /// A broker first asks the sender of a half message about its transaction, so that message travels on the client's own
    /// connection. So does a message that a consumer returns.
    async fn link_for_send(&self, session: &Session, request: &Command, broker: &str) -> Result<Arc<Link>, Failure> {
        let topic = topic_of(request).unwrap_or_default();
        if is_returned(topic) {
            return Ok(session.link(broker).await?);
        }
        session.add_sent_topic(topic);
        let properties = properties_of(request);
        if is_half_message(&properties) {
            session.add_transaction_broker(broker);
            return Ok(session.link(broker).await?);
        }
        if properties.get("REPLY_TO_CLIENT").is_some() {
            Box::pin(self.prepare_for_replies(session)).await?;
        }
        Ok(self.remote.shared_link(broker, session.conn.peer()).await?)
    }

    /// The name server's route, with the proxy's address for every broker.
    async fn route(&self, session: &Session, request: &Command) -> Result<Reply, Failure> {
        let data = self.remote.route_data(request.get("topic").unwrap_or_default()).await?;
        let mut data = TopicRouteData::clone(&data);
        let address = format!("{}:{}", self.host, session.conn.local().port());
        data.broker_datas
            .iter_mut()
            .flat_map(|broker| broker.broker_addrs.values_mut())
            .for_each(|it| it.clone_from(&address));
        data.filter_server_table.clear();
        let is_standard = request.version >= V4_9_4 || request.get("acceptStandardJsonOnly") == Some("true");
        let body = if is_standard { fastjson::to_vec_standard(&data) } else { fastjson::to_vec(&data) };
        Ok(Reply::ok().body(body.map_err(|error| Failure::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?))
    }
}

/// The handler of one request code.
struct Forwarder {
    gateway: Arc<Gateway>,
    kind: Kind,
    access: access::Rules,
}

impl Handler for Forwarder {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let request = Command::from(cx.request());
        let header_bytes: usize =
            request.fields.iter().map(|(name, value)| name.len() + value.len() + FIELD_BYTES).sum();
        let Some(held) = cx.hold(header_bytes + request.body.len()) else {
            return Reply::error(
                ResponseCode::SYSTEM_BUSY,
                "[OVERLOAD]the proxy's memory limit for clients is reached",
            )
            .into();
        };
        let needs = self.gateway.users.checks.needs_rights(request.code).then(|| Needs::of(self.access, cx.request()));
        let (gateway, session, kind) = (self.gateway.clone(), self.gateway.session(cx.conn()), self.kind);
        let mut reply = Box::pin(async move {
            let _held = held;
            gateway.serve(&session, kind, request, needs).await.unwrap_or_else(|Failure(reply)| reply)
        });
        // With warm caches this writes the request to its broker, so requests keep their order.
        match reply.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(reply) => reply.into(),
            Poll::Pending => Outcome::Later(reply),
        }
    }
}

/// The topic that a request is about.
fn topic_of(request: &Command) -> Option<&str> {
    request.get(match RequestCode(request.code) {
        code if requests::has_short_header(code) => "b",
        RequestCode::CONSUMER_SEND_MSG_BACK => "originTopic",
        _ => "topic",
    })
}
