//! Replaces, repairs and removes a file with its backup and its copy.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use config::replace::{Step, beside, replace_with};
use config::text::decode_json;
use tracing::warn;

use super::copy::{Content, CopyFile, Mtime};
use super::journal::Appender;
use super::load::Defect;
use super::{JsonFile, Verdict, blank, is_media_error, read_with_time};
use crate::dirs::{create_dir, sync_parent};
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Event, Point};

/// The suffix of a hard link to the previous text, which becomes the backup once `NAME` is replaced. `NAME.bak` itself
/// must never be a link to `NAME`: after a crash, a program that writes in place would change both.
const NEXT_BACKUP: &str = ".bak.tmp";

impl JsonFile {
    /// Replaces the text; the previous one becomes the backup when it was whole. On disk when it returns.
    ///
    /// # Errors
    /// The disk; the file or its backup still has the previous text.
    pub fn save(&self, text: &str) -> Result<(), StoreError> {
        let (mut verdict, mut appender) = (self.verdict.lock(), self.appender.lock());
        *appender = None;
        self.replace(text.as_bytes(), &mut verdict)?;
        self.end_journal().map_err(|source| io_error(&self.path, source))?;
        *appender = Appender::after_save(text.len());
        Ok(())
    }

    /// Repairs what the last load has found: restores a corrupt file from its copy, or writes a copy that is missing,
    /// corrupt or outdated. Does nothing after a save. Only the process that saves the file may call it. Errors are
    /// logged.
    pub fn repair(&self) {
        let mut verdict = self.verdict.lock();
        let repaired = match *verdict {
            None => return,
            Some(Verdict::Accepted(crc)) => {
                *verdict = None;
                self.renew_copy(crc).map_err(|source| io_error(&self.path, source))
            }
            Some(Verdict::Rejected(crc)) => self.restore(crc, &mut verdict),
        };
        if let Err(error) = repaired {
            self.log_copy_failure(&error);
        }
    }

    /// Writes the copy unless it is current, if `NAME` still has the bytes that were accepted.
    fn renew_copy(&self, crc: u32) -> io::Result<()> {
        let (Some(copy), Some((bytes, mtime))) = (&self.copy, read_with_time(&self.path)?) else { return Ok(()) };
        let is_current =
            matches!(copy.read(), Content::Intact(header, _) if header.mtime == mtime && header.matches(&bytes));
        if is_current || crc32fast::hash(&bytes) != crc {
            return Ok(());
        }
        let file = File::open(&self.path)?;
        Mtime::stamp(&file, file.metadata()?.modified()?)?;
        // Java does not fsync the file, and the copy must not be durable before it.
        file.sync_all()?;
        copy.write(&bytes, &file.metadata()?, self.backup_crc())
    }

    /// Saves the text of the copy, if `NAME` still has the bytes that were rejected.
    fn restore(&self, rejected: Option<u32>, verdict: &mut Option<Verdict>) -> Result<(), StoreError> {
        let defect = match self.load_main(&|_| Err::<(), _>("rejected".to_owned()))? {
            Err(Defect::Corrupt { crc, .. }) if Some(crc) != rejected => return Ok(()),
            Err(defect) => defect,
            Ok(_) => return Ok(()),
        };
        match self.current_copy(&defect)? {
            Some(bytes) if Some(crc32fast::hash(&bytes)) != rejected => self.replace(&bytes, verdict),
            _ => Ok(()),
        }
    }

