//! Brokers on MinIO, and on imitations of cloud services.

use std::time::Duration;

use test_cluster::{Builder, Cluster, Fault};
use test_support::{FakeS3, Minio, Provider};

use super::{await_problem, bodies, run_tier, send, succeed};

fn on_bucket(builder: Builder, keys: &str) -> Builder {
    let builder = builder.keys(keys).key("tieredStoreGroupCommitTimeout", 100);
    builder.key("cleanResourceInterval", 1000).key("deleteCommitLogFilesInterval", 0)
}

async fn survives_a_failover(cluster: &mut Cluster) {
    send(&cluster.master_client().await, "T", 0..10).await;
    cluster.evict_log(0).await;
    send(&cluster.master_client().await, "T", 10..20).await;
    cluster.fail_over(Fault::Kill).await;
    let client = cluster.master_client().await;
    send(&client, "T", 20..30).await;
    cluster.evict_log(0).await;
    assert_eq!(client.bodies("T", 0).await, bodies(0..30));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_fixed_master_uploads_without_conditional_writes() {
    let s3 = FakeS3::start(Provider::Oss);
    s3.bucket().is_versioned = true;
    let mut elected = on_bucket(Cluster::builder().controllers(1), &s3.broker_keys()).start().await;
    await_problem(&elected, 0, "never had versioning").await;
    assert_eq!(run_tier(&mut elected, 0, "probe").0, Some(2));
    drop(elected);

    let mut fixed = on_bucket(Cluster::builder(), &s3.broker_keys()).start().await;
    succeed(&mut fixed, "probe", "conditional writes: none");
    send(&fixed.client(0), "T", 0..10).await;
    fixed.evict_log(0).await;
    fixed.broker(0).kill();
    fixed.broker(0).start().await;
    assert_eq!(fixed.client(0).bodies("T", 0).await, bodies(0..10));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_group_fails_over_in_each_dialect_with_latency() {
    for provider in [Provider::Oss, Provider::Cos, Provider::Google] {
        let s3 = FakeS3::start(provider);
        s3.bucket().latency = Duration::from_millis(65);
        survives_a_failover(&mut on_bucket(Cluster::replica_group(), &s3.broker_keys()).start().await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_group_fails_over_on_minio_with_https_object_lock_and_a_session_token() {
    let (minio, file) = (tokio::task::block_in_place(Minio::start), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "aws_access_key_id=revoked\naws_secret_access_key=revoked").unwrap();
    let builder = on_bucket(Cluster::replica_group(), &minio.broker_keys());
    let builder = builder.key("objectStoreAccessKey", "").key("objectStoreSecretKey", "");
    let mut cluster = builder.key("objectStoreCredentialsFile", file.path().display()).without_starting_brokers().await;
    for broker in 0..3 {
        cluster.broker(broker).set_env("SSL_CERT_FILE", minio.authority().to_str().unwrap());
        cluster.broker(broker).start().await;
    }
    cluster.wait_until_all_in_sync().await;
    await_problem(&cluster, 0, "InvalidAccessKeyId").await;
    std::fs::write(&file, minio.new_session()).unwrap();
    survives_a_failover(&mut cluster).await;
}
