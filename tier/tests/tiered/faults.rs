//! Outages, and corrupt or missing objects.

use std::os::unix::fs::FileExt;

use store::index::KeyKind;
use store::queue::Bound;
use store::{All, ReadError, ReadRequest, ReadResult};
use test_support::wait_for;
use tier::failpoint::Fault;

use crate::rig::{HOUR, Rig, body, own_clock};

fn read_first(rig: &Rig) -> Result<ReadResult, ReadError> {
    let (queue, mut read) = (rig.store.queue("T", 0).unwrap(), ReadResult::default());
    let request = ReadRequest { offset: 0, max_messages: 32, max_bytes: i32::MAX };
    let result = rig.store.read_queue(&queue, &request, &All, &mut read);
    assert!(result.is_ok() || read.next_offset == 0, "{read:?}");
    result.map(|()| read)
}

fn query(rig: &Rig, key: &str) -> Result<Vec<String>, ReadError> {
    let found = rig.store.search_key("T", key, KeyKind::Key, 32, 0..i64::MAX)?;
    Ok(found.records.iter().map(|record| body(record)).collect())
}

#[test]
fn a_missing_index_affects_only_its_own_messages() {
    let _clock = own_clock();
    // After 16 uploads the lost index is the child of a summary.
    for (lost, uploads) in [(0, 4), (2, 4), (2, 18)] {
        let (mut rig, mut times) = (Rig::new(0).serve(), Vec::new());
        for number in 0..uploads {
            times.push(rig.send_alone("T", "KEYS=k;", &number.to_string()));
            if number == lost {
                rig.bucket.edit(&rig.objects(".index").pop().unwrap(), |_| None);
                rig = rig.restart(|_| {}).serve();
            }
        }
        rig.send_alone("Other", "", "other");
        rig.evict();
        assert_eq!(rig.bodies("Other"), ["other"]);
        let (store, queue) = (&rig.store, rig.queue("T", 0).unwrap());
        for (offset, time) in (0..).zip(times) {
            let record = || store.queue_record_now(&queue, offset).map(|record| body(&record));
            let search = || store.search_offset(&queue, time - 1, Bound::Lower);
            if offset == lost {
                assert!(matches!(
                    (record(), search()),
                    (Err(ReadError::Unavailable(_)), Err(ReadError::Unavailable(_)))
                ));
            } else {
                assert_eq!((rig.retry(record), rig.retry(search)), (Ok(offset.to_string()), Ok(offset)));
            }
        }
        assert_eq!(rig.retry(|| query(&rig, "k")).unwrap().len() as i64, uploads - 1);
        assert_eq!(queue.min_offset(), 0);
        store::clock::manual::set(store::clock::now_millis() + 101 * HOUR);
        wait_for("the expiry", || queue.min_offset() == uploads);
    }
}

#[test]
fn a_missing_summary_stops_no_upload() {
    let _clock = own_clock();
    let rig = Rig::new(0).serve();
    (0..17).for_each(|_| _ = rig.send_alone("T", "", "lost"));
    rig.bucket.edit(&rig.objects(".index")[16], |_| None);
    let rig = rig.restart(|_| {}).serve();
    rig.send_alone("Other", "", "other");
    rig.evict();
    assert_eq!(rig.bodies("Other"), ["other"]);
    assert!(matches!(rig.store.with_downloads(|| read_first(&rig)), Err(ReadError::Unavailable(_))));
}

