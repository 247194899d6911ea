//! A compacted topic and send-backs, beside the topics of the model.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Runner;
use crate::violation::{Checked, Invariant};

/// What was acknowledged.
#[derive(Default)]
pub(super) struct SideFlows {
    /// The last value of each key of the compacted topic.
    values: BTreeMap<usize, usize>,
    sent_back: i64,
    /// Whether a send-back or a recall may still wait for its time.
    pub(super) has_delayed: bool,
}

impl Runner {
    pub(super) async fn send_keyed(&mut self, key: usize) -> Checked {
        if self.side_flows.values.is_empty() {
            self.client.create_compacted_topic().await?;
        }
        self.client.send_keyed(key, self.executed).await?;
        self.side_flows.values.insert(key, self.executed);
        Ok(())
    }

    pub(super) async fn check_compacted_topic(&mut self) -> Checked {
        if self.side_flows.values.is_empty() {
            return Ok(());
        }
        self.server.await_dispatch().await;
        let (found, expected) = (self.client.last_values().await, &self.side_flows.values);
        Invariant::NoLoss.require(found == *expected, || format!("the compacted topic has {found:?}, not {expected:?}"))
    }

    pub(super) async fn send_back(&mut self) -> Checked {
        let log_offset = self.client.send_returnable().await?;
        self.server.await_dispatch().await;
        self.client.send_back(log_offset).await?;
        self.side_flows.sent_back += 1;
        self.side_flows.has_delayed = true;
        Ok(())
    }

    /// After all delays have passed: each send-back has made one retry.
    pub(super) async fn check_send_backs(&mut self) -> Checked {
        let expected = self.side_flows.sent_back;
        self.side_flows.has_delayed = false;
        if expected == 0 {
            return Ok(());
        }
        let deadline = Instant::now() + test_support::LIMIT;
        loop {
            let retries = self.client.retries_of_send_backs().await;
            if retries >= expected {
                return Invariant::NoDuplicate
                    .require(retries == expected, || format!("{retries} retries of {expected}"));
            }
            Invariant::NoLoss.require(Instant::now() < deadline, || format!("{retries} retries of {expected}"))?;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
