//! Loads bytes into the processor's cache ahead of their use.

/// The processor prefetches the rest of a longer range by itself.
const MAX_PREFETCHED_BYTES: usize = 1024;
const CACHE_LINE_BYTES: usize = 64;

/// Starts to load the first bytes, and does not wait for them. Pages that are not in memory are skipped.
#[inline]
pub(crate) fn prefetch(bytes: &[u8]) {
    let range = bytes[..bytes.len().min(MAX_PREFETCHED_BYTES)].as_ptr_range();
    let mut line = range.start.map_addr(|address| address & !(CACHE_LINE_BYTES - 1));
    while line < range.end {
        prefetch_line(line);
        line = line.wrapping_add(CACHE_LINE_BYTES);
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch_line(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 processor has SSE, and a prefetch neither faults nor changes memory, whatever the address.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

/// Stable Rust has no prefetch intrinsic for the other architectures.
#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn prefetch_line(_: *const u8) {}
