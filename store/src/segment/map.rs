//! A file of fixed size mapped shared and writable, and the system calls on it.
//!
//! Blocks are reserved before a file is mapped, because a write to a hole on a full disk raises SIGBUS, while a
//! failed reservation is an error. The size is checked before mapping for the same reason. [`FileMap::check`] finds
//! later damage.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use memmap2::{Advice, MmapOptions, MmapRaw, UncheckedAdvice};
use nix::libc;
use platform::{Access, Allocation, MIN_PAGE_SIZE, page_size};
use rustix::io::Errno;

use super::fault::Watched;
use crate::failpoint::{self, Event, Point};

/// Bytes that are written at a time.
const CHUNK: usize = 1 << 20;
/// Bytes that the system is asked to read at a time. It ignores what exceeds the limits of the device.
const READ_AHEAD: usize = 128 << 10;
/// Bytes that one call of `mincore` checks; a multiple of every page size.
const RESIDENCY_STEP: usize = 2 << 20;

/// The mapping of a whole file. Hands out its base pointer only inside this module's parent.
#[derive(Debug)]
pub(super) struct FileMap {
    /// Goes before the mapping.
    watched: Watched,
    path: PathBuf,
    file: File,
    map: MmapRaw,
}

impl FileMap {
    /// Creates and maps a file of `len` zero bytes, with blocks for the first `reserved` bytes. The caller must call
    /// [`FileMap::reserve_to`] before a write behind them. Nothing is left behind on an error.
    pub(super) fn create(path: &Path, len: usize, reserved: usize) -> io::Result<FileMap> {
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir)?;
        }
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        // The size first, in one step: a crash before the reservation leaves a file of the right size, not an odd one.
        let reserved = reserved.min(len);
        failpoint::tell(Event::Created(path));
        let made = failpoint::hit(Point::FileSize)
            .and_then(|()| file.set_len(len as u64))
            .and_then(|()| failpoint::hit(Point::FileReserve))
            .and_then(|()| reserve(&file, len, 0..reserved))
            .and_then(|()| map(&file, len));
        match made {
            Ok(map) => Ok(FileMap::over(path, file, map)),
            Err(error) => {
                let _ = remove(path);
                Err(error)
            }
        }
    }

    /// Maps an existing file, which must have exactly `len` bytes.
    pub(super) fn open(path: &Path, len: usize) -> io::Result<FileMap> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let found = file.metadata()?.len();
        if found != len as u64 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the file has {found} bytes where {len} are expected"),
            ));
        }
        let map = map(&file, len)?;
        Ok(FileMap::over(path, file, map))
    }

    /// Maps `len` bytes of an existing file. If it has been cut short, the rest is damaged.
    pub(super) fn open_any_size(path: &Path, len: usize) -> io::Result<FileMap> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let map = map(&file, len)?;
        Ok(FileMap::over(path, file, map))
    }

    fn over(path: &Path, file: File, map: MmapRaw) -> FileMap {
        FileMap { watched: Watched::new(map.as_ptr(), map.len(), &file), path: path.to_owned(), file, map }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn descriptor(&self) -> u64 {
        self.file.as_raw_fd().unsigned_abs().into()
    }

    pub(super) fn len(&self) -> usize {
        self.map.len()
    }

    /// Start of the mapping; valid for `len()` bytes as long as `self` lives.
    pub(super) fn pointer(&self) -> *mut u8 {
        self.map.as_mut_ptr()
    }

    /// Writes the pages of the range to the device and waits for it.
    pub(super) fn flush(&self, from: usize, to: usize) -> io::Result<()> {
        let to = to.min(self.len());
        if from >= to {
            return Ok(());
        }
        failpoint::tell(Event::Syncing(&self.file, from as u64, to as u64));
        platform::sync_mapping(&self.map, &self.file, from..to)?;
        self.check()?;
        failpoint::tell(Event::Synced(&self.file));
        Ok(())
    }

    /// Removes the pages of a range from this process's page table. They stay in the page cache. A hint.
    pub(super) fn unmap_pages(&self, from: usize, to: usize) {
        let to = to.min(self.len());
        if from < to {
            // SAFETY: the mapping is shared, so the next access finds the same bytes, whether they are flushed or not. Only
            // the pages that replace damaged ones are private, and they stand for zeros.
            let _ = unsafe { self.map.unchecked_advise_range(UncheckedAdvice::DontNeed, from, to - from) };
        }
    }

    /// Whether a part of the file could not be read or written. Check this after the access.
    #[inline]
    pub(super) fn is_damaged(&self) -> bool {
        self.watched.is_damaged()
    }

    /// Fails when the file is damaged. A sync does not report that, because it skips pages that the file does not
    /// have.
    pub(super) fn check(&self) -> io::Result<()> {
        // After a `stat`, Linux 6.13 and newer would journal a new modification time at the next write.
        let found = (&self.file).seek(SeekFrom::End(0))?;
        if found < self.len() as u64 {
            return Err(io::Error::other(format!("the file was cut short from {} to {found} bytes", self.len())));
        }
        if self.is_damaged() {
            return Err(io::Error::other("a part of the file could not be read or written"));
        }
        Ok(())
    }

    /// Reserves blocks for the range, which then can be written without SIGBUS.
    pub(super) fn reserve_to(&self, from: usize, to: usize) -> io::Result<()> {
        reserve(&self.file, self.len(), from..to.min(self.len()))
    }

    /// Makes the file's own metadata (size, blocks) durable.
    pub(super) fn sync_all(&self) -> io::Result<()> {
        failpoint::tell(Event::Syncing(&self.file, 0, self.len() as u64));
        self.file.sync_all()?;
        failpoint::tell(Event::Synced(&self.file));
        Ok(())
    }

    /// Makes the pages of a range present and writable. Only a hint: errors (an old kernel) are ignored.
    pub(super) fn prefault(&self, from: usize, to: usize) {
        let to = to.min(self.len());
        if from < to {
            platform::populate(&self.map, Access::Write, from..to);
        }
    }

    /// Starts to write the dirty pages of a range. The system may ignore the request.
    pub(super) fn start_writeback(&self, range: Range<usize>) {
        platform::start_writeback(&self.file, range.start as u64..range.end as u64);
    }

    /// Reads the range's pages in, if they are not there. A hint.
    pub(super) fn read_in(&self, from: usize, to: usize) {
        let to = to.min(self.len());
        if from < to {
            platform::populate(&self.map, Access::Read, from..to);
        }
    }

    /// Makes the system read a range, and does not wait for it. A hint.
    pub(super) fn read_ahead(&self, from: usize, to: usize) {
        let to = to.min(self.len());
        for at in (from..to).step_by(READ_AHEAD) {
            let _ = self.map.advise_range(Advice::WillNeed, at, READ_AHEAD.min(to - at));
        }
    }

    /// Whether all pages of a range are in memory.
    pub(super) fn is_present(&self, from: usize, to: usize) -> bool {
        self.residency(to).has(from..to)
    }

    /// For questions about ascending ranges before `end`.
    pub(super) fn residency(&self, end: usize) -> Residency<'_> {
        Residency { map: self, end: end.min(self.len()), known: 0..0, pages: [0; _] }
    }

    /// Sets whether the system reads ahead in the map. A hint.
    pub(super) fn advise_read_ahead(&self, on: bool) {
        let _ = self.map.advise(if on { Advice::Normal } else { Advice::Random });
    }

    /// Zeros the file from `from` on. An old record there, directly behind a new one, would be read as valid by the
    /// next recovery. Returns the end of the part that has blocks: the end of the file if `with_blocks` is set and
    /// there is room, else `from`.
    pub(super) fn zero_from(&self, from: usize, with_blocks: bool) -> io::Result<usize> {
        let (at, len) = (from as u64, (self.len() - from) as u64);
        if len == 0 {
            return Ok(from);
        }
        failpoint::tell(Event::Written(&self.file, at, at + len));
        if with_blocks {
            match allocate(&self.file, Allocation::Zero, at, len) {
                Ok(()) => return Ok(self.len()),
                Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::NOSPC | Errno::DQUOT) => {}
                Err(error) => return Err(error.into()),
            }
        }
        match platform::allocate(&self.file, Allocation::PunchHole, at, len) {
            Ok(()) => Ok(from),
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => self.write_zeros(at, len).map(|()| self.len()),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes the bytes of a range to the file again. The caller must be the only writer of the range.
    pub(super) fn write_again(&self, from: usize, to: usize) -> io::Result<()> {
        write_again(&self.file, from as u64, to.min(self.len()).saturating_sub(from) as u64)
    }

    /// Writes bytes with a system call.
    pub(super) fn write(&self, at: usize, bytes: &[u8]) -> io::Result<()> {
        let start = at as u64;
        self.file.write_all_at(bytes, start)?;
        failpoint::tell(Event::Written(&self.file, start, start + bytes.len() as u64));
        Ok(())
    }

    /// Writes bytes with a system call and fsyncs them. The file keeps its modification time, which retention goes by.
    pub(super) fn overwrite(&self, at: usize, bytes: &[u8]) -> io::Result<()> {
        let modified = self.file.metadata()?.modified()?;
        self.write(at, bytes)?;
        self.file.set_modified(modified)?;
        self.sync_all()
    }

    /// Removes the pages of a range from the page cache. A hint.
    pub(super) fn evict(&self, from: usize, to: usize) {
        self.unmap_pages(from, to);
        platform::evict(&self.file, from as u64..to as u64);
    }

    /// Writes zeros, also where the file has zeros.
    pub(super) fn write_zeros(&self, at: u64, len: u64) -> io::Result<()> {
        let zeros = vec![0u8; CHUNK];
        let mut done = 0;
        while done < len {
            let now = (len - done).min(zeros.len() as u64);
            self.file.write_all_at(&zeros[..now as usize], at + done)?;
            failpoint::tell(Event::Written(&self.file, at + done, at + done + now));
            done += now;
        }
        Ok(())
    }
}

