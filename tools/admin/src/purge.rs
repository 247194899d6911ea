//! Empties a topic, and keeps the topic with its groups, settings and offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use remoting::body::backlog::Pending;
pub use remoting::body::purge::PurgeReport;
use remoting::body::purge::PurgeTopic;
use remoting::{Command, RequestCode};

use crate::{Admin, Broker, Error, PerBroker};

/// A broker waits several times for its disk and its replicas, and then says what it has not done.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Says what a purge does about undelivered messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeMode {
    /// The brokers only count.
    DryRun,
    /// A broker that has undelivered messages purges nothing.
    OnlyDelivered,
    Force,
}

/// What a purge would remove.
#[derive(Clone, Debug)]
pub struct PurgePreview {
    /// The masters that have the topic.
    pub masters: Vec<Broker>,
    /// The sums of all masters.
    pub total: PurgeReport,
}

impl Admin {
    /// Counts what a purge of the messages before a time (ms since the epoch), or of all, would remove.
    ///
    /// # Errors
    /// A master of the topic does not respond, or cannot purge.
    pub async fn preview_purge(&self, topic: &str, before: Option<i64>) -> Result<PurgePreview, Error> {
        let masters = self.masters_for_topic_change(topic).await?;
        let reports = self.purge(masters.clone(), topic, before, PurgeMode::DryRun).await.into_values()?;
        Ok(PurgePreview { masters, total: total(&reports) })
    }

    /// Purges a topic on its masters. A repetition purges the messages that have arrived since, unless it has a time.
    pub async fn purge(
        &self,
        masters: Vec<Broker>,
        topic: &str,
        before: Option<i64>,
        mode: PurgeMode,
    ) -> PerBroker<PurgeReport> {
        let header = PurgeTopic {
            topic: topic.into(),
            before,
            dry_run: mode == PurgeMode::DryRun,
            force: mode == PurgeMode::Force,
        };
        let request = &Command::request(RequestCode::PURGE_TOPIC).header(&header);
        let admin = &self.with_timeout(PURGE_TIMEOUT.max(self.timeout()));
        let purge = |master: Broker| async move {
            match admin.call_json(master.reachable_address()?, request.clone()).await {
                Err(error) if error.is_unsupported() => Err(Error::Failed(format!(
                    "broker {} cannot purge: that needs FerroMQ 0.8.0 or later",
                    master.name
                ))),
                report => report,
            }
        };
        self.each(masters, purge).await
    }
}

/// Adds the reports of several masters up.
pub fn total<'a>(reports: impl IntoIterator<Item = &'a PurgeReport>) -> PurgeReport {
    let mut sum = PurgeReport::default();
    let mut undelivered = BTreeMap::<_, u64>::new();
    for report in reports {
        sum.messages += report.messages;
        for Pending { state, group, topic, messages } in report.undelivered.iter().cloned() {
            *undelivered.entry((state, group, topic)).or_default() += messages;
        }
    }
    let entries = undelivered.into_iter();
    sum.undelivered = entries.map(|((state, group, topic), count)| Pending::new(state, group, topic, count)).collect();
    sum
}
