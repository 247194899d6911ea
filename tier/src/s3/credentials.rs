//! The keys that sign requests. Only the configuration chooses their source, never the environment.

use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::TierConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, RetryConfig, StaticCredentialProvider};
use parking_lot::Mutex;

use super::transport::Transport;
use crate::error::{Error, Result};

pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FILE_BYTES: u64 = 1 << 20;
const SESSION_NAME: &str = "ferromq";

/// Sends no request.
pub(crate) fn provider(config: &TierConfig, retry: RetryConfig) -> Result<AwsCredentialProvider> {
    if !config.credentials_file.is_empty() {
        let (path, keys) = (config.credentials_file.clone(), read_keys(&config.credentials_file)?);
        let loaded = Loaded { keys, at: Instant::now(), is_stale: false };
        return Ok(Arc::new(CredentialsFile { path, loaded: Mutex::new(loaded) }));
    }
    if !config.web_identity_token_file.is_empty() {
        return web_identity(config, retry);
    }
    let keys = AwsCredential { key_id: config.access_key.clone(), secret_key: config.secret_key.clone(), token: None };
    Ok(Arc::new(StaticCredentialProvider::new(keys)))
}

/// `object_store` reads the token again for each session, and renews a session five minutes before its end.
fn web_identity(config: &TierConfig, retry: RetryConfig) -> Result<AwsCredentialProvider> {
    read("objectStoreWebIdentityTokenFile", &config.web_identity_token_file)?;
    // With the file and the role the builder asks no metadata service, and with the endpoint no default one.
    let client = AmazonS3Builder::new()
        .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, &config.web_identity_token_file)
        .with_config(AmazonS3ConfigKey::RoleArn, &config.role_arn)
        .with_config(AmazonS3ConfigKey::StsEndpoint, &config.sts_endpoint)
        .with_config(AmazonS3ConfigKey::RoleSessionName, SESSION_NAME)
        .with_bucket_name(&config.bucket)
        .with_retry(retry)
        .with_http_connector(Transport::new("objectStoreStsEndpoint", &config.sts_endpoint, None)?)
        .build();
    Ok(client.map_err(Error::local)?.credentials().clone())
}

#[derive(Debug)]
struct CredentialsFile {
    path: String,
    loaded: Mutex<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    keys: Arc<AwsCredential>,
    at: Instant,
    /// The last attempt to read the file has failed.
    is_stale: bool,
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut loaded = self.loaded.lock();
        if loaded.at.elapsed() >= RELOAD_INTERVAL {
            let keys = read_keys(&self.path);
            if let (Err(error), false) = (&keys, loaded.is_stale) {
                tracing::warn!(%error, "tiered storage keeps its previous keys");
            }
            let is_stale = keys.is_err();
            *loaded = Loaded { keys: keys.unwrap_or_else(|_| loaded.keys.clone()), at: Instant::now(), is_stale };
        }
        Ok(loaded.keys.clone())
    }
}

fn read(key: &str, path: &str) -> Result<String> {
    let text = std::fs::File::open(path).and_then(|file| std::io::read_to_string(file.take(MAX_FILE_BYTES)));
    text.map_err(|error| Error::Local(format!("{key}: {path}: {error}")))
}

/// Reads the profile `default` of a file in the format of `~/.aws/credentials`. Its heading is optional.
fn read_keys(path: &str) -> Result<Arc<AwsCredential>> {
    const KEY: &str = "objectStoreCredentialsFile";
    let (text, mut is_default, mut entries) = (read(KEY, path)?, true, Vec::new());
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        match line.split_once('=') {
            _ if line.starts_with('[') => is_default = line.starts_with("[default]"),
            Some((name, value)) if is_default && !value.is_empty() => entries.push((name.trim(), value.trim())),
            _ => {}
        }
    }
    let invalid = |name| Error::Local(format!("{KEY}: {path} has no valid {name} in the profile [default]"));
    let optional = |name| match entries.iter().rfind(|entry| entry.0.eq_ignore_ascii_case(name)) {
        Some((_, value)) if !value.bytes().all(|byte| byte.is_ascii_graphic()) => Err(invalid(name)),
        entry => Ok(entry.map(|entry| entry.1.to_owned())),
    };
    let required = |name| optional(name)?.ok_or_else(|| invalid(name));
    let (key_id, secret_key) = (required("aws_access_key_id")?, required("aws_secret_access_key")?);
    Ok(Arc::new(AwsCredential { key_id, secret_key, token: optional("aws_session_token")? }))
}
