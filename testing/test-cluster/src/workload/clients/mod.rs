//! The clients. They share one thread, and tell the checker what they send and receive.
//!
//! A client is a loop of *sessions*, each with a new connection and client id. A session ends with an error, or
//! vanishes at a random moment: it drops its connection without acks, commits or unregistering.

mod admin;
mod churn;
pub(super) mod connection;
mod grpc_consumer;
mod grpc_producer;
mod grpc_session;
mod monitor;
mod nuisance;
pub(super) mod pop;
pub(super) mod producer;
pub(super) mod pull;
mod route;

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::{Consumer, GroupId, Producer, Violation, Workload};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The lifetime of a consumer's session.
const SESSION_SECONDS: std::ops::Range<u64> = 60..300;

/// Dropping this ends the clients of [`Workload::start`].
#[must_use]
pub struct RunningClients {
    _stop: oneshot::Sender<()>,
}

impl Workload {
    /// Starts the clients of all flows, except Java's and custom ones, in a thread of their own.
    pub fn start(&'static self) -> RunningClients {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (stop, stopped) = oneshot::channel();
        std::thread::spawn(move || {
            LocalSet::new().block_on(&runtime, async {
                spawn_all(self);
                _ = stopped.await;
            });
        });
        RunningClients { _stop: stop }
    }
}

fn spawn_all(workload: &'static Workload) {
    for (flow, settings) in workload.flows.iter().enumerate() {
        let name = format!("the producer of {}", settings.name);
        match settings.producer {
            Producer::Remoting | Producer::JavaRelay => {
                spawn(workload, name, async move || producer::run(workload, flow).await)
            }
            Producer::Grpc => spawn(workload, name, async move || grpc_producer::run(workload, flow).await),
            Producer::Churn => _ = spawn_local(churn::run(workload, flow)),
            Producer::JavaSdk | Producer::Custom => {}
        }
        (0..settings.groups.len()).for_each(|index| spawn_group(workload, GroupId { flow, index }));
    }
    if workload.settings.has_nuisance_clients {
        nuisance::spawn_all(workload);
    }
    if let Some(metrics) = workload.settings.metrics {
        spawn(workload, "the monitor".to_owned(), async move || monitor::run(workload, metrics).await);
    }
}

fn spawn_group(workload: &'static Workload, group: GroupId) {
    let flow = &workload.flows[group.flow];
    let consumer = flow.groups[group.index].consumer;
    let members = match consumer {
        Consumer::Churn | Consumer::JavaSdk | Consumer::JavaPush | Consumer::JavaOrderly | Consumer::JavaLitePull => 0,
        Consumer::Orderly | Consumer::OrderedPop | Consumer::Push | Consumer::Fifo => 2,
        Consumer::Pop if flow.topics == 1 => 2,
        _ => 1,
    };
    for _ in 0..members {
        let offsets = pull::LocalOffsets::default();
        spawn(workload, flow.group_name(group.index), async move || {
            let session = async {
                match consumer {
                    Consumer::Pop | Consumer::OrderedPop => pop::run(workload, group).await,
                    Consumer::Simple | Consumer::Push | Consumer::Fifo | Consumer::LitePush => {
                        grpc_consumer::run(workload, group).await
                    }
                    _ => pull::run(workload, group, &offsets).await,
                }
            };
            timeout(Duration::from_secs(workload.random(SESSION_SECONDS)), session).await.unwrap_or(Ok(()))
        });
    }
    if matches!(consumer, Consumer::Retrying | Consumer::Push) {
        spawn(workload, flow.group_name(group.index), async move || pull::read_dead_letters(workload, group).await);
    }
}

/// Runs one session after the other.
fn spawn(workload: &'static Workload, name: String, session: impl AsyncFn() -> io::Result<()> + 'static) {
    let client = spawn_local(async move {
        loop {
            if let Err(error) = session().await {
                workload.error(&name, &error);
            }
            sleep(workload.settings.reconnect_delay).await;
        }
    });
    spawn_local(async move {
        let Err(panic): Result<Infallible, _> = client.await;
        workload.checker().violations.report(Violation::Stalled, panic.to_string());
    });
}
