//! The changes of a large file since its last save, so that a change costs what it changes: `NAME.journal`, and the same
//! lines in `NAME.journal.copy`. A line is a CRC-32 of its rest, its number and a [`Patch`], separated by blanks.
//!
//! A journal counts as long as it exists. A save removes it before it returns, so after a crash in between it takes back
//! only changes that were never reported as saved. For the same reason a load reads it before the file.
//!
//! Java does not read journals. While there is one, a [guard](crate::java_guard) keeps it from starting.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use config::replace::beside;
use parking_lot::Mutex;

use super::{JsonFile, Patch, findings, is_media_error, read};
use crate::dirs::sync_parent;
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Event, Point};
use crate::java_guard::{self, Reason};
use crate::segment::remove;

/// Smaller files are always saved whole, so that Java can take a store over after a crash.
const MIN_JOURNALED_BYTES: usize = 1 << 20;
/// A load needs the whole journal in memory, so beyond this size it grows only with an eighth of the file.
const BASE_ROOM: usize = 8 << 20;
const SUFFIX: &str = ".journal";
const COPY_SUFFIX: &str = ".journal.copy";

/// Held while a journal begins or ends, because all journals of a store share the guard.
static GUARD_CHANGE: Mutex<()> = Mutex::new(());

/// The journal that this process may append to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Appender {
    lines: u64,
    /// The bytes until the file is saved whole.
    room: usize,
}

impl Appender {
    pub(super) fn after_save(file_len: usize) -> Option<Appender> {
        (file_len >= MIN_JOURNALED_BYTES).then_some(Appender { lines: 0, room: file_len.min(BASE_ROOM + file_len / 8) })
    }
}

impl JsonFile {
    /// Whether the next changes may go to [`JsonFile::append`]: this process has saved the file, which is large, and has
    /// had no error since.
    pub fn can_append(&self) -> bool {
        self.appender.lock().is_some() && !self.is_closing.load(Ordering::SeqCst)
    }

    /// Whether the file lacks changes that are in its journal.
    pub fn has_journal(&self) -> bool {
        paths(&self.path).iter().any(|path| path.exists())
    }

    /// Makes all later saves whole ones, for a graceful shutdown. Returns [`JsonFile::has_journal`].
    pub fn end_appends(&self) -> bool {
        self.is_closing.store(true, Ordering::SeqCst);
        self.has_journal()
    }

    /// Adds changes to the journal. On disk when it returns.
    ///
    /// # Errors
    /// The disk, or not [`JsonFile::can_append`]. The file must be saved whole then.
    pub fn append(&self, patch: &Patch) -> Result<(), StoreError> {
        let mut appender = self.appender.lock();
        let error = |source| io_error(&beside(&self.path, SUFFIX), source);
        let Appender { lines, room } =
            appender.take().ok_or_else(|| error(io::Error::other("the journal has ended")))?;
        let rest = format!("{} {}", lines + 1, serde_json::to_string(patch).map_err(|it| error(it.into()))?);
        let line = format!("{:08x} {rest}\n", crc32fast::hash(rest.as_bytes()));
        let _beginning = (lines == 0).then(|| GUARD_CHANGE.lock());
        if lines == 0 {
            self.path.parent().and_then(guard_of).map_or(Ok(()), |guard| java_guard::create(&guard)).map_err(error)?;
        }
        paths(&self.path).iter().try_for_each(|path| append_line(path, &line, lines == 0)).map_err(error)?;
        *appender = room.checked_sub(line.len()).map(|room| Appender { lines: lines + 1, room });
        Ok(())
    }

    /// All changes in the journal, from the intact lines of both copies.
    pub(super) fn read_journal(&self) -> Result<Option<Patch>, StoreError> {
        let mut lines = BTreeMap::new();
        for path in paths(&self.path) {
            let bytes = match read(&path) {
                Err(error)
                    if is_media_error(&error)
                        && paths(&self.path).iter().any(|it| read(it).is_ok_and(|it| it.is_some())) =>
                {
                    findings::report(&path, &error.to_string());
                    continue;
                }
                bytes => bytes.map_err(|source| io_error(&path, source))?.unwrap_or_default(),
            };
            let mut parsed = bytes.split_inclusive(|byte| *byte == b'\n').map(parse).peekable();
            while let Some(line) = parsed.next() {
                // A crash can leave an incomplete last line.
                if line.is_none() && parsed.peek().is_some() {
                    findings::report(&path, "checksum mismatch");
                }
                lines.extend(line);
            }
        }
        if let Some((missing, _)) = (1..).zip(lines.keys()).find(|(expected, number)| expected != *number) {
            let what =
                format!("line {missing} is corrupt, also in the copy. Remove both to start without their changes");
            return Err(StoreError::Corrupt { path: beside(&self.path, SUFFIX), offset: 0, what });
        }
        Ok(lines.into_values().reduce(|mut all, later| {
            all.extend(later);
            all
        }))
    }

    /// After a save. On disk when it returns.
    pub(super) fn end_journal(&self) -> io::Result<()> {
        if !self.has_journal() {
            return Ok(());
        }
        paths(&self.path).iter().try_for_each(|path| remove(path))?;
        sync_parent(&self.path)?;
        self.path.parent().map_or(Ok(()), remove_needless_guard)
    }
}

/// The files in a directory that have a journal.
pub(crate) fn journaled_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let mut files: Vec<_> = entries.iter().filter_map(|entry| file_of_journal(&entry.path())).collect();
    files.sort();
    files.dedup();
    Ok(files)
}

