//! Signs a PUT again after its headers have changed.
//!
//! Google Cloud Storage rejects its condition beside any `x-amz-` header. It has the same Signature Version 4 under
//! other names, which `object_store` cannot use with HMAC keys.

use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http::{HeaderName, Request};
use object_store::aws::AwsCredential;
use ring::{digest, hmac};

pub(super) const TOKEN_HEADER: &str = "x-amz-security-token";

/// The names in a signature.
pub(super) struct Scheme {
    algorithm: &'static str,
    header_prefix: &'static str,
    service: &'static str,
}

pub(super) const AMAZON: Scheme = Scheme { algorithm: "AWS4", header_prefix: "x-amz", service: "s3" };
pub(super) const GOOGLE: Scheme = Scheme { algorithm: "GOOG4", header_prefix: "x-goog", service: "storage" };

impl Scheme {
    /// The request has no query, and keeps the time and the payload hash of its first signature. `None`: it has no such
    /// signature, or a key does not fit into a header.
    pub(super) fn sign<B>(&self, request: &mut Request<B>, keys: &AwsCredential, region: &str) -> Option<()> {
        let Scheme { algorithm, header_prefix, service } = self;
        let (method, url) = (request.method().clone(), reqwest::Url::parse(&request.uri().to_string()).ok()?);
        let headers = request.headers_mut();
        let (time, payload) = (headers.remove("x-amz-date")?, headers.remove("x-amz-content-sha256")?);
        let (time, payload) = (time.to_str().ok()?, payload.to_str().ok()?);
        headers.remove(AUTHORIZATION);
        headers.remove(TOKEN_HEADER);
        let token = keys.token.as_deref().map(|token| ("security-token", token));
        for (name, value) in [("date", time), ("content-sha256", payload)].into_iter().chain(token) {
            headers.insert(HeaderName::try_from(format!("{header_prefix}-{name}")).ok()?, value.parse().ok()?);
        }

        let mut signed = vec![("host", url.authority())];
        for (name, value) in headers.iter().filter(|(name, _)| *name != CONTENT_LENGTH) {
            signed.push((name.as_str(), value.to_str().ok()?));
        }
        signed.sort_unstable();
        let lines = signed.iter().map(|(name, value)| format!("{name}:{value}")).collect::<Vec<_>>().join("\n");
        let names = signed.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let canonical = format!("{method}\n{}\n\n{lines}\n\n{names}\n{payload}", url.path());
        let scope = format!("{}/{region}/{service}/{}_request", time.split_once('T')?.0, algorithm.to_lowercase());
        let hash = hex(digest::digest(&digest::SHA256, canonical.as_bytes()).as_ref());
        let text = format!("{algorithm}-HMAC-SHA256\n{time}\n{scope}\n{hash}");
        let secret = format!("{algorithm}{}", keys.secret_key).into_bytes();
        let signature = scope.split('/').chain([text.as_str()]).fold(secret, |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        });
        let (id, signature) = (&keys.key_id, hex(&signature));
        let value =
            format!("{algorithm}-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
        headers.insert(AUTHORIZATION, value.parse().ok()?);
        Some(())
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|it| char::from_digit(it.into(), 16)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The signatures are those of `curl --aws-sigv4` 7.88.
    #[test]
    fn both_schemes_sign_as_curl_does() {
        let keys = AwsCredential { key_id: "id".into(), secret_key: "secret".into(), token: None };
        for (scheme, (name, value), signature) in [
            (
                GOOGLE,
                ("x-goog-if-generation-match", "0"),
                "248bc75834bd32588e509d7065c9561ea494226828e7916ceb640d84097c13dd",
            ),
            (
                AMAZON,
                ("x-oss-forbid-overwrite", "true"),
                "39cf172e6ebdd8fe820e0cfe27c6d2a1d78c7611208f2e94a245cd90e80d6506",
            ),
        ] {
            let request = Request::put("http://127.0.0.1:41847/b/commits/1").header(name, value);
            let request = request.header("x-amz-date", "20261231T023025Z");
            let mut request = request.header("x-amz-content-sha256", "UNSIGNED-PAYLOAD").body(()).unwrap();
            scheme.sign(&mut request, &keys, "auto").unwrap();
            assert!(request.headers()[AUTHORIZATION].to_str().unwrap().ends_with(signature), "{request:?}");
        }
    }
}
