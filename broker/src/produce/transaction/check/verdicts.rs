//! Carries out the verdicts of the transaction check: asks producers, appends half messages again, or gives them
//! up.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use config::Config;
use remoting::body::topic::TopicConfig;
use remoting::header::CheckTransactionState;
use remoting::server::ConnHandle;
use store::NewMessage;
use store::record::{MessageId, NewRecord, RecordView, Version, sys_flag};

use super::Checker;
use super::waiting::Absences;
use crate::access::clients::{Client, TransactionCheck};
use crate::access::push::check_transaction;
use crate::base::message::MessageType;
use crate::base::message::properties::Known;
use crate::base::names;
use crate::metadata::tables::topics::{PERM_READ, PERM_WRITE};
use crate::produce::forward::{self, Destination, Forwarded, NoDestination};
use crate::produce::transaction::Half;
use crate::produce::transaction::half::original_offset;
use crate::produce::transaction::half_states::State;
use crate::produce::transaction::rules::Verdict;

/// The number of unsent bytes to a producer above which it gets no further requests.
const UNREAD: usize = 1 << 20;
/// How long the broker waits until a producer has read them.
const PATIENCE: Duration = Duration::from_secs(1);
/// The number of half messages of each kind that a pass names in the log.
const LOGGED: u64 = 8;

/// Notes of one pass.
#[derive(Default)]
pub(super) struct Notes {
    /// Connections of producers that do not read their requests.
    deaf: HashSet<u64>,
    /// Half messages without a producer that can be asked.
    unasked: u64,
    given_up: u64,
    /// Half messages without a valid target.
    aimless: u64,
    pub(super) absences: Absences,
}

impl Notes {
    pub(super) fn log(&self) {
        let Notes { unasked, given_up, aimless, .. } = self;
        if *unasked > LOGGED || *given_up > LOGGED || *aimless > 0 {
            tracing::warn!(
                unasked,
                given_up,
                aimless,
                "open transactions could not be checked, were given up, or have no valid target"
            );
        }
    }
}

/// Who gets the check of a half message.
pub(super) enum Recipient {
    Producer(ConnHandle),
    /// No producer can be asked, and the transaction waits for one. The check does not count.
    Absent,
    /// Only a producer without a telemetry stream could be asked. The check does not count, so that it gets its turn.
    ExpectedProducer,
    /// The check counts, as a stated `transactionCheckMax` demands, or because no producer could ever be asked.
    Nobody,
}

/// The record by which a producer ends a transaction after a check.
#[derive(Clone, Copy)]
struct Place {
    queue_offset: i64,
    log_offset: u64,
}

impl Checker {
    /// Carries out a verdict, or ends the half message if its topic was deleted.
    pub(super) fn unless_deleted(
        &mut self,
        view: &RecordView<'_>,
        apply: impl FnOnce(&mut Checker) -> Forwarded,
    ) -> Forwarded {
        if !forward::destination_was_deleted(&self.parts.store, view) {
            let forwarded = apply(self);
            // The topic may have been deleted since.
            if !matches!(forwarded, Forwarded::Never) || !forward::destination_was_deleted(&self.parts.store, view) {
                return forwarded;
            }
        }
        // Recorded like a rollback, so that replicas drop it too.
        let (newest, _) = self.parts.half_states.end(view.queue_offset());
        self.parts.ops.add(0, newest);
        Forwarded::Never
    }

    /// Carries out a verdict, so that the position of the check can pass the half message.
    pub(super) fn apply(
        &mut self,
        verdict: Verdict,
        recipient: Recipient,
        view: &RecordView<'_>,
        half: &Half<'_>,
        notes: &mut Notes,
    ) -> Forwarded {
        if self.parts.forwarder.goes_elsewhere() {
            return self.hand_over(view, half);
        }
        self.properties.fill_from(view, &[]);
        let mut number = itoa::Buffer::new();
        if verdict == Verdict::Ask || half.unsaved_checks > 0 {
            let counts = verdict == Verdict::Ask && matches!(recipient, Recipient::Producer(_) | Recipient::Nobody);
            let times = half.times_checked().saturating_add(counts.into());
            self.properties.put(Known::CheckTimes, number.format(times).as_bytes());
        }
        let is_waiting = matches!(recipient, Recipient::Absent);
        match verdict {
            Verdict::GiveUp => return self.give_up(view, half, notes),
            Verdict::PutBack if half.prepared_offset.is_none() => {
                self.properties.put(Known::PreparedQueueOffset, number.format(view.queue_offset()).as_bytes());
            }
            Verdict::Ask if is_waiting && half.waits_since.is_none() => {
                self.properties.put(Known::WaitsSince, number.format(view.store_timestamp()).as_bytes());
            }
            Verdict::PutBack | Verdict::Wait | Verdict::Ask => {}
        }
        let forwarded = self.put(names::HALF_TOPIC, view);
        let Forwarded::Done(Some(appended)) = forwarded else { return forwarded };
        if is_waiting {
            notes.absences.add_copy(appended.phys_offset..appended.end);
        }
        let place = Place { queue_offset: appended.queue_offset, log_offset: appended.phys_offset };
        match self.parts.half_states.moved(view.queue_offset(), appended.queue_offset) {
            State::Open if verdict == Verdict::Ask => self.ask(recipient, view, half, place, notes),
            // The commit records the end.
            State::Open | State::Committing => {}
            State::Ended | State::Committed => self.parts.ops.add(0, appended.queue_offset),
        }
        forwarded
    }

