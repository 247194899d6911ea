//! The gRPC service.

use grpc::Rpc;
use program::metrics::Series;

use crate::reports::metrics::scrape::Scrape;

pub(in crate::reports::metrics) fn connections(scrape: &Scrape, series: &mut Series<'_>) {
    if let Some(service) = &scrape.grpc {
        series.add(&[], service.statistics().connections());
    }
}

pub(in crate::reports::metrics) fn dropped_trace_events(scrape: &Scrape, series: &mut Series<'_>) {
    if let Some(service) = &scrape.grpc {
        series.add(&[], service.statistics().dropped_trace_events());
    }
}

pub(in crate::reports::metrics) fn open_calls(scrape: &Scrape, series: &mut Series<'_>) {
    let Some(service) = &scrape.grpc else { return };
    for rpc in Rpc::ALL {
        series.add(&[rpc.name()], service.statistics().open_calls(*rpc));
    }
}

pub(in crate::reports::metrics) fn durations(scrape: &Scrape, series: &mut Series<'_>) {
    let Some(service) = &scrape.grpc else { return };
    for (rpc, code, durations) in service.statistics().calls() {
        series.add_histogram(&[rpc.name(), &code.as_str_name().to_ascii_lowercase()], durations);
    }
}
