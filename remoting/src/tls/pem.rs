//! Reads certificates and private keys from PEM files.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use config::text::{self, LineError};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SigningKey};

use super::certificate;
use super::error::TlsError;
use super::pbe;
use super::pem_sections::{commented_certificates, sections};
use super::settings::Identity;

/// Larger files are not read.
const LARGEST_FILE: u64 = 4 * 1024 * 1024;

/// How to replace a key that cannot be read.
const CONVERT: &str = "write it again with `openssl pkcs8 -topk8 -in OLD -out NEW`";

/// Reads a certificate with its private key.
pub(super) fn identity(identity: &Identity, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = certificates(&identity.certificate)?;
    let key = key(&identity.key, identity.password.as_deref(), provider)?;
    let owner = chain.first().and_then(|first| certificate::public_key(first));
    let own = key.public_key();
    if owner.is_none() || own.is_some_and(|own| owner != Some(own.as_ref())) {
        let (certificate, key) = (identity.certificate.clone(), identity.key.clone());
        return Err(TlsError::Mismatch { certificate, key });
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// Reads all certificates of a file; there is at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read(path)?;
    let mut certificates = Vec::new();
    for section in sections(&text).map_err(|error| bad_line(path, error))? {
        let der = match section.label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" => section.der(),
            "TRUSTED CERTIFICATE" => Err(section.error("is not supported; convert it with `openssl x509`")),
            "PKCS7" | "CMS" => Err(section.error("is not supported; convert it with `openssl pkcs7 -print_certs`")),
            _ => continue,
        };
        certificates.push(der.map_err(|error| bad_line(path, error))?.into());
    }
    if certificates.is_empty() {
        let hint =
            commented_certificates(&text).next().map(|line| format!("; the one in line {line} is commented out"));
        return Err(TlsError::bad(path, format!("it holds no certificate in PEM format{}", hint.unwrap_or_default())));
    }
    Ok(certificates)
}

/// Returns the lines of a file on which a certificate begins that is commented out.
pub(super) fn commented_lines(path: &Path) -> Result<Vec<usize>, TlsError> {
    Ok(commented_certificates(&read(path)?).collect())
}

fn key(path: &Path, password: Option<&str>, provider: &CryptoProvider) -> Result<Arc<dyn SigningKey>, TlsError> {
    let bad = |reason: &str| Err(TlsError::bad(path, reason));
    let text = read(path)?;
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return bad(&format!("its encryption is not supported; {CONVERT}"));
    }
    let sections = sections(&text).map_err(|error| bad_line(path, error))?;
    let Some(section) = sections.iter().find(|section| section.label.ends_with("PRIVATE KEY")) else {
        return bad("it holds no private key in PEM format");
    };
    let der = section.der().map_err(|error| bad_line(path, error))?;
    let mut key = match section.label.as_str() {
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
        _ => PrivateKeyDer::Pkcs8(der.into()),
    };
    let encrypted = section.label == "ENCRYPTED PRIVATE KEY";
    if encrypted {
        let Some(password) = password else { return bad("the key is encrypted, and no password is set") };
        let Some(plain) = decrypt(key.secret_der(), password) else {
            return bad(&format!("the password is wrong, or the encryption is not supported; in that case {CONVERT}"));
        };
        key = PrivatePkcs8KeyDer::from(plain).into();
    }
    provider.key_provider.load_private_key(key).or_else(|error| match encrypted {
        true => bad("the password is wrong, or the kind of key is not supported"),
        false => Err(TlsError::bad(path, error)),
    })
}

fn decrypt(key: &[u8], password: &str) -> Option<Vec<u8>> {
    match EncryptedPrivateKeyInfoRef::try_from(key) {
        Ok(info) => Some(info.decrypt(password).ok()?.as_bytes().to_vec()),
        Err(_) => pbe::decrypt(key, password),
    }
}

fn read(path: &Path) -> Result<String, TlsError> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(LARGEST_FILE + 1).read_to_end(&mut bytes));
    read.map_err(|source| TlsError::Read { path: path.to_owned(), source })?;
    if bytes.len() as u64 > LARGEST_FILE {
        return Err(TlsError::bad(path, format!("it is larger than {LARGEST_FILE} bytes")));
    }
    if matches!(bytes[..], [0x30, 0x81..=0x83, ..]) {
        return Err(TlsError::bad(path, "it is in a binary format (DER or PKCS#12); convert it to PEM format"));
    }
    Ok(text::decode(&bytes).map_err(|error| bad_line(path, error))?.text.into_owned())
}

fn bad_line(path: &Path, error: LineError) -> TlsError {
    TlsError::Read { path: path.to_owned(), source: error.into() }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject;

    use super::*;

    const FIRST: &str = include_str!("../../tests/tls/ca.pem");
    const SECOND: &str = include_str!("../../tests/tls/server.pem");
    const KEY: &str = include_str!("../../tests/tls/server.key");

    fn saved(bytes: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        file
    }

    #[test]
    fn every_certificate_counts_however_the_file_was_saved() {
        let expected = [FIRST, SECOND].map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap());
        #[allow(deprecated, reason = "ring has no post-quantum algorithms, but builds without CMake")]
        let provider = rustls::crypto::ring::default_provider();
        let clean = [FIRST, KEY, SECOND].concat();
        let texts = [
            format!("\u{feff}{clean}"),
            format!("\u{feff}{FIRST}\u{feff}{KEY}\u{feff}{SECOND}"),
            [FIRST, KEY, SECOND].map(str::trim).concat(),
            format!("Bag Attributes\n    friendlyName: a-b\nEND of a-b\n{clean}"),
            clean.replace('\n', " \r\n"),
            clean.replace('\n', "\r"),
            clean.replace('\n', "\n\u{a0}\t"),
            clean.replace('\n', " "),
            clean.replace(' ', "\u{a0}").replace("-----", "—–"),
        ];
        let others =
            [clean.encode_utf16().flat_map(u16::to_le_bytes).collect(), [b"\xd6\xd0\n", clean.as_bytes()].concat()];
        for bytes in texts.map(String::into_bytes).into_iter().chain(others) {
            let file = saved(&bytes);
            assert_eq!(certificates(file.path()).unwrap(), expected, "{}", String::from_utf8_lossy(&bytes));
            key(file.path(), Some("123456"), &provider).unwrap();
        }
    }

    #[test]
    fn a_broken_certificate_is_reported_with_its_line() {
        let line = FIRST.lines().count() + 1;
        for (second, cause) in [
            (SECOND.replace("-----BEGIN CERTIFICATE-----\n", ""), "without a BEGIN line"),
            (SECOND.replace("-----END CERTIFICATE-----\n", "") + FIRST, "has no END line"),
            (SECOND[..200].to_owned(), "has no END line"),
            (SECOND.replacen("MII", "M*I", 1), "is not valid Base64"),
            (SECOND.replace("CERTIFICATE", "TRUSTED CERTIFICATE"), "openssl x509"),
        ] {
            let error = certificates(saved(format!("{FIRST}{second}")).path()).unwrap_err().to_string();
            assert!(error.contains(&format!(":{line}: ")) && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_certificate_that_is_commented_out_is_not_trusted() {
        let text = SECOND.lines().map(|line| format!("# {line}\n")).collect::<String>() + FIRST;
        assert_eq!(certificates(saved(&text).path()).unwrap().len(), 1);
        assert_eq!(commented_certificates(&text).collect::<Vec<_>>(), [1]);
    }
}
