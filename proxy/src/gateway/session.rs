//! The state of one client connection.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use broker::names::TOPIC_MAX;
use grpc::Error;
use grpc::backend::Backend;
use grpc::remote::{Link, Remote};
use parking_lot::Mutex;
use remoting::server::{ConnHandle, Held, Outcome, Router};
use remoting::{Command, Introduction, Reply, RequestCode, ResponseCode};
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::TIMEOUT;
use super::producer_groups::SessionId;

/// The lists of producers may lack a client for its further topics.
const MAX_SENT_TOPICS: usize = 64;

/// It is called with the name of each broker that sends a transaction check to the client.
pub(super) type CheckListener = dyn Fn(&str) + Send + Sync;

/// See the module documentation. Its connections to brokers close when it is dropped.
pub(super) struct Session {
    pub(super) conn: ConnHandle,
    /// Cancelled when the connection closes or the proxy stops.
    pub(super) closed: CancellationToken,
    /// The last heartbeat that a broker has accepted.
    pub(super) heartbeat: Mutex<Option<Heartbeat>>,
    /// A new link starts with the client's last heartbeat.
    pub(super) introduction: Introduction,
    /// It is set once the brokers know a client that has sent a request, whose reply may come from any of them.
    pub(super) awaits_replies: OnceCell<()>,
    /// The topics to which the client has sent over shared links.
    sent_topics: Mutex<BTreeSet<String>>,
    remote: Remote,
    links: Mutex<BTreeMap<String, Arc<Link>>>,
    /// The brokers that have half messages of this client.
    transaction_brokers: Arc<Mutex<BTreeSet<String>>>,
    on_check: Arc<CheckListener>,
}

/// What is kept of a heartbeat.
pub(super) struct Heartbeat {
    /// The hash of its body.
    pub(super) hash: u64,
    pub(super) time: Instant,
    /// The brokers of each group's topics, in ascending order.
    pub(super) groups: HashMap<String, Vec<String>>,
    pub(super) _held: Option<Held>,
}

impl Session {
    pub(super) fn new(
        conn: ConnHandle,
        remote: Remote,
        on_check: Arc<CheckListener>,
        closed: CancellationToken,
    ) -> Session {
        Session {
            conn,
            closed,
            heartbeat: Mutex::default(),
            introduction: Introduction::default(),
            awaits_replies: OnceCell::new(),
            sent_topics: Mutex::default(),
            remote,
            links: Mutex::default(),
            transaction_brokers: Arc::default(),
            on_check,
        }
    }

    pub(super) fn id(&self) -> SessionId {
        SessionId(self.conn.id())
    }

    /// The client's connection to a broker. Only names that a name server lists get one.
    pub(super) async fn link(&self, broker: &str) -> Result<Arc<Link>, Error> {
        if let Some(link) = self.links.lock().get(broker) {
            return Ok(link.clone());
        }
        self.remote.broker(broker, "").await?;
        let create = || {
            let introduction = Introduction::default();
            self.introduction.membership().iter().for_each(|request| introduction.keep_membership(request));
            Arc::new(self.remote.link(broker.into(), self.relay(broker), introduction))
        };
        Ok(self.links.lock().entry(broker.to_owned()).or_insert_with(create).clone())
    }

    pub(super) fn links(&self) -> BTreeMap<String, Arc<Link>> {
        self.links.lock().clone()
    }

    pub(super) fn add_sent_topic(&self, topic: &str) {
        let mut topics = self.sent_topics.lock();
        if topics.len() < MAX_SENT_TOPICS && topic.len() <= TOPIC_MAX && !topics.contains(topic) {
            topics.insert(topic.to_owned());
        }
    }

    pub(super) fn sent_topics(&self) -> BTreeSet<String> {
        self.sent_topics.lock().clone()
    }

    pub(super) fn add_transaction_broker(&self, broker: &str) {
        let mut brokers = self.transaction_brokers.lock();
        if brokers.len() < 2 && !brokers.contains(broker) {
            brokers.insert(broker.to_owned());
        }
    }

    pub(super) fn only_transaction_broker(&self) -> Option<String> {
        let brokers = self.transaction_brokers.lock();
        brokers.first().filter(|_| brokers.len() == 1).cloned()
    }

    /// Passes the requests of a broker on to the client.
    fn relay(&self, broker: &str) -> Arc<Router> {
        let (conn, broker, transaction_brokers) =
            (self.conn.clone(), broker.to_owned(), self.transaction_brokers.clone());
        let on_check = self.on_check.clone();
        let mut router = Router::new();
        router.set_gate(move |_, request| {
            let (conn, mut request) = (conn.clone(), Command::from(request));
            if request.code == RequestCode::CHECK_TRANSACTION_STATE.0 {
                transaction_brokers.lock().insert(broker.clone());
                on_check(&broker);
                // The client copies it into its END_TRANSACTION.
                if request.get("bname").is_none() {
                    request = request.field("bname", &broker);
                }
            }
            if request.is_oneway() {
                conn.push(&request);
                return Some(Outcome::Done);
            }
            Some(Outcome::Later(Box::pin(async move {
                let response = conn.call(request, TIMEOUT).await;
                response.map_or_else(|error| Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()), Reply::from)
            })))
        });
        Arc::new(router)
    }
}