    /// Carries out a verdict about a half message that the position of the check does not pass.
    pub(super) fn apply_without_copy(
        &mut self,
        verdict: Verdict,
        recipient: Recipient,
        view: &RecordView<'_>,
        half: &Half<'_>,
        notes: &mut Notes,
    ) -> Forwarded {
        match verdict {
            Verdict::GiveUp => self.waiting.must_pass = Some(view.queue_offset()),
            Verdict::Ask if !matches!(recipient, Recipient::Absent) => {
                self.waiting.count_check(view.queue_offset());
                self.properties.fill_from(view, &[]);
                let times = half.times_checked().saturating_add(1);
                self.properties.put(Known::CheckTimes, itoa::Buffer::new().format(times).as_bytes());
                let place = Place { queue_offset: view.queue_offset(), log_offset: view.phys_offset().cast_unsigned() };
                self.ask(recipient, view, half, place, notes);
            }
            Verdict::Ask | Verdict::PutBack | Verdict::Wait => {}
        }
        Forwarded::Done(None)
    }

    /// Converts the half message into one of another broker.
    fn hand_over(&mut self, view: &RecordView<'_>, half: &Half<'_>) -> Forwarded {
        let Some((topic, _)) = half.destination() else {
            return self.parts.forwarder.never(view, &NoDestination::Missing);
        };
        self.properties.fill_from(view, &[Known::PreparedQueueOffset, Known::RealQueueId, Known::WaitsSince]);
        self.properties.put(Known::TransactionPrepared, b"true");
        let message = NewMessage {
            sys_flag: view.sys_flag() | sys_flag::TRANSACTION_PREPARED,
            properties: self.properties.as_bytes(),
            ..forward::copy_of(view)
        };
        let forwarded = self.parts.forwarder.hand_over(view, topic, &message);
        if let Forwarded::Done(_) = forwarded {
            self.parts.half_states.end(view.queue_offset());
        }
        forwarded
    }

    fn give_up(&mut self, view: &RecordView<'_>, half: &Half<'_>, notes: &mut Notes) -> Forwarded {
        let topic = TopicConfig::new(names::TRANS_CHECK_MAX_TIME_TOPIC, 1, PERM_READ | PERM_WRITE);
        self.parts.tables.topics.create_if_absent(topic);
        self.properties.remove(Known::WaitsSince);
        let forwarded = self.put(names::TRANS_CHECK_MAX_TIME_TOPIC, view);
        let Forwarded::Done(_) = forwarded else { return forwarded };
        notes.given_up += 1;
        if notes.given_up <= LOGGED {
            tracing::error!(
                topic = half.topic,
                group = half.group,
                unique_key = half.unique_key,
                times = half.times_checked(),
                "an open transaction was not ended in time: its message was moved to {}",
                names::TRANS_CHECK_MAX_TIME_TOPIC
            );
        }
        self.parts.half_states.end(view.queue_offset());
        if let Some(topic) = half.topic {
            self.parts.tables.transactions.discarded(topic);
        }
        forwarded
    }

    /// Appends the half message with the prepared properties to queue 0 of a topic.
    fn put(&mut self, topic: &str, view: &RecordView<'_>) -> Forwarded {
        let forwarder = &self.parts.forwarder;
        let prepared_transaction_offset = if topic == names::HALF_TOPIC { original_offset(view) + 1 } else { 0 };
        let copy = NewMessage { prepared_transaction_offset, ..forward::copy_of(view) };
        let forwarded = forwarder.put_changed(view, &copy, Destination { topic, queue_id: 0 }, &mut self.properties);
        if let Forwarded::Done(Some(appended)) = &forwarded {
            forwarder.count(topic, MessageType::Transaction, appended);
        }
        forwarded
    }

