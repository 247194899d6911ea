use std::net::SocketAddr;
use std::sync::atomic::AtomicI64;

use parking_lot::Mutex;

use super::*;
use crate::checkpoint::Checkpoint;
use crate::commitlog::{AppendLimits, DiskSpace, NextOffset};
use crate::error::AppendError;
use crate::failpoint::{self, Event};
use crate::types::{Appended, NewMessage};

struct Setup {
    dir: tempfile::TempDir,
    log: Arc<CommitLog>,
    checkpoint: Arc<Checkpoint>,
    flusher: Arc<Flusher>,
    syncer: Mutex<Syncer>,
}

fn setup(config: MessageStoreConfig) -> Setup {
    setup_with(config, 4096)
}

fn setup_with(config: MessageStoreConfig, file: usize) -> Setup {
    let dir = tempfile::tempdir().unwrap();
    let log = Arc::new(CommitLog::load(dir.path().join("commitlog"), file).unwrap());
    let checkpoint = Arc::new(Checkpoint::open(&dir.path().join("checkpoint")).unwrap());
    let syncer = Syncer::new(Arc::clone(&log), 0, Arc::clone(&checkpoint), Arc::new(Live::new(config)));
    Setup { dir, log, checkpoint, flusher: Arc::clone(syncer.flusher()), syncer: Mutex::new(syncer) }
}

/// A configuration in which no timed sync runs for an hour.
fn never() -> MessageStoreConfig {
    let hour = 3_600_000;
    MessageStoreConfig {
        flush_disk_type: FlushDiskType::Async,
        flush_interval_commit_log: hour,
        flush_commit_log_least_pages: 4,
        flush_commit_log_thorough_interval: hour,
        ..MessageStoreConfig::default()
    }
}

fn append(log: &CommitLog, len: usize) -> Result<Appended, AppendError> {
    let message = NewMessage {
        flag: 0,
        sys_flag: 0,
        born_timestamp: 0,
        born_host: SocketAddr::from(([127, 0, 0, 1], 1)),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        properties: b"",
        body: &vec![1; len],
    };
    let limits = AppendLimits {
        max_body: 4096,
        long_topics: true,
        crc_property: false,
        hidden_checksum: false,
        store_host: SocketAddr::from(([127, 0, 0, 1], 2)),
    };
    log.append(
        DiskSpace::BelowWarningLevel,
        NextOffset { topic: "T", queue_id: 0, next: &AtomicI64::new(0) },
        &message,
        &limits,
    )
}

