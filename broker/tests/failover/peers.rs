//! Servers authenticate each other, and notice a second broker with the same name.

use remoting::tls::{ClientSettings, Settings, Tls};
use remoting::{Command, RequestCode};
use test_cluster::{Cluster, Fault, TestClient, mutual_tls_keys, requests};
use test_support::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const REQUIRED: &str = "peerCertificateRequired=true";

#[tokio::test(flavor = "multi_thread")]
async fn certificates_can_be_required_in_a_rolling_restart() {
    let mut cluster = Cluster::replica_group().proxies(1).start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let mqadmin = cluster.mqadmin();
    let open_ports =
        async || mqadmin.run("doctor --production --quick --json").await.stdout.matches("open-port").count();
    test_support::eventually(async || open_ports().await == 5).await;
    let passes =
        [mutual_tls_keys() + "\ntls.client.authServer=false", format!("tls.client.authServer=true\n{REQUIRED}")];
    for keys in passes {
        cluster.name_server().set_keys(&keys);
        cluster.name_server().restart().await;
        cluster.controller(0).set_keys(&keys);
        cluster.controller(0).restart().await;
        cluster.wait_until_all_in_sync().await;
        for broker in cluster.all() {
            cluster.broker(broker).set_keys(&keys);
            cluster.broker(broker).restart().await;
            cluster.client(cluster.wait_until_all_in_sync().await).send("T", 0, "", "kept").await;
        }
    }
    assert_eq!(open_ports().await, 0);
    cluster.proxy(0).client().ok(requests::message("T", 0, "", "through the proxy")).await;
    let master = cluster.fail_over(Fault::Kill).await.new;
    cluster.client(master).wait_for_offset("T", 0, 7).await;

    let assert_rejected = async |server: TestClient, codes: &[RequestCode]| {
        for code in codes {
            let response = server.call(Command::request(*code)).await;
            assert!(response.code == 16 && response.remark.unwrap().contains("client certificate"), "{code}");
        }
    };
    let codes = [RequestCode::REGISTER_BROKER, RequestCode::DELETE_TOPIC_IN_NAMESRV, RequestCode::PUT_KV_CONFIG];
    assert_rejected(cluster.name_server_client(), &codes).await;
    let codes = [RequestCode::CONTROLLER_ELECT_MASTER, RequestCode::CONTROLLER_REGISTER_BROKER];
    assert_rejected(cluster.controller_client().await, &codes).await;
    // The broker has the certificate that the deletion of the route needs.
    mqadmin.with_tls().ok("deleteTopic -c C1 -t T").await;
    assert_eq!(cluster.name_server_client().route("T").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replication_port_sends_nothing_without_a_certificate() {
    let mut cluster = Cluster::builder().keys(&mutual_tls_keys()).keys(REQUIRED).without_starting_brokers().await;
    cluster.name_server().set_keys(&mutual_tls_keys());
    cluster.name_server().restart().await;
    cluster.start_brokers().await;
    cluster.client(0).create_topic("T", 1).await;
    cluster.client(0).send("T", 0, "", "secret").await;
    let address = cluster.broker(0).second_addr();
    let mut upgraded = TcpStream::connect(address).await.unwrap();
    upgraded.write_all(&[0xff; 16]).await.unwrap();
    assert_eq!(upgraded.read_u8().await.unwrap(), b'S');
    let tls = Tls::open(Settings { client: Some(ClientSettings::default()), ..Settings::default() }).unwrap();
    for mut stream in [tls.connect_tunnel(upgraded).await.unwrap(), TcpStream::connect(address).await.unwrap()] {
        _ = stream.write_u64(0).await;
        assert!(stream.read_u8().await.is_err());
    }
    until(|| cluster.log(0).matches("peerCertificateRequired is true").count() == 2).await;
    let other_address = TcpStream::connect(("127.0.0.2", address.port())).await;
    assert!(other_address.is_err(), "a broker on 127.0.0.1 opens no other address");

    cluster.broker(0).stop().await;
    cluster.broker(0).set_key("tls.server.authClient", false);
    cluster.broker(0).spawn();
    assert!(!cluster.broker(0).wait_for_exit().await.success());
    assert!(cluster.log(0).contains("peerCertificateRequired needs tls.server.authClient=true"));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_two_masters_with_one_name() {
    let mut cluster = Cluster::builder().masters(2).key("brokerName", "bk1").without_starting_brokers().await;
    for broker in cluster.all() {
        cluster.broker(broker).start().await;
        cluster.wait("the registration", async || cluster.current_master_of(0).await.filter(|it| *it == broker)).await;
    }
    // A new topic makes the displaced broker register at once.
    cluster.client(0).ok(requests::create_topic("T", 1)).await;
    let finding = cluster.mqadmin().wait_for_finding("duplicate-broker").await;
    assert!(cluster.all().all(|broker| finding.contains(&cluster.addr(broker).to_string())), "{finding}");
    cluster.broker(1).stop().await;
    assert!(!cluster.mqadmin().run("doctor --quick --json").await.stdout.contains("duplicate-broker"));
}
