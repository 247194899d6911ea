//! `mqproxy` in front of a cluster.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Map, Value, json};

use super::builder::inner_credentials;
use super::{CLUSTER_NAME, Cluster, Program, Server};
use crate::TestClient;

/// An `mqproxy` process. It can be stopped, killed and started like any [`Server`].
pub struct Proxy {
    server: Server,
    client: TestClient,
}

impl Cluster {
    /// Returns a proxy of [`Builder::proxies`](super::Builder::proxies).
    pub fn proxy(&mut self, number: usize) -> &mut Proxy {
        &mut self.proxies[number]
    }

    pub(super) async fn add_proxies(&mut self, count: usize, keys: &Map<String, Value>) {
        for _ in 0..count {
            let proxy = self.start_proxy(keys.clone().into()).await;
            self.proxies.push(proxy);
        }
    }

    /// Starts a proxy that the test owns. `keys` is an object that overrides keys of `rmq-proxy.json`.
    pub async fn start_proxy(&self, keys: Value) -> Proxy {
        static NEXT_NUMBER: AtomicUsize = AtomicUsize::new(0);
        let name = format!("proxy-{}", NEXT_NUMBER.fetch_add(1, Ordering::Relaxed));
        let mut server = Server::on_loopback(Program::Proxy, self.dir.path().join(name));
        let defaults = json!({
            "proxyMode": "cluster", "rocketMQClusterName": CLUSTER_NAME, "proxyClusterName": CLUSTER_NAME,
            "namesrvAddr": self.name_server.addr(), "remotingAccessAddr": "127.0.0.1",
            "grpcClientConsumerMinLongPollingTimeoutMillis": 100,
        });
        let authentication = json!({
            "authenticationEnabled": true, "authorizationEnabled": true, "enableAclRpcHookForClusterMode": true,
            "authenticationMetadataProvider": "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider",
            "innerClientAuthenticationCredentials": inner_credentials(), "userCacheRefreshSeconds": 0,
        });
        for keys in [Some(defaults), self.admin.map(|_| authentication), Some(keys)].into_iter().flatten() {
            for (key, value) in keys.as_object().expect("the keys of the proxy") {
                server.set_json_key(key, value.clone());
            }
        }
        let mut proxy = Proxy { client: self.client_at(server.addr()), server };
        proxy.start().await;
        proxy
    }
}

impl Proxy {
    /// Starts it, and waits until both ports accept connections.
    pub async fn start(&mut self) {
        self.server.start().await;
        self.server.wait_for_port(self.grpc_addr()).await;
    }

    /// Returns the address of `grpcServerPort`.
    pub fn grpc_addr(&self) -> SocketAddr {
        self.server.second_addr()
    }

    /// Returns a remoting client with a new connection. A request names its broker in the field `bname`, unless only
    /// one broker has its topic.
    pub fn client(&self) -> TestClient {
        self.client.with_new_connection(self.addr())
    }
}

impl Deref for Proxy {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl DerefMut for Proxy {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.server
    }
}
