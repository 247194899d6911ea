//! Time series as SVG. A missing value is a gap in its line, never zero.
//!
//! Lines are drawn in a box that stretches with the window; labels are placed by percentages, so they keep their shape.

use std::fmt::Write;

use maud::{Html, html};

use super::{Tone, format};

/// The width and height of the box in which lines are drawn.
const BOX: f64 = 1000.0;
const GRID_LINES: u32 = 4;
/// The most points that show their values under the pointer.
const MAX_TOOLTIPS: usize = 60;

/// A value at a time in milliseconds since the epoch.
pub(crate) type Point = (i64, Option<f64>);

/// One line of a chart.
pub(crate) struct Series<'a> {
    pub(crate) label: &'a str,
    pub(crate) tone: Tone,
    /// Oldest first. The series of one chart have the same times.
    pub(crate) points: Vec<Point>,
}

/// A small line without axes, for a table or a tile.
pub(crate) fn sparkline(tone: Tone, points: &[Point]) -> Html {
    sparkline_up_to(tone, points, 0.0)
}

/// A sparkline whose height stands for `top` at least, so that small values look small.
pub(crate) fn sparkline_up_to(tone: Tone, points: &[Point], top: f64) -> Html {
    let Some(mut scale) = Scale::of(points.iter()) else { return html! { svg.sparkline aria-hidden="true" {} } };
    scale.top = scale.top.max(top);
    html! {
        svg.sparkline viewBox="0 0 1000 1000" preserveAspectRatio="none" aria-hidden="true" {
            (scale.draw(tone, points))
        }
    }
}

/// A chart with axes and a legend. `unit` formats a value.
pub(crate) fn chart(series: &[Series<'_>], unit: fn(f64) -> String) -> Html {
    let Some(mut scale) = Scale::of(series.iter().flat_map(|series| &series.points)) else {
        return html! { div.chart-placeholder { "No samples yet" } };
    };
    let step = round_up(scale.top / f64::from(GRID_LINES));
    scale.top = step * f64::from(GRID_LINES);
    let value = |point: Option<&Point>| point.and_then(|point| point.1).map_or_else(|| "unknown".to_owned(), unit);
    let describe = |position: usize| {
        let values = series.iter().map(|series| format!("{} {}", series.label, value(series.points.get(position))));
        values.collect::<Vec<_>>().join(" · ")
    };
    let times = &series[0].points;
    let stride = times.len().div_ceil(MAX_TOOLTIPS).max(1);
    let column = 1.0 / (times.len().saturating_sub(1) / stride).max(1) as f64;
    html! {
        figure.chart {
            figcaption {
                @for series in series {
                    span.legend.(series.tone.class()) { (series.label) " " strong { (value(series.points.last())) } }
                }
            }
            svg role="img" aria-label=(describe(times.len().saturating_sub(1))) {
                @for line in 0..=GRID_LINES {
                    @let y = percent(1.0 - f64::from(line) / f64::from(GRID_LINES));
                    line.grid x1="0" x2="100%" y1=(y) y2=(y) {}
                    text x="-8" y=(y) dy="4" text-anchor="end" { (unit(step * f64::from(line))) }
                }
                @for (share, anchor) in [(0.0, "start"), (0.5, "middle"), (1.0, "end")] {
                    text x=(percent(share)) y="100%" dy="18" text-anchor=(anchor) {
                        (format::time_of_day(scale.start + (scale.span * share) as i64))
                    }
                }
                svg viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                    @for series in series { (scale.draw(series.tone, &series.points)) }
                }
                @for (position, (time, _)) in times.iter().enumerate().step_by(stride) {
                    @let x = scale.x(*time);
                    @let left = (x - column / 2.0).max(0.0);
                    g.tooltip {
                        rect x=(percent(left)) width=(percent((x + column / 2.0).min(1.0) - left)) height="100%" {}
                        line x1=(percent(x)) x2=(percent(x)) y1="0" y2="100%" {}
                        text x=(percent(x)) y="-6" text-anchor=(if x < 0.5 { "start" } else { "end" }) {
                            (format::time_of_day(*time)) " · " (describe(position))
                        }
                    }
                }
            }
        }
    }
}

/// A chart of messages per second in and out.
pub(crate) fn throughput(input: Vec<Point>, output: Vec<Point>) -> Html {
    let input = Series { label: "In", tone: Tone::Info, points: input };
    chart(&[input, Series { label: "Out", tone: Tone::Good, points: output }], format::compact_rate)
}

/// Maps times and values into the box. Values start at zero.
struct Scale {
    start: i64,
    span: f64,
    top: f64,
}

impl Scale {
    /// `None` unless there are values at two different times.
    fn of<'a>(points: impl Iterator<Item = &'a Point> + Clone) -> Option<Scale> {
        let start = points.clone().filter(|point| point.1.is_some()).map(|point| point.0).min()?;
        let end = points.clone().map(|point| point.0).max()?;
        let top = points.filter_map(|point| point.1).fold(1.0, f64::max);
        (end > start).then_some(Scale { start, span: (end - start) as f64, top })
    }

    fn x(&self, time: i64) -> f64 {
        ((time - self.start) as f64 / self.span).max(0.0)
    }

    fn draw(&self, tone: Tone, points: &[Point]) -> Html {
        let (mut line, mut area) = (String::new(), String::new());
        for run in points.split(|point| point.1.is_none()).filter(|run| !run.is_empty()) {
            let mut path = String::new();
            for (time, value) in run {
                let y = 1.0 - value.unwrap_or_default().max(0.0) / self.top;
                let _ = write!(path, " {:.0} {:.0}", self.x(*time) * BOX, y * BOX);
            }
            let _ = write!(line, "M{path}h0");
            let _ = write!(area, "M{:.0} {BOX}{path}V{BOX}z", self.x(run[0].0) * BOX);
        }
        html! { g.(tone.class()) { path.area d=(area) {} path.line d=(line) {} } }
    }
}

/// The next step of an axis that is easy to read.
fn round_up(step: f64) -> f64 {
    let power = 10_f64.powf(step.log10().floor());
    [1.0, 1.5, 2.0, 2.5, 3.0, 4.0, 5.0, 7.5]
        .into_iter()
        .map(|factor| factor * power)
        .find(|round| *round >= step)
        .unwrap_or(10.0 * power)
}

fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_value_is_a_gap() {
        let points = [(0, Some(0.0)), (1, Some(10.0)), (2, None), (3, Some(5.0)), (4, Some(5.0))];
        let svg = sparkline(Tone::Info, &points).into_string();
        assert!(svg.contains(r#"d="M 0 1000 250 0h0M 750 500 1000 500h0""#), "{svg}");
        for points in [vec![], vec![(1, Some(1.0))], vec![(1, None), (2, None)]] {
            let chart = chart(&[Series { label: "Lag", tone: Tone::Info, points }], format::compact);
            assert!(chart.into_string().contains("No samples"));
        }
    }
}
