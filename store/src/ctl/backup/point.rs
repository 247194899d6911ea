//! Finds a recovery point: the metadata files and the end of the commit log at one moment.
//!
//! The files are opened, the log is read to its end, and the files are compared with their names again. If none has
//! changed, the store had exactly these files when the log had this end. That takes about a millisecond, so it soon
//! succeeds even while the broker keeps saving files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::invalid;
use super::log::SourceLog;
use super::manifest::{EarlierFiles, StoredFile};
use super::metadata::{self, Table};
use super::repository::Repository;
use super::source_file::{SourceFile, metadata_of};
use crate::abort::AbortFile;
use crate::ctl::{CtlError, list, read_error};
use crate::json_file::{file_of_journal, journaled_files};
use crate::timer::{LogEntry, Marks, RECORD_LEN};

/// How long a moment without changes is searched for.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Files up to this size are read at once, because the broker overwrites some: `lock` and `config/timercheck`.
const MAX_OVERWRITTEN_LEN: u64 = 4096;
/// The depth of directories in `config/`, which ends a loop of symbolic links.
const MAX_DEPTH: usize = 8;
/// The bytes that the search for the end of the timer log reads at a time.
const TIMER_SCAN_LEN: u64 = 1000 * RECORD_LEN as u64;

pub(super) struct RecoveryPoint {
    root: PathBuf,
    metadata: Vec<MetadataFile>,
    /// Whether the store had no `abort`.
    pub(super) graceful_shutdown: bool,
    /// The texts that a broker would load in the place of corrupt files, by their paths in the store.
    replacements: BTreeMap<String, String>,
    /// The tables that are replaced because they have a journal. A backup has none.
    journaled: BTreeSet<PathBuf>,
}

struct MetadataFile {
    file: SourceFile,
    /// Of a small file.
    content: Option<Vec<u8>>,
}

impl RecoveryPoint {
    /// Moves the end of `log` to a moment at which the metadata is known.
    pub(super) fn find(root: &Path, log: &mut SourceLog) -> Result<RecoveryPoint, CtlError> {
        let (abort, deadline) = (AbortFile::new(root), Instant::now() + SEARCH_TIMEOUT);
        while Instant::now() < deadline {
            let stop = abort.read()?;
            let crc_from = stop.as_ref().and_then(|stop| stop.crc_from);
            // This leaves little to read while the files must not change.
            log.advance(crc_from)?;
            let mut metadata = Vec::new();
            for path in metadata_paths(root)? {
                metadata.extend(SourceFile::open(&path)?.map(MetadataFile::of).transpose()?);
            }
            log.advance(crc_from)?;
            log.check_last()?;
            if metadata_paths(root)?.iter().eq(metadata.iter().map(|opened| &opened.file.path))
                && metadata.iter().all(MetadataFile::is_unchanged)
                && abort.read()? == stop
            {
                let (graceful_shutdown, replacements) = (stop.is_none(), load_tables(root, &metadata)?);
                let Some(journaled) = unchanged_journals(root, &metadata)? else { continue };
                metadata.retain(|opened| file_of_journal(&opened.file.path).is_none());
                return Ok(RecoveryPoint {
                    root: root.to_owned(),
                    metadata,
                    graceful_shutdown,
                    replacements,
                    journaled,
                });
            }
        }
        Err(invalid(&root.join("config"), format!("the files have changed without a pause for {SEARCH_TIMEOUT:?}")))
    }

    /// The paths of the corrupt files for which another copy is stored.
    pub(super) fn replaced(&self) -> Vec<String> {
        self.replacements.keys().filter(|name| !self.journaled.contains(&self.root.join(name))).cloned().collect()
    }

    /// Stores the metadata, and the timer log as it is now. Recovery removes its records of later messages.
    pub(super) fn store(
        self,
        earlier: &EarlierFiles<'_>,
        repository: &mut Repository,
    ) -> Result<Vec<StoredFile>, CtlError> {
        let (mut stored, mut checkpointed) = (Vec::new(), 0);
        for MetadataFile { file, content } in &self.metadata {
            let name = file.name(&self.root)?;
            if let Some(text) = self.replacements.get(name) {
                stored.push(metadata::store_text(file, name, text, repository)?);
                continue;
            }
            if let ("config/timercheck", Some(content)) = (name, content) {
                checkpointed = Marks::decode(content).map_or(0, |marks| u64::try_from(marks.log_end).unwrap_or(0));
            }
            let chunks = match content {
                Some(content) => vec![repository.add(content)?],
                None => file.store(file.len(), earlier.chunks(name), repository)?,
            };
            stored.push(file.stored_as(name, chunks));
        }
        for (base, file) in SourceFile::open_sequence(&[self.root.join("timerlog")])? {
            let (name, end) = (file.name(&self.root)?, timer_records_end(&file, checkpointed.saturating_sub(base))?);
            stored.push(file.stored_as(name, file.store(end, earlier.chunks(name), repository)?));
        }
        Ok(stored)
    }
}

