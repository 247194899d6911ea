//! The store's view of the tier.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use config::{Live, TierConfig};
use parking_lot::Mutex;
use store::remote::{FetchId, KeySearch, RemoteEntries, RemoteLog};
use store::unit::Entry;
use store::{Queue, ReadError, RecordSlice, Store};

use super::cache::Cache;
use super::catalog::{Catalog, QueueId, Run};
use super::fetches::Fetches;
use super::java::{self, JavaEntries};
use super::keys::Coverage;
use super::read_ahead;
use super::streams::{Access, Streams};
use crate::error::{Error, Result};
use crate::format::{Location, Manifest, Records};
use crate::java::{JavaQueue, JavaTier};

/// An outage has begun if a reader has waited this long and nothing has arrived.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Implements [`RemoteLog`].
pub(crate) struct Reader {
    pub(crate) cache: Arc<Cache>,
    pub(crate) java: Arc<JavaTier>,
    config: Arc<Live<TierConfig>>,
    fetches: Arc<Fetches>,
    streams: Arc<Mutex<Streams>>,
    /// The newest commit that was read.
    pub(crate) manifest: ArcSwapOption<Manifest>,
    /// The end of the newest commit that is known to match the local log.
    pub(crate) uploaded_end: AtomicU64,
    pub(crate) store: OnceLock<Weak<Store>>,
}

impl Reader {
    pub(crate) fn new(cache: Arc<Cache>, java: JavaTier, config: Arc<Live<TierConfig>>) -> Reader {
        let (fetches, java) = (Fetches::new(cache.runtime.clone()), Arc::new(java));
        let streams = Arc::new(Mutex::new(Streams::new(cache.read_ahead_capacity())));
        Reader {
            cache,
            java,
            config,
            fetches,
            streams,
            manifest: None.into(),
            uploaded_end: 0.into(),
            store: OnceLock::new(),
        }
    }

    /// The catalog, if a message that is neither in it nor in the local log has expired.
    pub(crate) fn catalog(&self) -> Result<Catalog> {
        // Read first: the commit is then at least as new as the deletion of the local files.
        let local_start = self.store.get().and_then(Weak::upgrade).map(|store| store.log_range().start);
        let manifest = self.manifest.load_full().filter(|it| local_start.is_some_and(|start| start <= it.end));
        Ok(Catalog { cache: self.cache.clone(), manifest: manifest.ok_or(Error::NoCatalog)? })
    }

    /// What Java's tier has of a queue.
    pub(crate) fn java_queue(&self, queue: &Queue) -> Option<Arc<JavaQueue>> {
        let store = self.store.get().filter(|_| !self.java.is_empty())?.upgrade()?;
        self.java.queue(&store, queue.topic(), queue.id()).cloned()
    }

    pub(crate) fn close(&self) {
        self.fetches.close();
    }

    fn look_up<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        lookup: impl FnOnce(Catalog) -> F,
    ) -> std::result::Result<T, FetchId> {
        let lookup = self.catalog().map(lookup);
        self.fetches.now_or_later(async move { lookup?.await })
    }

    /// A blocked thread may serve other requests of its client, so none waits for a bucket that does not respond.
    fn is_failing(&self) -> bool {
        self.cache.bucket.is_failing.load(Ordering::Relaxed)
    }
}

impl RemoteLog for Reader {
    fn uploaded_end(&self) -> u64 {
        self.uploaded_end.load(Ordering::Acquire)
    }

