//! Verifies a server's own certificates as a peer with the same settings would.
//!
//! Every finding is only a warning, because the other servers may have other settings.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use pkcs8::der::DateTime;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error};

use super::certificate::{Summary, summary};
use super::error::TlsError;
use super::pem;
use super::settings::{ClientCertificate, Identity, Mode, Settings};
use super::verifier::Verifier;

/// Startup, `mqadmin doctor` and the alert warn so long before a certificate expires.
pub const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);

static EXPIRY_BY_FILE: Mutex<BTreeMap<PathBuf, SystemTime>> = Mutex::new(BTreeMap::new());

/// Returns when each certificate file of this process expires, as the file was last loaded.
pub fn certificate_expiries() -> BTreeMap<PathBuf, SystemTime> {
    EXPIRY_BY_FILE.lock().clone()
}

/// The side of a connection that sends a certificate.
#[derive(Clone, Copy)]
enum Side {
    Server,
    Client,
}

#[derive(Default)]
struct Findings {
    warnings: Vec<String>,
    expiries: BTreeMap<PathBuf, SystemTime>,
}

/// Logs the mistakes in the files of `settings`, and records when they expire.
pub(super) fn run(settings: &Settings, provider: &Arc<CryptoProvider>) {
    // A file that is replaced at this moment is checked by the reload that follows.
    let Ok(findings) = examine(settings, provider, SystemTime::now()) else { return };
    findings.warnings.iter().for_each(|warning| tracing::warn!("TLS: {warning}"));
    EXPIRY_BY_FILE.lock().extend(findings.expiries);
}

fn examine(settings: &Settings, provider: &Arc<CryptoProvider>, now: SystemTime) -> Result<Findings, TlsError> {
    let server = Some(&settings.server).filter(|server| server.mode != Mode::Disabled);
    let client = settings.client.as_ref();
    let asking_server = server.filter(|server| server.client_certificate != ClientCertificate::None);
    let mut findings = Findings::default();
    for (side, identity, trusted) in [
        (Side::Server, server.and_then(|it| it.identity.as_ref()), client.and_then(|it| it.trusted.as_deref())),
        (Side::Client, client.and_then(|it| it.identity.as_ref()), asking_server.and_then(|it| it.trusted.as_deref())),
    ] {
        let path = identity.map(|Identity { certificate, .. }| certificate.as_path());
        let chain = path.map(pem::certificates).transpose()?.unwrap_or_default();
        let own: Vec<_> = chain.iter().filter_map(summary).collect();
        let (start, end) = (own.iter().map(|it| it.not_before).max(), own.iter().map(|it| it.not_after).min());
        if let Some((path, (start, end))) = path.zip(start.zip(end)) {
            findings.note_expiry(path, end);
            if start > now {
                findings.warn(format!("the certificate in {} is not valid before {}", path.display(), date(start)));
            }
            // A wrong date must not hide another mistake.
            let valid_time = now.max(start).min(end);
            if let Some(trusted) = trusted
                && let Err(error) = verify(side, &chain, &Verifier::new(Some(trusted), true, provider)?, valid_time)
            {
                let reason = explain(&error, side, trusted);
                findings.warn(format!("other servers will reject the certificate in {}: {reason}", path.display()));
            }
        }
        if let Some(trusted) = trusted
            && let Some(end) = authority_expiry(&pem::certificates(trusted)?, &own)
        {
            findings.note_expiry(trusted, end);
        }
    }
    for (path, end) in findings.expiries.clone().into_iter().filter(|(_, end)| *end < now + EXPIRY_WARNING_PERIOD) {
        let verb = if end < now { "expired" } else { "expires" };
        findings.warn(format!("the certificate in {} {verb} at {}; replace the file", path.display(), date(end)));
    }
    Ok(findings)
}

impl Findings {
    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn note_expiry(&mut self, path: &Path, end: SystemTime) {
        let earliest = self.expiries.entry(path.to_owned()).or_insert(end);
        *earliest = end.min(*earliest);
    }
}

/// A file may have unrelated CAs, or an old and a renewed one. So the latest issuer of `chain` counts, if there is one.
fn authority_expiry(trusted: &[CertificateDer<'_>], chain: &[Summary<'_>]) -> Option<SystemTime> {
    let is_issuer = |authority: &Summary<'_>| chain.iter().any(|own| own.issuer == authority.subject);
    let latest = trusted.iter().filter_map(summary).max_by_key(|authority| (is_issuer(authority), authority.not_after));
    Some(latest?.not_after)
}

fn verify(side: Side, chain: &[CertificateDer<'_>], verifier: &Verifier, time: SystemTime) -> Result<(), Error> {
    let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let time = UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap_or_default());
    // The verifier ignores the name.
    let name = ServerName::from(Ipv4Addr::LOCALHOST);
    match side {
        Side::Server => verifier.verify_server_cert(own, intermediates, &name, &[], time).map(drop),
        Side::Client => verifier.verify_client_cert(own, intermediates, time).map(drop),
    }
}

