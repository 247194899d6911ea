//! Commits and credentials against imitations of the providers, on loopback.

use std::sync::Arc;

use config::{BrokerConfig, Config, TierConfig};
use test_support::{FakeS3, Provider, S3Server, eventually, free_port};

use super::Condition;
use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::Manifest;
use crate::{commits, connect, probe};

const NO_KEYS: &str = "objectStoreAccessKey=\nobjectStoreSecretKey=";

fn open(server: &FakeS3, keys: &str) -> Result<Bucket> {
    open_with(&(server.broker_keys() + keys))
}

fn open_with(keys: &str) -> Result<Bucket> {
    let mut config = TierConfig::default();
    for (key, value) in keys.lines().filter_map(|line| line.split_once('=')) {
        config.set(key, value).unwrap();
    }
    connect::open(&config, &BrokerConfig { broker_name: "a".into(), ..BrokerConfig::default() })
}

#[tokio::test]
async fn one_of_two_commits_wins_in_each_dialect() {
    for (provider, is_versioned, expected) in [
        (Provider::Amazon, true, Condition::Standard),
        (Provider::Oss, false, Condition::Oss),
        (Provider::Oss, true, Condition::None),
        (Provider::Cos, false, Condition::Cos),
        (Provider::Cos, true, Condition::None),
        (Provider::Google, true, Condition::Google),
    ] {
        let server = FakeS3::start(provider);
        server.bucket().is_versioned = is_versioned;
        let (bucket, mut base) = (open(&server, "").unwrap(), Arc::new(Manifest::empty()));
        probe::try_requests(&bucket).await.unwrap();
        for has_object_lock in [false, true] {
            server.bucket().has_object_lock = has_object_lock;
            assert_eq!(probe::find_condition(&bucket).await, Ok(expected));
            let winner = commits::commit(&bucket, base.successor()).await.unwrap();
            assert_eq!(commits::commit(&bucket, base.successor()).await.unwrap(), winner, "{provider:?}");
            base = winner;
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_real_server_accepts_the_md5_and_the_second_signature() {
    let server = S3Server::start();
    let bucket = open_with(&(server.broker_keys() + "tieredStoreFilePath=a b/%ü")).unwrap();
    bucket.dialect.needs_md5.store(true, std::sync::atomic::Ordering::Relaxed);
    // After its startup, the first uploads of each kind can time out.
    eventually(async || bucket.put("parts", vec!["one".into(), "two".into()]).await.is_ok()).await;
    assert_eq!(bucket.get("parts").await.unwrap(), "onetwo");
    eventually(async || probe::find_condition(&bucket).await == Ok(Condition::Standard)).await;
}

#[tokio::test]
async fn a_failure_is_not_taken_for_a_dialect() {
    let server = FakeS3::start(Provider::Amazon);
    let bucket = open(&server, "").unwrap();
    for status in [400, 403, 503] {
        server.bucket().failure = Some(("PUT", status));
        assert!(probe::find_condition(&bucket).await.is_err(), "{status}");
    }
    for method in ["PUT", "GET", "DELETE"] {
        server.bucket().failure = Some((method, 403));
        let error = probe::try_requests(&bucket).await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("{method} has failed")), "{error}");
    }
    assert_eq!(probe::find_condition(&bucket).await, Ok(Condition::Standard));
}

#[tokio::test]
async fn no_listing_visits_the_delete_markers_of_old_commits() {
    const OLD_COMMIT_COUNT: u64 = 1000;
    let server = FakeS3::start(Provider::Amazon);
    server.bucket().is_versioned = true;
    let markers =
        (1..OLD_COMMIT_COUNT).map(|sequence| (format!("ferromq/DefaultCluster/a/commits/{sequence:020}"), None));
    server.bucket().objects.extend(markers);
    // The first pruning after an upgrade lists them once.
    let bucket = open(&server, "").unwrap();
    let mut newest =
        commits::commit(&bucket, Manifest { sequence: OLD_COMMIT_COUNT, ..Manifest::empty() }).await.unwrap();
    commits::prune(&bucket, &newest).await.unwrap();
    assert_eq!(std::mem::take(&mut server.bucket().longest_listing), OLD_COMMIT_COUNT as usize);

    for _ in 0..400 {
        newest = commits::commit(&bucket, newest.successor()).await.unwrap();
        if commits::is_prune_due(&newest) {
            commits::prune(&bucket, &newest).await.unwrap();
        }
    }
    assert_eq!(commits::latest(&open(&server, "").unwrap(), None).await, Ok(Some(newest.clone())));
    assert!(std::mem::take(&mut server.bucket().longest_listing) < 300);
    assert!(server.bucket().objects.values().flatten().count() <= 33);
    commits::latest(&bucket, Some(newest.clone())).await.unwrap();
    assert_eq!(server.bucket().longest_listing, 1);

    for wrong in ["99999", "garbage"] {
        bucket.put("recent", vec![wrong.into()]).await.unwrap();
        assert_eq!(commits::latest(&bucket, None).await, Ok(Some(newest.clone())));
    }
}

#[tokio::test]
async fn keys_and_session_tokens_rotate_in_their_file() {
    let (server, file) = (FakeS3::start(Provider::Oss), tempfile::NamedTempFile::new().unwrap());
    let keys = format!("{NO_KEYS}\nobjectStoreCredentialsFile={}", file.path().display());
    let write = |name: &str| {
        let own = format!("aws_access_key_id = {name}-id\naws_secret_access_key=s\r\naws_session_token={name}-token==");
        std::fs::write(&file, format!("# a comment\n[default]\n{own}\n[other]\naws_access_key_id=other")).unwrap();
    };
    write("with space");
    assert!(open(&server, &keys).err().unwrap().to_string().contains("no valid aws_access_key_id"));
    write("first");
    let bucket = open(&server, &keys).unwrap();
    for name in ["second", "third"] {
        server.bucket().keys = (format!("{name}-id"), Some(format!("{name}-token==")));
        let error = bucket.list("commits").await.unwrap_err().to_string();
        assert!(
            error.contains("InvalidAccessKeyId") && !error.contains("first") && !error.contains("second"),
            "{error}"
        );
        write(name);
        eventually(async || probe::find_condition(&bucket).await == Ok(Condition::Oss)).await;
    }
    std::fs::write(&file, "[default]\naws_access_key_id = half").unwrap();
    tokio::time::sleep(super::credentials::RELOAD_INTERVAL).await;
    probe::try_requests(&bucket).await.unwrap();
}

#[tokio::test]
async fn a_web_identity_is_exchanged_again_when_its_session_ends() {
    let (server, file) = (FakeS3::start(Provider::Amazon), tempfile::NamedTempFile::new().unwrap());
    let open_at = |sts: &str| {
        let token = format!("objectStoreWebIdentityTokenFile={}", file.path().display());
        open(&server, &format!("{NO_KEYS}\n{token}\nobjectStoreRoleArn=role\nobjectStoreStsEndpoint={sts}")).unwrap()
    };
    let (bucket, closed) = (open_at(&server.endpoint()), free_port());
    for name in ["first", "second"] {
        std::fs::write(&file, format!("{name}.jwt")).unwrap();
        for bucket in [&bucket, &open_at(&format!("http://127.0.0.1:{closed}"))] {
            let error = bucket.list("commits").await.unwrap_err().to_string();
            assert!(!error.contains(".jwt"), "{error}");
        }
        server.bucket().keys = (format!("{name}-id"), Some(format!("{name}-token")));
        server.bucket().web_identity = format!("{name}.jwt");
        probe::try_requests(&bucket).await.unwrap();
    }
}
