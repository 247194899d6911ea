//! The objects of one replica group, with timeouts and counters for all requests.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use parking_lot::Mutex;

use crate::error::{Error, Result};

/// A download may be silent this long. An upload gets a second more for each [`MIN_BYTES_PER_SECOND`] of its size.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_BYTES_PER_SECOND: u64 = 256 << 10;
/// A server can respond with a whole page.
const MAX_ERROR_CHARS: usize = 600;

/// Totals since the start.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) puts: AtomicU64,
    pub(crate) gets: AtomicU64,
    pub(crate) lists: AtomicU64,
    pub(crate) deletes: AtomicU64,
    pub(crate) uploaded_bytes: AtomicU64,
    pub(crate) downloaded_bytes: AtomicU64,
    pub(crate) failed_requests: AtomicU64,
    pub(crate) corrupt_reads: AtomicU64,
    pub(crate) last_corrupt_read: Mutex<Option<Instant>>,
    pub(crate) cache_hits: AtomicU64,
    pub(crate) cache_misses: AtomicU64,
}

impl Counters {
    pub(crate) fn add_corrupt_read(&self) {
        add(&self.corrupt_reads, 1);
        *self.last_corrupt_read.lock() = Some(Instant::now());
    }
}

pub(crate) fn add(counter: &AtomicU64, amount: u64) {
    counter.fetch_add(amount, Ordering::Relaxed);
}

/// See the module documentation. Names are relative to the group's prefix.
pub(crate) struct Bucket {
    objects: Arc<dyn ObjectStore>,
    /// For messages.
    pub(crate) location: String,
    prefix: Path,
    /// Servers repeat the access key in their errors.
    secrets: Vec<String>,
    pub(crate) dialect: Arc<crate::s3::Dialect>,
    pub(crate) counters: Counters,
    /// The last request has failed.
    pub(crate) is_failing: AtomicBool,
    #[cfg(any(debug_assertions, feature = "failpoints"))]
    memory: Option<Arc<crate::failpoint::MemoryBucket>>,
    #[cfg(any(debug_assertions, feature = "failpoints"))]
    latency: crate::latency::Latency,
}