fn explain(error: &Error, side: Side, trusted: &Path) -> String {
    use CertificateError::{BadSignature, InvalidPurpose, InvalidPurposeContext, UnknownIssuer};
    match (error, side) {
        (Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. }), Side::Server) => {
            "its extendedKeyUsage lacks serverAuth".to_owned()
        }
        (Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. }), Side::Client) => {
            "its extendedKeyUsage lacks clientAuth, which a server needs to connect to other servers".to_owned()
        }
        (Error::InvalidCertificate(UnknownIssuer | BadSignature), _) => {
            format!("no CA in {} has signed it, or it lacks an intermediate certificate", trusted.display())
        }
        _ => error.to_string(),
    }
}

fn date(time: SystemTime) -> String {
    let date = DateTime::from_unix_duration(time.duration_since(UNIX_EPOCH).unwrap_or_default());
    date.map_or_else(|error| error.to_string(), |date| date.to_string())
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    use super::*;
    use crate::tls::{ClientSettings, ServerSettings};

    /// The tests check at 2030-01-01.
    const CHECK_TIME_SINCE_EPOCH: Duration = Duration::from_secs(1_893_456_000);

    fn authority(name: &str, expiry: (i32, u8, u8)) -> (String, Issuer<'static, KeyPair>) {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(expiry.0, expiry.1, expiry.2);
        (params.self_signed(&key).unwrap().pem(), Issuer::new(params, key))
    }

    fn warnings(
        trusted: &str,
        issuer: &Issuer<'_, KeyPair>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Vec<String> {
        let (dir, mut params) = (tempfile::tempdir().unwrap(), CertificateParams::new(["mq".to_owned()]).unwrap());
        change(&mut params);
        let (own, ca) = (dir.path().join("tls.crt"), dir.path().join("ca.crt"));
        std::fs::write(&own, params.signed_by(&KeyPair::generate().unwrap(), issuer).unwrap().pem()).unwrap();
        std::fs::write(&ca, trusted).unwrap();
        let (identity, trusted) = (Some(Identity { certificate: own, key: PathBuf::new(), password: None }), Some(ca));
        let client = Some(ClientSettings { identity: identity.clone(), trusted: trusted.clone() });
        let client_certificate = ClientCertificate::Optional;
        let server = ServerSettings { identity, trusted, client_certificate, ..ServerSettings::default() };
        #[allow(deprecated, reason = "ring has no post-quantum algorithms, but builds without CMake")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let found = examine(
            &Settings { server, client, ..Settings::default() },
            &provider,
            UNIX_EPOCH + CHECK_TIME_SINCE_EPOCH,
        )
        .unwrap();
        assert_eq!(found.expiries.len(), 2);
        found.warnings.iter().map(|warning| warning.replace(&format!("{}/", dir.path().display()), "")).collect()
    }

    #[test]
    fn each_mistake_is_named_once_with_its_file() {
        let (ca, issuer) = authority("ca", (2040, 1, 1));
        let only =
            |change: fn(&mut CertificateParams)| <[String; 1]>::try_from(warnings(&ca, &issuer, change)).unwrap();
        assert!(warnings(&ca, &issuer, |it| it.not_after = date_time_ymd(2030, 2, 1)).is_empty());
        assert!(only(|it| it.not_after = date_time_ymd(2030, 1, 30))[0].contains("tls.crt expires at 2030-01-30"));
        assert!(only(|it| it.not_after = date_time_ymd(2029, 12, 31))[0].contains("tls.crt expired at 2029-12-31"));
        assert!(only(|it| it.not_before = date_time_ymd(2030, 1, 2))[0].contains("not valid before 2030-01-02"));
        assert!(only(|it| it.extended_key_usages = vec![ServerAuth])[0].contains("lacks clientAuth"));
        assert!(only(|it| it.extended_key_usages = vec![ClientAuth])[0].contains("lacks serverAuth"));
        let both = |it: &mut CertificateParams| {
            (it.not_after, it.extended_key_usages) = (date_time_ymd(2029, 1, 1), vec![ServerAuth]);
        };
        assert_eq!(warnings(&ca, &issuer, both).len(), 2);
    }

    #[test]
    fn only_the_issuer_of_the_own_certificate_counts() {
        let ((expiring, first), (other, second)) = (authority("a", (2030, 1, 9)), authority("b", (2040, 1, 1)));
        let bundle = format!("{expiring}{other}");
        assert!(warnings(&bundle, &first, |_| ())[0].contains("ca.crt expires at 2030-01-09"));
        assert!(warnings(&bundle, &second, |_| ()).is_empty());
        assert!(warnings(&other, &first, |_| ())[0].contains("no CA in ca.crt has signed it"));
    }
}
