use std::net::SocketAddr;

use store::record::{NewRecord, write_blank};

use super::super::wire::EpochHeader;
use super::*;

const FILE: u64 = 4096;

#[derive(Default)]
struct Bytes {
    start: u64,
    bytes: Vec<u8>,
    epochs: Epochs,
    refuse: bool,
}

impl Log for Bytes {
    fn start(&self) -> u64 {
        self.start
    }

    fn matches(&self, offset: u64, bytes: &[u8]) -> bool {
        let at = offset.checked_sub(self.start).map(|at| at as usize);
        at.is_some_and(|at| self.bytes[at..at + bytes.len()] == *bytes)
    }

    fn append(&mut self, offset: u64, records: &[u8]) -> Result<(), String> {
        if self.refuse {
            return Err("full".into());
        }
        if self.bytes.is_empty() {
            self.start = offset;
        }
        assert_eq!(offset, self.end());
        self.bytes.extend_from_slice(records);
        Ok(())
    }

    fn set_epochs(&mut self, master: &Epochs, end: u64) -> Result<(), String> {
        self.epochs.adopt(master, end);
        Ok(())
    }
}

impl Bytes {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    fn push(&mut self, body: &[u8]) {
        let mut record = record(self.end(), body);
        let room = FILE - self.end() % FILE;
        if record.len() as u64 + 8 > room {
            let mut blank = vec![0; room as usize];
            write_blank(blank.first_chunk_mut().unwrap(), room as u32);
            self.bytes.extend(blank);
            record = self::record(self.end(), body);
        }
        self.bytes.extend(record);
    }

    fn follow(&self) -> Follower {
        let zeros = self.bytes.iter().rev().take_while(|byte| **byte == 0).count() as u64;
        Follower::new(self.start..self.end(), self.end() - zeros, FILE, 0)
    }
}

fn record(at: u64, body: &[u8]) -> Vec<u8> {
    let host = SocketAddr::from(([127, 0, 0, 1], 1));
    let new = NewRecord {
        version: Version::V1,
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        phys_offset: at as i64,
        sys_flag: 0,
        born_timestamp: 0,
        born_host: host,
        store_timestamp: 0,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        topic: "T",
        properties: b"",
        crc_property: false,
        hidden_checksum: None,
    };
    let mut bytes = vec![0; new.encoded_len()];
    new.encode(&mut bytes);
    bytes
}

fn frame(offset: u64, bytes: &[u8]) -> Vec<u8> {
    [&Header { offset, len: bytes.len() as u32 }.encode()[..], bytes].concat()
}

fn log(bodies: &[&[u8]]) -> Bytes {
    let mut log = Bytes::default();
    bodies.iter().for_each(|body| log.push(body));
    log
}

fn reported(follower: &mut Follower, now: u64) -> Option<u64> {
    follower.report(5000, now).map(|report| u64::from_be_bytes(*report.last_chunk().unwrap()))
}

#[test]
fn whole_records_whatever_the_pieces() {
    let master = log(&[b"first", &[7; 3000], b"second", &[8; 2000], b"third"]);
    for cut in 0..400 {
        let mut own = Bytes::default();
        let mut follower = own.follow();
        assert_eq!(reported(&mut follower, 0), Some(0));
        // The sizes of frames and of reads are random.
        let mut stream = Vec::new();
        let mut at = 0;
        for frame_len in [50 + cut, 900, 33, 4096] {
            let end = (at + frame_len).min(master.bytes.len());
            // No record spans two files.
            let end = end.min((at / 4096 + 1) * 4096);
            stream.extend(frame(at as u64, &master.bytes[at..end]));
            at = end;
        }
        for piece in stream.chunks(61 + cut * 7) {
            follower.received(piece, &mut own, 1).unwrap();
            let end = own.end();
            assert_eq!((follower.position(), &own.bytes[..]), (end, &master.bytes[..end as usize]));
            let _ = size_at(&master.bytes[end as usize..], end, FILE).unwrap();
        }
        assert!(own.end() > 3000, "{cut}");
    }
}