/// Runs the flush thread beside `body`.
fn running(setup: &Setup, body: impl FnOnce()) {
    std::thread::scope(|scope| {
        scope.spawn(|| setup.syncer.lock().run(|| ()));
        // The thread also ends after a failed assertion, or the scope would wait for it forever.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(body));
        setup.flusher.stop();
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_request_syncs_across_files_at_once() {
    let setup = setup(never());
    running(&setup, || {
        for _ in 0..10 {
            let appended = append(&setup.log, 1500).unwrap();
            setup.flusher.request();
            assert!(setup.flusher.flushed().wait(appended.end, LIMIT));
            assert_eq!(setup.checkpoint.physic_msg_timestamp.get(), appended.store_timestamp);
        }
    });
    assert!(setup.log.segments().snapshot().len() > 3);
    assert_eq!(setup.flusher.flushed().get(), setup.log.wrote().get());
    drop(setup.dir);
}

#[test]
fn an_expedited_record_shortens_the_delay_until_it_is_flushed() {
    let setup = setup(MessageStoreConfig { flush_disk_type: FlushDiskType::Sync, ..never() });
    append(&setup.log, 100).unwrap();
    assert_eq!(setup.flusher.limits().thorough, MAX_UNREQUESTED_DELAY);
    setup.flusher.expedite();
    assert!(setup.flusher.due(Instant::now().checked_sub(MAX_EXPEDITED_DELAY).unwrap()));
    assert_eq!(setup.flusher.limits().thorough, MAX_EXPEDITED_DELAY);
    assert!(setup.syncer.lock().flush());
    append(&setup.log, 100).unwrap();
    assert_eq!(setup.flusher.limits().thorough, MAX_UNREQUESTED_DELAY);
}

#[test]
fn an_expedited_record_starts_no_sync_with_async_flush() {
    let setup = setup(never());
    append(&setup.log, 100).unwrap();
    setup.flusher.expedite();
    assert!(!setup.flusher.due(Instant::now().checked_sub(MAX_UNREQUESTED_DELAY).unwrap()));
}

#[test]
fn waiters_share_a_sync() {
    let setup = setup(never());
    let (syncs, flusher) = (AtomicU64::new(0), &setup.flusher);
    let ends: Vec<u64> = (0..50).map(|_| append(&setup.log, 100).unwrap().end).collect();
    let wait = |end| {
        flusher.request();
        flusher.flushed().wait(end, LIMIT)
    };
    std::thread::scope(|scope| {
        let waiters: Vec<_> = ends.iter().map(|end| scope.spawn(move || wait(*end))).collect();
        scope.spawn(|| setup.syncer.lock().run(|| _ = syncs.fetch_add(1, Ordering::SeqCst)));
        let done = waiters.into_iter().all(|waiter| waiter.join().unwrap());
        flusher.stop();
        assert!(done);
    });
    // One for all of them, and one at the end of the thread.
    assert_eq!(syncs.load(Ordering::SeqCst), 2);
    assert_eq!(setup.flusher.flushed().get(), setup.log.wrote().get());
}

#[test]
fn without_a_request_the_interval_counts() {
    let quick = MessageStoreConfig { flush_interval_commit_log: 5, flush_commit_log_least_pages: 0, ..never() };
    let setup = setup(quick);
    running(&setup, || {
        let end = append(&setup.log, 10).unwrap().end;
        assert!(setup.flusher.flushed().wait(end, LIMIT));
    });
}

#[test]
fn a_little_waits_for_the_thorough_interval() {
    let setup = setup(MessageStoreConfig { flush_interval_commit_log: 1, ..never() });
    running(&setup, || {
        append(&setup.log, 10).unwrap();
        assert!(!setup.flusher.flushed().wait(1, Duration::from_millis(100)));
        // Four pages are enough.
        for _ in 0..8 {
            append(&setup.log, 3000).unwrap();
        }
        assert!(setup.flusher.flushed().wait(4 * config::PAGE_BYTES, LIMIT));
    });
}

#[test]
fn much_waits_for_no_interval() {
    let setup = setup_with(never(), 32 << 20);
    running(&setup, || {
        while setup.log.wrote().get() < FLUSH_BYTES {
            append(&setup.log, 4000).unwrap();
        }
        assert!(setup.flusher.flushed().wait(FLUSH_BYTES, LIMIT));
    });
}

#[test]
fn the_page_that_is_appended_to_waits_for_the_rest() {
    let setup = setup_with(never(), 32 << 20);
    let page = platform::page_size() as u64;
    while setup.log.wrote().get() < FLUSH_BYTES || setup.log.wrote().get().is_multiple_of(page) {
        append(&setup.log, 4000).unwrap();
    }
    let end = setup.log.wrote().get();
    let mut syncer = setup.syncer.lock();
    assert!(syncer.flush_due());
    assert_eq!(setup.flusher.flushed().get(), end / page * page);
    assert_eq!(setup.checkpoint.physic_msg_timestamp.get(), 0, "the last record is not flushed");
    assert!(syncer.flush_due());
    assert_eq!(setup.flusher.flushed().get(), end);
    assert_eq!(setup.checkpoint.physic_msg_timestamp.get(), setup.log.last_timestamp());
}

#[test]
fn stopping_flushes() {
    let setup = setup(never());
    running(&setup, || _ = append(&setup.log, 10).unwrap());
    assert_eq!(setup.flusher.flushed().get(), setup.log.wrote().get());
}

/// A setup in which so many bytes may be unflushed.
fn allowing(bytes: u64, file: usize) -> Setup {
    let quick = MessageStoreConfig { flush_interval_commit_log: 5, flush_commit_log_least_pages: 0, ..never() };
    let mut setup = setup_with(quick, file);
    setup.flusher = {
        let mut syncer = setup.syncer.lock();
        drop(setup.flusher);
        Arc::get_mut(&mut syncer.flusher).unwrap().pace = Pace::new(bytes);
        Arc::clone(&syncer.flusher)
    };
    setup
}

#[test]
fn appends_are_held_back_while_the_device_is_behind() {
    let setup = allowing(16_000, 4096);
    for _ in 0..4 {
        append(&setup.log, 1500).unwrap();
        setup.flusher.throttle(1500, |_| panic!("a wait for nothing"));
        assert_eq!(setup.flusher.delay(), None);
    }
    (0..2).for_each(|_| _ = append(&setup.log, 1500).unwrap());
    let start = Instant::now();
    (0..2).for_each(|_| setup.flusher.throttle(1500, |wait| wait()));
    assert!(start.elapsed() >= Duration::from_millis(100) && setup.flusher.delay().is_some(), "nobody flushes");
    assert!(setup.syncer.lock().flush());
    assert_eq!(setup.flusher.delay(), None);
    setup.flusher.throttle(1500, |_| panic!("a wait for nothing"));
}

/// The device takes 8 MiB a second, and the producers offer all they can.
#[test]
fn a_slow_device_slows_appends_and_never_stops_them() {
    const ALLOWED: u64 = 8 << 20;
    let setup = allowing(ALLOWED, 256 << 10);
    let start = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let device = std::thread::current().id();
            failpoint::observe(Some(Arc::new(move |event| {
                if let Event::Syncing(_, from, to) = event
                    && std::thread::current().id() == device
                {
                    std::thread::sleep(Duration::from_secs(1) * (to - from) as u32 / (8 << 20));
                }
            })));
            setup.syncer.lock().run(|| ());
            failpoint::observe(None);
        });
        let producer = || {
            while setup.log.wrote().get() <= 2 * ALLOWED {
                assert!(start.elapsed() < 4 * LIMIT, "the appends stand still");
                setup.flusher.throttle(4000, |wait| wait());
                if let Err(error) = append(&setup.log, 4000) {
                    // Another thread may wait for the real disk with the lock.
                    assert!(matches!(error, AppendError::Busy), "{error}");
                }
                let (unflushed, delay) = (setup.flusher.behind(), setup.flusher.delay());
                assert!(unflushed < ALLOWED + ALLOWED / 2, "{unflushed} bytes are not on the device");
                assert!(delay < Some(1000), "the next append waits {delay:?} ms");
            }
        };
        let producers: Vec<_> = (0..8).map(|_| scope.spawn(producer)).collect();
        let results: Vec<_> = producers.into_iter().map(|producer| producer.join()).collect();
        setup.flusher.stop();
        assert!(results.iter().all(|result| result.is_ok()));
    });
}

