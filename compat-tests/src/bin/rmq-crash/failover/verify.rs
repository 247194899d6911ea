//! Compares what the group kept with what the producers know.

use std::fmt;
use std::io::Read;
use std::path::Path;

use remoting::{Command, RequestCode};
use store::record::RecordView;

use super::load::{Outcome, TOPIC, body};
use crate::connection::Connection;

/// Maximum number of printed problems of each kind.
const MAX_PRINTED: u64 = 10;

/// The results.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub acked: u64,
    pub refused: u64,
    pub unknown: u64,
    /// Unknown messages that are stored.
    pub unknown_stored: u64,
    /// Acknowledged messages that are missing, or at another offset than the acknowledged one.
    pub lost: u64,
    /// Messages that are stored more than once.
    pub duplicates: u64,
    /// Acknowledged messages behind a later one of the same producer. One without an answer may arrive late.
    pub disorder: u64,
    /// Refused messages that are stored.
    pub refused_stored: u64,
    /// Logs that differ from the master's.
    pub different_logs: u64,
}

impl Counts {
    /// Whether there are no faults and at least one acknowledged message.
    pub fn is_good(&self) -> bool {
        let wrong = [self.lost, self.duplicates, self.disorder, self.refused_stored, self.different_logs];
        wrong.iter().sum::<u64>() == 0 && self.acked > 0
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "acked={} refused={} unknown={} (stored {}) lost={} duplicates={} disorder={} refusedButStored={} \
             differentLogs={}",
            self.acked,
            self.refused,
            self.unknown,
            self.unknown_stored,
            self.lost,
            self.duplicates,
            self.disorder,
            self.refused_stored,
            self.different_logs
        )
    }
}

/// Reads the queue of each producer from the master.
///
/// # Panics
/// The master does not answer.
pub fn messages(master: &str, outcomes: &[Vec<Outcome>]) -> Counts {
    let mut counts = Counts::default();
    let mut connection = Connection::open(master).expect("the master answers");
    for (producer, outcomes) in outcomes.iter().enumerate() {
        let stored = read(&mut connection, TOPIC, producer);
        let mut places = vec![None; outcomes.len()];
        let mut last = None;
        for (offset, message) in &stored {
            let number = message.split_once('-').and_then(|(_, number)| number.parse::<usize>().ok());
            let known = number.filter(|number| *number < outcomes.len() && body(producer, *number) == *message);
            let number = known.unwrap_or_else(|| panic!("a message that was not sent: {message}"));
            if let Some(other) = places[number].replace(*offset) {
                problem(&mut counts.duplicates, || format!("{message} is at {other} and at {offset}"));
            }
            if let Outcome::Acked(_) = outcomes[number]
                && last.replace(number).is_some_and(|last| number < last)
            {
                problem(&mut counts.disorder, || format!("{message} at {offset} is behind a later message"));
            }
        }
        for (number, (outcome, place)) in outcomes.iter().zip(places).enumerate() {
            let message = body(producer, number);
            match (outcome, place) {
                (Outcome::Acked(offset), place) => {
                    counts.acked += 1;
                    if place != Some(*offset) {
                        problem(&mut counts.lost, || format!("{message}: acknowledged at {offset}, is at {place:?}"));
                    }
                }
                (Outcome::Refused, place) => {
                    counts.refused += 1;
                    if let Some(place) = place {
                        problem(&mut counts.refused_stored, || format!("{message}: refused, but stored at {place}"));
                    }
                }
                (Outcome::Unknown, place) => {
                    counts.unknown += 1;
                    counts.unknown_stored += u64::from(place.is_some());
                }
            }
        }
    }
    counts
}

/// Compares the logs of two stopped brokers. One may end earlier.
///
/// # Panics
/// The files cannot be read.
pub fn logs(counts: &mut Counts, one: &Path, other: &Path) {
    let files = |store: &Path| {
        let files = std::fs::read_dir(store.join("commitlog")).expect("a log");
        let mut names: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
        names.sort();
        names
    };
    for (one, other) in files(one).into_iter().zip(files(other)) {
        let bytes = [&one, &other].map(|path| {
            let mut bytes = Vec::new();
            std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)).expect("a file of the log");
            bytes
        });
        let Some(at) = bytes[0].iter().zip(&bytes[1]).position(|(one, other)| one != other) else { continue };
        // Behind the end of a log are zeros.
        if bytes.iter().all(|bytes| bytes[at..].iter().any(|byte| *byte != 0)) {
            problem(&mut counts.different_logs, || {
                format!("{} and {} differ from byte {at} on", one.display(), other.display())
            });
        }
        return;
    }
}

/// All messages of a queue with their offsets.
pub fn read(connection: &mut Connection, topic: &str, queue: usize) -> Vec<(i64, String)> {
    let mut messages = Vec::new();
    let mut next = 0;
    loop {
        let request = Command::request(RequestCode::PULL_MESSAGE)
            .field("consumerGroup", "failover_consumers")
            .field("topic", topic)
            .field("queueId", queue)
            .field("queueOffset", next)
            .field("maxMsgNums", 512)
            // The request contains the subscription.
            .field("sysFlag", 4)
            .field("commitOffset", 0)
            .field("suspendTimeoutMillis", 0)
            .field("subscription", "*")
            .field("subVersion", 1)
            .field("expressionType", "TAG");
        let answer = connection.call(request).expect("a pull");
        let mut body = &answer.body[..];
        let before = messages.len();
        while let Ok(view) = RecordView::parse(body) {
            messages.push((view.queue_offset(), String::from_utf8_lossy(view.body()).into_owned()));
            body = &body[view.size()..];
        }
        match messages.last() {
            Some((offset, _)) if messages.len() > before => next = offset + 1,
            _ => return messages,
        }
    }
}

/// Counts a problem, and prints the first ones of its kind.
pub fn problem(count: &mut u64, what: impl FnOnce() -> String) {
    *count += 1;
    if *count <= MAX_PRINTED {
        println!("PROBLEM {}", what());
    }
}
