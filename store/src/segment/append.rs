//! A file that is written once, front to back.
//!
//! Layout: the bytes of `[0, published)` are final, the rest is zero. Invariant: bytes below `published` never
//! change, unless they are corrupt and repaired, and `published` never decreases. Threads: one [`SegmentWriter`] at a time (enforced), any number of
//! readers. The writer stores `published` with Release after the bytes, readers load it with Acquire before they
//! form a slice. Crash: after a restart the owner determines the valid length and opens the file with it as
//! `published`.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::blocks::Blocks;
use super::fault;
use super::lazy::{LazyMap, Mapping};
use super::map::{self, FileMap};
use super::seq::offset_of;
use super::slice::SegmentSlice;
use super::stage::{Buffer, Stage};
use crate::failpoint::{self, Point};

/// Bytes with blocks behind the last record, so that a full file can be closed.
const CLOSING: usize = 4096;
/// A shorter flush leaves its pages mapped, because the next reader's fault would cost more than is saved.
const MIN_UNMAPPED_BYTES: usize = 32 << 10;

/// An append of such a size is a system call. The kernel then creates large folios and does not zero them, which halves
/// its work per byte. The upper limit bounds the memory for the copy.
pub(crate) const LARGE_APPEND_BYTES: Range<usize> = 32 << 10..8 << 20;

/// The base of [`Segment::in_memory`].
pub(super) const MEMORY_BASE: u64 = 1 << 62;

/// An append-only file. See the module's text.
// Each slice changes the count of the `Arc`, which must not share a cache line with the fields that all readers load.
#[derive(Debug)]
#[repr(align(128))]
pub struct Segment {
    map: LazyMap,
    path: PathBuf,
    len: usize,
    base: u64,
    published: AtomicUsize,
    blocks: Blocks,
    written: AtomicBool,
    /// Set by lookups, and cleared by the search for idle files.
    pub(super) is_used: AtomicBool,
    is_deleted: AtomicBool,
}

// SAFETY: the raw pointer inside the map is only used by `bytes` (shared slices of the part that never changes
// again) and by the one `SegmentWriter` (exclusive slices of the part that no reader can see).
unsafe impl Send for Segment {}
// SAFETY: as above.
unsafe impl Sync for Segment {}

impl Segment {
    /// Makes the file with `len` zero bytes, nothing published. Its name must be its start offset. Blocks are reserved
    /// at once or before each write.
    ///
    /// # Errors
    /// The file exists, has no offset for a name, or the disk is full.
    pub(crate) fn create(path: &Path, len: usize) -> io::Result<Arc<Segment>> {
        let base = offset_of(path)?;
        failpoint::hit(Point::LogCreate)?;
        let reserved = Blocks::of_new(path, len);
        Ok(Segment::over(FileMap::create(path, len, reserved)?, base, 0, reserved))
    }

    /// As [`Segment::create`], but without blocks: the caller must call [`Segment::reserve`] before each write. For
    /// many files that fill slowly.
    pub(crate) fn create_sparse(path: &Path, len: usize) -> io::Result<Arc<Segment>> {
        let base = offset_of(path)?;
        Ok(Segment::over(FileMap::create(path, len, 0)?, base, 0, len))
    }

    /// Reserves blocks for a range (clipped to the file), so that a write there cannot fail on a full disk.
    ///
    /// # Errors
    /// The disk is full.
    pub(crate) fn reserve(&self, range: Range<usize>) -> io::Result<()> {
        self.file()?.reserve_to(range.start, range.end)
    }

    /// Opens a file of exactly `len` bytes, the first `published` of them final.
    ///
    /// # Errors
    /// No such file, another size, or a name that is no offset.
    pub fn open(path: &Path, len: usize, published: usize) -> io::Result<Arc<Segment>> {
        let base = offset_of(path)?;
        Ok(Segment::over(FileMap::open(path, len)?, base, published.min(len), len))
    }

    /// A full file, which is opened at its first use.
    pub(super) fn unmapped(path: PathBuf, base: u64, len: usize) -> Arc<Segment> {
        Segment::full(LazyMap::default(), path, base, len)
    }

    /// Bytes without a file, at offsets that no log reaches. Nothing can write to them, because that needs the file.
    pub(super) fn in_memory(bytes: bytes::Bytes) -> Arc<Segment> {
        let len = bytes.len();
        Segment::full(LazyMap::in_memory(bytes), PathBuf::new(), MEMORY_BASE, len)
    }