#[test]
fn it_asks_for_its_last_bytes_again() {
    let master = log(&[b"first", b"second", b"third"]);
    let mut own = log(&[b"first", b"second"]);
    let mut follower = own.follow();
    assert_eq!(reported(&mut follower, 0), Some(1));
    follower.received(&frame(1, &master.bytes[1..]), &mut own, 0).unwrap();
    assert_eq!((reported(&mut follower, 0), &own.bytes), (Some(master.end()), &master.bytes));
    assert_eq!(reported(&mut follower, 5000), None);
    assert_eq!(reported(&mut follower, 5001), Some(master.end()));
}

#[test]
fn a_log_that_differs_is_left_alone() {
    let (master, mut own) = (log(&[b"first", b"other", b"third"]), log(&[b"first", b"tail!"]));
    let (before, mut follower) = (own.bytes.clone(), own.follow());
    let error = follower.received(&frame(1, &master.bytes[1..]), &mut own, 0).unwrap_err();
    let differs = own.bytes.iter().zip(&master.bytes).position(|(own, master)| own != master).unwrap() as u64;
    assert_eq!(error, Close::Diverged(differs..own.end()));
    assert_eq!(own.bytes, before);
    // The master is shorter at first: offsets above its end are not reported, and its new records are
    // compared.
    let mut short = log(&[b"first"]);
    let mut follower = own.follow();
    follower.received(&frame(1, &short.bytes[1..]), &mut own, 0).unwrap();
    follower.received(&frame(short.end(), b""), &mut own, 0).unwrap();
    assert!(follower.master_is_behind());
    assert_eq!((reported(&mut follower, 0), reported(&mut follower, 0)), (Some(1), None));
    assert_eq!((reported(&mut follower, 5001), follower.position()), (Some(0), 0));
    let end = short.end();
    short.push(b"other");
    let error = follower.received(&frame(end, &short.bytes[end as usize..]), &mut own, 0).unwrap_err();
    assert!(matches!(error, Close::Diverged(_)), "{error}");
    assert_eq!(own.bytes, before);
}

#[test]
fn a_master_without_what_the_slave_has() {
    let mut own = log(&[b"first", b"tail!"]);
    let mut follower = own.follow();
    assert_eq!(follower.received(&frame(1, b""), &mut own, 0), Err(Close::NotThere(1)));
    // A heartbeat has no special meaning for a slave that has the whole log or an empty one.
    let mut empty = Bytes::default();
    empty.follow().received(&frame(3 * FILE, b""), &mut empty, 0).unwrap();
}

#[test]
fn blanks_tell_no_logs_apart() {
    let mut own = log(&[&[1; 2000]]);
    let end = own.end();
    own.push(&[2; 3000]);
    own.bytes.truncate(FILE as usize);
    assert!(end < FILE && own.follow().start == 1);
    // The file ends with zeros: the bytes before them are compared.
    assert_eq!(first_request(&(0..1 << 30), (1 << 30) - (1 << 20), 1 << 30), (1 << 30) - (1 << 20) - OVERLAP);
}

#[test]
fn where_it_begins_to_compare() {
    const BIG: u64 = 1 << 30;
    for (log, from) in [
        (0..0, 0),
        (0..40, 1),
        (0..OVERLAP, 1),
        (0..OVERLAP + 5, 5),
        (0..BIG + 10, BIG + 10 - OVERLAP),
        (0..BIG + 64, BIG),
        (BIG..BIG + 10, BIG),
        (0..BIG, BIG - OVERLAP),
        (BIG..BIG, BIG),
    ] {
        assert_eq!(first_request(&log, log.end, BIG), from, "{log:?}");
    }
}

#[test]
fn files_of_another_size() {
    let master = log(&[&[1; 2000], &[2; 3000]]);
    for (file, at) in [(2 * FILE, 2089), (3000, 4096)] {
        let mut own = Bytes::default();
        let mut follower = Follower::new(0..0, 0, file, 0);
        let error = follower
            .received(&frame(0, &master.bytes[..4096]), &mut own, 0)
            .and_then(|()| follower.received(&frame(4096, &master.bytes[4096..]), &mut own, 0));
        assert!(matches!(error, Err(Close::OtherFileSize(_, len)) if len == file), "{error:?} {at}");
    }
    let mut own = Bytes::default();
    let error = own.follow().received(&frame(100, b"x"), &mut own, 0);
    assert_eq!(error, Err(Close::OtherFileSize(100, FILE)));
}

