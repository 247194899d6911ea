//! `store-ctl restore`: makes a new store of a backup.
//!
//! Crash: the store is built in the directory [`UNFINISHED_RESTORE`] and then moved up. FerroMQ does not start while
//! that directory exists. Until the last step `lock` is a directory too, which a Java broker cannot open.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::manifest::{CONF, Chunk, Manifest, len_of};
use super::rebuild::{self, Condition, Rebuilt};
use super::repository::Repository;
use super::{Progress, create_private_dir, invalid, is_empty, metadata};
use crate::check::UNFINISHED_RESTORE;
use crate::ctl::{CtlError, list, read_error};
use crate::dirs::sync_dir;
use crate::segment::file_name;

/// The arguments of [`restore`].
#[derive(Clone, Debug)]
pub struct Restore<'a> {
    /// The directory with the backups.
    pub dir: &'a Path,
    /// The backup; by default the newest.
    pub number: Option<u32>,
    /// The new store: a missing or empty directory.
    pub store: &'a Path,
    /// Missing or empty directories for the commit log; by default `commitlog` in the store.
    pub log_dirs: &'a [PathBuf],
    /// The configuration file to rebuild the consume queues with; by default the one in the backup.
    pub conf: Option<&'a Path>,
}

/// What a restore does with a chunk that is corrupt or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnCorrupt {
    Fail,
    /// Writes the bytes that are left, and zeros for the others.
    Salvage,
}

/// The chunks that were salvaged.
#[derive(Default)]
struct Salvaged<'a> {
    /// A line for each.
    errors: Vec<String>,
    /// The paths of their files, except those of the commit log.
    files: Vec<&'a str>,
}

/// Restores a backup, and reports that to `out`. Returns the number of differences from the original store: consume
/// queues that differ, and what was lost. `progress` gets the number of bytes that were written and then dispatched,
/// and the total.
///
/// # Errors
/// A directory is not empty, the backup is corrupt, or a file cannot be read or written. No broker starts on what is
/// left.
pub fn restore(run: &Restore<'_>, progress: &mut dyn FnMut(u64, u64), out: &mut dyn Write) -> Result<usize, CtlError> {
    advise(&restore_files(run, OnCorrupt::Fail, progress, out)?, out)
}

/// As [`restore`], but restores what is intact of a corrupt backup.
pub(crate) fn salvage(
    run: &Restore<'_>,
    progress: &mut dyn FnMut(u64, u64),
    out: &mut dyn Write,
) -> Result<usize, CtlError> {
    advise(&restore_files(run, OnCorrupt::Salvage, progress, out)?, out)
}

fn advise(rebuilt: &Rebuilt, out: &mut dyn Write) -> Result<usize, CtlError> {
    rebuilt.advice.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    Ok(rebuilt.differences.len())
}

/// As [`restore`], but leaves the advice to the caller.
pub(super) fn restore_files(
    run: &Restore<'_>,
    on_corrupt: OnCorrupt,
    progress: &mut dyn FnMut(u64, u64),
    out: &mut dyn Write,
) -> Result<Rebuilt, CtlError> {
    let repository = Repository::open(run.dir)?;
    let number = repository.select(run.number)?;
    let manifest = repository.manifest(number)?;
    let staging = begin(run)?;
    let log_dirs = if run.log_dirs.is_empty() { vec![staging.join("commitlog")] } else { run.log_dirs.to_vec() };
    let log = manifest.commit_log.range();
    let mut progress = Progress::new(progress, len_of(manifest.chunks()) + (log.end - log.start));
    let Salvaged { errors: mut lines, files } =
        write_files(&manifest, &repository, &staging, &log_dirs, on_corrupt, &mut progress)?;
    if files.contains(&CONF) && run.conf.is_none() {
        let what = "the backup's broker.conf is corrupt: empty this directory, and name the configuration with --conf";
        return Err(invalid(run.store, what));
    }
    let is_intact = lines.is_empty() && manifest.commit_log.corrupt.is_empty();
    if on_corrupt == OnCorrupt::Salvage {
        lines.extend(super::salvage::set_aside(&staging, &manifest, &files)?);
    }
    let condition = if is_intact { Condition::Intact } else { Condition::Corrupt };
    let mut rebuilt = rebuild::rebuild(&manifest, &staging, run, condition, &mut progress)?;
    rebuilt.differences.splice(..0, lines);
    finish(run.store, &staging).map_err(|source| read_error(run.store, source))?;
    progress.finish();
    rebuilt.differences.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    let errors = rebuilt.differences.len();
    let time = super::verify::time_of(&manifest);
    writeln!(
        out,
        "restored={number} time={time} logStart={} logEnd={} queues={} errors={errors}",
        log.start, log.end, rebuilt.queues
    )?;
    Ok(rebuilt)
}

