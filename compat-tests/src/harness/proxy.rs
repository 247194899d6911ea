//! `mqproxy` of FerroMQ and of Java, and the file `rmq-proxy.json`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::java::Java;
use super::process::Process;
use super::scratch::Scratch;
use super::servers::{ADMIN, ServerKind};
use super::{binaries, jvms, maven, ports, until};

const STOP_LIMIT: Duration = Duration::from_secs(180);

/// The contents of `rmq-proxy.json`, with free ports.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    settings: Value,
    port: u16,
}

impl ProxyOptions {
    pub(super) const FILE: &str = "rmq-proxy.json";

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

    /// Writes the file into a directory and returns its path.
    pub(super) fn write(&self, directory: &Path) -> PathBuf {
        let path = directory.join(Self::FILE);
        std::fs::write(&path, self.settings.to_string()).expect("a configuration file");
        path
    }
}

impl Default for ProxyOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// A proxy in cluster mode.
pub struct Proxy {
    process: Process,
    kind: ServerKind,
    _home: Scratch,
}

impl Proxy {
    /// Starts one and waits for its startup line.
    pub fn start(kind: ServerKind, options: &ProxyOptions, namesrv: &str) -> Self {
        let home = Scratch::new();
        let log = home.join("proxy.log");
        // Java's proxy takes seconds to create a certificate.
        let tls = binaries::workspace().join("remoting/tests/tls");
        let options = (options.clone().set("proxyMode", "cluster").set("namesrvAddr", namesrv))
            .set("tlsTestModeEnable", false)
            .set("tlsKeyPassword", "123456")
            .set("tlsKeyPath", tls.join("server.key").to_str())
            .set("tlsCertPath", tls.join("server.pem").to_str());
        let file = options.write(home.path());
        let arguments = [Path::new("-pc"), &file];
        let mut process = match kind {
            ServerKind::FerroMq | ServerKind::Release => {
                let mut command = Command::new(binaries::binary("mqproxy"));
                command.args(arguments).current_dir(home.path()).env("RMQ_PROXY_HOME", home.path());
                Process::start("mqproxy", command, &log)
            }
            ServerKind::Java => {
                jvms::assert_permitted();
                let user_home = format!("-Duser.home={}", home.path().display());
                let jvm = ["-Xmx512m", "--add-exports=java.base/sun.nio.ch=ALL-UNNAMED", &user_home].map(str::to_owned);
                let java = Java::short(&maven::proxy(), "org.apache.rocketmq.proxy.ProxyStartup", &jvm);
                let java = java.arguments(arguments).directory(home.path()).env("RMQ_PROXY_HOME", home.path());
                Process::start_java("Java's proxy", java, &log)
            }
        };
        until("the proxy's startup", || {
            assert!(process.ended().is_none(), "{}", process.log());
            process.log().contains("startup successfully")
        });
        Self { process, kind, _home: home }
    }

    /// Stops FerroMQ's proxy with SIGTERM and checks its exit code. Java's is killed: it would wait a minute for its
    /// clients and transactions.
    #[track_caller]
    pub fn stop(mut self) {
        match self.kind {
            ServerKind::FerroMq | ServerKind::Release => {
                self.kind.check_stopped("the proxy", self.process.terminate(STOP_LIMIT))
            }
            ServerKind::Java => self.process.kill(),
        }
    }
}
