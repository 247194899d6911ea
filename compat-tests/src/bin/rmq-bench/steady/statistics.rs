//! Percentiles, and the end of a warm-up.

use std::time::Duration;

/// The client waits this long after a phase. A message without a response or a delivery counts with this latency.
pub(super) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
const WINDOW_SECONDS: usize = 5;
/// The warm-up compares two consecutive spans of this many steps.
const LEVEL_STEPS: usize = 3;
const LEVEL_TOLERANCE: f64 = 0.05;
/// A warm JVM spends at most this percentage of its CPU time in the JIT compiler.
pub(crate) const MAX_COMPILER_PERCENT: f64 = 10.0;

/// Latencies in the order in which the messages were due. There is at least one.
pub(super) struct Latencies {
    micros: Vec<u32>,
    /// The number of messages without a response or a delivery.
    pub(super) missing: usize,
}

impl Latencies {
    /// A zero stands for a missing message. Leaving those out would reward a server for rejecting sends.
    pub(super) fn new(micros: &[u32]) -> Latencies {
        let timeout = MESSAGE_TIMEOUT.as_micros() as u32;
        Latencies {
            micros: micros.iter().map(|&value| if value == 0 { timeout } else { value }).collect(),
            missing: micros.iter().filter(|value| **value == 0).count(),
        }
    }

    pub(super) fn percentile(&self, permille: usize) -> Duration {
        percentile(&self.micros, permille)
    }

    /// Returns the p99 of the five seconds from each full second on. A shorter phase is one window.
    pub(super) fn window_p99s(&self, rate: u32) -> Vec<Duration> {
        let size = (WINDOW_SECONDS * rate as usize).min(self.micros.len());
        self.micros.windows(size).step_by(rate as usize).map(|window| percentile(window, 990)).collect()
    }
}

/// Uses the nearest rank.
fn percentile(micros: &[u32], permille: usize) -> Duration {
    let rank = (micros.len() * permille).div_ceil(1000);
    Duration::from_micros((*micros.to_vec().select_nth_unstable(rank - 1).1).into())
}

/// The servers' cost in one step of a warm-up.
#[derive(Clone, Copy)]
pub(super) struct StepCost {
    pub(super) cpu_us: f64,
    pub(super) compiler_percent: f64,
}

/// Whether the last steps of a warm-up cost as much as the steps before them, and the JIT compiler has nearly finished.
/// The first condition is not enough, because a compiler that takes all idle cores has a constant cost too.
pub(super) fn is_level(costs: &[StepCost]) -> bool {
    let mean = |span: &[StepCost], value: fn(&StepCost) -> f64| span.iter().map(value).sum::<f64>() / span.len() as f64;
    let mut spans = costs.rchunks_exact(LEVEL_STEPS);
    spans.next().zip(spans.next()).is_some_and(|(last, before)| {
        let [last_us, before_us] = [last, before].map(|span| mean(span, |step| step.cpu_us));
        (last_us - before_us).abs() <= before_us * LEVEL_TOLERANCE
            && mean(last, |step| step.compiler_percent) <= MAX_COMPILER_PERCENT
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_nearest_rank() {
        let percentiles = |micros: &[u32]| [500, 990, 999].map(|it| Latencies::new(micros).percentile(it).as_micros());
        assert_eq!(percentiles(&Vec::from_iter((1..=1000).rev())), [500, 990, 999]);
        assert_eq!(percentiles(&[30, 10, 20]), [20, 30, 30]);
        assert_eq!(percentiles(&[7]), [7, 7, 7]);
    }

    #[test]
    fn a_missing_message_counts_as_a_timeout() {
        let latencies = Latencies::new(&[&[5; 98][..], &[0, 0]].concat());
        assert_eq!((latencies.missing, latencies.percentile(990)), (2, MESSAGE_TIMEOUT));
        assert_eq!(latencies.percentile(980).as_micros(), 5);
    }

    #[test]
    fn windows_find_a_stall_that_the_overall_p99_hides() {
        // The stall spans the end of the tenth second, where adjacent windows would split it into harmless halves.
        let mut micros = [1; 6000];
        micros[997..1003].fill(900);
        let latencies = Latencies::new(&micros);
        assert_eq!(latencies.percentile(990).as_micros(), 1);
        let windows = latencies.window_p99s(100);
        assert_eq!(windows.len(), 56);
        assert_eq!(Vec::from_iter((0..56).filter(|start| windows[*start].as_micros() == 900)), [6, 7, 8, 9]);
        assert_eq!(Latencies::new(&[3, 4]).window_p99s(1), [Duration::from_micros(4)]);
    }

    #[test]
    fn a_warm_up_is_level_once_the_cost_stops_changing() {
        let step = |cpu_us| StepCost { cpu_us, compiler_percent: 3.0 };
        let costs = [900.0, 700.0, 520.0, 430.0, 400.0, 420.0, 410.0, 425.0, 405.0].map(step);
        assert_eq!((0..=costs.len()).find(|steps| is_level(&costs[..*steps])), Some(9));
        assert!(!is_level(&[400.0; 5].map(step)));
        assert!(!is_level(&[400.0, 400.0, 400.0, 400.0, 400.0, 600.0].map(step)));
    }

    #[test]
    fn a_warm_up_continues_while_the_compiler_saturates_the_cores() {
        let percentages = [45.0, 44.0, 46.0, 41.0, 43.0, 40.0, 20.0, 6.0, 8.0, 5.0];
        let costs = percentages.map(|compiler_percent| StepCost { cpu_us: 1600.0, compiler_percent });
        assert_eq!((0..=costs.len()).find(|steps| is_level(&costs[..*steps])), Some(10));
    }
}
