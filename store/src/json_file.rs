//! The files under `config/`: one JSON text each, with the previous text beside it as `NAME.bak`.
//!
//! A save writes `NAME.tmp` and syncs it, renames `NAME` to `NAME.bak`, or to `NAME.damaged` when it is damaged,
//! renames `NAME.tmp` to `NAME` and syncs the directory ([`config::replace`](mod@config::replace)). So one of the two
//! names always has a complete text, and a damaged `NAME` never replaces the backup. A load reads `NAME`, or `NAME.bak`
//! when `NAME` is damaged. Java reads and writes the same two names.
//!
//! The texts are fastjson's dialect (unquoted integer keys, object keys), so "whole" is judged by structure alone:
//! one object or array, brackets and strings closed, nothing but blanks after it. A load decodes the file with
//! [`decode_json`], so callers see no byte order mark and no comments.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use config::replace::{Step, beside, replace_with};
use config::text::{Decoded, decode_json, line_at};
use parking_lot::Mutex;
use tracing::warn;

use crate::dirs::create_dir;
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Event, Point};

/// One configuration file and its backup. All methods may be called from any thread; saves follow one another.
#[derive(Debug)]
pub struct JsonFile {
    path: PathBuf,
    /// Checks that a text is complete; the error describes the problem.
    whole: fn(&str) -> Result<(), String>,
    save: Mutex<()>,
}

/// The file that a text was read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// In the file itself.
    Main,
    /// In the backup, because the file is missing or damaged.
    Backup,
}

/// The result of a load.
#[derive(Debug, PartialEq, Eq)]
pub enum Loaded {
    /// A whole text.
    Text {
        /// The text.
        text: String,
        /// Which of the two files it is from.
        source: Source,
    },
    /// Neither file exists.
    Missing,
    /// The file is unusable and there is no backup: start without data. A warning was logged.
    Damaged,
}

impl JsonFile {
    /// A file by its path; nothing is read yet.
    pub fn new(path: impl Into<PathBuf>) -> JsonFile {
        JsonFile::with_check(path, whole_json)
    }

    /// A file of another format, which is replaced and backed up in the same way. `whole` tells whether a text is
    /// complete.
    pub(crate) fn with_check(path: impl Into<PathBuf>, whole: fn(&str) -> Result<(), String>) -> JsonFile {
        JsonFile { path: path.into(), whole, save: Mutex::new(()) }
    }

    /// The path of the file (the backup's has `.bak` behind it).
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file, or its backup when the file is missing, damaged or refused by `accept`.
    ///
    /// `accept` parses the text in the format of this file. The result for the first accepted text is returned. Its
    /// error describes the problem for the log.
    ///
    /// # Errors
    /// The disk, or a damaged backup: starting without data would lose what an operator can still repair.
    pub fn load_with<T>(&self, accept: impl Fn(&str) -> Result<T, String>) -> Result<Parsed<T>, StoreError> {
        let main =
            read(&self.path).map_err(|source| io_error(&self.path, source))?.map(|bytes| self.check(bytes, &accept));
        let refused = match main {
            Some(Ok((text, value))) => return Ok(Parsed::Text { text, value, source: Source::Main }),
            Some(Err(refused)) => Some(refused),
            None => None,
        };
        let backup_path = beside(&self.path, ".bak");
        let backup = read(&backup_path).map_err(|source| io_error(&backup_path, source))?;
        // An empty backup counts as missing.
        let backup = backup.filter(|bytes| !blank(bytes)).map(|bytes| self.check(bytes, &accept));
        match (backup, refused) {
            (Some(Ok((text, value))), refused) => {
                let why = refused.unwrap_or_else(|| "missing".to_owned());
                warn!(file = %self.path.display(), why, "file not usable, taking its backup");
                Ok(Parsed::Text { text, value, source: Source::Backup })
            }
            (Some(Err(what)), _) => Err(StoreError::Corrupt { path: backup_path, offset: 0, what }),
            (None, Some(why)) => {
                warn!(file = %self.path.display(), why, "file not usable and no backup: starting without its content");
                Ok(Parsed::Damaged)
            }
            (None, None) => Ok(Parsed::Missing),
        }
    }

    /// Reads the text without looking at more than its structure.
    ///
    /// # Errors
    /// As [`JsonFile::load_with`].
    pub fn load(&self) -> Result<Loaded, StoreError> {
        Ok(match self.load_with(|_| Ok(()))? {
            Parsed::Text { text, source, .. } => Loaded::Text { text, source },
            Parsed::Missing => Loaded::Missing,
            Parsed::Damaged => Loaded::Damaged,
        })
    }

    /// Replaces the text; the previous one becomes the backup when it was whole. On disk when it returns.
    ///
    /// # Errors
    /// The disk; the file or its backup still has the previous text.
    pub fn save(&self, text: &str) -> Result<(), StoreError> {
        let _one_at_a_time = self.save.lock();
        if let Some(directory) = self.path.parent() {
            create_dir(directory).map_err(|source| io_error(directory, source))?;
        }
        failpoint::hit(Point::JsonWrite)
            .and_then(|()| replace_with(&self.path, |file| write_halves(file, text), |step| self.replaced(step, text)))
            .map_err(|source| io_error(&self.path, source))
    }

