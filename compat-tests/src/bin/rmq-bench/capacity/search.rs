//! The search for the highest sustained rate. It descends from the saturated throughput until a rate is sustained, and
//! then bisects. So one stall costs a step of the descent, and not half of the result.

use std::num::NonZeroU32;

/// The descent tries these shares of the saturated throughput.
const DESCENT: [f64; 5] = [0.7, 0.45, 0.25, 0.1, 0.03];
/// The search ends when a rate that failed is at most this factor above one that was sustained.
const RESOLUTION: f64 = 1.1;

/// Returns the outcome of the highest sustained rate. `attempt` returns `None` if its rate was not sustained.
pub(super) fn highest_rate<T>(
    saturated: f64,
    steps: u8,
    mut attempt: impl FnMut(NonZeroU32) -> Option<T>,
) -> Option<T> {
    let (mut best, mut failed) = (None, saturated);
    for step in 0..usize::from(steps) {
        let rate = match best {
            None => saturated * DESCENT.get(step)?,
            Some((sustained, _)) if failed <= sustained * RESOLUTION => break,
            Some((sustained, _)) => failed.midpoint(sustained),
        };
        match NonZeroU32::new(rate as u32).and_then(&mut attempt) {
            Some(outcome) => best = Some((rate, outcome)),
            None => failed = rate,
        }
    }
    best.map(|(_, outcome)| outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(steps: u8, mut is_sustained: impl FnMut(u32) -> bool) -> Option<u32> {
        highest_rate(100_000.0, steps, |rate| is_sustained(rate.get()).then_some(rate.get()))
    }

    #[test]
    fn the_search_comes_within_a_tenth_of_the_capacity() {
        for (steps, lowest) in [(5, 45_000), (10, 3000)] {
            for capacity in (lowest..100_000).step_by(97) {
                let found = search(steps, |rate| rate <= capacity).unwrap();
                assert!(found <= capacity && capacity * 10 <= found * 11, "{found} for {capacity}");
            }
        }
    }

    #[test]
    fn the_search_is_bounded_and_survives_a_stall() {
        assert_eq!(search(u8::MAX, |rate| rate < 2000), None);
        assert_eq!(search(0, |_| true), None);
        let mut is_first = true;
        assert!(search(5, |_| !std::mem::take(&mut is_first)) > Some(60_000));
    }
}