    fn retention_time(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.config.load().retention_hours).unwrap_or(0) * 3600)
    }

    fn expired_before(&self, topic: Option<&str>) -> u64 {
        self.manifest.load().as_ref().map_or(0, |manifest| topic.map_or(manifest.start(), |it| manifest.start_of(it)))
    }

    fn entries(&self, queue: &Queue, offset: i64) -> std::result::Result<Option<Box<dyn RemoteEntries>>, FetchId> {
        let (java, queue, fetches) = (self.java_queue(queue), QueueId::of(queue), self.fetches.clone());
        let streams = self.streams.clone();
        let read_ahead_bytes = usize::try_from(self.config.load().read_ahead_bytes).unwrap_or(0);
        let entries = self.look_up(|catalog| async move {
            let run = catalog.entries(&queue, offset).await?;
            // Ours is preferred: its records have their log offsets.
            let ours = run.as_ref().map_or(i64::MAX, |run| run.entries()[0].offset);
            if let Some(java) = java
                && let Some(entries) = JavaEntries::load(&catalog.cache, &fetches, java, offset..ours).await?
            {
                return Ok(Some(Box::new(entries) as Box<dyn RemoteEntries + Send>));
            }
            let entries =
                run.map(|run| Entries { catalog, fetches, streams, queue, run, read_ahead_bytes, block: None.into() });
            let entries = entries.inspect(|entries| entries.read_ahead(Access::Entries));
            Ok(entries.map(|entries| Box::new(entries) as _))
        });
        Ok(entries?.map(|entries| entries as _))
    }

    fn first_since(&self, queue: &Queue, time: i64) -> std::result::Result<Option<i64>, FetchId> {
        let (java, queue) = (self.java_queue(queue), QueueId::of(queue));
        self.look_up(|catalog| async move {
            let ours = catalog.first_since(&queue, time).await?;
            let Some(java) = java else { return Ok(ours) };
            Ok(java::first_since(&catalog.cache, java, time).await?.into_iter().chain(ours).min())
        })
    }

    fn record(&self, log_offset: u64) -> std::result::Result<Option<RecordSlice>, FetchId> {
        self.look_up(|catalog| async move { catalog.record(log_offset).await })
    }

    fn query(&self, search: KeySearch, timeout: Duration) -> std::result::Result<Vec<RecordSlice>, ReadError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let (catalog, java, store) = (self.catalog(), self.java.clone(), self.store.get().and_then(Weak::upgrade));
        let is_strict = search.is_strict;
        let search = async move {
            let catalog = catalog?;
            let (mut records, coverage) = catalog.search(&search).await?;
            if let Some(store) = store.filter(|_| !java.is_empty() && records.len() < search.max) {
                let older = java::search(&catalog, java, &store, &search, search.max - records.len()).await?;
                records.splice(..0, older);
            }
            Ok((records, coverage))
        };
        let task = self.cache.runtime.spawn(async move { drop(sender.send(search.await)) });
        let result = receiver.recv_timeout(if self.is_failing() { timeout / 10 } else { timeout });
        task.abort();
        match result {
            Ok(Ok((records, coverage))) if coverage == Coverage::Complete || !is_strict && !records.is_empty() => {
                Ok(records)
            }
            Ok(Err(error)) => Ok(self.fetches.fail(error)?),
            Err(error) if self.is_failing() => Ok(self.fetches.fail(Error::Unreachable(error.to_string()))?),
            _ => Err(ReadError::SearchLimit),
        }
    }

    fn fetched(&self, fetch: FetchId) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.fetches.fetched(fetch)
    }

    fn wait(&self, fetch: FetchId, timeout: Duration) -> std::result::Result<(), FetchId> {
        let (is_failing, counters) = (self.is_failing(), &self.cache.bucket.counters);
        let began = Instant::now();
        let downloaded = counters.downloaded_bytes.load(Ordering::Relaxed);
        self.fetches.wait(fetch, if is_failing { Duration::ZERO } else { timeout }).inspect_err(|_| {
            // A request that gets no response fails only much later.
            let is_silent =
                began.elapsed() >= SILENCE_TIMEOUT && counters.downloaded_bytes.load(Ordering::Relaxed) == downloaded;
            self.cache.bucket.is_failing.fetch_or(is_silent && !is_failing, Ordering::Relaxed);
        })
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reader").field(&self.cache.bucket.location).finish()
    }
}

struct Entries {
    catalog: Catalog,
    fetches: Arc<Fetches>,
    streams: Arc<Mutex<Streams>>,
    queue: QueueId,
    run: Run,
    read_ahead_bytes: usize,
    /// The block of the last record, and its number.
    block: RefCell<Option<(u32, Arc<Records>)>>,
}

impl RemoteEntries for Entries {
    fn entries(&self) -> &[Entry] {
        self.run.entries()
    }

    fn record(&self, entry: &Entry) -> std::result::Result<Option<RecordSlice>, FetchId> {
        let Location { block: number, position } = Location::of(entry);
        let mut block = self.block.borrow_mut();
        if block.is_none() {
            self.read_ahead(Access::Records);
        }
        if block.as_ref().is_none_or(|(last, _)| *last != number) {
            *block = self.load(entry)?.map(|records| (number, records));
        }
        let Some((_, records)) = &*block else { return Ok(None) };
        let range = position as usize..position as usize + entry.unit.size.max(0) as usize;
        records.0.narrow(range).map_or_else(|| self.fetches.fail(self.run.span.corrupt()), |record| Ok(Some(record)))
    }
}

impl Entries {
    fn load(&self, entry: &Entry) -> std::result::Result<Option<Arc<Records>>, FetchId> {
        match self.catalog.block(&self.run.span, Location::of(entry).block) {
            Ok(load) => load.map(|load| self.fetches.now_or_later(load.get())).transpose(),
            Err(error) => self.fetches.fail(error),
        }
    }

    fn read_ahead(&self, access: Access) {
        let Entries { catalog, queue, run, read_ahead_bytes: max_bytes @ 1.., .. } = self else { return };
        let (window, share) = {
            let mut streams = self.streams.lock();
            (streams.advance(queue, run, access, *max_bytes), streams.share())
        };
        read_ahead::start(catalog, queue, run, access, window, share);
    }
}
