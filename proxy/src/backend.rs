//! The back end of the gRPC service: remote brokers, behind the proxy's authentication and authorization.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use auth::{Level, Refusal};
use config::ProxyConfig;
use grpc::backend::{Access, Backend, BoxFuture, Broker, BrokerRoute, MasterStatus, Pending, ShardedRoute, TopicRoute};
use grpc::proto::Code;
use grpc::remote::Remote;
use grpc::{Caller, Error};
use remoting::body::subscription_group::SubscriptionGroupConfig;

use crate::users::{Client, Users, owner_of};

pub(crate) struct CheckedBackend {
    remote: Remote,
    users: Arc<Users>,
    max_signature_age: Option<Duration>,
}

impl CheckedBackend {
    pub(crate) fn new(config: &ProxyConfig, remote: Remote, users: Arc<Users>) -> CheckedBackend {
        let max_age = u64::try_from(config.grpc_signature_max_age_millis).ok().filter(|millis| *millis > 0);
        CheckedBackend { remote, users, max_signature_age: max_age.map(Duration::from_millis) }
    }

    async fn check(&self, caller: &Caller, access: Access<'_>, level: Level) -> Result<(), Error> {
        let credentials = caller.credentials();
        let client =
            Client { user: credentials.user, address: caller.peer.socket.ip(), code: caller.rpc.request_code() };
        let account = self.users.authenticate(client, |users| {
            users.authenticate_text(credentials.user, credentials.signature, credentials.content)
        });
        let account = account.await?;
        // A telemetry stream is signed once, when it begins.
        let started = SystemTime::now() - caller.started.elapsed();
        if self.max_signature_age.is_some_and(|max_age| !auth::is_recent(credentials.content, started, max_age)) {
            client.deny(&Refusal::WrongSignature);
            return Err(Error::new(Code::Unauthorized, "x-mq-date-time is too far from the server's clock"));
        }
        if level == Level::Login {
            return Ok(());
        }
        let needs = access.needs.iter().copied();
        let authorized = account.authorize_with_owners(client.address, needs, |topic| owner_of(topic, None));
        authorized.map_err(|refusal| client.deny(&refusal))
    }
}

impl Backend for CheckedBackend {
    fn authorize<'a>(&'a self, caller: &'a Caller, access: Access<'a>) -> Pending<'a, ()> {
        match self.users.checks.of_method(caller.rpc.full_name()) {
            Level::Open => self.remote.authorize(caller, access),
            level => Box::pin(self.check(caller, access, level)),
        }
    }

    fn route<'a>(&'a self, topic: &'a str) -> Pending<'a, Arc<TopicRoute>> {
        self.remote.route(topic)
    }

    fn sharded_route<'a>(&'a self, topic: &'a str) -> Pending<'a, Arc<ShardedRoute>> {
        self.remote.sharded_route(topic)
    }

    fn is_traced(&self, topic: &str) -> bool {
        self.remote.is_traced(topic)
    }

    fn group<'a>(&'a self, group: &'a str, topic: Option<&'a str>) -> Pending<'a, Arc<SubscriptionGroupConfig>> {
        self.remote.group(group, topic)
    }

    fn broker<'a>(&'a self, name: &'a str, topic: &'a str) -> Pending<'a, Arc<dyn Broker>> {
        self.remote.broker(name, topic)
    }

    fn broker_names(&self) -> BoxFuture<'_, Vec<String>> {
        self.remote.broker_names()
    }

    fn master_status<'a>(&'a self, topic: &'a str, broker: &'a BrokerRoute) -> BoxFuture<'a, MasterStatus> {
        self.remote.master_status(topic, broker)
    }

    fn local(&self) -> Option<Arc<dyn Broker>> {
        None
    }

    fn is_ready(&self) -> bool {
        self.remote.is_ready()
    }
}