impl MetadataFile {
    fn of(file: SourceFile) -> Result<MetadataFile, CtlError> {
        Ok(MetadataFile { content: small_content(&file)?, file })
    }

    fn is_unchanged(&self) -> bool {
        small_content(&self.file).is_ok_and(|content| content == self.content) && self.file.is_unchanged()
    }
}

/// Loads the tables as startup does, and returns the texts that are not those of their files.
fn load_tables(root: &Path, opened: &[MetadataFile]) -> Result<BTreeMap<String, String>, CtlError> {
    let by_name = opened.iter().map(|opened| Ok((opened.file.name(root)?, &opened.file)));
    let by_name = by_name.collect::<Result<BTreeMap<_, _>, CtlError>>()?;
    let mut replacements = BTreeMap::new();
    for name in metadata::tables(by_name.keys().copied()) {
        let (path, file) = (root.join(name), by_name.get(name));
        let table = metadata::load(&path)?;
        // What the broker has saved since is later than the recovery point.
        if file.map_or_else(|| path.exists(), |file| !file.is_unchanged()) {
            continue;
        }
        match (table, file) {
            (Table::Unusable, _) => {
                return Err(invalid(&path, format!("{}: repair or remove them", metadata::UNUSABLE)));
            }
            (Table::Text(text), Some(file)) if !metadata::is_source_of(file, &text)? => {
                replacements.insert(name.to_owned(), text);
            }
            _ => {}
        }
    }
    Ok(replacements)
}

/// The tables with a journal; `None` if one has changed since the files were opened, so that its load may be too new.
fn unchanged_journals(root: &Path, opened: &[MetadataFile]) -> Result<Option<BTreeSet<PathBuf>>, CtlError> {
    let config = root.join("config");
    let now = BTreeSet::from_iter(journaled_files(&config).map_err(|source| read_error(&config, source))?);
    let then: BTreeSet<_> = opened.iter().filter_map(|opened| file_of_journal(&opened.file.path)).collect();
    let is_journaled = |path: &PathBuf| then.contains(path) || file_of_journal(path).is_some();
    let is_unchanged = opened.iter().filter(|opened| is_journaled(&opened.file.path)).all(MetadataFile::is_unchanged);
    Ok((is_unchanged && now == then).then_some(now))
}

/// The end of the records in a file of the timer log, which has some up to `known`. Those after the checkpoint count
/// too: without the record of a recall, an overdue message would be delivered before the recall is read again.
fn timer_records_end(file: &SourceFile, known: u64) -> Result<u64, CtlError> {
    let (mut at, mut buffer) = (known - known % RECORD_LEN as u64, Vec::new());
    while at < file.len() {
        file.read(at, (file.len() - at).min(TIMER_SCAN_LEN) as usize, &mut buffer)?;
        for entry in buffer.chunks(RECORD_LEN) {
            match LogEntry::decode(entry) {
                LogEntry::Record(_) => at += RECORD_LEN as u64,
                LogEntry::Blank => return Ok(file.len()),
                LogEntry::Invalid => return Ok(at),
            }
        }
    }
    Ok(file.len())
}

fn small_content(file: &SourceFile) -> Result<Option<Vec<u8>>, CtlError> {
    if file.len() > MAX_OVERWRITTEN_LEN {
        return Ok(None);
    }
    let mut content = Vec::new();
    file.read(0, file.len() as usize, &mut content).map(|()| Some(content))
}

/// `lock` says whether the state log is replayed, and `kvStore` has pops of a Java broker until they are imported.
fn metadata_paths(root: &Path) -> Result<Vec<PathBuf>, CtlError> {
    let mut paths = Vec::new();
    for name in ["lock", "config", "kvStore"] {
        collect_files(root.join(name), MAX_DEPTH, &mut paths)?;
    }
    Ok(paths)
}

fn collect_files(path: PathBuf, depth: usize, paths: &mut Vec<PathBuf>) -> Result<(), CtlError> {
    // Unfinished saves, and the lock of a RocksDB database.
    let is_transient = path.extension().is_some_and(|extension| extension == "tmp") || path.ends_with("LOCK");
    if is_transient || metadata::is_sidecar(&path) {
        return Ok(());
    }
    match metadata_of(&path)? {
        Some(found) if found.is_dir() => {
            let depth = depth.checked_sub(1).ok_or_else(|| invalid(&path, "the directories are nested too deeply"))?;
            list(&path)?.into_iter().try_for_each(|path| collect_files(path, depth, paths))?;
        }
        Some(found) if found.is_file() => paths.push(path),
        _ => {}
    }
    Ok(())
}