#[test]
fn a_failed_sync_is_final() {
    let setup = setup(never());
    let dir = setup.dir.path().join("commitlog");
    running(&setup, || {
        append(&setup.log, 10).unwrap();
        // The name of the new file cannot be made durable.
        std::fs::remove_dir_all(&dir).unwrap();
        assert!(!setup.flusher.sync() && setup.flusher.failed());
    });
    assert!(matches!(append(&setup.log, 10), Err(AppendError::NotWritable("a flush failed"))));
    // Even when the device works again.
    std::fs::create_dir(&dir).unwrap();
    assert!(!setup.syncer.lock().flush() && !setup.syncer.lock().rewrite() && !setup.flusher.sync());
    assert_eq!(setup.flusher.flushed().get(), 0);
    assert!(setup.log.record_at(0).is_some());
}

#[test]
fn without_a_syncer_waiters_are_told_at_once() {
    let Setup { log, flusher, syncer, dir: _dir, .. } = setup(never());
    let end = append(&log, 10).unwrap().end;
    assert!(syncer.lock().flush() && flusher.sync());
    append(&log, 10).unwrap();
    drop(syncer);
    assert!(!flusher.sync());
    assert_eq!((flusher.flushed().get(), flusher.failed()), (end, false));
}

#[test]
fn written_again_the_log_is_the_same() {
    let setup = setup(never());
    (0..5).for_each(|_| _ = append(&setup.log, 1500).unwrap());
    assert!(setup.syncer.lock().rewrite());
    let end = setup.log.wrote().get();
    assert_eq!(setup.flusher.flushed().get(), end);
    for segment in setup.log.segments().snapshot().iter() {
        let file = std::fs::read(segment.path()).unwrap();
        assert_eq!(file[..segment.published()], *segment.bytes());
    }
}
