//! A chart of the percentiles of send latency, in SVG. Each load has a panel, and both axes are logarithmic.

use super::loads::{Contender, Load};
use super::results::{CHART_PERMILLES, Results};

const PANELS_PER_ROW: usize = 3;
// In pixels.
const TITLE_HEIGHT: usize = 90;
const AXIS_WIDTH: usize = 52;
const LEGEND_WIDTH: usize = 140;
const PANEL_WIDTH: usize = 285;
const PANEL_HEIGHT: usize = 200;
const PLOT_WIDTH: f64 = 210.0;
const PLOT_HEIGHT: f64 = 140.0;

pub(super) fn svg(results: &Results) -> String {
    let loads = results.loads();
    let (width, height) =
        (PANELS_PER_ROW * PANEL_WIDTH, TITLE_HEIGHT + loads.len().div_ceil(PANELS_PER_ROW) * PANEL_HEIGHT);
    let mut out = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' font-family='sans-serif' \
         font-size='12' fill='#1f2328'>\n<rect width='100%' height='100%' fill='#fff'/>\n\
         <text x='{AXIS_WIDTH}' y='26' font-size='15'>Send latency at a steady rate, in ms (lower is better)</text>\n"
    );
    for (number, server) in results.servers(&loads).into_iter().enumerate() {
        let x = AXIS_WIDTH + number * LEGEND_WIDTH;
        out += &format!("<text x='{x}' y='50' fill='{}'>■ {}</text>\n", colour(server), server.label());
    }
    for (number, load) in loads.iter().enumerate() {
        let (x, y) =
            (AXIS_WIDTH + number % PANELS_PER_ROW * PANEL_WIDTH, TITLE_HEIGHT + number / PANELS_PER_ROW * PANEL_HEIGHT);
        out += &format!("<g transform='translate({x} {y})'>\n{}</g>\n", panel(results, load));
    }
    out + "</svg>\n"
}

fn panel(results: &Results, load: &Load) -> String {
    let servers = results.servers(&[*load]);
    let exponents = || servers.iter().flat_map(|server| curve(results, load, *server)).map(|(_, exponent)| exponent);
    let low = exponents().reduce(f64::min).unwrap_or_default().floor();
    let high = exponents().fold(low + 1.0, f64::max).ceil();
    let y = |exponent: f64| (high - exponent) / (high - low) * PLOT_HEIGHT;
    let x = |permille: usize| (500.0 / (1000 - permille) as f64).log(500.0) * PLOT_WIDTH;

    let mut out = format!("<text y='-10' font-weight='bold'>{}</text>\n", load.label.replace('`', ""));
    for exponent in low as i32..=high as i32 {
        let (y, millis) = (y(exponent.into()), 10f64.powi(exponent));
        out += &format!(
            "<path d='M0 {y:.0}h{PLOT_WIDTH}' stroke='#d8dee4'/><text x='-6' y='{y:.0}' dy='4' text-anchor='end'>{millis}</text>\n"
        );
    }
    for permille in [500, 900, 990, 999] {
        let (x, percent) = (x(permille), permille as f64 / 10.0);
        out += &format!("<text x='{x:.0}' y='{PLOT_HEIGHT}' dy='18' text-anchor='middle'>p{percent}</text>\n");
    }
    for server in servers {
        let points =
            curve(results, load, server).map(|(permille, exponent)| format!("{:.0},{:.0}", x(permille), y(exponent)));
        let (points, colour) = (Vec::from_iter(points).join(" "), colour(server));
        out += &format!("<polyline points='{points}' stroke='{colour}' stroke-width='2' fill='none'/>\n");
    }
    out
}

/// Returns each permille with the decimal logarithm of the rounds' median latency.
fn curve(results: &Results, load: &Load, server: Contender) -> impl Iterator<Item = (usize, f64)> {
    CHART_PERMILLES.into_iter().filter_map(move |permille| {
        let figure = results.figure(load, server, |outcome| outcome.send_ms_by_permille.get(&permille))?;
        Some((permille, figure.median.log10()))
    })
}

fn colour(server: Contender) -> &'static str {
    match server {
        Contender::Java => "#8c959f",
        Contender::Kafka => "#4c8fd6",
        Contender::KafkaFsync => "#1b4580",
        Contender::Baseline => "#bf8700",
        Contender::FerroMq => "#d9541e",
        Contender::Floor => "#2da44e",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_has_a_curve_on_a_logarithmic_scale() {
        let mut results = Results::example();
        results.runs.retain(|run| run.load == "sync");
        let svg = svg(&results);
        let curves = svg.split("<polyline points='").skip(1).map(|rest| rest.split('\'').next().unwrap());
        assert_eq!(Vec::from_iter(curves), ["0,140 210,0", "0,140 210,70"]);
    }
}
