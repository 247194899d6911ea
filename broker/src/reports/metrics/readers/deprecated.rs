//! Deprecated metrics whose labels differ from those of their replacements.

use std::sync::atomic::Ordering;

use program::metrics::Series;
use remoting::server::Budget;
use remoting::{Histogram, RequestCode};

use crate::metadata::stats::Recorded;
use crate::reports::metrics::scrape::Scrape;

pub(in crate::reports::metrics) fn requests(scrape: &Scrape, series: &mut Series<'_>) {
    for (request, meter) in &scrape.source.meters {
        let count: u64 = meter.histograms().map(|(_, millis)| millis.count()).sum();
        series.add(&[&request_label(*request)], count);
    }
}

/// The metric measures processing time, so long polls that had to wait are left out.
pub(in crate::reports::metrics) fn request_latencies(scrape: &Scrape, series: &mut Series<'_>) {
    for (request, meter) in &scrape.source.meters {
        let immediate = meter.histograms().filter(|(response, _)| !response.parked);
        if let Some(millis) = Histogram::sum_of(immediate.map(|(_, millis)| millis)) {
            series.add_histogram(&[&request_label(*request)], &millis);
        }
    }
}

fn request_label(request: RequestCode) -> String {
    request.name().map_or_else(|| request.0.to_string(), str::to_owned)
}

pub(in crate::reports::metrics) fn bad_frames(_: &Scrape, series: &mut Series<'_>) {
    series.add(&[], Budget::process().refused.bad_frames.load(Ordering::Relaxed));
}

pub(in crate::reports::metrics) fn idle_closed(_: &Scrape, series: &mut Series<'_>) {
    series.add(&[], Budget::process().refused.idle.load(Ordering::Relaxed));
}

pub(in crate::reports::metrics) fn unread_closed(_: &Scrape, series: &mut Series<'_>) {
    series.add(&[], Budget::process().refused.unread.load(Ordering::Relaxed));
}

pub(in crate::reports::metrics) fn requested_delays(scrape: &Scrape, series: &mut Series<'_>) {
    for topic in &scrape.topics {
        if let Some(seconds) = topic.stats.histograms.get(Recorded::Delay) {
            series.add_histogram(&[&topic.topic_name], seconds);
        }
    }
}

pub(in crate::reports::metrics) fn timer_enqueue_latency(scrape: &Scrape, series: &mut Series<'_>) {
    if let Some(timer) = &scrape.parts().timer {
        series.add(&[], timer.untaken_millis());
    }
}

pub(in crate::reports::metrics) fn timer_dequeue_latency(scrape: &Scrape, series: &mut Series<'_>) {
    if let Some(timer) = &scrape.parts().timer {
        series.add(&[], timer.behind_millis());
    }
}
