//! Subscriptions that the broker has asked a client for, because a pull has arrived before its heartbeat.
//!
//! Java's client omits the heartbeat after a rebalance while another one is under way, and sends the next one 30 s later.
//! Its response to GET_CONSUMER_RUNNING_INFO (307) lists its subscriptions with their versions.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::Command;
use remoting::body::heartbeat::SubscriptionData;
use remoting::server::ConnHandle;
use serde::Deserialize;
use tokio::runtime::Handle;

use super::RunningInfoRequest;
use super::subscriptions::subscription_size;
use crate::base::limits::{self, MEMBERS, Priority, Reservation, decode_body};

/// A client that has not reported its subscription is not asked again for this time.
const FAILURE_BACKOFF: Duration = Duration::from_secs(5);
/// A report is kept for two intervals of the client's heartbeats.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);
/// The memory of a [`Report`] without its names and its subscription.
const REPORT_BYTES: usize = 400;

/// The connection, the group and the topic.
type Key = (u64, String, String);

/// Holds the latest report of each client about a subscription.
#[derive(Default)]
pub(crate) struct ReportedSubscriptions(Mutex<HashMap<Key, Arc<Report>>>);

/// One request to a client. The pulls of all its queues wait for the same one.
struct Report {
    asked_at: Instant,
    request: RunningInfoRequest,
    /// The value is set when the client has named the subscription.
    response: Arc<OnceLock<(Arc<SubscriptionData>, Reservation)>>,
    _memory: Reservation,
}

/// The part of the client's response that is needed.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RunningInfo {
    subscription_set: Vec<SubscriptionData>,
}

impl Report {
    fn subscription(&self, min_version: i64) -> Option<Arc<SubscriptionData>> {
        let (subscription, _) = self.response.get()?;
        (subscription.sub_version >= min_version).then(|| subscription.clone())
    }

    /// Whether a pull with this version needs a new request.
    fn is_outdated(&self, version: i64) -> bool {
        match self.response.get() {
            None => !self.request.is_open() && self.asked_at.elapsed() > FAILURE_BACKOFF,
            Some((subscription, _)) => subscription.sub_version < version,
        }
    }
}

impl ReportedSubscriptions {
    /// Returns the subscription that the client on a connection has reported, if it has at least this version.
    pub(crate) fn get(&self, conn: u64, group: &str, topic: &str, version: i64) -> Option<Arc<SubscriptionData>> {
        self.0.lock().get(&(conn, group.to_owned(), topic.to_owned()))?.subscription(version)
    }

    /// As [`ReportedSubscriptions::get`], but asks the client if necessary.
    pub(crate) async fn fetch(
        &self,
        conn: &ConnHandle,
        group: &str,
        topic: &str,
        version: i64,
    ) -> Option<Arc<SubscriptionData>> {
        // The first report may have been under way when the client raised its version.
        for _ in 0..2 {
            let report = self.current_report(conn, group, topic, version)?;
            report.request.clone().wait().await;
            report.response.get()?;
            if let Some(subscription) = report.subscription(version) {
                return Some(subscription);
            }
        }
        None
    }

    /// Removes the reports that heartbeats have replaced by now.
    pub(super) fn sweep(&self) {
        let mut reports = self.0.lock();
        reports.retain(|_, report| report.request.is_open() || report.asked_at.elapsed() < REPORT_LIFETIME);
        limits::shrink_if_sparse(&mut reports);
    }

    /// Returns `None` if the memory limit has no room for a new report.
    fn current_report(&self, conn: &ConnHandle, group: &str, topic: &str, version: i64) -> Option<Arc<Report>> {
        let key = (conn.id(), group.to_owned(), topic.to_owned());
        let mut reports = self.0.lock();
        if let Some(report) = reports.get(&key).filter(|report| !report.is_outdated(version)) {
            return Some(report.clone());
        }
        let memory = MEMBERS.try_reserve(REPORT_BYTES + key.1.len() + key.2.len(), Priority::Bulk).ok()?;
        let response = Arc::new(OnceLock::new());
        let on_response = {
            let (response, topic) = (response.clone(), topic.to_owned());
            move |command: Command| {
                if let Some(subscription) = find_subscription(&command, &topic) {
                    response.get_or_init(|| subscription);
                }
            }
        };
        let request = RunningInfoRequest::send(&Handle::current(), conn, group, None, on_response).ok()?;
        let report = Arc::new(Report { asked_at: Instant::now(), request, response, _memory: memory });
        reports.insert(key, report.clone());
        Some(report)
    }
}

fn find_subscription(response: &Command, topic: &str) -> Option<(Arc<SubscriptionData>, Reservation)> {
    let (info, _memory) = decode_body::<RunningInfo>(&response.body).ok()?;
    let subscription = info.subscription_set.into_iter().find(|subscription| subscription.topic == topic)?;
    let memory = MEMBERS.try_reserve(subscription_size(&subscription), Priority::Bulk).ok()?;
    Some((Arc::new(subscription), memory))
}