    fn full(map: LazyMap, path: PathBuf, base: u64, len: usize) -> Arc<Segment> {
        Arc::new(Segment {
            map,
            path,
            len,
            base,
            published: AtomicUsize::new(len),
            blocks: Blocks::until(len),
            written: AtomicBool::new(false),
            is_used: AtomicBool::new(false),
            is_deleted: AtomicBool::new(false),
        })
    }

    /// `reserved`: the writer does not reserve blocks for the bytes before.
    fn over(map: FileMap, base: u64, published: usize, reserved: usize) -> Arc<Segment> {
        Arc::new(Segment {
            path: map.path().to_owned(),
            len: map.len(),
            map: LazyMap::of(map),
            base,
            published: AtomicUsize::new(published),
            blocks: Blocks::until(reserved),
            written: AtomicBool::new(false),
            is_used: AtomicBool::new(false),
            is_deleted: AtomicBool::new(false),
        })
    }

    #[inline]
    fn mapping(&self) -> &Mapping {
        self.map.get(&self.path, self.len)
    }

    /// Maps the file, unless it is mapped.
    #[inline]
    pub(super) fn file(&self) -> io::Result<&FileMap> {
        self.mapping().file()
    }

    #[inline]
    pub(super) fn is_mapped(&self) -> bool {
        self.map.peek().is_some()
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::SeqCst)
    }

    /// Whether it is mapped, and [`Segment::unmapped`] can take its place. Only a mapping knows its damaged pages.
    pub(super) fn can_unmap(&self) -> bool {
        let is_final = self.published() == self.len && !self.written.load(Ordering::Acquire);
        is_final && self.map.peek().is_some_and(|mapping| !matches!(mapping, Mapping::File(map) if map.is_damaged()))
    }

    fn hint(&self, advise: impl FnOnce(&FileMap)) {
        _ = self.file().map(advise);
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Offset of the first byte in the row of segments: the file's name.
    pub fn base(&self) -> u64 {
        self.base
    }

    /// Size of the file in bytes.
    #[expect(clippy::len_without_is_empty, reason = "a file is never empty")]
    pub fn len(&self) -> usize {
        self.len
    }

    /// First offset behind the file.
    pub(crate) fn end(&self) -> u64 {
        self.base + self.len() as u64
    }

    /// The number of final bytes.
    pub fn published(&self) -> usize {
        self.published.load(Ordering::Acquire)
    }

    /// The final bytes.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the mapping has `len()` bytes and lives as long as `self`; `published <= len()`; bytes below
        // `published` are initialised (a file) and never written again while `self` lives, and the Acquire load pairs
        // with the writer's Release store. Another program may change the file, and a page that is gone becomes zeros
        // (see `fault`): no memory safety depends on what the bytes say.
        unsafe { std::slice::from_raw_parts(self.map.pointer(&self.path, self.len), self.published()) }
    }

    /// The start of [`Segment::bytes`]. Null unless a call of that has happened before.
    #[inline]
    pub(super) fn cached_pointer(&self) -> *const u8 {
        self.map.cached_pointer()
    }

    /// A range of the published bytes that keeps the file mapped; `None` when it reaches beyond them.
    #[inline]
    pub fn slice(self: &Arc<Self>, range: Range<usize>) -> Option<SegmentSlice> {
        SegmentSlice::new(self, range)
    }

    /// Creates the writer; `None` while another writer exists, or if the file cannot be opened.
    pub(crate) fn writer(self: &Arc<Self>) -> Option<SegmentWriter> {
        self.file().ok()?;
        (!self.written.swap(true, Ordering::Acquire)).then(|| SegmentWriter {
            at: self.published(),
            segment: Arc::clone(self),
            staging: None,
        })
    }

    /// Copies bytes behind the published ones and publishes them. Only a [`Stage`] calls this, one thread at a time.
    /// The writer of this segment does not write into the file meanwhile.
    pub(super) fn publish(&self, at: usize, bytes: &[u8]) {
        assert!(at == self.published() && bytes.len() <= self.len() - at);
        // SAFETY: the range lies inside the mapping and is not published (checked above), so no shared slice covers it.
        // A staged writer fills buffers, never the mapping, until everything that it has handed over is published; and
        // the stage lets one thread at a time come here.
        let free = unsafe { std::slice::from_raw_parts_mut(self.mapping().pointer().add(at), bytes.len()) };
        free.copy_from_slice(bytes);
        self.published.store(at + bytes.len(), Ordering::Release);
    }

    /// Publishes the rest of the file unchanged. As [`Segment::publish`].
    pub(super) fn publish_rest(&self) {
        self.published.store(self.len(), Ordering::Release);
    }

    /// Whether a part of the file could not be read or written; zeros replace it. Check this after the access.
    #[inline]
    pub(crate) fn is_damaged(&self) -> bool {
        self.map.peek().is_some_and(Mapping::is_damaged)
    }

    /// Fails when the file is damaged or was truncated.
    ///
    /// # Errors
    /// The damage.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.map.peek().map_or(Ok(()), |mapping| mapping.file()?.check())
    }

    /// Flushes the pages of a range and waits for the device.
    ///
    /// # Errors
    /// The device failed: the pages may never reach it.
    pub(crate) fn flush(&self, range: Range<usize>) -> io::Result<()> {
        // The kernel write-protects each mapped page before it writes it, and interrupts the other processors for each.
        // Unmapping the range takes one interrupt.
        let file = self.file()?;
        if range.len() >= MIN_UNMAPPED_BYTES {
            file.unmap_pages(range.start, range.end);
        }
        file.flush(range.start, range.end)
    }

    /// Writes published bytes to the file again, so that the next sync writes them to the device even when the
    /// system considers them written.
    ///
    /// # Errors
    /// The disk is full or failed.
    pub(crate) fn rewrite(&self, range: Range<usize>) -> io::Result<()> {
        self.file()?.write_again(range.start, range.end.min(self.published()))
    }

    /// Replaces corrupt published bytes and fsyncs them.
    pub(crate) fn overwrite(&self, at: usize, bytes: &[u8]) -> io::Result<()> {
        if at.saturating_add(bytes.len()) > self.published() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the range is not published"));
        }
        self.file()?.overwrite(at, bytes)
    }

    /// Removes the pages of a range from the page cache. A hint.
    pub(super) fn evict(&self, range: Range<usize>) {
        self.hint(|file| file.evict(range.start, range.end));
    }

    /// Makes size and block map of a new file durable.
    ///
    /// # Errors
    /// The device failed.
    pub(crate) fn sync_all(&self) -> io::Result<()> {
        self.file()?.sync_all()
    }

    /// Reserves the blocks of a range and makes its pages present, so that the writer waits for neither. A hint.
    pub(crate) fn prefault(&self, range: Range<usize>) {
        if let Ok(file) = self.file()
            && self.blocks.reserve(file, range.end.min(self.len())).is_ok()
        {
            file.prefault(range.start, range.end);
        }
    }

    /// Starts to write the dirty pages of a range, and does not wait for the device. A hint.
    pub(crate) fn start_writeback(&self, range: Range<usize>) {
        self.hint(|file| file.start_writeback(range));
    }

    /// Reads the pages of a range and waits for the device, so that the next reader does not wait. A hint.
    pub(crate) fn read_in(&self, range: Range<usize>) {
        self.hint(|file| file.read_in(range.start, range.end));
    }

    /// Makes the system read a range, and does not wait for it. A hint.
    pub(crate) fn read_ahead(&self, range: Range<usize>) {
        self.hint(|file| file.read_ahead(range.start, range.end));
    }

    /// Whether all pages of a range are in memory.
    pub(super) fn is_present(&self, range: Range<usize>) -> bool {
        self.file().ok().is_none_or(|file| file.is_present(range.start, range.end))
    }

    /// Whether all pages of some ascending ranges within `span` are in memory.
    pub(crate) fn has_pages(&self, span: Range<usize>, ranges: impl IntoIterator<Item = Range<usize>>) -> bool {
        let Ok(file) = self.file() else { return true };
        let mut residency = file.residency(span.end);
        // Usually all of the span is, and no range needs a look.
        residency.has(span) || ranges.into_iter().all(|range| residency.has(range))
    }

    /// How many of the pages with these ascending numbers, which begin before `end`, are in memory.
    pub(crate) fn count_pages(&self, end: usize, numbers: impl Iterator<Item = usize>) -> usize {
        let Ok(file) = self.file() else { return 0 };
        let mut residency = file.residency(end);
        numbers.filter(|number| residency.has_page(*number)).count()
    }

    /// Sets whether the system reads ahead in the file. A hint.
    pub(crate) fn advise_read_ahead(&self, on: bool) {
        self.hint(|file| file.advise_read_ahead(on));
    }

    /// Deletes the file at once; the mapping ends with its last reference.
    ///
    /// # Errors
    /// The file could not be deleted. A missing file is no error.
    pub(crate) fn delete(&self) -> io::Result<()> {
        self.is_deleted.store(true, Ordering::SeqCst);
        map::remove(self.path()).inspect_err(|_| self.is_deleted.store(false, Ordering::SeqCst))
    }

    /// Fills the file behind the published bytes with zeros. From then on the writer reserves the blocks that are
    /// missing there (a file that Java made is sparse). For recovery: fails while a writer exists.
    ///
    /// # Errors
    /// The disk failed, or the segment has a writer.
    pub(crate) fn clear_rest(self: &Arc<Self>) -> io::Result<()> {
        let Some(writer) = self.writer() else {
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, "the segment is being written"));
        };
        self.blocks.clear(self.file()?, writer.at)
    }
}