/// Tells which pages of a file are in memory, with one system call for many questions.
pub(super) struct Residency<'a> {
    map: &'a FileMap,
    end: usize,
    /// The numbers of the pages in `pages`.
    known: Range<usize>,
    pages: [u8; RESIDENCY_STEP / MIN_PAGE_SIZE],
}

impl Residency<'_> {
    /// Whether all pages of a range are in memory.
    pub(super) fn has(&mut self, range: Range<usize>) -> bool {
        let page = page_size();
        let (mut number, end) = (range.start / page, range.end.min(self.end).div_ceil(page));
        while number < end {
            if !self.has_page(number) {
                return false;
            }
            let known = &self.pages[number - self.known.start..end.min(self.known.end) - self.known.start];
            if known.iter().fold(1, |all, page| all & page) == 0 {
                return false;
            }
            number += known.len();
        }
        true
    }

    pub(super) fn has_page(&mut self, number: usize) -> bool {
        if !self.known.contains(&number) {
            let at = number * page_size();
            let len = self.end.saturating_sub(at).min(RESIDENCY_STEP);
            // SAFETY: the range lies in the mapping and begins with a page, and `pages` has a byte for each page of it.
            if len == 0
                || unsafe { libc::mincore(self.map.pointer().add(at).cast(), len, self.pages.as_mut_ptr().cast()) } != 0
            {
                return false;
            }
            self.known = number..number + len.div_ceil(page_size());
        }
        self.pages[number - self.known.start] & 1 == 1
    }
}

