//! Measures the cost of reading an input: allocated bytes and CPU time.

use std::alloc::System;
use std::time::Duration;

use cap::Cap;
use rustix::time::{ClockId, clock_gettime};

/// The counting allocator. It refuses allocations beyond the limit, which ends the process.
#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, usize::MAX);

/// Bytes that a process may hold in addition to those before its first input.
const LIMIT: usize = 512 << 20;

/// The cost of one input.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// All allocated bytes, including those that were freed.
    pub(crate) bytes: usize,
    /// CPU time of the process.
    pub(crate) time: Duration,
}

/// Limits further allocations of the process to [`LIMIT`] bytes.
pub(crate) fn limit_memory() {
    // This fails only for a limit below the allocated bytes.
    let _ = MEMORY.set_limit(MEMORY.allocated() + LIMIT);
}

/// Runs `work` and returns its cost.
pub(crate) fn cost_of<R>(work: impl FnOnce() -> R) -> (R, Cost) {
    let (bytes, time) = (MEMORY.total_allocated(), processor_time());
    let result = work();
    let time = processor_time().saturating_sub(time);
    (result, Cost { bytes: MEMORY.total_allocated() - bytes, time })
}

fn processor_time() -> Duration {
    let now = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(u64::try_from(now.tv_sec).unwrap_or(0), u32::try_from(now.tv_nsec).unwrap_or(0))
}