    /// Runs between the steps of a replacement: writes the backup, and hits the points at which tests stop it.
    fn replaced(&self, step: Step<'_>, text: &str) -> io::Result<()> {
        match step {
            Step::Created(path) => failpoint::tell(Event::Created(path)),
            Step::Written(file) => {
                failpoint::hit(Point::JsonSync)?;
                failpoint::tell(Event::Syncing(file, 0, text.len() as u64));
            }
            Step::Synced(file) => {
                failpoint::tell(Event::Synced(file));
                self.keep_backup()?;
                failpoint::hit(Point::JsonReplace)?;
            }
            Step::Renamed(from, to) => {
                failpoint::tell(Event::Renamed(from, to));
                failpoint::hit(Point::JsonDir)?;
            }
            Step::SyncedDir(dir) => failpoint::tell(Event::SyncedDir(dir)),
        }
        Ok(())
    }

    fn check<T>(&self, bytes: Vec<u8>, accept: &impl Fn(&str) -> Result<T, String>) -> Result<(String, T), String> {
        let Decoded { text, latin1_lines } = decode_json(&bytes).map_err(|error| error.to_string())?;
        (self.whole)(&text)?;
        if let Some(line) = latin1_lines.first() {
            warn!(file = %self.path.display(), line, "the encoding of a line is not UTF-8: reading it as ISO 8859-1");
        }
        // A large table is not copied.
        let text = match text {
            Cow::Owned(text) => text,
            Cow::Borrowed(_) => String::from_utf8(bytes).map_err(|error| error.to_string())?,
        };
        let value = accept(&text)?;
        Ok((text, value))
    }

    fn keep_backup(&self) -> io::Result<()> {
        let Some(bytes) = read(&self.path)?.filter(|bytes| !blank(bytes)) else { return Ok(()) };
        // An operator may still repair a damaged text.
        let is_whole = decode_json(&bytes).is_ok_and(|decoded| (self.whole)(&decoded.text).is_ok());
        let suffix = if is_whole { ".bak" } else { ".damaged" };
        failpoint::hit(Point::JsonBackup)?;
        let backup = beside(&self.path, suffix);
        fs::rename(&self.path, &backup)?;
        failpoint::tell(Event::Renamed(&self.path, &backup));
        Ok(())
    }
}

/// The result of [`JsonFile::load_with`].
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed<T> {
    /// A text that was accepted.
    Text {
        /// The text.
        text: String,
        /// The result of `accept`.
        value: T,
        /// Which of the two files it is from.
        source: Source,
    },
    /// Neither file exists.
    Missing,
    /// The file is unusable and there is no backup: start without data. A warning was logged.
    Damaged,
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(source),
    }
}

fn write_halves(file: &mut File, text: &str) -> io::Result<()> {
    let (first, second) = text.as_bytes().split_at(text.len() / 2);
    file.write_all(first)?;
    failpoint::hit(Point::JsonHalf)?;
    file.write_all(second)
}

fn blank(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace())
}

