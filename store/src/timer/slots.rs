//! Which slots of the wheel hold something, one bit a slot: to find the next one without reading the wheel.

use std::sync::atomic::{AtomicU64, Ordering};

/// One writer, any number of readers; a reader may see a change late.
#[derive(Debug)]
pub(super) struct Slots {
    words: Vec<AtomicU64>,
    /// This has one bit for each word that is not zero, so a search of an empty wheel reads few words.
    summary: Option<Box<Slots>>,
}

impl Slots {
    pub(super) fn new(count: usize) -> Slots {
        let words = count.div_ceil(64);
        Slots {
            words: (0..words).map(|_| AtomicU64::new(0)).collect(),
            summary: (words > 1).then(|| Box::new(Slots::new(words))),
        }
    }

    pub(super) fn has(&self, index: usize) -> bool {
        self.words.get(index / 64).is_some_and(|word| word.load(Ordering::Relaxed) >> (index % 64) & 1 == 1)
    }

    pub(super) fn set(&self, index: usize) {
        if let Some(word) = self.words.get(index / 64)
            && word.fetch_or(1 << (index % 64), Ordering::Relaxed) == 0
            && let Some(summary) = &self.summary
        {
            summary.set(index / 64);
        }
    }

    pub(super) fn clear(&self, index: usize) {
        if let Some(word) = self.words.get(index / 64)
            && word.fetch_and(!(1 << (index % 64)), Ordering::Relaxed) == 1 << (index % 64)
            && let Some(summary) = &self.summary
        {
            summary.clear(index / 64);
        }
    }

    /// The first set bit at or behind an index, with wrap-around.
    pub(super) fn next(&self, from: usize) -> Option<usize> {
        self.first_from(from).or_else(|| self.first_from(0))
    }

    fn first_from(&self, mut from: usize) -> Option<usize> {
        loop {
            let bits = self.words.get(from / 64)?.load(Ordering::Relaxed) >> (from % 64);
            if bits != 0 {
                return Some(from + bits.trailing_zeros() as usize);
            }
            from = self.summary.as_ref()?.first_from(from / 64 + 1)? * 64;
        }
    }

    /// All that are set.
    pub(super) fn all(&self) -> impl Iterator<Item = usize> + '_ {
        self.words.iter().enumerate().flat_map(|(word, bits)| {
            let mut bits = bits.load(Ordering::Relaxed);
            std::iter::from_fn(move || {
                let bit = (bits != 0).then(|| bits.trailing_zeros() as usize)?;
                bits &= bits - 1;
                Some(word * 64 + bit)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn searches_agree_with_a_sorted_set(toggled in proptest::collection::vec(0..200_usize, 0..100)) {
            let slots = Slots::new(8000);
            let mut set = std::collections::BTreeSet::new();
            for index in toggled.into_iter().map(|index| index * 40) {
                assert_eq!(slots.next(index), set.range(index..).chain(&set).next().copied());
                if set.remove(&index) {
                    slots.clear(index);
                } else {
                    slots.set(index);
                    set.insert(index);
                }
            }
        }
    }

    #[test]
    fn goes_round() {
        let slots = Slots::new(200);
        assert_eq!(slots.next(0), None);
        slots.set(70);
        slots.set(3);
        slots.set(199);
        assert_eq!(
            (slots.next(0), slots.next(3), slots.next(4), slots.next(70)),
            (Some(3), Some(3), Some(70), Some(70))
        );
        assert_eq!((slots.next(71), slots.next(199)), (Some(199), Some(199)));
        slots.clear(199);
        assert_eq!((slots.next(71), slots.next(65)), (Some(3), Some(70)));
        slots.clear(70);
        assert_eq!((slots.next(70), slots.next(4)), (Some(3), Some(3)));
        assert_eq!(slots.all().collect::<Vec<_>>(), [3]);
        assert!(slots.has(3) && !slots.has(4) && !slots.has(1000));
    }
}
