//! Tiered storage: a broker uploads its commit log to an S3 bucket or a directory, and reads messages from there when
//! their local files are deleted.
//!
//! From the top down:
//!
//! | | |
//! | --- | --- |
//! | [`cli`] | the program `ferromq tier` |
//! | `lib.rs`, `status` | [`Tier`], its threads, and what operators see of it |
//! | `service` | follows the commits; on a master it uploads, summarizes and expires |
//! | `maintenance`, `queues` | keeps the local queues in step with the catalog, and deletes expired objects |
//! | `write/` | builds and merges spans, builds summaries, and moves the horizons of retention |
//! | `read/` | lookups in the catalog, and the cache |
//! | `alignment` | whether the tier continues into the local log |
//! | `commits` | one writer at a time |
//! | `format/` | the objects |
//! | `progress` | what a commit knows of scheduled messages and transactions |
//! | `java/` | the files of a Java broker's tier |
//! | `connect`, `bucket`, `store_file` | requests, and small files in the store |

#![warn(unreachable_pub, clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod alignment;
mod bucket;
pub mod cli;
mod commits;
mod connect;
mod error;
#[cfg(feature = "failpoints")]
pub mod failpoint;
mod format;
mod java;
mod maintenance;
mod progress;
mod queues;
mod read;
mod service;
mod status;
mod store_file;
mod write;

use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use config::{BrokerRole, BrokerSetup, Live, MessageStoreConfig, TierConfig};
use parking_lot::Mutex;
use store::Store;
use store::remote::RemoteLog;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use workers::{supervise, supervised};

pub use error::Error;
pub use progress::Progress;
pub use status::Status;

use crate::alignment::Marker;
use crate::bucket::Bucket;
use crate::format::Manifest;
use crate::java::JavaTier;
use crate::read::{Cache, Reader};

const MIN_CACHE_BYTES: u64 = 16 << 20;
const MAX_DEFAULT_CACHE_BYTES: u64 = 256 << 20;
const MEMORY_DIVISOR: u64 = 8;
/// One for the uploader's checksums, one for downloads.
const WORKER_THREADS: usize = 2;
/// For name lookups, the files of a directory, and the store.
const MAX_BLOCKING_THREADS: usize = 8;
/// A broker starts without the catalog after this.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The tiered storage of a broker. It has its own threads, so that no blocked reader can stall a download.
pub struct Tier {
    shared: Arc<Shared>,
    marker: Option<Marker>,
    runtime: Mutex<Option<Runtime>>,
}

/// What a master may upload.
#[derive(Clone, Copy, Debug)]
pub struct Mastership {
    epoch: Option<i32>,
    confirmed: u64,
}

impl Mastership {
    /// Of a master without controllers.
    pub fn fixed() -> Mastership {
        Mastership { epoch: None, confirmed: u64::MAX }
    }

    /// Of an elected master, with the log offset before which every possible successor has its log.
    pub fn elected(epoch: i32, confirmed: u64) -> Mastership {
        Mastership { epoch: Some(epoch), confirmed }
    }
}

/// The state that the tasks of a tier share.
struct Shared {
    config: Arc<Live<TierConfig>>,
    store_config: Arc<Live<MessageStoreConfig>>,
    reader: Arc<Reader>,
    started_at: Instant,
    role: OnceLock<Box<dyn Fn() -> Option<Mastership> + Send + Sync>>,
    progress: OnceLock<Box<dyn Fn() -> Option<Progress> + Send + Sync>>,
    /// Why the last attempt to upload or to read the commits has failed.
    problem: Mutex<Option<String>>,
    /// Counts the attempts of the service, for the maintenance.
    rounds: watch::Sender<u64>,
    /// The ranges that the last complete sweep has covered.
    swept: Mutex<Vec<std::ops::Range<u64>>>,
}

impl Shared {
    fn bucket(&self) -> &Bucket {
        &self.reader.cache.bucket
    }

    fn mastership(&self) -> Option<Mastership> {
        self.role.get()?()
    }
}

impl Tier {
    /// Prepares the tier of a broker, without a request to it.
    ///
    /// # Errors
    /// The directory, Java's tier in it or `config/tier.json` cannot be read, or no thread can be started.
    pub fn open(
        config: Arc<Live<TierConfig>>,
        broker: &config::BrokerConfig,
        store_config: Arc<Live<MessageStoreConfig>>,
    ) -> Result<Tier, Error> {
        let bucket = connect::open(&config.load(), broker)?;
        let marker = Marker::load(&store_config.load().root_dir())?;
        let java = JavaTier::of_broker(&config.load(), broker, &store_config.load().root_dir())?;
        let runtime = runtime()?;
        let cache = Cache::new(Arc::new(bucket), cache_bytes(&config.load()), runtime.handle().clone());
        let shared = Shared {
            reader: Arc::new(Reader::new(cache, java, config.clone())),
            config,
            store_config,
            started_at: Instant::now(),
            role: OnceLock::new(),
            progress: OnceLock::new(),
            problem: Mutex::default(),
            rounds: watch::Sender::new(0),
            swept: Mutex::default(),
        };
        Ok(Tier { shared: Arc::new(shared), marker, runtime: Mutex::new(Some(runtime)) })
    }

    /// For [`Store::open_tiered`].
    pub fn remote_log(&self) -> Arc<dyn RemoteLog> {
        self.shared.reader.clone()
    }