/// The file that a journal or its copy belongs to.
pub(crate) fn file_of_journal(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?;
    let file = name.strip_suffix(SUFFIX).or(name.strip_suffix(COPY_SUFFIX)).filter(|name| name.ends_with(".json"))?;
    Some(path.with_file_name(file))
}

/// Lets Java start, unless a file in the store's `config/` has a journal.
pub(crate) fn remove_needless_guard(config: &Path) -> io::Result<()> {
    let _ending = GUARD_CHANGE.lock();
    match guard_of(config).filter(|guard| guard.exists()) {
        Some(guard) if journaled_files(config)?.is_empty() => java_guard::remove(&guard),
        _ => Ok(()),
    }
}

fn paths(file: &Path) -> [PathBuf; 2] {
    [SUFFIX, COPY_SUFFIX].map(|suffix| beside(file, suffix))
}

/// `None` for another directory than the `config/` of a store.
fn guard_of(dir: &Path) -> Option<PathBuf> {
    let root = dir.parent().filter(|_| dir.ends_with("config"))?;
    Some(Reason::Journal.dir(&root.join("consumequeue")))
}

fn append_line(path: &Path, line: &str, is_first: bool) -> io::Result<()> {
    failpoint::hit(Point::JsonWrite)?;
    let mut file = File::options().append(true).create(is_first).open(path)?;
    if is_first {
        failpoint::tell(Event::Created(path));
    }
    let start = file.metadata()?.len();
    let end = start + line.len() as u64;
    file.write_all(line.as_bytes())?;
    failpoint::tell(Event::Written(&file, start, end));
    failpoint::hit(Point::JsonSync)?;
    failpoint::tell(Event::Syncing(&file, 0, end));
    file.sync_data()?;
    failpoint::tell(Event::Synced(&file));
    if is_first { sync_parent(path) } else { Ok(()) }
}

fn parse(line: &[u8]) -> Option<(u64, Patch)> {
    let (crc, rest) = std::str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
    let (number, patch) =
        rest.split_once(' ').filter(|_| u32::from_str_radix(crc, 16) == Ok(crc32fast::hash(rest.as_bytes())))?;
    Some((number.parse().ok()?, serde_json::from_str(patch).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_file::Loaded;

    fn text(rows: &str) -> String {
        format!(r#"{{"padding":"{}","table":{{{rows}}}}}"#, " ".repeat(MIN_JOURNALED_BYTES))
    }

    fn row(key: &str, value: Option<&str>) -> Patch {
        let mut patch = Patch::default();
        patch.set_row("table", key, value.map(str::to_owned));
        patch
    }

    fn rows(path: &Path) -> Result<String, StoreError> {
        let Loaded::Text { text, .. } = JsonFile::new(path).load()? else { panic!("no text") };
        Ok(serde_json::from_str::<serde_json::Value>(&text).unwrap()["table"].to_string())
    }

    /// Its journal has three lines.
    fn journaled(root: &Path, name: &str) -> JsonFile {
        let file = JsonFile::new(root.join("config").join(name));
        file.save(&text(r#""a":1"#)).unwrap();
        [row("b", Some("2")), row("a", None), row("c", Some("3"))].iter().for_each(|it| file.append(it).unwrap());
        file
    }

    #[test]
    fn java_is_kept_out_until_the_last_journal_ends() {
        let root = tempfile::tempdir().unwrap();
        let [first, second] = ["a.json", "b.json"].map(|name| journaled(root.path(), name));
        let guard = guard_of(&root.path().join("config")).unwrap();
        assert_eq!(rows(first.path()).unwrap(), r#"{"b":2,"c":3}"#);
        first.save(&text(r#""d":4"#)).unwrap();
        assert!(guard.exists() && !first.has_journal() && first.can_append());
        assert_eq!(rows(first.path()).unwrap(), r#"{"d":4}"#);
        second.save("{}").unwrap();
        assert!(!guard.exists() && !second.can_append() && second.append(&row("a", None)).is_err());

        first.append(&row("large", Some(&"1".repeat(2 * MIN_JOURNALED_BYTES)))).unwrap();
        assert!(guard.exists() && !first.can_append() && !JsonFile::new(first.path()).can_append());
    }

    #[test]
    fn one_intact_copy_of_each_line_is_enough() {
        let root = tempfile::tempdir().unwrap();
        let file = journaled(root.path(), "a.json");
        let [journal, copy] = paths(file.path());
        let bytes = fs::read(&journal).unwrap();
        let flipped = |at: usize| [&bytes[..at], &[bytes[at] ^ 4], &bytes[at + 1..]].concat();
        let line = bytes.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        for at in [0, 9, line - 1, line + 20, bytes.len() - 1] {
            fs::write(&journal, flipped(at)).unwrap();
            assert_eq!(rows(file.path()).unwrap(), r#"{"b":2,"c":3}"#, "{at}");
        }
        fs::write(&copy, flipped(20)).unwrap();
        assert_eq!(rows(file.path()).unwrap(), r#"{"b":2,"c":3}"#);
        fs::write(&journal, flipped(21)).unwrap();
        assert!(rows(file.path()).unwrap_err().to_string().contains("line 1 is corrupt"));

        // A crash during the second append.
        fs::write(&journal, &bytes[..line + 20]).unwrap();
        fs::write(&copy, &bytes[..line]).unwrap();
        assert_eq!(rows(file.path()).unwrap(), r#"{"a":1,"b":2}"#);
    }
}