/// Checks that a text is exactly one bracketed value; the error describes the problem.
fn whole_json(text: &str) -> Result<(), String> {
    if blank(text.as_bytes()) {
        return Err("empty".to_owned());
    }
    let on_line = |at, cause: &str| Err(format!("line {}: {cause}", line_at(text.as_bytes(), at)));
    let mut open = Vec::new();
    let mut bytes = text.bytes().enumerate();
    let mut ended = false;
    while let Some((at, byte)) = bytes.next() {
        if byte.is_ascii_whitespace() {
            continue;
        }
        if ended {
            return on_line(at, "text after the last bracket");
        }
        match byte {
            b'{' => open.push(b'}'),
            b'[' => open.push(b']'),
            b'}' | b']' => {
                if open.pop() != Some(byte) {
                    return on_line(at, "mismatched bracket");
                }
                ended = open.is_empty();
            }
            _ if open.is_empty() => return on_line(at, "expected an object or an array"),
            b'"' => loop {
                match bytes.next() {
                    Some((_, b'"')) => break,
                    Some((_, b'\\')) => {
                        bytes.next();
                    }
                    Some(_) => {}
                    None => return on_line(at, "unterminated string"),
                }
            },
            0 => return on_line(at, "NUL character"),
            _ => {}
        }
    }
    if ended { Ok(()) } else { Err("cut off".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(main: Option<&str>, backup: Option<&str>) -> (tempfile::TempDir, JsonFile) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("topics.json");
        if let Some(main) = main {
            fs::write(&path, main).unwrap();
        }
        if let Some(backup) = backup {
            fs::write(directory.path().join("topics.json.bak"), backup).unwrap();
        }
        (directory, JsonFile::new(path))
    }

    fn text(text: &str, source: Source) -> Loaded {
        Loaded::Text { text: text.to_owned(), source }
    }

    #[test]
    fn f_01_empty_file_falls_back_and_keeps_the_backup_good() {
        let (directory, file) = with(Some(""), Some("{\"a\":1}"));
        assert_eq!(file.load().unwrap(), text("{\"a\":1}", Source::Backup));
        file.save("{\"a\":2}").unwrap();
        assert_eq!(file.load().unwrap(), text("{\"a\":2}", Source::Main));
        // The empty file must not have become the backup.
        assert_eq!(fs::read_to_string(directory.path().join("topics.json.bak")).unwrap(), "{\"a\":1}");
        file.save("{\"a\":3}").unwrap();
        assert_eq!(fs::read_to_string(directory.path().join("topics.json.bak")).unwrap(), "{\"a\":2}");
    }

    #[test]
    fn an_edited_file_counts_and_becomes_the_backup() {
        let edited = ["\u{feff}{\"a\":2}", "// moved back {\n{\"a\":2}", "{\u{a0}\"a\":2 /* \" ] */}\r\n// end"];
        let utf_16 = edited[0].encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in edited.map(Vec::from).into_iter().chain([utf_16]) {
            let (directory, file) = with(None, Some("{\"a\":1}"));
            fs::write(file.path(), &bytes).unwrap();
            let Loaded::Text { text, source: Source::Main } = file.load().unwrap() else { panic!("{bytes:?}") };
            assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap()["a"], 2);
            file.save("{}").unwrap();
            assert_eq!(fs::read(directory.path().join("topics.json.bak")).unwrap(), bytes);
        }
    }

    #[test]
    fn a_save_keeps_a_damaged_text() {
        for backup in [None, Some("{\"a\":1}")] {
            let (directory, file) = with(Some("{\"a\":2,"), backup);
            file.load().unwrap();
            for text in ["{\"a\":3}", "{\"a\":4}"] {
                file.save(text).unwrap();
            }
            assert_eq!(fs::read_to_string(directory.path().join("topics.json.damaged")).unwrap(), "{\"a\":2,");
            assert_eq!(file.load().unwrap(), text("{\"a\":4}", Source::Main));
        }
    }

    #[test]
    fn f_03_trailing_bytes_fall_back() {
        let (_directory, file) = with(Some("{\"offsetTable\":{\"RB@GRB\":{0:7}}}junk}"), Some("{0:77}"));
        assert_eq!(file.load().unwrap(), text("{0:77}", Source::Backup));
    }

    #[test]
    fn f_03_a_shorter_text_leaves_nothing_behind() {
        let (_directory, file) = with(None, None);
        file.save("{\"long\":[1,2,3,4,5,6,7,8]}").unwrap();
        file.save("{}").unwrap();
        assert_eq!(fs::read_to_string(file.path()).unwrap(), "{}");
    }

    #[test]
    fn f_04_zero_bytes_without_backup_start_empty() {
        let (_directory, file) = with(Some(&"\0".repeat(40)), None);
        assert_eq!(file.load().unwrap(), Loaded::Damaged);
        assert_eq!(fs::read(file.path()).unwrap().len(), 40, "a load changes nothing");
        file.save("{}").unwrap();
        assert_eq!(file.load().unwrap(), text("{}", Source::Main));
    }

    #[test]
    fn both_damaged_is_an_error() {
        let (_directory, file) = with(Some("{\"a\":"), Some("{\"a\":\"b"));
        assert!(matches!(file.load(), Err(StoreError::Corrupt { .. })));
        let (_directory, file) = with(None, Some("nonsense"));
        assert!(matches!(file.load(), Err(StoreError::Corrupt { .. })));
    }

    #[test]
    fn missing_and_between_the_two_renames_of_a_save() {
        let (_directory, file) = with(None, None);
        assert_eq!(file.load().unwrap(), Loaded::Missing);
        let (_directory, file) = with(None, Some("{}"));
        assert_eq!(file.load().unwrap(), text("{}", Source::Backup));
    }

    #[test]
    fn what_the_caller_refuses_is_damaged() {
        let (_directory, file) = with(Some("{\"a\":x}"), Some("{\"a\":1}"));
        let loaded = file.load_with(|text| if text.contains('x') { Err("an x".to_owned()) } else { Ok(text.len()) });
        assert_eq!(loaded.unwrap(), Parsed::Text { text: "{\"a\":1}".to_owned(), value: 7, source: Source::Backup });
    }

    #[test]
    fn structure_of_the_dialect() {
        for good in ["{}", " {\n\t0:\"a\\\"}\",{\"x\":1}:[2,{}]}\n", "[1]"] {
            assert_eq!(whole_json(good), Ok(()), "{good}");
        }
        for bad in ["", "x", "{", "{]", "{}{}", "{\"}", "1", "{}\0", "{\0}"] {
            assert!(whole_json(bad).is_err(), "{bad}");
        }
    }
}
