//! The HTTP client below `object_store`. It contacts only its endpoint, translates uploads into the server's dialect, and
//! removes credentials from error responses.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::{FutureExt, TryStreamExt};
use http::header::{AUTHORIZATION, IF_NONE_MATCH};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::aws::AwsCredentialProvider;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};

use super::dialect::{Condition, Dialect};
use super::signature::{AMAZON, GOOGLE, TOKEN_HEADER};
use crate::error::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Below S3's idle timeout of 20 s.
const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_ERROR_BYTES: usize = 64 << 10;
const MD5_HEADER: &str = "content-md5";

/// What it takes to change an upload.
#[derive(Clone, Debug)]
pub(crate) struct Signer {
    pub(crate) dialect: Arc<Dialect>,
    pub(crate) credentials: AwsCredentialProvider,
    pub(crate) region: String,
}

/// The default client follows redirects, and uses the proxies of the environment.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: HttpClient,
    /// `None` for a token service.
    signer: Option<Signer>,
}

impl Transport {
    /// `key` is the setting that has the endpoint.
    pub(crate) fn new(key: &str, endpoint: &str, signer: Option<Signer>) -> Result<Transport, Error> {
        // Fails if the process has a provider already.
        #[allow(deprecated, reason = "ring has no post-quantum algorithms, but builds without CMake")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let url = reqwest::Url::parse(endpoint).map_err(|error| Error::Local(format!("{key}: {error}")))?;
        let builder = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_CONNECTION_TIMEOUT);
        let builder = if url.scheme() == "https" { builder } else { builder.tls_certs_only([]) };
        let client = builder.build().map_err(|error| {
            let cause = std::error::Error::source(&error).unwrap_or(&error);
            Error::Local(format!("{key}: {cause}. Name the trusted certificates in SSL_CERT_FILE"))
        })?;
        Ok(Transport { client: HttpClient::new(client), signer })
    }

    /// Also returns the text of an error response.
    async fn send(&self, request: HttpRequest) -> Result<(HttpResponse, String), HttpError> {
        let secrets = secrets_in(&request);
        let response = self.client.execute(request).await?;
        if response.status().is_success() {
            return Ok((response, String::new()));
        }
        let (head, body) = response.into_parts();
        let (mut chunks, mut bytes) = (body.bytes_stream(), Vec::new());
        while bytes.len() < MAX_ERROR_BYTES
            && let Some(chunk) = chunks.try_next().await?
        {
            bytes.extend_from_slice(&chunk);
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let text = secrets.iter().fold(text, |text, secret| text.replace(secret, config::secret::MASK));
        Ok((HttpResponse::from_parts(head, text.clone().into()), text))
    }

    async fn upload(&self, signer: &Signer, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let dialect = &signer.dialect;
        let condition = request.headers().contains_key(IF_NONE_MATCH).then(|| dialect.condition());
        loop {
            let translated = signer.translate(request.clone(), condition).await?;
            let has_md5 = translated.headers().contains_key(MD5_HEADER);
            let (mut response, error) = self.send(translated).await?;
            if !has_md5 && response.status() == StatusCode::BAD_REQUEST && error.to_lowercase().contains(MD5_HEADER) {
                dialect.needs_md5.store(true, Ordering::Relaxed);
                continue;
            }
            condition.iter().for_each(|condition| dialect.note_response(*condition, response.status()));
            // To S3's clients a conflict means that they should retry.
            if matches!(condition, Some(Condition::Oss | Condition::Cos)) && response.status() == StatusCode::CONFLICT {
                *response.status_mut() = StatusCode::PRECONDITION_FAILED;
            }
            return Ok(response);
        }
    }
}

impl Signer {
    async fn translate(
        &self,
        mut request: HttpRequest,
        condition: Option<Condition>,
    ) -> Result<HttpRequest, HttpError> {
        if self.dialect.needs_md5.load(Ordering::Relaxed) {
            let body = request.body().clone();
            let md5 = tokio::task::spawn_blocking(|| md5_of(body)).await.map_err(failure)?;
            request.headers_mut().insert(MD5_HEADER, HeaderValue::try_from(md5).map_err(failure)?);
        } else if matches!(condition, None | Some(Condition::Standard)) {
            return Ok(request);
        }
        request.headers_mut().remove(IF_NONE_MATCH);
        if let Some((name, value)) = condition.and_then(Condition::header) {
            request.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        let keys = self.credentials.get_credential().await.map_err(failure)?;
        let scheme = if condition == Some(Condition::Google) { GOOGLE } else { AMAZON };
        let signed = scheme.sign(&mut request, &keys, &self.region);
        signed.map(|()| request).ok_or_else(|| failure(Error::local("the request cannot be signed")))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match &self.signer {
            Some(signer) if request.method() == Method::PUT => self.upload(signer, request).await,
            _ => Ok(self.send(request).await?.0),
        }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// The access key and the tokens, which servers repeat in their errors.
fn secrets_in(request: &HttpRequest) -> Vec<String> {
    let header = |name: &str| request.headers().get(name)?.to_str().ok();
    let access_key = header(AUTHORIZATION.as_str()).and_then(|value| value.split(['=', '/']).nth(1));
    let identity =
        request.uri().query().and_then(|it| it.split('&').find_map(|it| it.strip_prefix("WebIdentityToken=")));
    let secrets = [header(TOKEN_HEADER), identity, access_key].into_iter().flatten();
    secrets.filter(|secret| !secret.is_empty()).map(str::to_owned).collect()
}

fn md5_of(mut body: HttpRequestBody) -> String {
    let mut md5 = Md5::new();
    // The whole body is in memory.
    while let Some(Some(Ok(frame))) = body.frame().now_or_never() {
        frame.data_ref().into_iter().for_each(|bytes| md5.update(bytes));
    }
    BASE64_STANDARD.encode(md5.finalize())
}

fn failure(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}
