//! Mapped queue files. The number of mappings of a process is limited.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use config::open_files;

use crate::error::{is_open_deferred, of_open};
use crate::segment::Cells;

/// How many queue files this process has mapped, and may have.
static MAPPED: AtomicUsize = AtomicUsize::new(0);
static LIMIT: LazyLock<AtomicUsize> = LazyLock::new(|| AtomicUsize::new(limit()));

/// A quarter of the open files that the process may have, and an eighth of the mappings.
fn limit() -> usize {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
    (platform::max_mappings().unwrap_or(65_530) / 8).min(files / 4)
}

/// Sets the maximum number of mapped queue files, instead of the system's limit.
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub fn limit_mapped_files(files: usize) {
    LIMIT.store(files, Ordering::Relaxed);
}

/// Whether the limit is nearly reached, so that some files cannot be mapped.
pub(super) fn is_short_of_mappings() -> bool {
    MAPPED.load(Ordering::Relaxed) >= LIMIT.load(Ordering::Relaxed) / 8 * 7
}

/// A mapped file; the drop of the last reference unmaps it.
#[derive(Debug)]
pub(super) struct Mapped(Cells);

impl Mapped {
    /// Maps a file unless the limit is reached or file descriptors are short. A mapping holds its descriptor, and a
    /// queue works without one, so it leaves the reserved ones to the commit log and to syncs.
    pub(super) fn open(open: impl FnOnce() -> io::Result<Cells>) -> io::Result<Option<Mapped>> {
        if MAPPED.fetch_add(1, Ordering::Relaxed) >= LIMIT.load(Ordering::Relaxed) {
            MAPPED.fetch_sub(1, Ordering::Relaxed);
            return Ok(None);
        }
        match open().map_err(of_open) {
            Ok(cells) => Ok(Some(Mapped(cells)).filter(|mapped| mapped.0.descriptor() < open_files::reserved().start)),
            Err(error) => {
                MAPPED.fetch_sub(1, Ordering::Relaxed);
                if is_open_deferred(&error) { Ok(None) } else { Err(error) }
            }
        }
    }

    /// The file.
    #[inline]
    pub(super) fn cells(&self) -> &Cells {
        &self.0
    }

    /// Reads any range of bytes through the words that cover it.
    pub(super) fn read(&self, at: usize, out: &mut [u8]) {
        let cells = &self.0;
        if at.is_multiple_of(4) && out.len().is_multiple_of(4) {
            return cells.read(at, out);
        }
        for (i, byte) in out.iter_mut().enumerate() {
            let position = at + i;
            *byte = cells.load_u32(position & !3).to_be_bytes()[position & 3];
        }
    }

    /// Writes any range of bytes. The words at its ends are read and written back, which is safe with one writer a file.
    #[inline]
    pub(super) fn put(&self, at: usize, bytes: &[u8]) {
        let cells = &self.0;
        if at.is_multiple_of(4) && bytes.len().is_multiple_of(4) {
            return cells.put(at, bytes);
        }
        let from = at & !3;
        let to = (at + bytes.len()).next_multiple_of(4).min(cells.len());
        for word in (from..to).step_by(4) {
            let mut whole = cells.load_u32(word).to_be_bytes();
            for (i, byte) in whole.iter_mut().enumerate() {
                if let Some(new) = (word + i).checked_sub(at).and_then(|i| bytes.get(i)) {
                    *byte = *new;
                }
            }
            cells.store_u32(word, u32::from_be_bytes(whole));
        }
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        MAPPED.fetch_sub(1, Ordering::Relaxed);
    }
}
