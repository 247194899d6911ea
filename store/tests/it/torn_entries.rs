//! Consume queue entries in two sectors, of which a power loss has left only one.

use std::fs;

use store::record::properties;
use store::{All, ReadRequest, ReadResult, Store};

use crate::faults_support::{Dir, message, overwrite, until_taken};

const ENTRY: u64 = 20;
const SECTOR: u64 = 512;
const CONF: &str = "mappedFileSizeConsumeQueue=6000\nmappedFileSizeConsumeQueueExt=6000\n";

fn send(store: &Store, number: u64) {
    let mut tags = Vec::new();
    properties::push(&mut tags, "TAGS", format!("tag{number}").as_bytes());
    until_taken(|| store.append(&store.queue_or_create("T", 0), &message(&tags, b"body"))).unwrap();
    store.dispatch();
}

/// Lets a power loss zero a range of a file, in a queue whose last entry is newer than the checkpoint. Recovery must
/// restore the files of the queue.
fn recovers(conf: &str, last: u64, file: &str, lost: std::ops::Range<u64>) {
    let what = format!("entry {last}, {file} without {lost:?}");
    let dir = Dir::new().with(CONF).with(conf);
    let store = dir.open();
    for number in 0..last {
        send(&store, number);
    }
    store.sync_all().unwrap();
    send(&store, last);
    let crashed = dir.copy().restarted();
    drop(store);
    let first_file = |dir: &Dir, kind: &str| dir.path(&format!("{kind}/T/0/{:020}", 0));
    overwrite(&first_file(&crashed, file), lost.start, &vec![0; (lost.end - lost.start) as usize]);

    let store = crashed.open();
    let (queue, mut read) = (store.queue("T", 0).unwrap(), ReadResult::default());
    store.read(&queue, &ReadRequest { offset: 0, max_messages: 1000, max_bytes: i32::MAX }, &All, &mut read);
    store.scrub_now();
    assert_eq!((read.records.len() as u64, store.findings()), (last + 1, Vec::new()), "{what}");
    drop(store);
    for kind in ["consumequeue", "consumequeue_ext"] {
        assert!(fs::read(first_file(&crashed, kind)).ok() == fs::read(first_file(&dir, kind)).ok(), "{what}: {kind}");
    }
}

#[test]
fn a_torn_entry_is_written_again_without_a_finding() {
    for conf in ["", "enableConsumeQueueExt=true\n"] {
        // These boundaries divide an entry after 12, 4, 16 and 8 bytes.
        for boundary in (1..=4).map(|sector| sector * SECTOR) {
            let last = boundary / ENTRY;
            recovers(conf, last, "consumequeue", boundary..(last + 1) * ENTRY);
            recovers(conf, last, "consumequeue", last * ENTRY..boundary);
        }
    }
}

#[test]
fn a_torn_entry_of_the_extension_is_written_again() {
    // Without filter bits its entries have 20 bytes too. The boundary is in the tags code.
    let last = 4 * SECTOR / ENTRY;
    recovers("enableConsumeQueueExt=true\n", last, "consumequeue_ext", 4 * SECTOR..(last + 1) * ENTRY);
}
