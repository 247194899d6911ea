//! The clients. They share one thread, and tell the checker what they send and receive.
//!
//! A client is a loop of *sessions*, each with a new connection and client id. A session ends with an error, or
//! vanishes at a random moment: it drops its connection without acks, commits or unregistering.

mod admin;
mod churn;
mod connection;
mod context;
mod grpc_consumer;
mod grpc_producer;
mod grpc_session;
mod java;
mod monitor;
mod nuisance;
mod pop;
mod producer;
mod pull;

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use compat_tests::harness::Running;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

pub use self::context::Context;
use crate::checker::GroupId;
use crate::flows::{Consumer, Producer};

/// The pause of a consumer between two requests, in which messages gather.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The lifetime of a consumer's session.
const SESSION_SECONDS: std::ops::Range<u64> = 60..300;

/// A user's name and password.
type Credentials = (&'static str, &'static str);
/// The user of all producers and consumers.
const APPLICATION: Credentials = ("application", "application-secret");

/// What the brokers do with the signatures of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Users {
    Checked,
    Ignored,
}

/// Creates topics and groups, and starts all clients. Dropping the result ends Java's remoting clients.
pub fn start(context: &'static Context, users: Users) -> io::Result<Option<Running>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(admin::create_all(context, users))?;
    let relay = java::start(context)?;
    std::thread::spawn(move || {
        LocalSet::new().block_on(&runtime, async {
            spawn_all(context);
            for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
                let mut signal = signal(kind).expect("a signal handler");
                spawn_local(async move { context.interrupted.store(signal.recv().await.is_some(), Ordering::Relaxed) });
            }
            std::future::pending::<()>().await;
        });
    });
    Ok(relay)
}

fn spawn_all(context: &'static Context) {
    for (flow, settings) in context.flows.iter().enumerate() {
        let name = format!("the producer of {}", settings.name);
        match settings.producer {
            Producer::Remoting | Producer::JavaRelay => {
                spawn(context, name, async move || producer::run(context, flow).await)
            }
            Producer::Grpc => spawn(context, name, async move || grpc_producer::run(context, flow).await),
            Producer::Churn => _ = spawn_local(churn::run(context, flow)),
            Producer::JavaSdk => {}
        }
        (0..settings.groups.len()).for_each(|index| spawn_group(context, GroupId { flow, index }));
    }
    nuisance::spawn_all(context);
    spawn(context, "the monitor".to_owned(), async || monitor::run(context).await);
}

fn spawn_group(context: &'static Context, group: GroupId) {
    let flow = &context.flows[group.flow];
    let consumer = flow.groups[group.index].consumer;
    let members = match consumer {
        Consumer::Churn | Consumer::JavaSdk => 0,
        Consumer::Orderly | Consumer::OrderedPop | Consumer::Push | Consumer::Fifo => 2,
        Consumer::Pop if flow.topics == 1 => 2,
        _ => 1,
    };
    for _ in 0..members {
        let offsets = pull::LocalOffsets::default();
        spawn(context, flow.group_name(group.index), async move || {
            let session = async {
                match consumer {
                    Consumer::Pop | Consumer::OrderedPop => pop::run(context, group).await,
                    Consumer::Simple | Consumer::Push | Consumer::Fifo | Consumer::LitePush => {
                        grpc_consumer::run(context, group).await
                    }
                    _ => pull::run(context, group, &offsets).await,
                }
            };
            timeout(Duration::from_secs(context.random(SESSION_SECONDS)), session).await.unwrap_or(Ok(()))
        });
    }
    if matches!(consumer, Consumer::Retrying | Consumer::Push) {
        spawn(context, flow.group_name(group.index), async move || pull::read_dead_letters(context, group).await);
    }
}

/// Runs one session after the other.
fn spawn(context: &'static Context, name: String, session: impl AsyncFn() -> io::Result<()> + 'static) {
    spawn_local(async move {
        loop {
            if let Err(error) = session().await {
                context.error(&name, &error);
            }
            sleep(RECONNECT_DELAY).await;
        }
    });
}