/// Claims the directories, and returns the one in which the store is built.
fn begin(run: &Restore<'_>) -> Result<PathBuf, CtlError> {
    let staging = run.store.join(UNFINISHED_RESTORE);
    let dirs = || run.log_dirs.iter().map(PathBuf::as_path);
    if staging.exists() {
        let what = "another restore is running here, or has failed. If it has failed, empty the directory first";
        return Err(invalid(run.store, what));
    }
    for dir in dirs().chain([run.store]) {
        if !is_empty(dir)? {
            return Err(invalid(dir, "this directory is not empty, and a restore overwrites nothing"));
        }
    }
    create_private_dir(run.store)?;
    // Of two restores at once, one fails here.
    for dir in [&staging, &run.store.join("lock")] {
        fs::create_dir(dir).and_then(|()| sync_dir(run.store)).map_err(|source| read_error(dir, source))?;
    }
    dirs().try_for_each(create_private_dir)?;
    Ok(staging)
}

fn write_files<'a>(
    manifest: &'a Manifest,
    repository: &Repository,
    root: &Path,
    log_dirs: &[PathBuf],
    on_corrupt: OnCorrupt,
    progress: &mut Progress<'_>,
) -> Result<Salvaged<'a>, CtlError> {
    let (mut dirs, mut buffer, mut salvaged) = (BTreeSet::new(), Vec::new(), Salvaged::default());
    let mut write = |path: &Path, mode: u32, len: u64, chunks: &[Chunk], errors: &mut Vec<String>| {
        let error = |source| read_error(path, source);
        if let Some(dir) = path.parent().filter(|dir| dirs.insert(dir.to_path_buf())) {
            crate::dirs::create_dir(dir).map_err(error)?;
        }
        let mut file = File::options().write(true).create_new(true).mode(mode).open(path).map_err(error)?;
        let mut at = 0;
        for &chunk in chunks {
            let bytes = at..at + u64::from(chunk.len);
            at = bytes.end;
            if let Err(corrupt) = repository.read(chunk, &mut buffer) {
                let (corrupt, name) = (on_corrupt.apply(corrupt)?, path.strip_prefix(root).unwrap_or(path).display());
                errors.push(format!("{corrupt}; it has bytes {} to {} of {name}", bytes.start, bytes.end));
                buffer.resize(chunk.len as usize, 0);
            }
            file.write_all(&buffer).map_err(error)?;
            progress.add(u64::from(chunk.len));
        }
        file.set_len(len).map_err(error)?;
        Ok::<File, CtlError>(file)
    };
    // Earlier releases back up sidecars.
    for stored in manifest.files.iter().filter(|stored| !metadata::is_sidecar(stored.path.as_ref())) {
        let (path, before) = (root.join(&stored.path), salvaged.errors.len());
        let file = write(&path, (stored.mode & 0o666) | 0o600, stored.len, &stored.chunks, &mut salvaged.errors)?;
        if salvaged.errors.len() > before {
            salvaged.files.push(&stored.path);
        }
        file.set_modified(stored.modified)
            .and_then(|()| file.sync_all())
            .map_err(|source| read_error(&path, source))?;
    }
    // They keep the current time, so that retention does not delete the messages of an old backup at once.
    for ((base, chunks), dir) in manifest.commit_log.by_base().zip(log_dirs.iter().cycle()) {
        let path = dir.join(file_name(base));
        let file = write(&path, 0o666, manifest.commit_log.file_len, chunks, &mut salvaged.errors)?;
        file.sync_all().map_err(|source| read_error(&path, source))?;
    }
    dirs.iter().try_for_each(|dir| sync_dir(dir).map_err(|source| read_error(dir, source)))?;
    Ok(salvaged)
}

impl OnCorrupt {
    /// Returns the error of a chunk as `Ok` if the restore goes on.
    fn apply(self, error: CtlError) -> Result<CtlError, CtlError> {
        const ADVICE: &str = "To restore the rest, empty the new store's directories and add --salvage";
        match (self, error) {
            // The chunk may be intact.
            (_, CtlError::Read { path, source }) if source.kind() == io::ErrorKind::PermissionDenied => {
                Err(CtlError::Read { path, source })
            }
            (OnCorrupt::Salvage, error) => Ok(error),
            (OnCorrupt::Fail, CtlError::Read { path, source }) => {
                Err(CtlError::Read { path, source: io::Error::new(source.kind(), format!("{source}. {ADVICE}")) })
            }
            (OnCorrupt::Fail, CtlError::Bad { path, what }) => Err(invalid(&path, format!("{what}. {ADVICE}"))),
            (OnCorrupt::Fail, error) => Err(error),
        }
    }
}

/// Moves the finished store into place.
fn finish(root: &Path, staging: &Path) -> io::Result<()> {
    for path in list(staging).map_err(io::Error::other)?.into_iter().filter(|path| !path.ends_with("lock")) {
        fs::rename(&path, root.join(path.file_name().unwrap_or_default()))?;
    }
    sync_dir(root)?;
    fs::remove_dir(root.join("lock"))?;
    fs::rename(staging.join("lock"), root.join("lock"))?;
    sync_dir(root)?;
    fs::remove_dir(staging)?;
    sync_dir(root)
}
