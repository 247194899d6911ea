//! Messages with unusual contents, and a kill or a power loss after them.

use std::fs;

use crate::faults_support::{Dir, Message, check, message, messages, overwrite, zero};
use store::record::{RecordView, properties};
use store::{Appended, Store};

const SECTOR: u64 = 512;
const PAGE: u64 = 4096;

fn send(store: &Store, value: &[u8], body: &[u8]) -> Appended {
    let mut props = Vec::new();
    properties::push(&mut props, "ODD", value);
    let appended = store.append(&store.queue_or_create("T", 0), &message(&props, body)).unwrap();
    store.dispatch();
    appended
}

/// Creates a store with messages whose properties look like unwritten pages.
fn odd() -> (Dir, Vec<Message>) {
    let dir = Dir::new();
    let store = dir.open();
    let lengths = [1, 2, 15, 16, 17, 511, 512, 513, 4000, 4095, 4096, 4097, 5000, 8192, 12_288, 20_000];
    for len in lengths {
        send(&store, &vec![0; len], b"zeros");
        send(&store, &[&vec![b'x'; len % 700][..], &vec![0; len]].concat(), &vec![0; len]);
        send(&store, &[&vec![0; len][..], b"x"].concat(), b"");
    }
    // This covers every byte that a property may contain, at every position of a sector.
    for value in (0..=255).filter(|value| ![1, 2].contains(value)) {
        send(&store, &[value; 131], &[value; 50]);
    }
    // The last message ends in zeros.
    let props = [b"ODD\x01x".as_slice(), &[0; 3000]].concat();
    store.append(&store.queue_or_create("T", 0), &message(&props, b"last")).unwrap();
    store.dispatch();
    let known = messages(&store);
    assert_eq!(known.len(), lengths.len() * 3 + 254 + 1);
    store.sync_all().unwrap();
    let dir = dir.copy();
    store.close();
    (dir, known)
}

#[test]
fn no_content_looks_like_a_lost_page() {
    let (dir, known) = odd();
    // Without the checkpoint, recovery checks each record.
    fs::remove_file(dir.path("checkpoint")).unwrap();
    check("killed", &dir.copy(), &known, &[], &[]);
    check("the machine restarted", &dir.copy().restarted(), &known, &[], &[]);
    // The file of a Java broker contains only its process id.
    fs::write(dir.path("abort"), "4711").unwrap();
    check("Java was killed", &dir, &known, &[], &[]);
    assert!(!dir.path("commitlog-cut").exists());
}

/// A part of the last record did not reach the disk: it is zero up to the end of a sector.
#[test]
fn a_lost_part_of_the_properties_is_found() {
    let dir = Dir::new();
    let store = dir.open();
    let first = send(&store, b"x", b"first");
    let second = send(&store, &[b'y'; 9000], b"second");
    let known = messages(&store);
    let killed = dir.copy();
    store.close();
    drop(store);
    let from = second.phys_offset + 200;
    // A kill during the copy of the properties may leave any part unwritten.
    for (lost, len) in [(from, 1), (from + 300, 100), (second.end - 1, 1), (second.end - 4000, 4000)] {
        let dir = killed.copy();
        let mut bytes = fs::read(dir.log_file(0)).unwrap();
        bytes[lost as usize..(lost + len) as usize].fill(0);
        fs::write(dir.log_file(0), bytes).unwrap();
        assert_eq!(dir.open().log_range().end, first.end, "{lost} and {len} more");
    }
    for lost in (from..second.end).step_by(700) {
        let dir = killed.copy().restarted();
        // The missing part is one sector, one page, or everything after it.
        for len in [SECTOR, PAGE, second.end] {
            let dir = dir.copy();
            let to = ((lost / len + 1) * len).min(second.end);
            let path = dir.log_file(0);
            let mut bytes = fs::read(&path).unwrap();
            bytes[lost as usize..to as usize].fill(0);
            fs::write(&path, bytes).unwrap();
            let what = format!("{lost}..{to} of {second:?}");
            assert_eq!(dir.open().log_range().end, first.end, "{what}");
            let cut: Vec<_> =
                fs::read_dir(dir.path("commitlog-cut")).unwrap().map(|file| file.unwrap().path()).collect();
            assert_eq!(cut.len(), 1, "{what}: {cut:?}");
            let kept = fs::read(&cut[0]).unwrap();
            assert!(RecordView::parse(&kept).is_ok() || to == second.end, "{what}: the record is not kept");
        }
    }
    check("whole", &killed.restarted(), &known, &[], &[]);
}

/// Recovery keeps the bytes that it cuts off the log, because they may help to restore a message.
#[test]
fn cut_off_bytes_are_saved() {
    let dir = Dir::new();
    let store = dir.open();
    let sent: Vec<_> = (0..300).map(|i| send(&store, b"v", &[i as u8; 1000])).collect();
    let dir = dir.copy().restarted();
    fs::remove_file(dir.path("checkpoint")).unwrap();
    let at = sent[20].phys_offset;
    // A sector that was not written.
    overwrite(&dir.log_file(0), at.next_multiple_of(512), &[0; 512]);
    let before = fs::read(dir.log_file(0)).unwrap();
    let files = fs::read_dir(dir.path("commitlog")).unwrap().count();
    let store = dir.open();
    assert_eq!(store.log_range().end, at);
    store.close();
    let mut cut: Vec<_> = fs::read_dir(dir.path("commitlog-cut")).unwrap().map(|file| file.unwrap().path()).collect();
    cut.sort();
    assert!(cut.len() == files || cut.len() + 1 == files, "{cut:?} of {files}");
    let kept = fs::read(&cut[0]).unwrap();
    assert_eq!(kept, before[at as usize..at as usize + kept.len()]);
    // Zeros are not kept.
    zero(&dir.log_file(0), at);
    fs::remove_dir_all(dir.path("commitlog-cut")).unwrap();
    fs::write(dir.path("abort"), "1").unwrap();
    dir.open().close();
    assert!(!dir.path("commitlog-cut").exists());
}
