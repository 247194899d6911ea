//! How much of the broker's memory clients can take. `docs/operations.md#limits-for-clients` says what they get beyond
//! it. The memory of connections and of waiting requests has limits in [`remoting::server`].

mod budget;

pub(crate) use self::budget::{LimitExceeded, MemoryBudget, Priority, Reservation};

/// Compiled SQL92 expressions, long tag lists, and the saved expressions of groups.
pub(crate) static FILTERS: MemoryBudget = MemoryBudget::new("message filters", 32);

macro_rules! limits {
    ($($(#[doc = $doc:literal])+ $name:ident = $value:expr;)+) => {
        $($(#[doc = $doc])+ pub const $name: usize = $value;)+

        #[cfg(test)]
        const ALL: &[(&str, usize)] = &[$((stringify!($name), $name),)+];
    };
}

limits! {
    /// Groups that a connection may be a member of.
    GROUPS_OF_CLIENT = 10_000;
    /// Bytes of a client's id, and of the name of a producer group.
    CLIENT_ID = 1024;
    /// Bytes of subscriptions that a group can always have, however many groups there are.
    SMALL_SUBSCRIPTIONS = 4 << 10;
    /// Bytes that the larger subscriptions of all groups take together.
    SUBSCRIPTIONS = 256 << 20;
    /// Bytes that the SQL92 expressions of all groups take together.
    EXPRESSIONS = 256 << 20;
    /// Steps of an SQL92 expression, and texts of IN. It runs for each message and each waiting pull, on the thread that
    /// received the message.
    EXPRESSION_STEPS = 10_000;
    /// The number of groups from which on clients create no more. Each costs memory, a retry topic and a part of the saved
    /// tables.
    CREATED_GROUPS = 100_000;
    /// The number of topics from which on sends create no more. Each has an entry in the saved table and files.
    CREATED_TOPICS = 500_000;
    /// Pairs of a group and a topic in one table of offsets or statistics.
    GROUP_TOPICS = 1_000_000;
    /// The same for committed offsets with light queues.
    LIGHT_GROUP_TOPICS = 10_000_000;
    /// Locks of ordered consumers.
    LOCKS = 1_000_000;
    /// Topics and queues of groups that pop, which are kept although no request uses them.
    UNUSED_POP_QUEUES = 100_000;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number as the table has it: `4 KiB`, `256 MiB`, `10,000`.
    fn shown(number: usize) -> String {
        match number {
            _ if number.is_multiple_of(1 << 20) => format!("{} MiB", number >> 20),
            4096 => "4 KiB".to_owned(),
            _ => {
                let digits = number.to_string();
                let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
                groups.join(",")
            }
        }
    }

    #[test]
    fn the_documentation_has_all_limits() {
        let text = include_str!("../../docs/operations.md");
        let (_, section) = text.split_once("## Limits for clients").unwrap();
        let section = section.split("\n## ").next().unwrap();
        let missing: Vec<_> = ALL.iter().filter(|(_, number)| !section.contains(&shown(*number))).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
