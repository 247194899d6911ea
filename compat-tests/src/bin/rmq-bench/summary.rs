//! Summarizes the rounds of a measurement.

use std::ops::RangeInclusive;

use crate::figures::median;

/// One broker's results of one measurement.
#[derive(Clone)]
pub(crate) struct Figure {
    pub(crate) median: f64,
    pub(crate) range: RangeInclusive<f64>,
}

impl Figure {
    pub(crate) fn of(rounds: &[f64]) -> Option<Figure> {
        let values = || rounds.iter().copied();
        Some(Figure { median: median(rounds.to_vec()), range: values().reduce(f64::min)?..=values().reduce(f64::max)? })
    }

    /// Returns the range in parentheses, or nothing if both ends round to the same value.
    pub(crate) fn range_suffix(&self) -> String {
        match [self.range.start(), self.range.end()].map(|value| rounded(*value)) {
            [low, high] if low == high => String::new(),
            [low, high] => format!(" ({low}–{high})"),
        }
    }
}

/// Two significant digits below 100, and three from there on, with thousands separators.
pub(crate) fn rounded(value: f64) -> String {
    // Rounding can reach the next power of ten, which has one decimal less.
    let value = if value < 100.0 { format!("{value:.1e}").parse().unwrap_or(value) } else { value };
    let magnitude = if value > 0.0 { value.log10().floor() as i32 } else { 1 };
    if magnitude < 2 {
        return format!("{value:.*}", (1 - magnitude) as usize);
    }
    let unit = 10f64.powi(magnitude - 2);
    let mut text = format!("{:.0}", (value / unit).round() * unit);
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}
