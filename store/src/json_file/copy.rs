//! `NAME.copy`: the checksum of `NAME`, and a second copy of its current text. Java ignores the file.
//!
//! The text follows one line of header:
//!
//! ```text
//! crc=1a2b3c4d length=120 mtime=1795971514396123456 bak=5e6f7a8b header=9c0d1e2f
//! ```
//!
//! `crc` and `length` are those of the text, and `mtime` is the modification time of `NAME` in nanoseconds. `bak` is
//! the CRC-32 of `NAME.bak`, or 0 without one, and `header` that of the line before ` header=`.
//!
//! The file verifies itself and is written after `NAME` is durable, so it is not fsynced.

use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use config::replace::beside;

use crate::failpoint::{self, Event};

const MAX_HEADER_LEN: u64 = 128;
/// The coarsest modification times of a file system.
const MAX_TIME_STEP: Duration = Duration::from_secs(2);

/// A modification time in nanoseconds. An edit changes it, and corruption does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mtime(i128);

impl Mtime {
    pub(super) fn of(metadata: &Metadata) -> Mtime {
        Mtime(i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec()))
    }

    /// Gives a file a time just before `written`, which no later write gives it. The kernel's own clock ticks only
    /// every few milliseconds. The time is never later, because recovery takes it for that of the content.
    pub(super) fn stamp(file: &File, written: SystemTime) -> io::Result<()> {
        let before = |step| written.checked_sub(step).unwrap_or(written);
        let time = before(Duration::from_nanos(1));
        file.set_modified(time)?;
        if file.metadata()?.modified()? != time {
            file.set_modified(before(MAX_TIME_STEP))?;
        }
        Ok(())
    }
}

/// The first line of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    crc: u32,
    length: u64,
    pub(super) mtime: Mtime,
    /// Each save by Java or by an older release changes the backup, which reveals an outdated copy.
    pub(super) backup_crc: u32,
}

impl Header {
    /// Whether these are the bytes that were saved.
    pub(super) fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() as u64 == self.length && crc32fast::hash(bytes) == self.crc
    }

    /// Whether a file has changed without being written.
    pub(super) fn proves_corrupt(&self, bytes: &[u8], mtime: Mtime) -> bool {
        mtime == self.mtime && !self.matches(bytes)
    }

    fn line(&self) -> String {
        let Header { crc, length, mtime: Mtime(mtime), backup_crc } = self;
        let fields = format!("crc={crc:08x} length={length} mtime={mtime} bak={backup_crc:08x}");
        format!("{fields} header={:08x}\n", crc32fast::hash(fields.as_bytes()))
    }

    fn read(file: &mut impl BufRead) -> Option<Header> {
        let mut line = String::new();
        file.take(MAX_HEADER_LEN).read_line(&mut line).ok()?;
        let mut values = line.split(['=', ' ']).skip(1).step_by(2);
        let header = Header {
            crc: u32::from_str_radix(values.next()?, 16).ok()?,
            length: values.next()?.parse().ok()?,
            mtime: Mtime(values.next()?.parse().ok()?),
            backup_crc: u32::from_str_radix(values.next()?, 16).ok()?,
        };
        (header.line() == line).then_some(header)
    }
}

/// What a copy holds.
#[derive(Debug)]
pub(super) enum Content {
    Missing,
    /// With the header, if that is intact.
    Corrupt(Option<Header>),
    Intact(Header, Vec<u8>),
}

/// The copy of one file.
#[derive(Debug)]
pub(super) struct CopyFile(PathBuf);

impl CopyFile {
    pub(super) fn of(path: &Path) -> CopyFile {
        CopyFile(beside(path, ".copy"))
    }

    /// `None` if the file is missing or its header is corrupt.
    pub(super) fn header(&self) -> Option<Header> {
        Header::read(&mut self.open().ok()?)
    }

    pub(super) fn read(&self) -> Content {
        let mut file = match self.open() {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Content::Missing,
            Err(_) => return Content::Corrupt(None),
        };
        let Some(header) = Header::read(&mut file) else { return Content::Corrupt(None) };
        let mut bytes = Vec::new();
        match file.take(header.length).read_to_end(&mut bytes) {
            Ok(_) if header.matches(&bytes) => Content::Intact(header, bytes),
            _ => Content::Corrupt(Some(header)),
        }
    }

    /// Writes the copy of a file that has `bytes` and `metadata`. An error leaves no copy.
    pub(super) fn write(&self, bytes: &[u8], metadata: &Metadata, backup_crc: u32) -> io::Result<()> {
        let (crc, length) = (crc32fast::hash(bytes), bytes.len() as u64);
        let header = Header { crc, length, mtime: Mtime::of(metadata), backup_crc };
        self.remove()?;
        let mut file = File::options().write(true).create_new(true).mode(metadata.mode() & 0o777).open(&self.0)?;
        let written = file.write_all(header.line().as_bytes()).and_then(|()| file.write_all(bytes));
        failpoint::tell(Event::Created(&self.0));
        written.inspect_err(|_| _ = self.remove())
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        match fs::remove_file(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map(|()| failpoint::tell(Event::Removed(&self.0))),
        }
    }

    fn open(&self) -> io::Result<BufReader<File>> {
        File::open(&self.0).map(BufReader::new)
    }
}
