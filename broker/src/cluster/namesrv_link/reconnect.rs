//! Retries a name server that has just become unreachable, such as one that starts together with the broker.

use std::iter;
use std::time::Duration;

use super::{NamesrvLink, PROBE_PERIOD};

const FIRST_DELAY: Duration = Duration::from_millis(25);
/// The backoff stays at this delay for [`STARTUP_RETRIES`], about as long as a JVM may need to start.
const STARTUP_DELAY: Duration = Duration::from_millis(250);
const STARTUP_RETRIES: usize = 40;

/// The delays before the retries: exponential backoff with a plateau, until the regular probe is as frequent.
fn delays() -> impl Iterator<Item = Duration> {
    let doubling =
        |from, limit| iter::successors(Some(from), |delay| Some(*delay * 2)).take_while(move |delay| *delay < limit);
    doubling(FIRST_DELAY, STARTUP_DELAY)
        .chain(iter::repeat_n(STARTUP_DELAY, STARTUP_RETRIES))
        .chain(doubling(STARTUP_DELAY * 2, PROBE_PERIOD))
}

impl NamesrvLink {
    /// Runs the retries, once for each outage of a name server. Never returns.
    pub(super) async fn reconnect(&self) {
        let mut retries = None;
        loop {
            let delay = retries.as_mut().and_then(Iterator::next);
            tokio::select! {
                () = self.servers.next_outage() => retries = Some(delays()),
                () = tokio::time::sleep(delay.unwrap_or_default()), if delay.is_some() => {
                    match self.servers.unreachable() {
                        unreachable if unreachable.is_empty() => retries = None,
                        unreachable => self.probe(unreachable).await,
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_quick_for_ten_seconds_and_then_end() {
        let delays: Vec<_> = delays().collect();
        assert!(delays.is_sorted() && delays.len() < 50, "{delays:?}");
        let quick: Duration = delays.iter().filter(|delay| delay.as_millis() <= 250).sum();
        assert!(quick >= Duration::from_secs(10), "{quick:?}");
    }
}
