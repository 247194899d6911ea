//! `mqproxy` of FerroMQ and of Java, and the file `rmq-proxy.json`.

use serde_json::{Value, json};
use test_cluster::Program;

use super::instance::Instance;
use super::servers::{ADMIN, ServerKind};
use super::{binaries, ports};

/// The contents of `rmq-proxy.json`, with free ports.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    pub(super) settings: Value,
    port: u16,
}

impl ProxyOptions {
    /// Creates options for the cluster `DefaultCluster`.
    pub fn new() -> Self {
        let port = ports::broker_port();
        let settings = json!({
            "rocketMQClusterName": "DefaultCluster", "grpcServerPort": port, "remotingListenPort": port + 1,
            "remotingAccessAddr": "127.0.0.1",
        });
        Self { settings, port }
    }

    /// Sets a key.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.settings[key] = value.into();
        self
    }

    /// Makes a stand-alone proxy check the users and ACLs of a protected broker, and sign as [`ADMIN`].
    pub fn protected(self) -> Self {
        let class = |name: &str| format!("org.apache.rocketmq.{name}");
        self.set("authenticationEnabled", true)
            .set("authorizationEnabled", true)
            .set("authenticationProvider", class("auth.authentication.provider.DefaultAuthenticationProvider"))
            .set("authorizationProvider", class("auth.authorization.provider.DefaultAuthorizationProvider"))
            .set("authenticationMetadataProvider", class("proxy.auth.ProxyAuthenticationMetadataProvider"))
            .set("authorizationMetadataProvider", class("proxy.auth.ProxyAuthorizationMetadataProvider"))
            .set("enableAclRpcHookForClusterMode", true)
            .set(
                "innerClientAuthenticationCredentials",
                json!({"accessKey": ADMIN.0, "secretKey": ADMIN.1}).to_string(),
            )
    }

    /// Returns the address for gRPC clients.
    pub fn grpc(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the address for remoting clients.
    pub fn remoting(&self) -> String {
        format!("127.0.0.1:{}", self.port + 1)
    }
}

impl Default for ProxyOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// A proxy in cluster mode.
pub struct Proxy {
    instance: Instance,
}

impl Proxy {
    /// Starts one and waits for its startup line.
    pub fn start(kind: ServerKind, options: &ProxyOptions, namesrv: &str) -> Self {
        let mut instance = Instance::new(Program::Proxy, kind, "JSON");
        // Java's proxy takes seconds to create a certificate.
        let tls = binaries::workspace().join("remoting/tests/tls");
        let options = (options.clone().set("proxyMode", "cluster").set("namesrvAddr", namesrv))
            .set("tlsTestModeEnable", false)
            .set("tlsKeyPassword", "123456")
            .set("tlsKeyPath", tls.join("server.key").to_str())
            .set("tlsCertPath", tls.join("server.pem").to_str());
        for (key, value) in options.settings.as_object().expect("an object") {
            instance.server.set_json_key(key, value.clone());
        }
        instance.server.spawn();
        instance.server.process_mut().wait_for_output("startup successfully");
        Self { instance }
    }

    /// Stops FerroMQ's proxy with SIGTERM and checks its exit code. Java's is killed: it would wait a minute for its
    /// clients and transactions.
    #[track_caller]
    pub fn stop(mut self) {
        match self.instance.kind {
            ServerKind::FerroMq | ServerKind::Release => self.instance.server.stop_blocking(),
            ServerKind::Java => self.instance.kill(),
        }
    }
}
