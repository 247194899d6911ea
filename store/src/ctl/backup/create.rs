//! `store-ctl backup`: adds a backup to a directory, in the steps that [`super`] lists.

use std::collections::{BTreeMap, HashSet};
use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use config::MessageStoreConfig;
use config::store_layout;

use super::expiry::{self, Coverage};
use super::log::{Lineage, SourceLog};
use super::manifest::{CONF, EarlierFiles, Manifest, StoredFile, StoredLog, len_of};
use super::pace::Pace;
use super::point::RecoveryPoint;
use super::repository::Repository;
use super::source_file::{SourceFile, metadata_of};
use super::{Progress, compacted, invalid, queues, settings};
use crate::abort::AbortFile;
use crate::checkpoint::Checkpoint;
use crate::clock::now_millis;
use crate::ctl::{CtlError, conf_file, log_dirs, ranges, scan};
use crate::deletions::Deletions;
use crate::json_file::{JsonFile, Loaded};

/// How often a backup is tried when it finds the store inconsistent, as it is during a truncation.
const MAX_ATTEMPTS: usize = 3;
/// The wait before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Added to the time after which the broker should have committed its transient store pool.
const COMMIT_MARGIN: Duration = Duration::from_secs(1);

/// The arguments of [`backup`].
#[derive(Clone, Debug)]
pub struct Backup<'a> {
    /// The store, which may be in use.
    pub store: &'a Path,
    /// An empty directory, or one with earlier backups of the store.
    pub dir: &'a Path,
    /// The broker's configuration file, as for [`crate::ctl::StoreDir::open`].
    pub conf: Option<&'a Path>,
    /// The number of backups that stay, including the new one. Those with messages that it lacks stay too.
    pub keep: NonZeroUsize,
    /// Whether the whole commit log is read, and not only what the previous backup lacks.
    pub full: bool,
}

/// Backs up a store, and reports that to `out`. `progress` gets the number of commit log bytes that were copied, and
/// the total.
///
/// # Errors
/// The directory is in use or has backups of another store, the store is incomplete, has unusable metadata or does not
/// fit the configuration, or a file cannot be read or written. The earlier backups stay as they are.
pub fn backup(run: &Backup<'_>, progress: &mut dyn FnMut(u64, u64), out: &mut dyn Write) -> Result<(), CtlError> {
    let source = Source::open(run.store, run.conf)?;
    source.check_outside(run.dir)?;
    let mut repository = Repository::create(run.dir)?;
    repository.remove_unused_holds()?;
    let (mut previous, mut coverage) = (None, BTreeMap::new());
    // All are read, because the chunks of one that is corrupt must not be removed as unused.
    for number in repository.numbers()? {
        let manifest = repository.manifest(number)?;
        coverage.insert(number, Coverage::of(&manifest.commit_log));
        previous = Some((number, manifest));
    }
    let number = previous.as_ref().map_or(Some(1), |(number, _)| number.checked_add(1));
    let number = number.ok_or_else(|| invalid(run.dir, "the backup numbers are used up: name an empty directory"))?;
    let (previous_number, previous) = previous.unzip();
    if let Some(previous) = &previous {
        retry(|| source.is_origin_of(previous, &repository), out)?.then_some(()).ok_or_else(|| {
            let what = "this directory has backups of another store, or the broker has lost its data since. Restore \
                        them, or name an empty directory";
            invalid(run.dir, what)
        })?;
    }
    if AbortFile::new(run.store).read()?.is_some() {
        repository.pace = Pace::BESIDE_BROKER;
    }
    source.wait_for_commit();
    let earlier = previous.as_ref().filter(|_| !run.full);
    let copied = retry(|| source.copy(previous.as_ref(), earlier, &mut repository, progress), out).and_then(|copied| {
        // First, because no later run would see the truncation.
        previous_number.filter(|_| copied.truncated).map_or(Ok(()), |previous| repository.hold(previous))?;
        repository.commit(number, &copied.manifest)?;
        let held = expiry::expire(&repository, &coverage, &copied.manifest.commit_log.corrupt, run.keep)?;
        Ok((copied, held))
    });
    // Also after an error, which may be a full disk.
    let kept = repository.remove_unused_chunks();
    let ((Copied { manifest, common_end, truncated, replaced }, held), kept) = (copied?, kept?);
    if truncated {
        let place = if earlier.is_some() { format!(" after offset {common_end}") } else { String::new() };
        writeln!(
            out,
            "warning: the commit log differs from the previous backup{place}, as after a failover or a restore"
        )?;
    }
    for range in &manifest.commit_log.corrupt {
        writeln!(
            out,
            "warning: the commit log is corrupt from {} to {}, and was copied as it is",
            range.start, range.end
        )?;
    }
    for name in replaced {
        writeln!(out, "warning: {name} is corrupt; the backup has the copy that a broker would load")?;
    }
    held.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    match (&source.conf, run.conf) {
        (None, _) => {
            writeln!(out, "warning: found no broker.conf, and assumed the default settings and paths; see --conf")?;
        }
        // It may be the copy that a restore has left in the store.
        (Some(found), None) => writeln!(out, "saved {} as the configuration; see --conf", found.display())?,
        (Some(_), Some(_)) => {}
    }
    let log = manifest.commit_log.range();
    Ok(writeln!(
        out,
        "backup={number} logStart={} logEnd={} bytes={} copiedBytes={} directoryBytes={kept}",
        log.start,
        log.end,
        len_of(manifest.chunks()),
        repository.written(),
    )?)
}