/// Deletes a file. A missing file is no error.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    removed(std::fs::remove_file(path), Event::Removed(path))
}

/// Deletes a directory and its content. A missing directory is no error.
pub(crate) fn remove_dir(dir: &Path) -> io::Result<()> {
    removed(std::fs::remove_dir_all(dir), Event::RemovedDir(dir))
}

fn removed(result: io::Result<()>, event: Event<'_>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map(|()| failpoint::tell(event)),
    }
}

fn map(file: &File, len: usize) -> io::Result<MmapRaw> {
    MmapOptions::new().len(len).map_raw(file)
}

/// Reserves blocks for a range of a file of `file_len` bytes. The caller must be the only writer of the range. On a
/// file system without reservations the range is written instead.
fn reserve(file: &File, file_len: usize, range: Range<usize>) -> io::Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    // The first write to a mapped page needs blocks for all of it, and a page can be larger than a block.
    let page = page_size();
    let (from, to) = (range.start / page * page, range.end.next_multiple_of(page).min(file_len));
    match allocate(file, Allocation::Reserve, from as u64, (to - from) as u64) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => write_again(file, range.start as u64, range.len() as u64),
        allocated => Ok(allocated?),
    }
}

fn allocate(file: &File, how: Allocation, at: u64, len: u64) -> Result<(), Errno> {
    failpoint::hit(Point::FileAllocate).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
    platform::allocate(file, how, at, len)
}

/// Writes a range of the file over itself.
fn write_again(file: &File, at: u64, len: u64) -> io::Result<()> {
    let mut bytes = vec![0; CHUNK.min(len as usize)];
    let mut done = 0;
    while done < len {
        let now = bytes.len().min((len - done) as usize);
        file.read_exact_at(&mut bytes[..now], at + done)?;
        file.write_all_at(&bytes[..now], at + done)?;
        failpoint::tell(Event::Written(file, at + done, at + done + now as u64));
        done += now as u64;
    }
    Ok(())
}