#[test]
fn what_no_master_sends() {
    let mut own = log(&[b"first"]);
    let end = own.end();
    let mut close = |bytes: &[u8]| {
        let mut follower = own.follow();
        follower.received(&frame(1, &own.bytes.clone()[1..]), &mut own, 0).unwrap();
        follower.received(bytes, &mut own, 0).unwrap_err()
    };
    assert!(matches!(close(&[255; 12]), Close::BadFrame(_)));
    assert_eq!(close(&frame(end + 1, b"x")), Close::Gap { expected: end, got: end + 1 });
    assert_eq!(close(&frame(end, &[0; 8])), Close::NotARecord(end));
    assert_eq!(close(&frame(end, &record(end + 1, b"moved"))), Close::NotARecord(end));
    let mut short = record(end, b"short");
    short[3] = 10;
    assert_eq!(close(&frame(end, &short)), Close::NotARecord(end));
    let mut long = record(end, b"long");
    long[..4].copy_from_slice(&5000u32.to_be_bytes());
    assert_eq!(close(&frame(end, &long)), Close::OtherFileSize(end, FILE));
    own.refuse = true;
    let mut follower = own.follow();
    follower.received(&frame(1, &own.bytes.clone()[1..]), &mut own, 0).unwrap();
    let error = follower.received(&frame(end, &record(end, b"x")), &mut own, 0).unwrap_err();
    assert_eq!((error, follower.position()), (Close::Refused(end, "full".into()), end));
}

#[test]
fn silence() {
    let follower = Bytes::default().follow();
    assert_eq!(follower.wakes_at(5000, 20_000), 5001);
    assert_eq!(follower.tick(20_000, 20_000), Ok(()));
    assert_eq!(follower.tick(20_000, 20_001), Err(Close::Silent(20_001)));
}

fn epochs(list: &[(i32, u64)]) -> Epochs {
    Epochs::of(list.iter().map(|&(number, start)| Epoch { number, start }))
}

#[test]
fn it_takes_the_epochs_of_a_master_with_the_same_log() {
    let master = log(&[b"first", b"second", b"third"]);
    let starts = [0, log(&[b"first"]).end(), log(&[b"first", b"second"]).end()];
    let table = epochs(&[(1, 0), (4, starts[1])]);
    let frame = |number, start, from: u64, to: u64| {
        let part = Header { offset: from, len: (to - from) as u32 };
        let header = EpochHeader { part, epoch: Epoch { number, start }, confirm_offset: 7 };
        [&header.encode()[..], &master.bytes[from as usize..to as usize]].concat()
    };
    let mut own = log(&[b"first"]);
    own.epochs = epochs(&[(3, 0)]);
    let mut follower = own.follow().with_epochs(table);
    assert_eq!(reported(&mut follower, 0), Some(1));
    follower.received(&frame(1, 0, 1, starts[1] - 1), &mut own, 0).unwrap();
    assert_eq!((&own.epochs, follower.confirm_offset()), (&epochs(&[(3, 0)]), None));
    // A Java master tells the next epoch with the last bytes of this one.
    follower.received(&frame(4, starts[1], starts[1] - 1, starts[1]), &mut own, 0).unwrap();
    assert_eq!((&own.epochs, follower.confirm_offset()), (&epochs(&[(1, 0), (4, starts[1])]), Some(7)));
    follower.received(&frame(4, starts[1], starts[1], starts[2]), &mut own, 0).unwrap();
    // An epoch that began later than the connection, without a message, and then with one.
    follower.received(&frame(6, starts[2], starts[2], starts[2]), &mut own, 0).unwrap();
    assert_eq!(own.epochs, epochs(&[(1, 0), (4, starts[1]), (6, starts[2])]));
    follower.received(&frame(6, starts[2], starts[2], master.end()), &mut own, 0).unwrap();
    assert_eq!((reported(&mut follower, 0), &own.bytes), (Some(master.end()), &master.bytes));
    // An empty log.
    let mut empty = Bytes::default();
    let mut follower = empty.follow().with_epochs(epochs(&[(1, 0)]));
    follower.received(&frame(1, 0, 0, master.end()), &mut empty, 0).unwrap();
    assert_eq!((&empty.bytes, &empty.epochs), (&master.bytes, &epochs(&[(1, 0)])));
}

