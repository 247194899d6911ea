//! Pop consumption.

use program::metrics::Series;

use crate::reports::metrics::scrape::Scrape;

pub(in crate::reports::metrics) fn kept(scrape: &Scrape, series: &mut Series<'_>) {
    series.add(&[], scrape.parts().popper.unsettled_pops());
}

pub(in crate::reports::metrics) fn kept_offsets(scrape: &Scrape, series: &mut Series<'_>) {
    series.add(&[], scrape.parts().popper.unsettled_queues());
}

pub(in crate::reports::metrics) fn settle_times(scrape: &Scrape, series: &mut Series<'_>) {
    series.add_histogram(&[], scrape.parts().popper.settle_times());
}

pub(in crate::reports::metrics) fn revive_lag(scrape: &Scrape, series: &mut Series<'_>) {
    for behind in scrape.parts().popper.revival() {
        series.add(&[&behind.queue_id.to_string()], behind.records);
    }
}

pub(in crate::reports::metrics) fn revive_latency(scrape: &Scrape, series: &mut Series<'_>) {
    for behind in scrape.parts().popper.revival() {
        series.add(&[&behind.queue_id.to_string()], behind.millis);
    }
}
