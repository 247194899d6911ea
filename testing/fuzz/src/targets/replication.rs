//! The data of both ends of a replication connection.

use std::net::SocketAddr;

use broker::replication::feeder::{Feeder, FrameInfo, LogState, Settings};
use broker::replication::follower::{Follower, Log};
use broker::replication::handshake::MasterLog;
use broker::replication::wire::{Format, Header, Packet};
use store::epochs::{Epoch, Epochs};
use store::record::{NewRecord, Version};

use super::Read;

const FILE: u64 = 64 * 1024;

/// A log that accepts all records.
#[derive(Default)]
struct Taken(u64);

impl Log for Taken {
    fn start(&self) -> u64 {
        0
    }

    fn matches(&self, _: u64, _: &[u8]) -> bool {
        true
    }

    fn append(&mut self, offset: u64, records: &[u8]) -> Result<(), String> {
        assert!(self.0 == 0 || offset == self.0, "records go on where the last ones ended");
        self.0 = offset + records.len() as u64;
        Ok(())
    }

    fn set_epochs(&mut self, master: &Epochs, end: u64) -> Result<(), String> {
        assert!(Epochs::default().adopt(master, end) || master.list().iter().all(|epoch| epoch.start > end));
        Ok(())
    }
}

/// Reads the data of a master with an empty slave, whose result counts, and with one that has a log.
pub(super) fn from_master() -> Read {
    Box::new(|input| {
        let receive = |end: u64| receive(input, Follower::new(0..end, end, FILE, 0), end);
        // Most inputs do not match the log of this slave.
        let _ = receive(200);
        receive(0)
    })
}

/// The same in controller mode. The data begins with the handshake.
pub(super) fn from_elected_master() -> Read {
    Box::new(|input| {
        let len = input.get(4..).and_then(|rest| rest.first_chunk()).map(|len| u32::from_be_bytes(*len) as usize);
        let (handshake, frames) = input.split_at_checked(20 + len.unwrap_or(0)).ok_or("no handshake")?;
        let epochs = MasterLog::decode(handshake).ok_or("not a handshake")?.epochs;
        let follower = |end: u64| Follower::new(0..end, end, FILE, 0).with_epochs(epochs.clone());
        let _ = receive(frames, follower(200), 200);
        receive(frames, follower(0), 0)
    })
}

fn receive(input: &[u8], mut follower: Follower, end: u64) -> Result<(), String> {
    let result = follower.received(input, &mut Taken(end), 1).map_err(|error| error.to_string());
    follower.report(5, 10);
    result
}

/// Reads the data of a slave with a master that has a log of two files.
pub(super) fn from_slave() -> Read {
    Box::new(|input| feed(input, Feeder::new(0)))
}

/// The same in controller mode.
pub(super) fn from_elected_slave() -> Read {
    Box::new(|input| {
        let epochs = Epochs::of([Epoch { number: 1, start: 0 }, Epoch { number: 4, start: FILE + 5 }]);
        feed(input, Feeder::with_epochs(false, FrameInfo { epochs: epochs.into(), confirm_offset: 7 }, 0))
    })
}

fn feed(input: &[u8], mut feeder: Feeder) -> Result<(), String> {
    let log = LogState { oldest_file: 0, newest_file: FILE, end: FILE + 1000 };
    let result = feeder.received(input, log, 1).map(drop).map_err(|error| error.to_string());
    let settings = Settings { heartbeat: 5, housekeeping: 20, batch: 700, per_second: Some(1000) };
    let available = feeder.next().map_or(0, |next| log.end - next);
    if let Some(frame) = feeder.frame(available, &settings, 2) {
        assert!(frame.offset + frame.len <= log.end);
    }
    assert!(feeder.copied() <= log.end);
    result
}

/// Returns frames of a master: a heartbeat and two records.
pub(super) fn streams() -> Vec<Vec<u8>> {
    let both = two_records();
    let header = |offset, len| Header { offset, len }.encode().to_vec();
    vec![[header(0, 0), header(0, both.len() as u32), both].concat()]
}

/// Returns a handshake of a master, and the same frames in controller mode.
pub(super) fn elected_streams() -> Vec<Vec<u8>> {
    let both = two_records();
    let epoch = Epoch { number: 3, start: 0 };
    let handshake = MasterLog { end: both.len() as u64, epochs: Epochs::of([epoch]) }.encode();
    let header = |offset, len| Packet::header(Header { offset, len }, Some((epoch, 0))).to_vec();
    vec![[handshake, header(0, 0), header(0, both.len() as u32), both].concat()]
}

fn two_records() -> Vec<u8> {
    let host = SocketAddr::from(([127, 0, 0, 1], 10911));
    let record = |phys_offset| {
        let new = NewRecord {
            version: Version::V1,
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            phys_offset,
            sys_flag: 0,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 1,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            topic: "T",
            properties: b"TAGS\x01a\x02",
            body: b"body",
            crc_property: false,
            hidden_checksum: None,
        };
        let mut bytes = vec![0; new.encoded_len()];
        new.encode(&mut bytes);
        bytes
    };
    let first = record(0);
    [first.clone(), record(first.len() as i64)].concat()
}

pub(super) fn reports() -> Vec<Vec<u8>> {
    reports_as(Format::Plain)
}

pub(super) fn elected_reports() -> Vec<Vec<u8>> {
    reports_as(Format::Epochs)
}

fn reports_as(format: Format) -> Vec<Vec<u8>> {
    [&[0][..], &[0, 65_536, 66_000], &[u64::MAX, 66_536]]
        .map(|at| at.iter().flat_map(|at| Packet::report(format, *at).to_vec()).collect())
        .into()
}
