//! A Java broker returns its secrets unmasked, so `doctor --report` must remove them.

use compat_tests::harness::java_servers;
use test_cluster::Cluster;
use test_cluster::Implementation::Java;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_report_has_no_secret_of_a_java_broker() {
    let _permits = java_servers(1);
    let keys = "metricsGrpcExporterHeader=token:hunter2\nobjectStoreSecretKey=hunter2\npluginLogin=hunter2";
    let cluster = Cluster::builder().implementation(Java("5.5.0")).authentication().keys(keys).start().await;
    let (mqadmin, address) = (cluster.mqadmin(), cluster.addr(0).to_string());
    assert!(mqadmin.ok(&format!("getBrokerConfig -b {address}")).await.stdout.contains("hunter2"));

    mqadmin.ok("doctor --quick --report report.json").await;
    let text = std::fs::read_to_string(mqadmin.file("report.json")).unwrap();
    assert_eq!(text.lines().find(|line| line.contains("hunter2")), None);
    let report: serde_json::Value = serde_json::from_str(&text).unwrap();
    for key in ["initAuthenticationUser", "innerClientAuthenticationCredentials", "metricsGrpcExporterHeader"] {
        assert_eq!(report["settings"]["brokers"][&address]["values"][key], "******", "{key}");
    }
}
