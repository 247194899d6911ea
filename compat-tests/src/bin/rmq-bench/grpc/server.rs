//! Starts a name server and one process that is broker and gRPC service.

use std::fs;
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::java::Java;
use compat_tests::harness::process::Process;
use compat_tests::harness::servers::{Namesrv, ServerKind};
use compat_tests::harness::{Connection, Frame, binaries, maven, ports, until};
use remoting::RequestCode;
use serde_json::json;

use super::Error;
use crate::servers::{BROKER_JVM, NAMESRV_JVM, Store, scratch};

/// The number of queues of a topic.
const QUEUES: u32 = 4;
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(120);

/// Dropping this kills both processes and removes the store.
pub(crate) struct Server {
    process: Process,
    namesrv: Namesrv,
    broker_port: u16,
    grpc_port: u16,
    _home: Store,
}

impl Server {
    pub(crate) fn start(kind: ServerKind, flush: &str) -> Result<Server, Error> {
        let ferromq = (kind != ServerKind::Java).then(|| Command::new(binaries::binary("mqbroker")));
        Server::start_with("grpc", ferromq, flush)
    }

    /// `command` runs an `mqbroker`. Servers that run at the same time need different names.
    pub(crate) fn start_ferromq(name: &str, command: Command) -> Result<Server, Error> {
        Server::start_with(name, Some(command), "ASYNC_FLUSH")
    }

    /// Without a command for FerroMQ it starts Java's servers.
    fn start_with(name: &str, ferromq: Option<Command>, flush: &str) -> Result<Server, Error> {
        let kind = if ferromq.is_some() { ServerKind::FerroMq } else { ServerKind::Java };
        let home = scratch().join(name);
        let _ = fs::remove_dir_all(&home);
        fs::create_dir_all(&home)?;
        let namesrv = Namesrv::start_on(kind, &NAMESRV_JVM, "JSON", &[]);
        let (broker_port, proxy_port) = (ports::broker_port(), ports::broker_port());
        let (conf, log, store) = (home.join("broker.conf"), home.join("server.log"), home.join("store"));
        let settings = format!(
            "brokerName=bench\nbrokerIP1=127.0.0.1\nlistenPort={broker_port}\nhaListenPort={}\nnamesrvAddr={}\n\
             storePathRootDir={}\nflushDiskType={flush}\ndiskMaxUsedSpaceRatio=95\nwaitTimeMillsInSendQueue=5000\n",
            broker_port + 1,
            namesrv.address(),
            store.display(),
        );
        fs::write(&conf, settings)?;
        let (process, grpc_port) = match ferromq {
            Some(mut command) => {
                command.arg("-c").arg(conf).env("ROCKETMQ_HOME", &home);
                (Process::start("mqbroker", command, &log), broker_port)
            }
            None => {
                let proxy_conf = home.join("rmq-proxy.json");
                let settings = json!({
                    "rocketMQClusterName": "DefaultCluster", "namesrvAddr": namesrv.address(),
                    "grpcServerPort": proxy_port, "remotingListenPort": proxy_port + 1,
                });
                fs::write(&proxy_conf, settings.to_string())?;
                let jvm = [BROKER_JVM.map(str::to_owned), Java::server_options(&home)].concat();
                let java = Java::long(&maven::proxy(), "org.apache.rocketmq.proxy.ProxyStartup", &jvm);
                let java = java.arguments(["-pm", "local", "-bc"]).arguments([conf, "-pc".into(), proxy_conf]);
                let java = java.directory(&home).env("ROCKETMQ_HOME", &home).env("RMQ_PROXY_HOME", &home);
                (Process::start_java("Java's proxy", java, &log), proxy_port)
            }
        };
        let mut server = Server { process, namesrv, broker_port, grpc_port, _home: Store(home) };
        until("the startup of broker and gRPC service", || {
            server.process.ended().is_some()
                || server.namesrv.knows(&server.broker_address()) && Connection::try_open(&server.address()).is_ok()
        });
        match server.process.ended() {
            Some(status) => Err(format!("the broker ended at startup ({status})\n{}", server.process.log()).into()),
            None => Ok(server),
        }
    }

    /// Shuts the server down gracefully, so that an instrumented build writes its profile.
    pub(crate) fn stop(mut self) {
        self.process.terminate(SHUTDOWN_TIMEOUT);
    }

    /// Returns the address for gRPC clients.
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.grpc_port)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Creates a topic, and groups that consume it from its beginning.
    pub(crate) fn create(&self, topic: &str, groups: impl IntoIterator<Item: AsRef<str>>) -> Result<(), Error> {
        let mut broker = Connection::open(&self.broker_address());
        let mut call = |request: Frame| match broker.call(&request) {
            response if response.code == 0 => Ok(()),
            response => Err(format!("{request:?}: {response:?}")),
        };
        let request = Frame::request(RequestCode::UPDATE_AND_CREATE_TOPIC.0).field("topic", topic);
        let request = request.field("readQueueNums", QUEUES).field("writeQueueNums", QUEUES).field("perm", 6);
        let request = request.field("defaultTopic", "TBW102").field("topicFilterType", "SINGLE_TAG");
        call(request.field("order", false).field("attributes", "+message.type=NORMAL"))?;
        for group in groups {
            let (group, code) = (group.as_ref(), RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP);
            call(Frame::request(code.0).body(json!({"groupName": group}).to_string()))?;
            for queue in 0..QUEUES {
                let request = Frame::request(RequestCode::UPDATE_CONSUMER_OFFSET.0).field("consumerGroup", group);
                call(request.field("topic", topic).field("queueId", queue).field("commitOffset", 0))?;
            }
        }
        let mut namesrv = Connection::open(&self.namesrv.address());
        let route = Frame::request(RequestCode::GET_ROUTEINFO_BY_TOPIC.0).field("topic", topic);
        until("the topic's route", || namesrv.call(&route).code == 0);
        Ok(())
    }

    fn broker_address(&self) -> String {
        format!("127.0.0.1:{}", self.broker_port)
    }
}
