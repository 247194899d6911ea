//! Requests and connections.

use std::sync::atomic::Ordering;

use program::metrics::Series;
use remoting::server::Budget;
use remoting::server::meter::Delivery;
use remoting::{Histogram, RequestCode, ResponseCode};

use crate::reports::metrics::scrape::{Scrape, flag};

/// The value of `protocol_type`.
const PROTOCOL: &str = "remoting";

/// Java's thread pools. This broker has one, for requests that may read the disk; they count as `admin`.
const PROCESSORS: [&str; 12] = [
    "send",
    "async_put",
    "pull",
    "ack",
    "query_message",
    "client_manager",
    "heartbeat",
    "lite_pull",
    "transaction",
    "consumer_manager",
    "admin",
    "reply",
];

pub(in crate::reports::metrics) fn waiting(_: &Scrape, series: &mut Series<'_>) {
    for processor in PROCESSORS {
        series.add(&[processor], if processor == "admin" { Budget::process().unstarted() } else { 0 });
    }
}

pub(in crate::reports::metrics) fn durations(scrape: &Scrape, series: &mut Series<'_>) {
    for (request, meter) in &scrape.source.meters {
        let request = request.name().map_or_else(|| request.0.to_string(), str::to_lowercase);
        for (answer, millis) in meter.histograms() {
            let response = ResponseCode(answer.code).name();
            let response = response.map_or_else(|| answer.code.to_string(), str::to_lowercase);
            let result = match answer.delivery {
                Delivery::Sent => "success",
                Delivery::Oneway => "oneway",
                Delivery::Closed => "write_channel_failed",
            };
            series.add_histogram(&[&request, &response, flag(answer.parked), result, PROTOCOL], millis);
        }
    }
}

/// Calls `add` with the result and the durations of requests with one of these codes.
pub(super) fn each_result(scrape: &Scrape, requests: &[RequestCode], mut add: impl FnMut(&str, &Histogram)) {
    let meters = scrape.source.meters.iter().filter(|(request, _)| requests.contains(request));
    let answers: Vec<_> = meters.flat_map(|(_, meter)| meter.histograms()).collect();
    for (result, succeeded) in [("success", true), ("failure", false)] {
        let chosen = answers.iter().filter(|(answer, _)| (answer.code == ResponseCode::SUCCESS.0) == succeeded);
        if let Some(all) = Histogram::sum_of(chosen.map(|(_, millis)| millis)) {
            add(result, &all);
        }
    }
}

pub(in crate::reports::metrics) fn closed(_: &Scrape, series: &mut Series<'_>) {
    let refused = &Budget::process().refused;
    for (reason, count) in [
        ("bad_frame", &refused.bad_frames),
        ("idle", &refused.idle),
        ("unread", &refused.unread),
        ("stuck", &refused.stuck),
    ] {
        series.add(&[reason], count.load(Ordering::Relaxed));
    }
}

pub(in crate::reports::metrics) fn overload(_: &Scrape, series: &mut Series<'_>) {
    series.add(&[], Budget::process().refused.overload.load(Ordering::Relaxed));
}
