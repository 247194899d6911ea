//! Opens the bucket or the directory of a configuration.

use std::sync::Arc;
use std::time::Duration;

use config::{BrokerConfig, TierConfig};
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};

use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::s3::{self, Dialect, Signer, Transport};

/// Only for a passing error of the server. Readers and the uploader retry by themselves.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_millis(50), max_backoff: Duration::from_secs(1), base: 2.0 },
    max_retries: 1,
    retry_timeout: Duration::from_secs(2),
};
const CONTENT_TYPE: &str = "application/x-ferromq";
/// Keeps our objects apart from those of a Java broker.
const ROOT: &str = "ferromq";

/// Sends no request.
pub(crate) fn open(config: &TierConfig, broker: &BrokerConfig) -> Result<Bucket> {
    let dialect = Arc::<Dialect>::default();
    let (objects, prefix) = match config.is_s3() {
        true => (open_s3(config, dialect.clone())?, config.path.as_str()),
        false => (open_directory(config)?, ""),
    };
    let names = [ROOT, &broker.broker_cluster_name, &broker.broker_name];
    let prefix: Path = prefix.split('/').filter(|part| !part.is_empty()).chain(names).collect();
    let place = if config.is_s3() { format!("s3://{}", config.bucket) } else { config.path.clone() };
    let secrets = vec![config.secret_key.clone(), config.access_key.clone()];
    let mut bucket = Bucket::new(objects, format!("{}/{prefix}", place.trim_end_matches('/')), prefix, secrets);
    bucket.dialect = dialect;
    #[cfg(any(debug_assertions, feature = "failpoints"))]
    let bucket = bucket.or_mounted(&config.path);
    Ok(bucket)
}

fn open_directory(config: &TierConfig) -> Result<Arc<dyn ObjectStore>> {
    let files = LocalFileSystem::new_with_prefix(&config.path).map_err(Error::local)?;
    Ok(Arc::new(files.with_fsync(true).with_automatic_cleanup(true)))
}

fn open_s3(config: &TierConfig, dialect: Arc<Dialect>) -> Result<Arc<dyn ObjectStore>> {
    let endpoint = match config.endpoint.trim_end_matches('/') {
        endpoint if config.virtual_hosted => endpoint.replacen("://", &format!("://{}.", config.bucket), 1),
        endpoint => endpoint.to_owned(),
    };
    let (has_tls, credentials) = (endpoint.starts_with("https:"), s3::provider(config, RETRY)?);
    let signer = Signer { dialect, credentials: credentials.clone(), region: config.region.clone() };
    let transport = Transport::new("objectStoreEndpoint", &endpoint, Some(signer))?;
    let bucket = AmazonS3Builder::new()
        .with_endpoint(endpoint)
        .with_virtual_hosted_style_request(config.virtual_hosted)
        .with_region(&config.region)
        .with_bucket_name(&config.bucket)
        // Without them the builder would ask a metadata service.
        .with_credentials(credentials)
        // Without TLS only the signed hash protects an upload.
        .with_unsigned_payload(has_tls)
        .with_disable_bulk_delete(true)
        .with_retry(RETRY)
        // SeaweedFS compresses an object without a known type, and then inflates 8 MiB for each read of a range.
        .with_client_options(ClientOptions::new().with_default_content_type(CONTENT_TYPE))
        .with_http_connector(transport)
        .build();
    Ok(Arc::new(bucket.map_err(Error::local)?))
}
