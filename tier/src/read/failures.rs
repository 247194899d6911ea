//! Remembers the objects whose last download has failed.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use lru::LruCache;

use crate::error::Error;
use crate::format::ObjectId;

const MAX_OBJECTS: NonZeroUsize = NonZeroUsize::new(256).unwrap();
/// A failure that lasts for less than this is not reported.
const MIN_REPORTED_DURATION: Duration = Duration::from_secs(2);
/// A waiting consumer meets its failure again within this time.
const REPORT_TIME: Duration = Duration::from_secs(300);

pub(super) struct Failures(LruCache<ObjectId, Failure>);

struct Failure {
    error: Error,
    first_at: Instant,
    last_at: Instant,
}

impl Failures {
    pub(super) fn new() -> Failures {
        Failures(LruCache::new(MAX_OBJECTS))
    }

    /// Notes the result of a download.
    pub(super) fn note(&mut self, object: ObjectId, error: Option<&Error>, now: Instant) {
        let earlier = self.0.pop(&object).filter(|earlier| now - earlier.last_at < REPORT_TIME);
        if let Some(error) = error.cloned() {
            self.0.put(object, Failure { error, first_at: earlier.map_or(now, |it| it.first_at), last_at: now });
        }
    }

    pub(super) fn of(&self, object: ObjectId) -> Option<&Error> {
        self.0.peek(&object).map(|failure| &failure.error)
    }

    /// Returns the newest error that retries have not ended. Corruption has its own report.
    pub(super) fn persistent(&self, now: Instant) -> Option<&Error> {
        let recent = self.0.iter().map(|(_, failure)| failure).take_while(|it| now - it.last_at < REPORT_TIME);
        let repeated = recent.filter(|it| it.error.is_lasting() || it.last_at - it.first_at >= MIN_REPORTED_DURATION);
        repeated.map(|failure| &failure.error).find(|error| !error.is_corruption())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Node;

    #[test]
    fn only_a_persistent_failure_is_reported() {
        let (mut failures, start) = (Failures::new(), Instant::now());
        let (object, other, later) = (Node::default().data(0), Node::default().data(1), start + MIN_REPORTED_DURATION);
        let [denied, archived] = ["AccessDenied", "InvalidObjectState"].map(|text| Error::Unreachable(text.into()));
        failures.note(object, Some(&denied), start);
        assert_eq!(failures.persistent(later), None);
        failures.note(object, Some(&denied), later);
        failures.note(other, None, later);
        assert_eq!([later, later + REPORT_TIME].map(|now| failures.persistent(now)), [Some(&denied), None]);
        failures.note(object, None, later);
        assert_eq!(failures.persistent(later), None);
        failures.note(other, Some(&archived), later);
        assert_eq!(failures.persistent(later), Some(&archived));
    }
}