    /// Begins to follow the commits, and waits a moment for the first ones. The store must know the topics' retention
    /// times by now. Only the first call has an effect.
    pub fn start(&self, store: &Arc<Store>) {
        // Before the first upload only Java's tier can have further queues, and they are known without a request.
        if self.marker.is_none()
            && !store.awaits_restore()
            && store.dispatched() >= store.log_range().end
            && let Err(error) = queues::restore_java(&self.shared.reader.java, store)
        {
            tracing::error!(%error, "cannot create the queues of Java's tier, trying again");
        }
        let (is_ready, ready) = mpsc::channel::<()>();
        if let Some(runtime) = &*self.runtime.lock()
            && self.shared.reader.store.set(Arc::downgrade(store)).is_ok()
        {
            runtime
                .spawn(supervised("tier-maintenance", maintenance::run(self.shared.clone(), store.clone(), is_ready)));
            runtime.spawn(supervised(
                "tier-upload",
                service::run(self.shared.clone(), store.clone(), self.marker.clone()),
            ));
        }
        let _ = ready.recv_timeout(STARTUP_TIMEOUT);
    }

    /// Rejects an empty store for a master. Its first messages would contradict the whole tier.
    ///
    /// # Errors
    /// The store is empty, and the tier is known to have messages.
    pub fn check_master(&self, store: &Store) -> Result<(), Error> {
        match store.log_range().is_empty() {
            true => check_empty_master(self.shared.reader.manifest.load().as_deref(), self.shared.bucket()),
            false => Ok(()),
        }
    }

    /// Sets the function that tells whether the broker is the master. Only the first call has an effect.
    pub fn upload_while(&self, mastership: impl Fn() -> Option<Mastership> + Send + Sync + 'static) {
        let _ = self.shared.role.set(Box::new(mastership));
    }

    /// Sets the function that samples the master's progress for each upload. It may block. Only the first call has an
    /// effect.
    pub fn commit_progress(&self, sample: impl Fn() -> Option<Progress> + Send + Sync + 'static) {
        let _ = self.shared.progress.set(Box::new(sample));
    }

    /// The state of the progress that a completed `roll-forward` has left in the store.
    ///
    /// # Errors
    /// Its file cannot be read.
    pub fn restored_progress(&self, store: &Store) -> Result<Option<serde_json::Value>, Error> {
        match Progress::load_restored(&self.shared.store_config.load().root_dir())? {
            Some(progress) if progress.log_end > store.log_range().end => {
                self.remove_restored_progress().map(|()| None)
            }
            progress => Ok(progress.map(|progress| progress.state)),
        }
    }

    /// To be called once the broker's own files have that progress.
    ///
    /// # Errors
    /// The disk.
    pub fn remove_restored_progress(&self) -> Result<(), Error> {
        Progress::remove_restored(&self.shared.store_config.load().root_dir())
    }

    /// The state and the counters. Sends no request.
    pub fn status(&self) -> Status {
        Status::of(&self.shared)
    }

    /// Cancels all requests, and does not wait for them. The next master continues at the last commit.
    pub fn close(&self) {
        self.shared.reader.close();
        self.runtime.lock().take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Drop for Tier {
    fn drop(&mut self) {
        self.close();
    }
}

/// Reads the newest commit of a configuration's tier, for `--check`. Returns a description; `None` if tiered storage is
/// off. Blocks, and changes nothing.
///
/// # Errors
/// The tier cannot be read, or is not the one that the store has used.
pub fn check(setup: &BrokerSetup) -> Result<Option<String>, Error> {
    let Some(config) = setup.tier() else { return Ok(None) };
    let (bucket, marker) = (connect::open(&config, &setup.broker)?, Marker::load(&setup.store.root_dir())?);
    let read = || runtime()?.block_on(commits::latest(&bucket, None));
    // The caller may be in a runtime of its own.
    let manifest =
        std::thread::scope(|scope| scope.spawn(read).join()).map_err(|_| Error::local("a thread panicked"))??;
    if let Some(conflict) = marker.and_then(|marker| marker.check(manifest.as_deref(), &bucket.location)) {
        return Err(Error::local(conflict));
    }
    let is_fixed_master = !setup.broker.enable_controller_mode && setup.store.broker_role != BrokerRole::Slave;
    let has_files = |dir| std::fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some());
    if is_fixed_master && !setup.store.commit_log_dirs().into_iter().any(has_files) {
        check_empty_master(manifest.as_deref(), &bucket)?;
    }
    let ours = match manifest {
        Some(manifest) => format!("tiered storage at {} has the commit log up to {}", bucket.location, manifest.end),
        None => format!("tiered storage at {} is reachable and empty", bucket.location),
    };
    Ok(Some(match JavaTier::of_broker(&config, &setup.broker, &setup.store.root_dir())?.queues().count() {
        0 => ours,
        queues => format!("{ours}; Java's tier has {queues} queues"),
    }))
}

fn check_empty_master(manifest: Option<&Manifest>, bucket: &Bucket) -> Result<(), Error> {
    if manifest.is_none_or(|manifest| manifest.start() >= manifest.end) {
        return Ok(());
    }
    Err(Error::Local(format!(
        "the store is empty, but {} has messages. What to do: promote a slave, restore a backup, or run `ferromq tier \
         roll-forward --last-file`. To give them up, run `ferromq tier truncate`",
        bucket.location
    )))
}

fn runtime() -> Result<Runtime, Error> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(WORKER_THREADS).max_blocking_threads(MAX_BLOCKING_THREADS).thread_name("tier");
    builder.enable_all().build().map_err(Error::local)
}

fn cache_bytes(config: &TierConfig) -> usize {
    let default = (config::memory::heap_limit() / MEMORY_DIVISOR).min(MAX_DEFAULT_CACHE_BYTES);
    usize::try_from(config.cache_bytes.map_or(default, u64::from).max(MIN_CACHE_BYTES)).unwrap_or(usize::MAX)
}

/// Runs work that may wait for the disk.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(|| supervise("tier-local-files", work)).await.map_err(Error::local)
}