/// The exclusive right to append to a segment. It ends with the drop.
#[derive(Debug)]
pub(crate) struct SegmentWriter {
    segment: Arc<Segment>,
    at: usize,
    staging: Option<Staging>,
}

/// The buffer in use. Its first byte belongs `len` bytes before the writer's position.
#[derive(Debug)]
struct Staging {
    stage: Arc<Stage>,
    buffer: Option<Buffer>,
    len: usize,
}

impl SegmentWriter {
    /// The segment that it writes.
    pub(crate) fn segment(&self) -> &Arc<Segment> {
        &self.segment
    }

    /// The position of the next byte in the file.
    pub(crate) fn position(&self) -> usize {
        self.at
    }

    /// The position of the next byte in the sequence of segments.
    pub(crate) fn end(&self) -> u64 {
        self.segment.base() + self.at as u64
    }

    /// Makes this writer append to buffers of `stage` first.
    pub(crate) fn staged(mut self, stage: Option<&Arc<Stage>>) -> SegmentWriter {
        self.staging = stage.map(|stage| Staging { stage: Arc::clone(stage), buffer: None, len: 0 });
        self
    }

    /// Passes the buffer to the stage: the next [`Stage::commit`] publishes it. Has no effect without a stage.
    pub(crate) fn hand_over(&mut self) {
        if let Some(staging) = &mut self.staging
            && let Some(buffer) = staging.buffer.take()
        {
            let len = std::mem::take(&mut staging.len);
            staging.stage.hand_over(&self.segment, self.at - len, buffer, len);
        }
    }

