//! What the harness's name servers, controllers, brokers and proxies share.

use std::time::Duration;

use test_cluster::{Program, Server};

use super::{Connection, Frame, Scratch, ServerKind, jvms, ports};

/// A server of the cluster builder with a directory of its own.
pub(super) struct Instance {
    pub(super) server: Server,
    pub(super) kind: ServerKind,
    _home: Scratch,
}

impl Instance {
    pub(super) fn new(program: Program, kind: ServerKind, serialize: &str) -> Self {
        let home = Scratch::new();
        let mut server = Server::new(program, home.path().to_owned());
        ports::keep_until_exit(server.addr());
        let variable = if program == Program::Proxy { "RMQ_PROXY_HOME" } else { "ROCKETMQ_HOME" };
        server.set_env(variable, &home.path().to_string_lossy());
        server.set_env("ROCKETMQ_SERIALIZE_TYPE", serialize);
        let mut instance = Self { server, kind, _home: home };
        instance.select(kind);
        instance
    }

    /// Chooses the implementation for the next startup.
    pub(super) fn select(&mut self, kind: ServerKind) {
        if kind == ServerKind::Java {
            jvms::assert_permitted();
        }
        self.kind = kind;
        self.server.set_implementation(kind.into());
    }

    pub(super) fn spawn(&mut self, settings: &[(impl AsRef<str>, impl AsRef<str>)]) {
        settings.iter().for_each(|(key, value)| self.server.set_key(key.as_ref(), value.as_ref()));
        self.server.spawn();
    }

    pub(super) fn address(&self) -> String {
        self.server.addr().to_string()
    }

    /// Waits until the server responds to a request with this code.
    pub(super) fn wait_for_response(&mut self, code: i32, timeout: Duration) {
        let address = self.address();
        self.server.process_mut().wait_until_ready(timeout, |_| ask(&address, &Frame::request(code)).is_some());
    }

    /// Kills the server, which must not have exited before.
    pub(super) fn kill(&mut self) {
        self.server.process_mut().kill();
        self.server.kill();
    }
}

/// Sends a request over a new connection; returns `None` if the server does not answer.
pub(super) fn ask(address: &str, request: &Frame) -> Option<Frame> {
    Connection::ask(address, request, Duration::from_secs(5))
}
