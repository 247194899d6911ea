//! The remote back end in front of a broker that, like Java's, does not renew messages.

use std::sync::Arc;
use std::time::Duration;

use config::ProxyConfig;
use grpc::backend::{
    BoxFuture, Broker, Filter, FilterKind, Inbox, Lease, Receive, ReceiveId, ReceiveMode, Renewal, TopicKind,
};
use grpc::remote::{Options, Remote};
use grpc::{Caller, Peer, Rpc};
use parking_lot::Mutex;
use remoting::client::{Client, ClientOptions};
use remoting::server::{Outcome, Router, Server, ServerOptions};
use remoting::{Command, Reply, RequestCode};
use store::record::RecordView;
use test_cluster::Cluster;
use test_support::{LIMIT, until};
use tokio_util::sync::CancellationToken;

use crate::requests::{send_request, start_at_zero, topic};

/// A request, with its response once that has come.
type Exchange = (Command, Option<Command>);

/// A broker with the topic `T`, behind a server that removes what Java does not know.
struct Fixture {
    cluster: Cluster,
    broker: Arc<dyn Broker>,
    caller: Caller,
    log: Arc<Mutex<Vec<Exchange>>>,
}

struct NoInbox;

impl Inbox for NoInbox {
    fn handle(self: Arc<Self>, _: Arc<str>, _: Command) -> BoxFuture<'static, Reply> {
        Box::pin(async { Reply::ok() })
    }
}

impl Fixture {
    async fn start() -> Fixture {
        let cluster = Cluster::builder().start().await;
        cluster.create_topic(topic("T", "NORMAL"), [0]).await;
        start_at_zero(&cluster.client(0), "G", "T").await;
        let (client, address) = (Client::new(None), cluster.addr(0).to_string());
        let (mut router, log) = (Router::new(), Arc::new(Mutex::new(Vec::new())));
        let shared = log.clone();
        router.set_gate(move |_, request| {
            let (client, address, log, mut request) =
                (client.clone(), address.clone(), shared.clone(), Command::from(request));
            request.fields.retain(|(name, _)| !name.starts_with("autoRenew") && name != "pollId");
            let index = {
                let mut log = log.lock();
                log.push((request.clone(), None));
                log.len() - 1
            };
            Some(Outcome::Later(Box::pin(async move {
                let response = client.call(&address, request, LIMIT).await.unwrap();
                log.lock()[index].1 = Some(response.clone());
                response.into()
            })))
        });
        let listen = ([127, 0, 0, 1], 0).into();
        let server = Server::bind(ServerOptions { listen, ..Default::default() }, Arc::new(router)).unwrap();
        let addr = server.local_addr();
        tokio::spawn(server.run(CancellationToken::new()));

        // Every message is always due for renewal.
        let config = ProxyConfig {
            default_invisible_time_mills: 1_200_000,
            renew_ahead_time_millis: 600_000,
            renew_schedule_period_millis: 20,
            invisible_time_millis_when_clear: 1,
            ..Default::default()
        };
        let options = Options {
            name_servers: Box::new(Vec::new),
            name_server_client: ClientOptions::default(),
            broker_client: ClientOptions::default(),
            needs_grpc_ports: false,
        };
        let broker = Remote::new(Arc::new(config), options).broker_at("bk1".into(), &addr.to_string());
        let mut metadata = http::HeaderMap::new();
        metadata.insert("x-mq-client-id", "c1".parse().unwrap());
        let caller = Caller::new(Rpc::ReceiveMessage, Peer { socket: addr, client: addr, local: addr }, None, metadata);
        Fixture { cluster, broker, caller, log }
    }

    fn logged(&self, code: RequestCode) -> Vec<(Command, Option<Command>)> {
        self.log.lock().iter().filter(|(request, _)| request.code == code.0).cloned().collect()
    }
}

fn request(renewal: Renewal) -> Receive<'static> {
    Receive {
        group: "G",
        topic: "T",
        client_id: "c1",
        max_messages: 1,
        invisible_time: Duration::from_secs(600),
        renewal,
        confirmed: &[],
        timeout: Duration::from_secs(40),
        filter: Filter { kind: FilterKind::Tag, expression: "*" },
        mode: ReceiveMode::Concurrent,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_handle_acknowledges_a_renewed_message_and_a_lost_client_releases_one() {
    let fixture = Fixture::start().await;
    let Fixture { broker, caller, cluster, .. } = &fixture;
    let renewed = request(Renewal::Automatic { limit: Duration::from_secs(3600), id: ReceiveId(1) });
    let connection = broker.connect(caller, Arc::new(NoInbox));
    cluster.client(0).ok(send_request("T", "acknowledged")).await;
    let first = broker.receive(caller, &renewed).await.unwrap().remove(0);
    let confirming = Receive { confirmed: &[ReceiveId(1)], timeout: Duration::ZERO, ..request(Renewal::Manual) };
    let renewals = || fixture.logged(RequestCode::CHANGE_MESSAGE_INVISIBLETIME).len();
    tokio::time::sleep(Duration::from_millis(60)).await;
    assert_eq!(renewals(), 0, "the receive is not confirmed");
    assert!(broker.receive(caller, &confirming).await.unwrap().is_empty());
    assert!(first.handle.is_auto_renewed);
    until(|| renewals() >= 2).await;
    broker
        .acknowledge(caller, Lease { group: "G", topic: "T", lite_topic: None, handle: &first.handle })
        .await
        .unwrap();
    let newest = fixture.logged(RequestCode::CHANGE_MESSAGE_INVISIBLETIME).pop().unwrap().1.unwrap();
    let (ack, _) = fixture.logged(RequestCode::ACK_MESSAGE).remove(0);
    assert_eq!(ack.get("extraInfo").unwrap().split(' ').nth(1), newest.get("popTime"));
    assert_ne!(newest.get("popTime").unwrap(), first.handle.pop_time.to_string());

    cluster.client(0).ok(send_request("T", "released")).await;
    assert_eq!(broker.receive(caller, &renewed).await.unwrap().len(), 1);
    drop(connection);
    let retry = broker.receive(caller, &request(Renewal::Manual)).await.unwrap().remove(0);
    let record = RecordView::parse(&retry.record).unwrap();
    assert_eq!((record.body(), record.reconsume_times()), (&b"released"[..], 1));
    assert_eq!((retry.handle.kind, retry.handle.log_offset), (TopicKind::RetryV1, record.phys_offset()));
    fixture.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_receive_gives_its_message_back_uncounted() {
    let fixture = Fixture::start().await;
    let (Fixture { broker, caller, cluster, .. }, request) = (&fixture, request(Renewal::Manual));
    tokio::select! {
        _ = broker.receive(caller, &request) => panic!("there is no message yet"),
        () = until(|| !fixture.logged(RequestCode::POP_MESSAGE).is_empty()) => {}
    }
    cluster.client(0).ok(send_request("T", "m")).await;
    until(|| !fixture.logged(RequestCode::CHANGE_MESSAGE_INVISIBLETIME).is_empty()).await;
    let again = broker.receive(caller, &request).await.unwrap().remove(0);
    let record = RecordView::parse(&again.record).unwrap();
    assert_eq!((record.body(), record.reconsume_times()), (&b"m"[..], 0));
    fixture.cluster.stop().await;
}