impl Bucket {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>, location: String, prefix: Path, secrets: Vec<String>) -> Bucket {
        Bucket {
            objects,
            location,
            prefix,
            secrets,
            dialect: Arc::default(),
            counters: Counters::default(),
            is_failing: false.into(),
            #[cfg(any(debug_assertions, feature = "failpoints"))]
            memory: None,
            #[cfg(any(debug_assertions, feature = "failpoints"))]
            latency: Default::default(),
        }
    }

    /// Replaces the objects with those that a test has mounted at a directory.
    #[cfg(any(debug_assertions, feature = "failpoints"))]
    pub(crate) fn or_mounted(mut self, directory: &str) -> Bucket {
        self.latency = crate::latency::Latency::at(directory);
        match crate::failpoint::MemoryBucket::at(directory) {
            Some(memory) => Bucket { objects: memory.objects.clone(), memory: Some(memory), ..self },
            None => self,
        }
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Bytes> {
        let get = async { self.objects.get(&self.path(name)).await?.bytes().await };
        let bytes = self.request(&self.counters.gets, name, 0, get).await?;
        add(&self.counters.downloaded_bytes, bytes.len() as u64);
        Ok(bytes)
    }

    /// Passes the bytes of a range to `receive` as they arrive. A truncated object yields fewer, and no error.
    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>, mut receive: impl FnMut(&[u8])) -> Result<()> {
        let path = self.path(name);
        let get = async {
            Ok(match self.objects.get_opts(&path, GetOptions::new().with_range(Some(range.clone()))).await {
                // The stream of a file changes threads for every few KiB.
                Ok(file) if matches!(file.payload, GetResultPayload::File(..)) => stream::once(file.bytes()).boxed(),
                Err(object_store::Error::Generic { .. })
                    if self.objects.head(&path).await.is_ok_and(|meta| meta.size < range.end) =>
                {
                    stream::empty().boxed()
                }
                response => response?.into_stream(),
            })
        };
        let mut body = self.request(&self.counters.gets, name, 0, get).await?;
        let mut receive = |bytes: &[u8]| {
            add(&self.counters.downloaded_bytes, bytes.len() as u64);
            receive(bytes);
        };
        while let Some(bytes) = self.with_timeout(name, 0, body.try_next()).await? {
            #[cfg(any(debug_assertions, feature = "failpoints"))]
            for packet in bytes.chunks(crate::latency::PACKET_BYTES) {
                self.latency.transfer(packet.len()).await;
                receive(packet);
            }
            #[cfg(not(any(debug_assertions, feature = "failpoints")))]
            receive(&bytes);
        }
        Ok(())
    }

    pub(crate) async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        self.put_as(name, parts.into_iter().collect(), PutMode::Overwrite).await
    }

    /// Fails with [`Error::Exists`] if the object does.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.put_as(name, bytes.into(), PutMode::Create).await
    }

    async fn put_as(&self, name: &str, payload: PutPayload, mode: PutMode) -> Result<()> {
        let (path, len) = (self.path(name), payload.content_length() as u64);
        self.request(&self.counters.puts, name, len, self.objects.put_opts(&path, payload, mode.into())).await?;
        add(&self.counters.uploaded_bytes, len);
        Ok(())
    }

    /// The last parts of the names in a directory, sorted.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<String>> {
        self.list_after(directory, "").await
    }

    /// The same for those that follow a name. The server does not visit the others, nor their old versions.
    pub(crate) async fn list_after(&self, directory: &str, name: &str) -> Result<Vec<String>> {
        let (prefix, offset) = (self.path(directory), self.path(&format!("{directory}/{name}")));
        let list = || match name {
            "" => self.objects.list(Some(&prefix)),
            _ => self.objects.list_with_offset(Some(&prefix), &offset),
        };
        let listed = async { list().try_collect::<Vec<_>>().await };
        let listed = self.request(&self.counters.lists, directory, 0, listed).await?;
        let mut names: Vec<_> = listed.iter().filter_map(|it| it.location.filename().map(str::to_owned)).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// A missing object is no error.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self.request(&self.counters.deletes, name, 0, self.objects.delete(&self.path(name))).await {
            Err(Error::Missing(_)) => Ok(()),
            result => result,
        }
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }

    async fn request<T>(
        &self,
        counter: &AtomicU64,
        name: &str,
        bytes: u64,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        add(counter, 1);
        #[cfg(any(debug_assertions, feature = "failpoints"))]
        let request = async {
            self.latency.first_byte().await;
            match &self.memory {
                Some(memory) => memory.serve(request).await,
                None => request.await,
            }
        };
        self.with_timeout(name, bytes, request).await
    }

    async fn with_timeout<T>(
        &self,
        name: &str,
        bytes: u64,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let timeout = REQUEST_TIMEOUT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND);
        let result = match tokio::time::timeout(timeout, request).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(object_store::Error::NotFound { .. })) => Err(Error::Missing(name.to_owned())),
            Ok(Err(object_store::Error::AlreadyExists { .. })) => Err(Error::Exists(name.to_owned())),
            Ok(Err(error)) => Err(Error::Unreachable(self.redacted(&with_causes(&error)))),
            Err(_) => Err(Error::Unreachable(format!("no response for {name} within {} s", timeout.as_secs()))),
        };
        let has_failed = matches!(result, Err(Error::Unreachable(_)));
        self.is_failing.store(has_failed && !result.as_ref().is_err_and(Error::is_lasting), Ordering::Relaxed);
        add(&self.counters.failed_requests, has_failed.into());
        result
    }

    fn redacted(&self, text: &str) -> String {
        let secrets = self.secrets.iter().filter(|secret| !secret.is_empty());
        let text = secrets.fold(text.to_owned(), |text, secret| text.replace(secret, config::secret::MASK));
        text.chars().map(|char| if char.is_control() { ' ' } else { char }).take(MAX_ERROR_CHARS).collect()
    }
}

/// The text of an error, followed by those of its causes that it does not contain.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |error| error.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}
