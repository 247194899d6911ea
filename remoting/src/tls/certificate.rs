//! Reads the few fields of X.509 certificates that are needed for version 1.
//!
//! `openssl x509 -req` without extensions makes such certificates. The library for chains refuses them, because they
//! cannot tell what they may be used for. Java accepts one if a trusted certificate has signed it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pkcs8::der::asn1::{BitStringRef, GeneralizedTime, SequenceRef, UtcTime};
use pkcs8::der::{self, Reader, SliceReader, Tag};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};

/// A public key with its algorithm.
#[derive(Clone, Copy)]
struct PublicKey<'a> {
    /// The whole SubjectPublicKeyInfo.
    info: &'a [u8],
    /// The algorithm without its outer tag.
    algorithm: &'a [u8],
    bits: &'a [u8],
}

/// The fields of a certificate.
struct Fields<'a> {
    has_version: bool,
    /// The bytes that the issuer has signed.
    signed: &'a [u8],
    issuer: &'a [u8],
    subject: &'a [u8],
    not_before: u64,
    not_after: u64,
    key: PublicKey<'a>,
    /// The algorithm of the signature without its outer tag.
    algorithm: &'a [u8],
    signature: &'a [u8],
}

/// Returns the SubjectPublicKeyInfo of a certificate; `None` if the certificate is malformed.
pub(super) fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Option<&'a [u8]> {
    Some(parse(certificate).ok()?.key.info)
}

/// The names and dates of a certificate.
pub(super) struct Summary<'a> {
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    pub(super) not_before: SystemTime,
    pub(super) not_after: SystemTime,
}

/// Returns `None` if the certificate is malformed.
pub(super) fn summary<'a>(certificate: &'a CertificateDer<'_>) -> Option<Summary<'a>> {
    let Fields { issuer, subject, not_before, not_after, .. } = parse(certificate).ok()?;
    let [not_before, not_after] = [not_before, not_after].map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds));
    Some(Summary { issuer, subject, not_before, not_after })
}

/// Whether the certificate has version 1.
pub(super) fn is_version_1(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_ok_and(|fields| !fields.has_version)
}

/// Whether one of `issuers` has signed the certificate, which is valid `now`.
pub(super) fn is_issued_by(
    certificate: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    now: UnixTime,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let Ok(fields) = parse(certificate) else { return false };
    let valid = (fields.not_before..=fields.not_after).contains(&now.as_secs());
    valid
        && issuers.iter().filter_map(|issuer| parse(issuer).ok()).any(|issuer| {
            issuer.subject == fields.issuer
                && algorithms
                    .iter()
                    .filter(|known| known.signature_alg_id().as_ref() == fields.algorithm)
                    .any(|known| is_signed(*known, issuer.key, fields.signed, fields.signature))
        })
}

/// Checks a signature of the certificate's owner with the first of `algorithms` that fits its key.
pub(super) fn has_signed(
    certificate: &CertificateDer<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let Ok(fields) = parse(certificate) else { return false };
    algorithms.iter().any(|known| is_signed(*known, fields.key, message, signature))
}

fn is_signed(
    algorithm: &dyn SignatureVerificationAlgorithm,
    key: PublicKey<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    algorithm.public_key_alg_id().as_ref() == key.algorithm
        && algorithm.verify_signature(key.bits, message, signature).is_ok()
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> der::Result<Fields<'a>> {
    SliceReader::new(certificate)?.sequence(|outer| {
        let signed = outer.tlv_bytes()?;
        let algorithm = content(outer)?;
        let signature = bits(outer)?;
        SliceReader::new(signed)?.sequence(|fields| {
            let has_version = Tag::peek(fields)? != Tag::Integer;
            if has_version {
                fields.tlv_bytes()?;
            }
            let _serial = fields.tlv_bytes()?;
            let _algorithm = fields.tlv_bytes()?;
            let issuer = fields.tlv_bytes()?;
            let (not_before, not_after) = fields.sequence(|dates| Ok::<_, der::Error>((time(dates)?, time(dates)?)))?;
            let subject = fields.tlv_bytes()?;
            let info = fields.tlv_bytes()?;
            let (key_algorithm, key_bits) =
                SliceReader::new(info)?.sequence(|key| Ok::<_, der::Error>((content(key)?, bits(key)?)))?;
            // Unique identifiers and extensions.
            while !fields.is_finished() {
                fields.tlv_bytes()?;
            }
            let key = PublicKey { info, algorithm: key_algorithm, bits: key_bits };
            Ok(Fields { has_version, signed, issuer, subject, not_before, not_after, key, algorithm, signature })
        })
    })
}

/// Reads a sequence and returns it without its tag.
fn content<'a>(reader: &mut SliceReader<'a>) -> der::Result<&'a [u8]> {
    Ok(reader.decode::<&'a SequenceRef>()?.as_bytes())
}

fn bits<'a>(reader: &mut SliceReader<'a>) -> der::Result<&'a [u8]> {
    reader.decode::<BitStringRef<'a>>()?.as_bytes().ok_or_else(|| Tag::BitString.value_error().into())
}

/// Reads a time in seconds since 1970.
fn time(reader: &mut SliceReader<'_>) -> der::Result<u64> {
    Ok(match Tag::peek(reader)? {
        Tag::UtcTime => reader.decode::<UtcTime>()?.to_unix_duration(),
        _ => reader.decode::<GeneralizedTime>()?.to_unix_duration(),
    }
    .as_secs())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    fn certificate(text: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(text.as_bytes()).unwrap()
    }

    fn of_the_guide() -> [CertificateDer<'static>; 2] {
        [certificate(include_str!("../../tests/tls/ca.pem")), certificate(include_str!("../../tests/tls/server.pem"))]
    }

    fn is_issued(certificate: &CertificateDer<'_>, issuer: &CertificateDer<'_>, year: u64) -> bool {
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs((year - 1970) * 31_557_600));
        #[allow(deprecated, reason = "ring has no post-quantum algorithms, but builds without CMake")]
        let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms;
        is_issued_by(certificate, std::slice::from_ref(issuer), now, algorithms.all)
    }

    #[test]
    fn version_1_is_checked() {
        let [ca, server] = of_the_guide();
        assert!(is_version_1(&server) && !is_version_1(&ca));
        assert!(is_issued(&server, &ca, 2100) && is_issued(&ca, &ca, 2100));
        assert!(!is_issued(&server, &server, 2100) && !is_issued(&ca, &server, 2100));
        assert!(!is_issued(&server, &ca, 2020) && !is_issued(&server, &ca, 2200), "outside of its dates");
    }

    proptest! {
        #[test]
        fn no_changed_certificate_is_accepted(at in any::<usize>(), change in 1..=255_u8, len in any::<usize>()) {
            let [ca, server] = of_the_guide();
            let mut changed = server.to_vec();
            let at = at % changed.len();
            changed[at] ^= change;
            prop_assert!(!is_issued(&changed.clone().into(), &ca, 2100));
            changed.truncate(len % changed.len());
            prop_assert!(parse(&changed.into()).is_err());
        }
    }
}
