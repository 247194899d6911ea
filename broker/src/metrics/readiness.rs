//! The reasons for which `/ready` fails.

use crate::parts::Parts;

pub(super) fn why_not_ready(parts: &Parts) -> Vec<&'static str> {
    let awaits_others = parts.controller_link.as_ref().is_some_and(|link| link.awaits_other_brokers());
    let availability = match awaits_others && !parts.link.is_closed() {
        true => None,
        false => parts.link.why_unregistered().or_else(|| why_not_replicating(parts)),
    };
    parts.store.health().why_refused().into_iter().chain(availability).collect()
}

/// For a broker in controller mode.
fn why_not_replicating(parts: &Parts) -> Option<&'static str> {
    if !parts.identity.role.is_slave() {
        return parts.ha.why_fenced();
    }
    let link = parts.controller_link.as_ref()?;
    let controller_mode = parts.ha.controller_mode()?;
    if controller_mode.blocked_truncation().is_some() {
        Some("the replica has confirmed messages that its master lacks, and waits for an operator; see the server log")
    } else if link.is_catching_up() || !link.is_complete() {
        Some("the replica is catching up with its master, and is not in sync yet")
    } else if !parts.ha.is_compared() && parts.store.log_range().end > 0 {
        Some("the replica is not connected to its master")
    } else {
        None
    }
}
