//! Buffers for reading and writing frames. A connection uses them only between two awaits, so an idle connection needs
//! no buffer.
//!
//! They are not thread-local: a worker that blocks passes its role to another thread, so in time every thread of the
//! blocking pool would keep a set.

use std::cell::Cell;
use std::num::NonZero;
use std::sync::LazyLock;
use std::thread::LocalKey;

use parking_lot::Mutex;

/// Maximum number of bytes per read.
pub(crate) const READ_SIZE: usize = 128 * 1024;

/// A buffer that has grown beyond this is shrunk after use.
const MAX_CAPACITY: usize = 1024 * 1024;

/// The capacity that [`shrink_idle`] leaves to an output buffer.
const IDLE_CAPACITY: usize = 32 * 1024;

static IO: LazyLock<Pool<(Vec<u8>, Vec<u8>)>> = LazyLock::new(|| Pool::new(slots(), &IO_SLOT));
static SCRATCH: LazyLock<Pool<Vec<u8>>> = LazyLock::new(|| Pool::new(slots(), &SCRATCH_SLOT));

thread_local! {
    static IO_SLOT: Cell<usize> = const { Cell::new(0) };
    static SCRATCH_SLOT: Cell<usize> = const { Cell::new(0) };
}

/// Calls `use_them` with a read buffer ([`READ_SIZE`] bytes) and an empty output buffer.
pub(crate) fn with_io<R>(use_them: impl FnOnce(&mut [u8], &mut Vec<u8>) -> R) -> R {
    IO.with(|(read, out)| {
        read.resize(READ_SIZE, 0);
        with_empty(out, |out| use_them(read, out))
    })
}

/// Calls `use_it` with an empty buffer for one frame that is sent at once. A nested call gets another buffer.
pub(crate) fn with_scratch<R>(use_it: impl FnOnce(&mut Vec<u8>) -> R) -> R {
    SCRATCH.with(|frame| with_empty(frame, use_it))
}

/// Shrinks the output buffers that are not in use. Otherwise rare large responses would leave every slot at
/// [`MAX_CAPACITY`] in time. Call it periodically: a busy worker grows its buffer again at little cost.
pub(crate) fn shrink_idle() {
    IO.for_each_idle(|(_, out)| out.shrink_to(IDLE_CAPACITY));
    SCRATCH.for_each_idle(|frame| frame.shrink_to(IDLE_CAPACITY));
}

fn with_empty<R>(buffer: &mut Vec<u8>, use_it: impl FnOnce(&mut Vec<u8>) -> R) -> R {
    buffer.clear();
    let result = use_it(buffer);
    buffer.clear();
    buffer.shrink_to(MAX_CAPACITY);
    result
}

/// One for each worker, of which there are at least four, and as many for threads that block.
fn slots() -> usize {
    2 * std::thread::available_parallelism().map_or(1, NonZero::get).max(4)
}

/// A fixed number of reusable values. Nobody waits for one, and a thread stays with its slot while that is free, so that
/// busy workers share no cache line.
struct Pool<T> {
    slots: Box<[Slot<T>]>,
    last_slot: &'static LocalKey<Cell<usize>>,
}

#[derive(Default)]
#[repr(align(128))]
struct Slot<T>(Mutex<T>);

impl<T: Default> Pool<T> {
    fn new(slots: usize, last_slot: &'static LocalKey<Cell<usize>>) -> Pool<T> {
        Pool { slots: (0..slots).map(|_| Slot::default()).collect(), last_slot }
    }

    /// Calls `use_it` with a free value, or else with a temporary one.
    fn with<R>(&self, use_it: impl FnOnce(&mut T) -> R) -> R {
        let take = |index: usize| self.slots[index].0.try_lock().inspect(|_| self.last_slot.set(index));
        let mut pooled = take(self.last_slot.get()).or_else(|| (0..self.slots.len()).find_map(take));
        use_it(pooled.as_deref_mut().unwrap_or(&mut T::default()))
    }

    fn for_each_idle(&self, mut visit: impl FnMut(&mut T)) {
        self.slots.iter().filter_map(|slot| slot.0.try_lock()).for_each(|mut value| visit(&mut value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static LAST_SLOT: Cell<usize> = const { Cell::new(0) };
    }

    #[test]
    fn threads_that_take_turns_share_one_value_and_no_more_are_kept_than_slots() {
        let pool = Pool::<u32>::new(2, &LAST_SLOT);
        let kept = || pool.slots.iter().map(|slot| *slot.0.lock()).collect::<Vec<_>>();
        for _ in 0..20 {
            std::thread::scope(|scope| _ = scope.spawn(|| pool.with(|uses| *uses += 1)));
        }
        assert_eq!(kept(), [20, 0]);
        pool.with(|_| pool.with(|second| pool.with(|third| (*second, *third) = (2, 3))));
        assert_eq!(kept(), [20, 2]);
    }

    #[test]
    fn a_value_in_use_is_skipped_without_waiting() {
        let pool = Pool::<u32>::new(2, &LAST_SLOT);
        pool.with(|_| pool.for_each_idle(|visits| *visits += 1));
        assert_eq!(pool.slots.iter().map(|slot| *slot.0.lock()).collect::<Vec<_>>(), [0, 1]);
    }
}
