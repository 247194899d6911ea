//! What the clients of a topic have seen, and the figures that follow from it.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Milliseconds since the epoch.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// The times of events by kind and message number. The kinds are `sending`, `sent`, `failed` and the consumer groups.
#[derive(Default)]
pub(super) struct Events(BTreeMap<String, BTreeMap<u64, Vec<u64>>>);

/// The result of one client.
#[derive(Debug, Default)]
pub struct Observed {
    /// The longest time without a message, or that a message was late.
    pub pause: Duration,
    /// A producer's sends.
    pub sent: usize,
    /// Those that succeeded.
    pub acknowledged: usize,
    /// Those that failed after the warm-up.
    pub failed: usize,
    /// The distinct messages that a consumer got, including those of failed sends that were stored.
    pub received: usize,
    /// The acknowledged messages that it did not get.
    pub lost: usize,
    /// Its repeated deliveries.
    pub duplicates: usize,
}

impl Events {
    /// Reads lines of `KIND NUMBER MILLIS`; the last one may be incomplete.
    pub(super) fn parse(text: &str) -> Self {
        let mut events = Self::default();
        for line in text.rsplit_once('\n').map_or("", |(lines, _)| lines).lines() {
            let [kind, number, time] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let times = events.0.entry(kind.to_owned()).or_default().entry(number.parse().unwrap()).or_default();
            times.push(time.parse().unwrap());
        }
        events
    }

    fn of(&self, kind: &str) -> &BTreeMap<u64, Vec<u64>> {
        static NONE: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        self.0.get(kind).unwrap_or(&NONE)
    }

    /// Whether a group has every acknowledged message that was sent before `time`.
    pub(super) fn has_all(&self, group: &str, time: u64) -> bool {
        let mut sent = self.of("sent").iter().filter(|(_, times)| times[0] < time);
        sent.all(|(number, _)| self.of(group).contains_key(number))
    }

    /// Whether a group has a message whose send began after `time`.
    pub(super) fn has_any_since(&self, group: &str, time: u64) -> bool {
        self.of(group).keys().any(|number| self.of("sending")[number][0] > time)
    }

    /// Returns the number of events of a kind.
    pub(super) fn count(&self, kind: &str) -> usize {
        self.of(kind).values().map(Vec::len).sum()
    }

    /// Whether every send has its result.
    pub(super) fn is_settled(&self) -> bool {
        self.of("sending").len() == self.of("sent").len() + self.of("failed").len()
    }

    /// The number of acknowledged sends that began after `time`.
    pub(super) fn sent_since(&self, time: u64) -> usize {
        self.of("sent").keys().filter(|number| self.of("sending")[number][0] > time).count()
    }

    /// The producer's result from `since` on.
    pub(super) fn producer(&self, since: u64) -> Observed {
        let failed = self.of("failed").values().filter(|times| times[0] >= since).count();
        let (sent, acknowledged) = (self.of("sending").len(), self.of("sent").len());
        Observed { pause: self.longest_gap("sent", since), sent, acknowledged, failed, ..Observed::default() }
    }

    /// A consumer group's result from `since` on.
    pub(super) fn consumer(&self, group: &str, since: u64) -> Observed {
        let (received, sending) = (self.of(group), self.of("sending"));
        let delays = received.iter().filter(|(number, _)| sending[number][0] >= since);
        let delay = delays.map(|(number, times)| times[0].saturating_sub(sending[number][0])).max().unwrap_or(0);
        Observed {
            pause: self.longest_gap(group, since).max(Duration::from_millis(delay)),
            received: received.len(),
            lost: self.of("sent").keys().filter(|number| !received.contains_key(number)).count(),
            duplicates: received.values().map(|times| times.len() - 1).sum(),
            ..Observed::default()
        }
    }

    fn longest_gap(&self, kind: &str, since: u64) -> Duration {
        let mut times: Vec<_> = self.of(kind).values().map(|times| times[0].max(since)).collect();
        times.sort_unstable();
        Duration::from_millis(times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0))
    }
}

#[test]
fn pauses_losses_and_duplicates_are_counted() {
    let events = Events::parse(
        "sending 0 10\nsent 0 11\ng 0 12\nsending 1 20\nfailed 1 30\nsending 2 40\nsent 2 50\nsending 3 60\nsent 3 61\n\
         g 0 70\ng 3 200\ng 2 2",
    );
    let (producer, consumer) = (events.producer(15), events.consumer("g", 15));
    assert_eq!((producer.pause.as_millis(), producer.failed), (35, 1));
    assert_eq!((consumer.pause.as_millis(), consumer.lost, consumer.duplicates), (185, 1, 1));
    assert_eq!((producer.sent, producer.acknowledged, consumer.received), (4, 3, 2));
    assert!(events.has_all("g", 50) && !events.has_all("g", 51));
}
