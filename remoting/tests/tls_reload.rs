//! A reload keeps a valid certificate until the changed files are usable. This program has one test, because the state
//! of the reloads belongs to the process.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use remoting::tls::{Identity, ServerSettings, Settings, Tls, certificate_expiries, reload_error};
use tokio_util::sync::CancellationToken;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Writes a certificate with its key, and returns its end.
fn issue(dir: &Path, start: SystemTime, end: SystemTime) -> SystemTime {
    let [start, end] = [start, end].map(|it| Duration::from_secs(it.duration_since(UNIX_EPOCH).unwrap().as_secs()));
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 1) + start, date_time_ymd(1970, 1, 1) + end);
    std::fs::write(dir.join("tls.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
    UNIX_EPOCH + end
}

/// The runtime's clock is paused, so the watcher's intervals take no time.
async fn until(condition: impl Fn() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < test_support::LIMIT, "the last error is {:?}", reload_error());
        std::thread::sleep(Duration::from_millis(5));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_valid_certificate_stays_until_a_retry_finds_usable_files() {
    let (dir, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
    let (certificate, key) = (dir.path().join("tls.crt"), dir.path().join("tls.key"));
    let first_end = issue(dir.path(), now - DAY, now + DAY);
    let identity = Some(Identity { certificate: certificate.clone(), key: key.clone(), password: None });
    let settings = Settings { server: ServerSettings { identity, ..ServerSettings::default() }, ..Settings::default() };
    let stop = CancellationToken::new();
    let watcher = tokio::spawn(Arc::new(Tls::open(settings).unwrap()).watch(stop.clone()));
    let end_in_use = || certificate_expiries()[&certificate];
    let fails_with = |part: &str| reload_error().is_some_and(|error| error.contains(part));

    issue(dir.path(), now - 2 * DAY, now - DAY);
    until(|| fails_with("tls.crt: it expired at")).await;
    issue(dir.path(), now + DAY, now + 2 * DAY);
    until(|| fails_with("tls.crt: it is not valid before")).await;
    std::fs::remove_file(&key).unwrap();
    until(|| fails_with("tls.key")).await;
    assert_eq!(end_in_use(), first_end);

    // No file changes when this certificate becomes valid, so only a retry can load it.
    let start = SystemTime::now() + Duration::from_secs(2);
    let second_end = issue(dir.path(), start, now + 3 * DAY);
    until(|| end_in_use() == second_end && reload_error().is_none()).await;
    assert!(SystemTime::now() + Duration::from_secs(1) >= start);

    std::fs::remove_file(&key).unwrap();
    until(|| fails_with("tls.key")).await;
    stop.cancel();
    watcher.await.unwrap();
    assert_eq!(reload_error(), None);
}
