//! Lets a scan of a file evict the pages that it has brought into the page cache, and no others.

use std::fs::File;
use std::ops::Range;

use memmap2::MmapOptions;
use nix::libc;
use platform::page_size;

/// The system evicts a large folio only as a whole, so each range overlaps the one before it by this many bytes.
const MAX_FOLIO_BYTES: usize = 2 << 20;

/// The pages of a file that were not in the page cache before a scan. During the scan, the system's read-ahead would make them
/// look like pages of other readers.
#[derive(Debug, Default)]
pub(crate) struct ColdPages {
    /// The result of `mincore`: the lowest bit is set for each cached page.
    pages: Vec<u8>,
}

impl ColdPages {
    /// Examines the whole pages before `end`. If the system does not tell, none is cold.
    pub(crate) fn of(file: &File, end: usize) -> ColdPages {
        let mut pages = vec![0; end / page_size()];
        let Ok(map) = MmapOptions::new().len(pages.len() * page_size()).map_raw_read_only(file) else {
            return ColdPages::default();
        };
        // SAFETY: the range is the whole mapping, and `pages` has a byte for each page of it.
        let result = unsafe { libc::mincore(map.as_mut_ptr().cast(), map.len(), pages.as_mut_ptr().cast()) };
        if result == 0 { ColdPages { pages } } else { ColdPages::default() }
    }

    /// Returns the ranges to evict after the scan has read these bytes.
    pub(crate) fn to_evict(&self, read: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let page = page_size();
        let mut next = read.start.saturating_sub(MAX_FOLIO_BYTES) / page;
        let pages = self.pages.get(next..self.pages.len().min(read.end / page)).unwrap_or_default();
        pages.chunk_by(u8::eq).filter_map(move |run| {
            let first = next;
            next += run.len();
            (run[0] & 1 == 0).then_some(first * page..next * page)
        })
    }
}
