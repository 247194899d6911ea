//! Remembers the clients that have not responded to a question in time, beyond the life of their connections.
//!
//! A blocked client reconnects every few seconds. A question on each new connection would keep it blocked for ever.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::base::limits::{self, MEMBERS, Reservation};

/// A client that still runs sends a heartbeat twice in this time.
const MAX_ABSENCE: Duration = Duration::from_secs(60);
/// The memory of a [`Silence`] and its key, without their names.
const SILENCE_BYTES: usize = 256;

/// Identifies the consumer of a group on any of its connections.
pub(super) struct ConsumerIdentity {
    pub(super) group: Box<str>,
    pub(super) host: IpAddr,
    /// It is `None` on a connection without a heartbeat.
    pub(super) client_id: Option<Arc<str>>,
}

/// The key is a group and a host.
#[derive(Default)]
pub(super) struct SilentClients(Mutex<HashMap<(Box<str>, IpAddr), Silence>>);

struct Silence {
    /// It is `None` if any client of the host may be the silent one.
    client_id: Option<Arc<str>>,
    seen_at: Instant,
    _memory: Reservation,
}

impl ConsumerIdentity {
    fn key(&self) -> (Box<str>, IpAddr) {
        (self.group.clone(), self.host)
    }
}

impl Silence {
    fn may_belong_to(&self, consumer: &ConsumerIdentity) -> bool {
        self.client_id.as_ref().zip(consumer.client_id.as_ref()).is_none_or(|(silent, other)| silent == other)
    }
}

impl SilentClients {
    pub(super) fn note_silence(&self, consumer: &ConsumerIdentity) {
        let mut silences = self.0.lock();
        let key = consumer.key();
        let is_alone = silences.get(&key).is_none_or(|earlier| earlier.client_id == consumer.client_id);
        let client_id = consumer.client_id.clone().filter(|_| is_alone);
        let _memory = MEMBERS.reserve(SILENCE_BYTES + consumer.group.len() + client_id.as_deref().map_or(0, str::len));
        silences.insert(key, Silence { client_id, seen_at: Instant::now(), _memory });
    }

    pub(super) fn note_response(&self, consumer: &ConsumerIdentity) {
        let mut silences = self.0.lock();
        let key = consumer.key();
        if silences.get(&key).is_some_and(|silence| silence.may_belong_to(consumer)) {
            silences.remove(&key);
        }
    }

    /// Returns whether a consumer may be a silent one. The silence is remembered for as long as such a consumer appears.
    pub(super) fn recognize(&self, consumer: &ConsumerIdentity) -> bool {
        let mut silences = self.0.lock();
        let silence = silences.get_mut(&consumer.key()).filter(|silence| silence.may_belong_to(consumer));
        silence.map(|silence| silence.seen_at = Instant::now()).is_some()
    }

    /// Forgets the clients that no longer appear.
    pub(super) fn sweep(&self) {
        let mut silences = self.0.lock();
        silences.retain(|_, silence| silence.seen_at.elapsed() < MAX_ABSENCE);
        limits::shrink_if_sparse(&mut silences);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer(group: &str, host: u8, client_id: Option<&str>) -> ConsumerIdentity {
        ConsumerIdentity { group: group.into(), host: [10, 0, 0, host].into(), client_id: client_id.map(Arc::from) }
    }

    #[test]
    fn a_silence_concerns_only_the_consumers_that_may_be_the_silent_one() {
        let clients = SilentClients::default();
        let first = consumer("G", 1, Some("a"));
        let neighbor = consumer("G", 1, Some("b"));
        clients.note_silence(&first);
        clients.note_response(&neighbor);
        assert!(clients.recognize(&first) && clients.recognize(&consumer("G", 1, None)));
        for other in [&neighbor, &consumer("H", 1, Some("a")), &consumer("G", 2, None)] {
            assert!(!clients.recognize(other));
        }
        clients.note_silence(&neighbor);
        assert!(clients.recognize(&first) && clients.recognize(&neighbor));
        clients.note_response(&first);
        assert!(!clients.recognize(&first));
    }
}
