//! TLS for clients, name servers and slaves.

use std::net::SocketAddr;
use std::sync::Arc;

use config::TlsMode;
use parking_lot::Mutex;
use remoting::client::{Client, ClientOptions};
use remoting::tls::{ClientSettings, Settings, Tls};
use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common::{self, LIMIT, TestBroker};
use crate::ha::{as_slave, ha_addr, in_step};

#[tokio::test(flavor = "multi_thread")]
async fn v_01_enforcing_executes_no_plain_request() {
    let dir = tempfile::tempdir().unwrap();
    let namesrv = common::name_server_with(dir.path(), |config| config.tls.server_mode = TlsMode::Enforcing).await;
    let broker = broker::start(common::setup(&dir.path().join("store"), |setup| {
        setup.broker.namesrv_addr = Some(namesrv.addr().to_string());
        setup.tls.server_mode = TlsMode::Enforcing;
        setup.netty_client.use_tls = true;
    }))
    .await
    .unwrap();
    let settings = Settings { client: Some(ClientSettings::default()), ..Settings::default() };
    let tls = Some(Arc::new(Tls::open(settings).unwrap()));
    let (plain, encrypted) = (Client::new(None), Client::with(ClientOptions { tls, ..ClientOptions::default() }));
    let ports = [broker.addr().port(), broker.addr().port() - 2];
    for port in ports.map(|port| format!("127.0.0.1:{port}")) {
        let create = requests::create_topic("TLSPLAIN", 1);
        plain.call(&port, create, LIMIT).await.expect_err("the connection is closed");
        let ask = Command::request(RequestCode::GET_TOPIC_CONFIG).field("topic", "TLSPLAIN");
        let answer = encrypted.call(&port, ask, LIMIT).await.unwrap();
        assert_eq!(answer.code, ResponseCode::TOPIC_NOT_EXIST.0);
    }
    let ask = Command::request(RequestCode::GET_BROKER_CLUSTER_INFO);
    let cluster = encrypted.call(&namesrv.addr().to_string(), ask, LIMIT).await.unwrap();
    assert!(String::from_utf8_lossy(&cluster.body).contains("bk1"), "the broker is registered");
    broker.stop().await;
    namesrv.stop().await;
}

/// Passes connections on to `to`, and keeps what comes from there.
async fn eavesdrop(to: SocketAddr, heard: Arc<Mutex<Vec<u8>>>) -> String {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let ((mut from_slave, mut to_slave), server) = (client.into_split(), TcpStream::connect(to).await.unwrap());
            let (mut from_master, mut to_master) = server.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_slave, &mut to_master).await });
            let heard = heard.clone();
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                while let Ok(len @ 1..) = from_master.read(&mut buffer).await {
                    heard.lock().extend_from_slice(&buffer[..len]);
                    to_slave.write_all(&buffer[..len]).await.unwrap();
                }
            });
        }
    });
    addr
}

/// A slave that uses TLS copies its log with it, and without it from a master that takes none, such as Java's.
#[tokio::test(flavor = "multi_thread")]
async fn a_slave_copies_with_tls_if_the_master_takes_it() {
    for (mode, is_readable) in [(TlsMode::Permissive, false), (TlsMode::Disabled, true)] {
        let master = TestBroker::with(|setup| setup.tls.server_mode = mode).await;
        let slave = TestBroker::with(|setup| as_slave(setup, |setup| setup.netty_client.use_tls = true)).await;
        let heard = Arc::new(Mutex::new(Vec::new()));
        let link = eavesdrop(ha_addr(&master), heard.clone()).await;
        slave.running().parts().ha.set_master(Some(link));
        let peer = master.connect().await;
        let secret = "a secret".repeat(10_000);
        for _ in 0..20 {
            peer.send("T", 0, "", &secret).await;
        }
        in_step(&master, &slave).await;
        let heard = String::from_utf8_lossy(&heard.lock()).contains("a secret");
        assert_eq!(heard, is_readable, "{mode:?}");
        master.stop().await;
        slave.stop().await;
    }
}
