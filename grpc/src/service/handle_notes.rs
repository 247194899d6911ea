//! Words that the service appends to a receipt handle, such as `member=00c0ffee00c0ffee trace=push-77-1700000000000`.
//!
//! The call that returns the handle then needs no table and no lookup, on whichever server it arrives. It also keeps
//! the meaning that it had at the receive, if an attribute has changed since.

use std::borrow::Cow;
use std::fmt;

use config::member_groups::MemberId;
use remoting::trace::AttemptId;

/// What the service knew about a delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HandleNotes {
    /// The client, if its group broadcasts.
    pub(super) member: Option<MemberId>,
    /// The attempt, if its topic is traced.
    pub(super) attempt: Option<Attempt>,
}

/// One traced delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) id: AttemptId,
    /// In ms since the epoch.
    pub(super) started_at: i64,
    pub(super) consumer: ConsumerKind,
}

/// Tells what a change of the invisible time means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsumerKind {
    /// Its listener has failed.
    Push,
    /// It may only need more time.
    Simple,
}

impl HandleNotes {
    /// Reads the notes of a handle. A malformed note is ignored.
    pub(super) fn of(handle: &str) -> HandleNotes {
        let mut notes = HandleNotes::default();
        // A handle without notes ends with a number or `auto`, so an earlier word such as the broker's name is never read.
        for (name, value) in handle.rsplit(' ').map_while(|word| word.split_once('=')) {
            match name {
                "member" => notes.member = value.parse().ok(),
                "trace" => notes.attempt = Attempt::parse(value),
                _ => {}
            }
        }
        notes
    }

    /// Returns the group in which brokers know a client of `group`.
    pub(super) fn group(self, group: &str) -> Cow<'_, str> {
        self.member.map_or(Cow::Borrowed(group), |member| member.group_in(group).into())
    }
}

impl Attempt {
    fn parse(text: &str) -> Option<Attempt> {
        let mut parts = text.splitn(3, '-');
        let consumer = if parts.next()? == "push" { ConsumerKind::Push } else { ConsumerKind::Simple };
        Some(Attempt { consumer, id: AttemptId(parts.next()?.parse().ok()?), started_at: parts.next()?.parse().ok()? })
    }
}

/// Each note begins with a space.
impl fmt::Display for HandleNotes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(member) = self.member {
            write!(f, " member={member}")?;
        }
        let Some(Attempt { id, started_at, consumer }) = self.attempt else { return Ok(()) };
        let consumer = if consumer == ConsumerKind::Push { "push" } else { "simple" };
        write!(f, " trace={consumer}-{}-{started_at}", id.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::ReceiptHandle;

    #[test]
    fn notes_leave_the_handle_unchanged() {
        let attempt = |consumer| Some(Attempt { id: AttemptId(u64::MAX), started_at: 17, consumer });
        for handle in ["1 2 3 4 0 trace=push-1-1 5 6 7", "1 2 3 4 0 b 5 6 7 auto"] {
            for member in [None, Some(MemberId::of_client("c"))] {
                for attempt in [None, attempt(ConsumerKind::Push), attempt(ConsumerKind::Simple)] {
                    let notes = HandleNotes { member, attempt };
                    let text = format!("{handle}{notes}");
                    assert_eq!(HandleNotes::of(&text), notes);
                    assert_eq!(text.parse::<ReceiptHandle>().unwrap().to_string(), handle);
                }
            }
        }
        assert_eq!(HandleNotes::of("1 2 3 4 0 b 5 6 7 member=other|G trace=push-x"), HandleNotes::default());
    }
}