#[test]
fn an_outage_deletes_and_skips_nothing() {
    let _clock = own_clock();
    for fault in [Fault::Outage, Fault::Hang] {
        let rig = Rig::new(0).serve();
        rig.send("T", 0, "KEYS=k old;", "remote");
        rig.evict();
        let start = rig.store.log_range().start;
        rig.bucket.set_fault(fault);
        let rig = rig.restart(|_| {}).serve();
        rig.send("T", 0, "KEYS=k;", "local");
        (0..3).for_each(|_| _ = rig.roll());
        rig.age_files();
        assert!(matches!(rig.store.with_downloads(|| read_first(&rig)), Err(ReadError::Unavailable(_))));
        assert_eq!(query(&rig, "k").unwrap(), ["local"]);
        assert!(matches!(query(&rig, "old"), Err(ReadError::Unavailable(_))));
        assert!(matches!(rig.store.record_now(0), Err(ReadError::Unavailable(_))));
        assert_eq!((rig.store.log_range().start, rig.store.min_offset("T", 0)), (start, 0));
        assert_eq!(rig.store.delete_dead_queues(|_| false).unwrap(), 0);

        rig.bucket.set_fault(Fault::None);
        rig.evict();
        assert_eq!(rig.bodies("T"), ["remote", "local"]);
        assert_eq!(rig.tier.status().problem, None);
    }
}

#[test]
fn a_corrupt_object_is_detected_and_never_skipped() {
    let _clock = own_clock();
    let mut rig = Rig::new(0);
    rig.send("T", 0, "", "only");
    rig = rig.serve();
    rig.await_upload();
    let objects = [rig.objects(".data").remove(0), rig.objects(".index").remove(0)];
    rig.evict();
    type Edit = fn(Vec<u8>) -> Option<Vec<u8>>;
    let edits: [Edit; 4] = [
        |bytes| Some([&[!bytes[0]], &bytes[1..]].concat()),
        |bytes| Some([&bytes[..bytes.len() - 1], &[!bytes[bytes.len() - 1]]].concat()),
        |bytes| Some(bytes[..bytes.len() / 2].to_vec()),
        |_| None,
    ];
    for (name, edit) in objects.iter().flat_map(|name| edits.map(|edit| (name, edit))) {
        let mut intact = None;
        rig.bucket.edit(name, |bytes| edit(intact.insert(bytes?).clone()));
        rig = rig.restart(|_| {}).serve();
        wait_for("the detection", || read_first(&rig).is_err() && rig.tier.status().corrupt_reads > 0);
        assert!(read_first(&rig).is_err() && rig.store.min_offset("T", 0) == 0, "{name}");
        rig.bucket.edit(name, |_| intact);
    }
    assert_eq!(rig.bodies("T"), ["only"]);
}

#[test]
fn a_corrupt_queue_offset_in_the_log_hides_no_other_message() {
    let _clock = own_clock();
    for wrong in [0_i64, 1, 1 << 40] {
        let rig = Rig::new(0).serve();
        rig.send("T", 0, "", "0");
        rig.send("T", 0, "", "1");
        rig.await_upload();
        *rig.role.lock() = None;
        let rig = rig.restart(|_| {}).serve();
        let offset = rig.send("T", 0, "", "2");
        rig.send("T", 0, "", "3");
        let log = std::fs::File::options().write(true).open(rig.dir.path().join(format!("store/commitlog/{:020}", 0)));
        log.unwrap().write_all_at(&wrong.to_be_bytes(), offset + 20).unwrap();
        *rig.role.lock() = Some(tier::Mastership::fixed());
        rig.evict();
        assert_eq!(rig.bodies("T"), ["0", "1", "3"], "{wrong}");
    }
}

#[test]
fn an_empty_bucket_is_not_taken_for_the_tier() {
    let _clock = own_clock();
    let rig = Rig::new(0).serve();
    rig.send("T", 0, "", "remote");
    rig.evict();
    rig.tier.close();
    rig.objects("").iter().for_each(|name| rig.bucket.edit(name, |_| None));
    let rig = rig.restart(|_| {}).serve();
    rig.await_problem("does not have the tier that this store has used");
    assert!(read_first(&rig).is_err());

    let rig = rig.restart(|store| std::fs::remove_file(store.join("config/tier.json")).unwrap()).serve();
    rig.send("T", 0, "", "new");
    rig.evict();
    assert_eq!(rig.bodies("T"), ["new"]);
}