#[test]
fn a_report_waits_for_the_disk() {
    let master = log(&[b"first", b"second"]);
    let mut own = Bytes::default();
    let mut follower = own.follow();
    follower.set_durable(0);
    assert_eq!(reported(&mut follower, 0), Some(0));
    follower.received(&frame(0, &master.bytes), &mut own, 0).unwrap();
    assert_eq!((follower.has_unsynced(), reported(&mut follower, 0)), (true, None));
    follower.set_durable(master.end());
    assert_eq!((follower.has_unsynced(), reported(&mut follower, 0)), (false, Some(master.end())));
}

#[test]
fn an_earlier_comparison() {
    let own = log(&[&[1; 2000], &[2; 3000], &[3; 3000]]);
    let follower = own.follow();
    assert!(follower.start() > 5);
    let mut follower = own.follow().comparing_from(5);
    assert_eq!((follower.start(), reported(&mut follower, 0)), (5, Some(5)));
    assert_eq!(own.follow().comparing_from(0).start(), 1);
}

/// The master does not have the log where the slave wanted to compare it.
#[test]
fn a_comparison_with_the_oldest_file() {
    let master = log(&[&[1; 3000], &[2; 3000], &[3; 3000], &[4; 3000]]);
    let part = |file: usize| {
        let start = file * FILE as usize;
        frame(start as u64, &master.bytes[start..(start + FILE as usize).min(master.bytes.len())])
    };
    let own_end = log(&[&[1; 3000], &[2; 3000], &[3; 3000]]).end();
    let begin = |frame: &[u8]| {
        let mut own = log(&[&[1; 3000], &[2; 3000], &[3; 3000]]);
        let mut follower = own.follow().comparing_from_oldest_file(5, &Epochs::default());
        assert_eq!(reported(&mut follower, 0), Some(0));
        let result = follower.received(frame, &mut own, 0);
        (result, own, follower)
    };
    let (result, mut own, mut follower) = begin(&part(1));
    assert_eq!((result, follower.start(), follower.position()), (Ok(()), FILE, 0));
    for file in [2, 3] {
        follower.received(&part(file), &mut own, 0).unwrap();
    }
    assert_eq!((follower.position(), &own.bytes), (master.end(), &master.bytes));
    let outdated = Close::Outdated { own_end, master_start: 3 * FILE };
    for (frame, expected) in
        [(part(3), outdated), (part(0), Close::NotThere(5)), (frame(FILE, b""), Close::NotThere(5))]
    {
        assert_eq!(begin(&frame).0, Err(expected));
    }
}

#[test]
fn a_log_that_ends_where_the_master_begins() {
    let master = log(&[&[1; 3000], &[2; 3000]]);
    let part = Header { offset: FILE, len: (master.end() - FILE) as u32 };
    let header = EpochHeader { part, epoch: Epoch { number: 1, start: 0 }, confirm_offset: 7 };
    let frame = [&header.encode()[..], &master.bytes[FILE as usize..]].concat();
    let outdated = Close::Outdated { own_end: FILE, master_start: FILE };
    for (epoch, expected, end) in [(1, Ok(()), master.end()), (2, Err(outdated), FILE)] {
        let mut own = log(&[&[1; 3000], &[2; 3000]]);
        own.bytes.truncate(FILE as usize);
        let follower = own.follow().with_epochs(epochs(&[(1, 0)]));
        let mut follower = follower.comparing_from_oldest_file(5, &epochs(&[(epoch, 0)]));
        assert_eq!((follower.received(&frame, &mut own, 0), own.end()), (expected, end));
    }
}

#[test]
fn old_files_are_deleted_during_a_comparison() {
    let master = log(&[&[1; 3000], &[2; 3000], &[3; 3000]]);
    for second in [2, 9] {
        let mut own = log(&[&[1; 3000], &[second; 3000]]);
        let mut follower = own.follow().comparing_from(1);
        follower.received(&frame(1, &master.bytes[1..10]), &mut own, 0).unwrap();
        own.bytes.drain(..FILE as usize);
        own.start = FILE;
        let differs = own.bytes.iter().zip(&master.bytes[FILE as usize..]).position(|(own, master)| own != master);
        let expected = differs.map_or(Ok(()), |at| Err(Close::Diverged(FILE + at as u64..own.end())));
        assert_eq!(follower.received(&frame(10, &master.bytes[10..]), &mut own, 0), expected);
        assert_eq!(own.end() == master.end(), second == 2);
    }
}