    /// Chooses among the producers of the group, if the verdict needs one.
    pub(super) fn recipient(
        &self,
        verdict: Verdict,
        view: &RecordView<'_>,
        half: &Half<'_>,
        notes: &mut Notes,
    ) -> Recipient {
        if verdict != Verdict::Ask || self.parts.forwarder.goes_elsewhere() {
            return Recipient::Nobody;
        }
        let config = self.parts.tables.config.load();
        let (Some((topic, _)), Some(group)) = (half.destination(), half.group) else { return Recipient::Nobody };
        // Everybody can join a group. The request contains the message, so it goes only to those who may send to the
        // topic.
        let is_suitable = |producer: &Client| {
            !notes.deaf.contains(&producer.conn.id())
                && self.parts.users.may_publish(producer.user(), producer.conn.peer().ip(), topic)
        };
        let check = TransactionCheck {
            topic,
            transaction: original_offset(view),
            earlier_checks: usize::try_from(half.times_checked()).unwrap_or(0),
            max_checks: usize::try_from(config.transaction_check_max).unwrap_or(0),
        };
        let producers = &self.parts.producers;
        match producers.for_transaction_check(group, &check, is_suitable) {
            Some(producer) => Recipient::Producer(producer),
            None if !config.is_stated("transactionCheckMax") => {
                notes.absences.add_group(group);
                Recipient::Absent
            }
            None if group == topic && producers.expects_stream(topic, is_suitable) => Recipient::ExpectedProducer,
            None => Recipient::Nobody,
        }
    }

    /// Asks the recipient if it is connected.
    fn ask(&mut self, recipient: Recipient, view: &RecordView<'_>, half: &Half<'_>, place: Place, notes: &mut Notes) {
        let (Some((topic, queue_id)), Some(group)) = (half.destination(), half.group) else {
            notes.aimless += 1;
            return;
        };
        let Recipient::Producer(producer) = recipient else {
            if matches!(recipient, Recipient::Absent) {
                return;
            }
            notes.unasked += 1;
            if notes.unasked <= LOGGED {
                let reason = match recipient {
                    Recipient::ExpectedProducer => {
                        "it waits until a gRPC producer has opened its telemetry stream again"
                    }
                    _ => "no producer of its group that may send to the topic is connected",
                };
                tracing::warn!(group, topic, "an open transaction cannot be checked: {reason}");
            }
            return;
        };
        // The client's copy does not wait for a flush.
        self.properties.put(Known::Wait, b"false");
        self.properties.remove(Known::WaitsSince);
        self.properties.shorten(0);
        let record = NewRecord {
            version: Version::for_topic(topic.len()),
            body_crc: view.body_crc(),
            queue_id,
            flag: view.flag(),
            queue_offset: place.queue_offset,
            phys_offset: place.log_offset as i64,
            sys_flag: view.sys_flag(),
            born_timestamp: view.born_timestamp(),
            born_host: view.born_host(),
            store_timestamp: view.store_timestamp(),
            store_host: view.store_host(),
            reconsume_times: view.reconsume_times(),
            prepared_transaction_offset: 0,
            body: view.body(),
            topic,
            properties: self.properties.as_bytes(),
            crc_property: false,
            hidden_checksum: None,
        };
        let mut body = vec![0; record.encoded_len()];
        record.encode(&mut body);
        let id = MessageId { host: self.parts.store.store_host(), phys_offset: place.log_offset };
        let header = CheckTransactionState {
            bname: Some(self.parts.tables.identity.name.as_str().into()),
            topic: Some(names::HALF_TOPIC.into()),
            tran_state_table_offset: place.queue_offset,
            commit_log_offset: place.log_offset as i64,
            msg_id: half.unique_key.map(Into::into),
            transaction_id: half.unique_key.map(Into::into),
            offset_msg_id: Some(id.to_string().into()),
            ..CheckTransactionState::default()
        };
        check_transaction::push(&producer, &header, body);
        let limit = Instant::now() + PATIENCE;
        while producer.queued() > UNREAD && producer.is_open() {
            if Instant::now() > limit {
                tracing::warn!(group, peer = %producer.client(), "a producer does not read from its connection: another producer is asked about the transaction");
                notes.deaf.insert(producer.id());
                break;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}