/// Repeats a step while it finds invalid content. Errors of the system are final.
fn retry<T>(mut step: impl FnMut() -> Result<T, CtlError>, out: &mut dyn Write) -> Result<T, CtlError> {
    let mut errors = Vec::new();
    loop {
        match step() {
            Err(error @ CtlError::Bad { .. }) if errors.len() + 1 < MAX_ATTEMPTS => errors.push(error),
            Err(error) => return Err(error),
            Ok(value) => {
                errors.iter().try_for_each(|error| writeln!(out, "repeated after an error: {error}"))?;
                return Ok(value);
            }
        }
        std::thread::sleep(RETRY_DELAY);
    }
}

/// The store that is backed up.
struct Source<'a> {
    root: &'a Path,
    conf: Option<PathBuf>,
    config: MessageStoreConfig,
    log_dirs: Vec<PathBuf>,
}

struct Copied {
    manifest: Manifest,
    /// The log before this offset was not read.
    common_end: u64,
    /// Whether the log was truncated since the previous backup.
    truncated: bool,
    /// The corrupt metadata files for which another copy was stored.
    replaced: Vec<String>,
}

impl<'a> Source<'a> {
    fn open(root: &'a Path, conf: Option<&Path>) -> Result<Source<'a>, CtlError> {
        let conf = conf_file(root, conf);
        let config = settings::read(conf.as_deref())?;
        let log_dirs = log_dirs(&root.join("commitlog"), &config);
        if metadata_of(&root.join("checkpoint"))?.is_none() {
            return Err(invalid(root, "no store here (a store has a file `checkpoint`)"));
        }
        settings::check_log_dirs(root, &log_dirs)?;
        Ok(Source { root, conf, config, log_dirs })
    }

    /// Rejects a backup directory in the store, where it would be lost with the store or copied with it.
    fn check_outside(&self, dir: &Path) -> Result<(), CtlError> {
        let existing =
            std::path::absolute(dir).ok().and_then(|dir| dir.ancestors().find_map(|dir| dir.canonicalize().ok()));
        let mut own = self.log_dirs.iter().map(PathBuf::as_path).chain([self.root]).flat_map(Path::canonicalize);
        match existing.is_some_and(|existing| own.any(|own| existing.starts_with(own))) {
            true => Err(invalid(dir, "the backup directory must be outside the store")),
            false => Ok(()),
        }
    }

    /// Whether a backup is of this store. A broker that has lost its disk and started empty must not replace its
    /// backups with empty ones.
    fn is_origin_of(&self, earlier: &Manifest, repository: &Repository) -> Result<bool, CtlError> {
        Ok(match self.open_log()?.0.lineage(&earlier.commit_log, repository)? {
            Lineage::Same => true,
            Lineage::Unknown => earlier.broker_name == self.broker_name()?,
            Lineage::Other => false,
        })
    }

    /// With `transientStorePoolEnable` acknowledged messages reach the files later.
    fn wait_for_commit(&self) {
        if self.config.transient_store_pool_enable {
            let intervals = [self.config.commit_interval_commit_log, self.config.commit_commit_log_thorough_interval];
            let millis = intervals.into_iter().map(|interval| u64::try_from(interval).unwrap_or(0)).sum();
            std::thread::sleep(Duration::from_millis(millis) + COMMIT_MARGIN);
        }
    }

    /// `earlier` is the `previous` backup if its chunks are reused.
    fn copy(
        &self,
        previous: Option<&Manifest>,
        earlier: Option<&Manifest>,
        repository: &mut Repository,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Copied, CtlError> {
        let (root, no_log) = (self.root, StoredLog::default());
        let earlier_files = EarlierFiles::of(earlier.map_or(&[], |earlier| &earlier.files));
        let earlier_log = earlier.map_or(&no_log, |earlier| &earlier.commit_log);

        let (mut log, dispatched) = self.open_log()?;
        settings::check_sizes(root, &log, &self.config)?;

        let mut deletions = Deletions::topic_offsets(root)?;
        let queues = queues::ends(root, &self.config)?;
        let mut files = compacted::store(root, &self.config, &earlier_files, repository)?;
        let compacted_topics = files.iter().filter_map(|file| compacted::topic_of(&file.path));
        let topics: HashSet<&str> = queues.iter().map(|queue| &*queue.topic).chain(compacted_topics).collect();
        deletions.retain(|topic, _| topics.contains(&**topic));

        queues.iter().for_each(|queue| log.expect_record(queue.log_offset));
        let point = RecoveryPoint::find(root, &mut log)?;
        if queues.iter().any(|queue| queue.log_offset >= log.range().end.max(1)) {
            return Err(log.incomplete(log.range().end));
        }
        let (time, graceful_shutdown, replaced) = (now_millis(), point.graceful_shutdown, point.replaced());

        match self.conf.as_deref().map(SourceFile::open).transpose()?.flatten() {
            Some(conf) => {
                let chunks = conf.store(conf.len(), &[], repository)?;
                // It may have passwords.
                files.push(StoredFile { mode: 0o600, ..conf.stored_as(CONF, chunks) });
            }
            None => settings::check_defaults(root, &log, &queues)?,
        }
        files.extend(point.store(&earlier_files, repository)?);
        let changed = previous.map_or(Ok(None), |previous| log.changed_end(&previous.commit_log))?;
        let common_end = log.common_end(earlier_log, repository)?;
        let mut progress = Progress::new(progress, log.range().end - common_end);
        let commit_log = log.store((earlier_log, common_end), repository, &mut progress)?;
        progress.finish();
        // Corrupt bytes explain a difference too, unless the log has become shorter.
        let truncated = changed.is_some_and(|changed| {
            changed.end > commit_log.range().end || ranges::overlap(&commit_log.corrupt, &changed) == 0
        });
        let broker_name = self.broker_name()?;
        let manifest =
            Manifest { time, broker_name, graceful_shutdown, commit_log, files, queues, deletions, dispatched };
        Ok(Copied { manifest, common_end, truncated, replaced })
    }

    /// Returns the log up to its current end, and the offset before which its records are in the queues' files.
    fn open_log(&self) -> Result<(SourceLog, u64), CtlError> {
        let checkpoint = Checkpoint::open_read_only(&self.root.join("checkpoint"))?;
        let stop = AbortFile::new(self.root).read()?;
        let crc_from = stop.as_ref().and_then(|stop| stop.crc_from);
        // A Java broker overwrites its metadata in place, and may keep a part of it in RocksDB.
        if crc_from.is_none() && (stop.is_some() || !checkpoint.as_ref().is_some_and(Checkpoint::has_fingerprints)) {
            let what = "FerroMQ was not the last broker to use this store. To back up the store of a Java broker, stop \
                        the broker and copy the directory; see docs/backup.md";
            return Err(invalid(self.root, what));
        }
        let dispatched = checkpoint.map_or(0, |checkpoint| checkpoint.logics_phys_offset.get().unsigned_abs());
        let mut log = SourceLog::open(&self.log_dirs, scan::configured_checksums(&self.config), dispatched)?;
        log.advance(crc_from)?;
        Ok((log, dispatched))
    }

    fn broker_name(&self) -> Result<Option<String>, CtlError> {
        let Loaded::Text { text, .. } = JsonFile::new(store_layout::STORE_NAMES.path(self.root)).load()? else {
            return Ok(None);
        };
        let names: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        Ok(names["brokerName"].as_str().map(str::to_owned))
    }
}