    #[cold]
    fn append_staged<R>(&mut self, len: usize, fill: impl FnOnce(&mut [u8]) -> R) -> R {
        if self.staging.as_ref().is_some_and(|staging| staging.len + len > staging.stage.buffer_len()) {
            self.hand_over();
        }
        let Some(staging) = &mut self.staging else { return fill(&mut []) };
        if len > staging.stage.buffer_len() {
            staging.stage.commit();
            let mut bytes = vec![0; len];
            let result = fill(&mut bytes);
            self.segment.publish(self.at, &bytes);
            self.at += len;
            return result;
        }
        let buffer = staging.buffer.get_or_insert_with(|| staging.stage.take());
        let result = fill(&mut buffer.bytes()[staging.len..staging.len + len]);
        staging.len += len;
        self.at += len;
        result
    }

    /// Bytes left.
    pub(crate) fn room(&self) -> usize {
        self.segment.len() - self.at
    }

    /// Lets `fill` write `len` bytes behind the last and publishes them; with a stage they are published later.
    ///
    /// The slice may have any content: `fill` must write all of it.
    ///
    /// # Errors
    /// The file has no room, the disk is full, or a part of this or another mapped file could not be read or written.
    /// Nothing is published then.
    #[inline]
    pub(crate) fn append<R>(&mut self, len: usize, fill: impl FnOnce(&mut [u8]) -> R) -> io::Result<R> {
        if len > self.room() {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "no room in the file"));
        }
        let file = self.segment.file()?;
        self.segment.blocks.reserve(file, (self.at + len + CLOSING).min(self.segment.len()))?;
        if self.staging.is_some() {
            return Ok(self.append_staged(len, fill));
        }
        // SAFETY: `[at, at + len)` lies inside the mapping (checked above). It is not published, so no shared slice
        // covers it, and `self` is the only writer of the segment and is borrowed exclusively.
        let free = unsafe { std::slice::from_raw_parts_mut(file.pointer().add(self.at), len) };
        failpoint::hit(Point::AppendRecord)?;
        let faults = fault::faults();
        let result = if LARGE_APPEND_BYTES.contains(&len) {
            let mut bytes = vec![0; len];
            let result = fill(&mut bytes);
            // Unlike the mapping, a system call would extend a file that was cut short.
            file.check().and_then(|()| file.write(self.at, &bytes)).map(|()| result)
        } else {
            Ok(fill(free))
        };
        let has_faulted = fault::faults() != 0 && (fault::faults() != faults || self.segment.is_damaged());
        let result = match has_faulted {
            true => Err(io::Error::other("a part of a mapped file could not be read or written")),
            false => result,
        };
        // The bytes behind the last record are zero.
        let result = result.inspect_err(|_| free.fill(0))?;
        failpoint::end_with(Point::AppendHalf, || free[len / 2..].fill(0));
        failpoint::pass(Point::AppendBytes);
        self.at += len;
        self.segment.published.store(self.at, Ordering::Release);
        Ok(result)
    }

    /// Marks the file as full: publishes the rest, which is zero.
    pub(crate) fn seal(&mut self) {
        self.hand_over();
        self.at = self.segment.len();
        if let Some(staging) = &self.staging {
            return staging.stage.seal(&self.segment);
        }
        self.segment.published.store(self.at, Ordering::Release);
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        // The buffer must be passed on before another writer can exist.
        self.hand_over();
        if let Some(staging) = &self.staging {
            staging.stage.commit();
        }
        self.segment.written.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(len: usize) -> (tempfile::TempDir, Arc<Segment>) {
        let dir = tempfile::tempdir().unwrap();
        let segment = Segment::create(&dir.path().join("00000000000000001000"), len).unwrap();
        (dir, segment)
    }

    #[test]
    fn published_bytes_are_what_was_written() {
        let (_dir, segment) = segment(64);
        assert_eq!((segment.base(), segment.len(), segment.end()), (1000, 64, 1064));
        let mut writer = segment.writer().unwrap();
        assert!(segment.writer().is_none());
        writer.append(3, |free| free.copy_from_slice(b"abc")).unwrap();
        assert!(writer.append(62, |_| ()).is_err());
        assert_eq!(segment.bytes(), b"abc");
        assert_eq!(&*segment.slice(1..3).unwrap(), b"bc");
        assert!(segment.slice(1..4).is_none());
        drop(writer);
        let mut writer = segment.writer().unwrap();
        assert_eq!(writer.position(), 3);
        writer.seal();
        assert_eq!(segment.published(), 64);
        assert_eq!(segment.bytes()[3..], [0; 61]);
    }

    #[test]
    fn slices_outlive_deletion() {
        let (_dir, segment) = segment(4096);
        segment.writer().unwrap().append(5, |free| free.copy_from_slice(b"hello")).unwrap();
        let slice = segment.slice(0..5).unwrap();
        segment.delete().unwrap();
        segment.delete().unwrap();
        assert!(!segment.path().exists());
        drop(segment);
        assert_eq!(&*slice, b"hello");
    }

    #[test]
    fn a_large_flush_changes_no_bytes_and_the_writer_continues_in_its_last_page() {
        let (_dir, segment) = segment(4 * MIN_UNMAPPED_BYTES);
        let (mut writer, mut expected) = (segment.writer().unwrap(), Vec::new());
        for byte in 1..=3 {
            let start = expected.len();
            expected.resize(start + MIN_UNMAPPED_BYTES + 100, byte);
            writer.append(expected.len() - start, |free| free.fill(byte)).unwrap();
            segment.flush(start..expected.len() - 50).unwrap();
            assert_eq!(segment.bytes(), expected);
        }
        assert_eq!(std::fs::read(segment.path()).unwrap()[..expected.len()], expected);
    }

    #[test]
    fn reopened_with_less_and_cleared() {
        let (_dir, segment) = segment(8192);
        segment.writer().unwrap().append(6000, |free| free.fill(7)).unwrap();
        segment.flush(0..6000).unwrap();
        segment.sync_all().unwrap();
        let path = segment.path().to_owned();
        drop(segment);
        assert!(Segment::open(&path, 4096, 0).is_err());
        let segment = Segment::open(&path, 8192, 10).unwrap();
        segment.clear_rest().unwrap();
        let mut writer = segment.writer().unwrap();
        assert!(segment.clear_rest().is_err());
        writer.seal();
        assert_eq!(segment.bytes()[..10], [7; 10]);
        assert!(segment.bytes()[10..].iter().all(|&byte| byte == 0));
    }

    #[test]
    fn a_writer_publishes_to_readers_on_other_threads() {
        let (_dir, segment) = segment(1 << 16);
        let reader = Arc::clone(&segment);
        let thread = std::thread::spawn(move || {
            loop {
                let bytes = reader.bytes();
                for (i, word) in bytes.as_chunks::<4>().0.iter().enumerate() {
                    assert_eq!(*word, (i as u32 + 1).to_be_bytes());
                }
                if bytes.len() == reader.len() {
                    return;
                }
            }
        });
        let mut writer = segment.writer().unwrap();
        for i in 0..(1u32 << 14) {
            writer.append(4, |free| free.copy_from_slice(&(i + 1).to_be_bytes())).unwrap();
        }
        thread.join().unwrap();
    }
}
