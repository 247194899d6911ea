//! Times the pull with which a member at its limit sends its commit.

use std::time::Duration;

use super::timing::STALL_BACKOFF_DIVISOR;

/// A member whose commit is needed pulls again within these bounds.
const MIN_COMMIT_WAIT: Duration = Duration::from_millis(10);
const MAX_COMMIT_WAIT: Duration = Duration::from_secs(1);
/// A member with a fast listener pulls once before that, but not before this time.
const MIN_EARLY_COMMIT_WAIT: Duration = Duration::from_millis(1);

/// Returns how long the broker holds back an empty response, after which a member sends its commit with the next pull.
///
/// A member with a backlog often pulls before its listener has run, so this wait limits its rate. The first wait is therefore
/// split in two for a member that has committed quickly. `commit_delay` is the time that its last commit has taken. If the early
/// pull brings no commit, the later ones are not delayed.
pub(super) fn commit_wait(commit_delay: Duration, stalled_for: Duration) -> Duration {
    let early_wait = (commit_delay / 2).max(MIN_EARLY_COMMIT_WAIT);
    if early_wait.max(stalled_for) >= MIN_COMMIT_WAIT {
        (stalled_for / STALL_BACKOFF_DIVISOR).clamp(MIN_COMMIT_WAIT, MAX_COMMIT_WAIT)
    } else if stalled_for < early_wait {
        early_wait
    } else {
        MIN_COMMIT_WAIT - early_wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of pulls and the time until a member commits messages that take its listener `work`.
    fn pulls_until_commit(commit_delay: Duration, work: Duration) -> (usize, Duration) {
        let mut pulls = 0;
        let mut elapsed = Duration::ZERO;
        while elapsed < work {
            elapsed += commit_wait(commit_delay, elapsed);
            pulls += 1;
        }
        (pulls, elapsed)
    }

    #[test]
    fn a_fast_listener_reaches_the_shortest_wait() {
        let work = Duration::from_micros(300);
        let settled = (0..5).fold(Duration::MAX, |delay, _| pulls_until_commit(delay, work).1);
        assert_eq!(settled, Duration::from_millis(1));
    }

    #[test]
    fn an_early_pull_delays_no_commit_and_costs_at_most_one_pull() {
        let times = || (1..300).map(|step| Duration::from_micros(step * step * 7));
        for work in times() {
            let (usual_pulls, usual_time) = pulls_until_commit(Duration::MAX, work);
            for commit_delay in times() {
                let (pulls, time) = pulls_until_commit(commit_delay, work);
                let extra_pulls = usize::from(commit_delay < Duration::from_millis(20));
                assert!(pulls <= usual_pulls + extra_pulls && time <= usual_time, "{work:?} after {commit_delay:?}");
            }
        }
    }
}