    /// Removes the file with its backup and its copy. On disk when it returns.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let mut verdict = self.verdict.lock();
        for path in [beside(&self.path, ".bak"), self.path.clone()] {
            match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map(|()| failpoint::tell(Event::Removed(&path)))?,
            }
        }
        *verdict = None;
        self.copy.iter().try_for_each(CopyFile::remove)?;
        sync_parent(&self.path)
    }

    fn replace(&self, bytes: &[u8], verdict: &mut Option<Verdict>) -> Result<(), StoreError> {
        if let Some(directory) = self.path.parent() {
            create_dir(directory).map_err(|source| io_error(directory, source))?;
        }
        let mut saving = Saving { content: bytes, verdict, stamped: None, backup_crc: None };
        failpoint::hit(Point::JsonWrite)
            .and_then(|()| {
                replace_with(&self.path, |file| write_halves(file, bytes), |step| self.replaced(step, &mut saving))
            })
            .map_err(|source| io_error(&self.path, source))?;
        if let (Some(copy), Some(stamped)) = (&self.copy, saving.stamped) {
            let backup_crc = saving.backup_crc.unwrap_or_else(|| self.backup_crc());
            match stamped.and_then(|metadata| copy.write(bytes, &metadata, backup_crc)) {
                Ok(()) => self.copy_failed.store(false, Ordering::Relaxed),
                Err(source) => self.log_copy_failure(&io_error(&self.path, source)),
            }
        }
        Ok(())
    }

    /// Logs the first of a series, because some files are saved every few seconds.
    fn log_copy_failure(&self, error: &StoreError) {
        if !self.copy_failed.swap(true, Ordering::Relaxed) {
            warn!(%error, "cannot keep two copies of a metadata file; the next save tries again");
        }
    }

    /// Runs between the steps of a replacement: writes the backup, and hits the points at which tests stop it.
    fn replaced(&self, step: Step<'_>, saving: &mut Saving<'_>) -> io::Result<()> {
        let content = saving.content;
        let tell = |step| failpoint::tell(Event::of_replacement(step, content));
        match step {
            Step::Created(_) | Step::SyncedDir(_) => tell(step),
            Step::Written(file) => {
                saving.stamped = Some(Mtime::stamp(file, SystemTime::now()).and_then(|()| file.metadata()));
                failpoint::hit(Point::JsonSync)?;
                tell(step);
            }
            Step::Synced(_) => {
                tell(step);
                saving.backup_crc = self.keep_backup(*saving.verdict)?;
                failpoint::hit(Point::JsonReplace)?;
            }
            Step::Renamed(_, to) => {
                tell(step);
                *saving.verdict = None;
                // The fsync of the directory covers this, so a power loss leaves no outdated copy. An error repeats
                // when the new copy is written.
                let _ = self.copy.iter().try_for_each(CopyFile::remove);
                let link = beside(to, NEXT_BACKUP);
                if saving.backup_crc.is_some() && link.exists() {
                    rename(&link, &beside(to, ".bak"))?;
                }
                failpoint::hit(Point::JsonDir)?;
            }
        }
        Ok(())
    }

    /// Keeps `NAME` for the backup and returns its CRC-32, unless it is missing or corrupt.
    pub(super) fn keep_backup(&self, verdict: Option<Verdict>) -> io::Result<Option<u32>> {
        let intact_crc = match read_with_time(&self.path) {
            Ok(Some((bytes, mtime))) if !blank(&bytes) => {
                let crc = crc32fast::hash(&bytes);
                let is_intact = verdict != Some(Verdict::Rejected(Some(crc)))
                    && !self.fails_checksum(&bytes, mtime)
                    && decode_json(&bytes).is_ok_and(|decoded| (self.whole)(&decoded.text).is_ok());
                is_intact.then_some(crc)
            }
            Ok(_) => return Ok(None),
            Err(error) if is_media_error(&error) => None,
            Err(error) => return Err(error),
        };
        failpoint::hit(Point::JsonBackup)?;
        // An operator may still repair a corrupt text.
        let suffixes = if intact_crc.is_some() { [NEXT_BACKUP, ".bak"] } else { [".damaged"; 2] };
        let [link, kept] = suffixes.map(|suffix| beside(&self.path, suffix));
        // The file stays until it is replaced, unless the file system has no hard links.
        let _ = fs::remove_file(&link);
        match fs::hard_link(&self.path, &link) {
            Ok(()) => failpoint::tell(Event::Created(&link)),
            Err(_) => rename(&self.path, &kept)?,
        }
        Ok(intact_crc)
    }
}

/// The state of a save between its steps.
struct Saving<'a> {
    content: &'a [u8],
    verdict: &'a mut Option<Verdict>,
    /// Of the new file, after it has got its modification time.
    stamped: Option<io::Result<Metadata>>,
    /// Of a new backup.
    backup_crc: Option<u32>,
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map(|()| failpoint::tell(Event::Renamed(from, to)))
}

fn write_halves(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    let (first, second) = bytes.split_at(bytes.len() / 2);
    file.write_all(first)?;
    failpoint::hit(Point::JsonHalf)?;
    file.write_all(second)
}
