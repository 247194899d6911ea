//! A panic in any background job reaches the operator.

use std::collections::BTreeSet;

use test_cluster::{Cluster, Server};
use test_support::{eventually, http_get, until};

use crate::common::tier::directory_keys;

fn respawn_with_panic(server: &mut Server, job: &str) {
    server.kill();
    server.expect_panic();
    server.set_env("FERROMQ_PANIC_JOB", job);
    server.set_env("RUST_BACKTRACE", "0");
    server.spawn();
}

/// Lets each job that the server lists in its metrics panic in turn.
async fn check_every_job(server: &mut Server, some_jobs: &[&str]) {
    let port = server.metrics_port();
    let mut jobs = BTreeSet::new();
    eventually(async || {
        let (_, metrics) = http_get(port, "/metrics").await;
        let series = metrics.lines().filter(|line| line.starts_with("ferromq_job_panics_total{"));
        jobs.extend(series.map(|line| line.strip_suffix("\"} 0").unwrap().rsplit('"').next().unwrap().to_owned()));
        some_jobs.iter().all(|job| jobs.contains(*job))
    })
    .await;
    assert_eq!(http_get(port, "/health").await.0, 200);
    for job in jobs {
        println!("the job {job} panics");
        respawn_with_panic(server, &job);
        until(|| server.log().contains(&format!("job=\"{job}\""))).await;
        if job == "metrics-export" {
            until(|| std::net::TcpStream::connect(("127.0.0.1", port)).is_err()).await;
            continue;
        }
        let (status, reasons) = http_get(port, "/health").await;
        assert!(status == 503 && reasons.contains(&format!("the background job {job} has panicked\n")), "{reasons}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_any_job_fails_the_health_probe() {
    let tier = tempfile::tempdir().unwrap();
    let builder = Cluster::builder().controllers(1).proxies(1).keys(&directory_keys(tier.path()));
    let builder = builder.keys("enableLmq=true\nenableMultiDispatch=true\nmetricsExporterType=PROM");
    let builder = builder.controller_key("metricsExporterType", "PROM").proxy_key("metricsExporterType", "PROM");
    let mut cluster = builder.start().await;
    check_every_job(cluster.proxy(0), &["broker-list"]).await;
    let jobs = [
        "timer",
        "timer-flush",
        "schedule",
        "transactions",
        "pop-revive",
        "offsets-save",
        "store-clean",
        "tier-upload",
    ];
    check_every_job(cluster.broker(0), &jobs).await;
    check_every_job(cluster.controller(0), &["failover", "raft-elections"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_cannot_report_its_fsyncs_fails_the_health_probe() {
    let builder = Cluster::builder().controllers(1).replicas(2);
    let mut cluster = builder.keys("flushDiskType=SYNC_FLUSH\nmetricsExporterType=PROM").start().await;
    let replica = cluster.broker(1);
    respawn_with_panic(replica, "replica-reports");
    until(|| replica.log().contains("job=\"replica-reports\"")).await;
    let (status, reasons) = http_get(replica.metrics_port(), "/health").await;
    assert!(status == 503 && reasons.contains("replica-reports has panicked"), "{reasons}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_job_and_a_restart_delivers_its_messages() {
    let mut cluster = Cluster::builder().masters(2).start().await;
    cluster.create_topic(test_cluster::requests::create_topic("T", 1), [0, 1]).await;
    let mqadmin = cluster.mqadmin();
    let reports = async |texts: [&str; 2]| {
        let output = mqadmin.run("doctor").await;
        output.code != 0 && texts.iter().all(|text| output.stdout.contains(text))
    };
    respawn_with_panic(cluster.broker(1), "timer");
    eventually(async || reports(["broker bk2", "The job timer has panicked."]).await).await;
    cluster.client(1).ok(test_cluster::requests::message("T", 0, "TIMER_DELAY_MS=2000;", "scheduled")).await;
    assert_eq!(mqadmin.ok("pending -t T").await.stdout.matches("scheduled").count(), 1);

    cluster.broker(1).set_env("FERROMQ_PANIC_JOB", "");
    cluster.broker(1).restart().await;
    eventually(async || cluster.client(1).bodies("T", 0).await == ["scheduled"]).await;
    eventually(async || mqadmin.run("doctor --min-brokers 2").await.code == 0).await;

    respawn_with_panic(cluster.name_server(), "broker-expiry");
    eventually(async || reports(["name server", "The job broker-expiry has panicked."]).await).await;
}
